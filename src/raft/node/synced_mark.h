#pragma once

#include <algorithm>

#include "base/mutex.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Tracks how much of the log is durable. With raft.fsync everysec or no, entries are committed and
// applied before they are durable, and clients may wait for that (WAITAOF). One writer and one
// syncer may use it concurrently.
class SyncedMark {
 public:
  // Returns the index up to which the log is durable.
  LogIndex index() const {
    MutexLock lock(mu_);
    return synced_;
  }

  // Call before a write that may replace the entries from `first` on.
  void Replacing(LogIndex first) {
    MutexLock lock(mu_);
    for (LogIndex* mark : {&last_, &covered_, &synced_}) *mark = std::min(*mark, first - 1);
  }
  // Call after a write with its last index, or 0 if it had no entries. A synced write covers all
  // earlier ones.
  void Written(LogIndex last, bool synced) {
    MutexLock lock(mu_);
    if (last != 0) last_ = last;
    if (synced) synced_ = last_;
  }

  // Call these two around a sync. It covers the entries that were written when it began, and were
  // not replaced since.
  void SyncBegins() {
    MutexLock lock(mu_);
    covered_ = last_;
  }
  void SyncDone() {
    MutexLock lock(mu_);
    synced_ = std::max(synced_, covered_);
  }

 private:
  mutable Mutex mu_;
  LogIndex last_ KIWI_GUARDED_BY(mu_) = 0;  // last written index
  LogIndex covered_ KIWI_GUARDED_BY(mu_) = 0;  // covered by the latest sync to begin
  LogIndex synced_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::raft
