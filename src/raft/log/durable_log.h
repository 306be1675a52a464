// The durable Raft log, independent of its storage engine. This class validates mutations and
// serves reads; a subclass for each engine adds the disk access (see open_log.h). The newest
// entries stay in memory, so that the applier and healthy followers never cause disk reads. Entries
// are encrypted before they reach the engine, but are cached unencrypted (entry_cipher.h).
//
// Threads: the rules of Storage (raft/core/storage.h) apply. Sync() may run concurrently with one
// mutation, and covers every write that returned before the call. Reads of recent entries, and all
// other const methods, only hold a mutex briefly. Reads of older entries go to the disk, and block
// truncation and compaction until they finish.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "raft/core/storage.h"
#include "raft/log/entry_cipher.h"
#include "raft/log/log_record.h"
#include "raft/log/log_state.h"
#include "storage/kv/backend.h"

namespace kiwi::raft {

// Sees each decrypted entry that is read while a log is opened, so that the caller need not read
// the log again. An entry replaces all earlier ones with the same or a higher index. Some entries
// may turn out to be compacted or truncated.
using EntryVisitor = std::function<void(const Entry&)>;

class DurableLog : public Storage {
 public:
  Result<InitialState> GetInitialState() const final;
  Result<std::vector<Entry>> Entries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const final;
  Result<Term> TermAt(LogIndex index) const final;
  LogIndex FirstIndex() const final;
  LogIndex LastIndex() const final;
  Result<std::vector<Entry>> ConfChanges(LogIndex from) const final;
  Result<SnapshotMeta> GetSnapshot() const final;

  // An empty batch writes nothing, but syncs if batch.sync is set.
  Status Write(const LogBatch& batch) final;
  // Durable on return.
  Status CreateSnapshot(const SnapshotMeta& meta) final;
  // May return without a sync, so the compacted entries may reappear after a crash.
  Status Compact(LogIndex index) final;
  uint64_t SizeBytes() const final;
  uint64_t BytesOnDisk(LogIndex lo, LogIndex hi, uint64_t max_bytes) const final KIWI_EXCLUDES(mu_);
  void ReleaseCache(LogIndex index) override KIWI_EXCLUDES(mu_);
  std::optional<Result<std::vector<Entry>>> TryEntries(LogIndex lo, LogIndex hi,
                                                       uint64_t max_bytes) const final;

  // Releases the disk space and memory of compacted entries. Blocks on the disk, so call it from a
  // background thread. May run concurrently with all other methods.
  virtual Status ReleaseSpace() = 0;
  // Releases the space of all compacted entries, even if an engine must rewrite its files for that.
  virtual Status ReleaseAllSpace() = 0;

  // Makes the log writable again once the cause of a disk error is gone. Checks that the disk is
  // writable, and rereads the log as at startup. All writes before the failed mutation are
  // preserved. The failed mutation itself took effect either completely or not at all, so the
  // caller must reread the log's state. Returns kCorruption if the disk has lost acknowledged
  // entries. Must not run concurrently with a mutation.
  Status Resume();

  // Rereads the log from the disk, and returns kCorruption if it is damaged. May run concurrently
  // with all other methods. Reports the bytes read to `pace`, which may sleep to throttle the scan,
  // or return an error to abort it.
  using Pace = FunctionRef<Status(uint64_t bytes)>;
  virtual Status Verify(Pace pace) const;
  // Rewrites the log, to get rid of damaged files or old encryption keys. Drops the entries covered
  // by the durable `checkpoint`, but none beyond `drop_max`, and rewrites the rest with the current
  // key. Durable on return. Must not run concurrently with a mutation. Returns kCorruption if one
  // of the remaining entries is damaged.
  Status Renew(const SnapshotMeta& checkpoint, LogIndex drop_max = kNoLimit);

  uint64_t CachedBytes() const final KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    return state_.cache_bytes();
  }
  virtual storage::Stats GetStats() const = 0;
  virtual std::string_view EngineName() const = 0;

 protected:
  DurableLog(uint64_t cache_bytes, std::shared_ptr<const storage::Keyring> keys)
      : cache_bytes_(cache_bytes), keys_(std::move(keys)), state_(cache_bytes) {}
  // Reads the log from the disk for the first time. An engine calls it once. `visit` may be null.
  Status Load(const EntryVisitor& visit = nullptr);
  template <typename Function>
  void WithState(Function function) const KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    function(state_);
  }

 private:
  // --- Implemented by each engine ---
  // The non-const methods below run one at a time. Those that remove entries never run concurrently
  // with ReadStored.

  // Reads and checks the whole log into *state, which is empty.
  virtual Status Recover(LogState* state) = 0;
  // Makes the disk writable again after an error. Recover() is called next.
  virtual Status ResumeDisk() = 0;
  // Writes a validated batch. `first` and `last` are the log's first and last index before the
  // batch.
  virtual Status Store(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
                       LogIndex last) = 0;
  virtual Status StoreSnapshot(const SnapshotMeta& meta) = 0;
  // Removes the entries from `first` to base.index, inclusive, and stores the new base.
  virtual Status StoreBase(const LogBase& base, LogIndex first) = 0;
  // Replaces the stored log with `state` and its `entries`. `first` is the old first index.
  virtual Status StoreAnew(const LogState& state, const std::vector<Entry>& entries,
                           LogIndex first) = 0;
  // Reads the entries in [lo, end), all of which exist, and appends them to *entries.
  virtual Status ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const = 0;

  // RecoverUnsealed calls Recover and decrypts the entries that it reads. StoreSealed encrypts the
  // batch's entries and then calls Store.
  Status RecoverUnsealed(LogState* state, const EntryVisitor& visit);
  Status StoreSealed(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
                     LogIndex last) KIWI_EXCLUDES(mu_);
  // Returns nullopt unless all of the entries are in memory.
  std::optional<Result<std::vector<Entry>>> CachedEntries(LogIndex lo, LogIndex hi,
                                                          uint64_t max_bytes) const
      KIWI_EXCLUDES(mu_);
  Result<std::vector<Entry>> StoredEntries(LogIndex lo, LogIndex hi, uint64_t max_bytes) const
      KIWI_REQUIRES_SHARED(rewrite_mu_) KIWI_EXCLUDES(mu_);
  Status NoteRemoval(Status status, LogIndex removes_from);

  const uint64_t cache_bytes_;
  const std::shared_ptr<const storage::Keyring> keys_;
  EntrySealer sealer_{keys_.get()};  // Used only by the mutating thread.
  // First entry that a failed mutation may have removed. Used only by the mutating thread.
  LogIndex uncertain_from_ = kNoLimit;

  // Keeps the disk consistent with state_ during reads. Held in shared mode while entries are read
  // from the disk, and exclusively while existing entries are deleted or replaced on the disk and
  // in state_. Acquired before mu_.
  mutable SharedMutex rewrite_mu_;
  mutable Mutex mu_;
  LogState state_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
