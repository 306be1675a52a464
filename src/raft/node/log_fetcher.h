// Gives the core access to the log without making it wait for the disk. A read fails with kBusy if
// it needs large entries from the disk, or would have to wait for a mutation of the log. A separate
// thread then performs the read, and asks the core to try again. Without this, a stalled disk, or a
// follower catching up on a large value, would delay the leader's heartbeats. During a replay, the
// thread reads ahead of the applier.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "raft/core/storage.h"

namespace kiwi::raft {

class LogFetcher final : public LogReader {
 public:
  // The log must outlive the fetcher.
  explicit LogFetcher(const Storage* log) : log_(log) {}

  // Starts the fetcher's thread. From now on, Entries returns kBusy for a slow read; the thread
  // performs that read and then calls `fetched`. The entries are kept only while `fetched` runs, so
  // the core must request them again from within that callback.
  Status Start(const std::function<void()>& fetched);
  // Stops the fetcher's thread. Afterwards `fetched` is not called, and slow reads block their
  // caller.
  void Stop();

  // --- LogReader, for any thread ---
  // kBusy from Entries always means that `fetched` will be called, so a kBusy of the underlying log
  // becomes kIo.
  Result<std::vector<Entry>> Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const override
      KIWI_EXCLUDES(mu_);
  Result<InitialState> GetInitialState() const override { return log_->GetInitialState(); }
  Result<Term> TermAt(LogIndex index) const override { return log_->TermAt(index); }
  LogIndex FirstIndex() const override { return log_->FirstIndex(); }
  LogIndex LastIndex() const override { return log_->LastIndex(); }
  Result<std::vector<Entry>> ConfChanges(LogIndex from) const override {
    return log_->ConfChanges(from);
  }
  Result<SnapshotMeta> GetSnapshot() const override { return log_->GetSnapshot(); }

 private:
  struct Read {
    LogIndex lo = 0;
    LogIndex hi = 0;
    uint64_t max_bytes = 0;
  };

  void FetchNext() const KIWI_EXCLUDES(mu_);
  Result<std::vector<Entry>> ReadLog(const Read& read) const;
  std::optional<Result<std::vector<Entry>>> TakeFetched(const Read& read) const KIWI_REQUIRES(mu_);

  const Storage* const log_;
  std::function<void()> fetched_;
  std::atomic<bool> running_{false};

  mutable Mutex mu_;
  mutable std::deque<Read> wanted_ KIWI_GUARDED_BY(mu_);
  // The result of the last background read: first index, status and entries. Kept only while
  // fetched_ runs.
  mutable LogIndex fetched_from_ KIWI_GUARDED_BY(mu_) = 0;  // 0: none
  mutable Status fetch_status_ KIWI_GUARDED_BY(mu_);
  mutable std::vector<Entry> fetched_entries_ KIWI_GUARDED_BY(mu_);
  mutable runtime::Service thread_{
      "kiwi-log-read"};  // Declared last, because its tasks use the other fields.
};

}  // namespace kiwi::raft
