// Interface of a durable log, as the core and the node need it.
// tests/unit/raft/log/storage_contract_test.cc checks the contract on each implementation.
//
// Invariants, at every return:
//   first_index <= last_index + 1; entries first_index..last_index are contiguous, terms never
//   fall; TermAt(first_index - 1) is known (it is the snapshot's last term, or 0 for index 0).
// Threads: const functions may run at any time from any thread; at most one mutation at a time.
// Errors: after kIo or kNoSpace, a mutation may or may not have taken effect. The caller must stop
// acknowledging, and must never retry as though the first attempt had not happened.
#pragma once

#include <cstdint>
#include <limits>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// The approximate memory that an entry takes besides its payload, in bytes.
inline constexpr uint64_t kEntryOverhead = 128;

inline constexpr uint64_t kNoLimit = std::numeric_limits<uint64_t>::max();

struct InitialState {
  HardState hard_state;
  Membership membership;
  // The directory that holds the state machine's checkpoints, as last set by LogBatch::state_dir.
  // If empty, the node still uses its initial directory.
  std::string state_dir;
  // Disk id (Member::disk_id), or 0 if not written yet.
  uint64_t disk_id = 0;
};

// One atomic mutation of the log. Its parts take effect in this order: snapshot, entries (replacing
// any that conflict), hard state.
struct LogBatch {
  const HardState* hard_state = nullptr;   // null: unchanged
  const Membership* membership = nullptr;  // null: unchanged
  const SnapshotMeta* snapshot = nullptr;  // not null: the log is replaced by this snapshot
  // Directory in which the snapshot was staged. This batch makes it the state machine's directory.
  // Null: unchanged.
  const std::string* state_dir = nullptr;
  const uint64_t* disk_id = nullptr;  // null: unchanged
  // Contiguous entries. The first index must be above the snapshot's, and at most last_index + 1.
  // Any existing entries from that index on are replaced.
  const std::vector<Entry>* entries = nullptr;
  bool sync = true;  // If false, the batch is durable only after a later synced batch or Sync().
};

// Read access to the log, which is all that the core uses.
class LogReader {
 public:
  virtual ~LogReader() = default;

  virtual Result<InitialState> GetInitialState() const = 0;
  // Returns the entries in [lo, hi): at least one, then as many as fit in max_bytes (sum of payload
  // sizes); max_bytes = 0 returns exactly one, and lo >= hi none. Fails with kCompacted if lo <
  // first_index, and with kUnavailable if hi > last_index + 1. Fails with kBusy if the read would
  // take long; the core then asks again after Core::OnEntriesFetched.
  virtual Result<std::vector<Entry>> Entries(LogIndex lo, LogIndex hi,
                                             uint64_t max_bytes) const = 0;
  // Returns the term of the entry at `index`. Fails with kCompacted if index < first_index - 1, and
  // with kUnavailable if index > last_index. TermAt(0) is 0 as long as nothing has been compacted.
  virtual Result<Term> TermAt(LogIndex index) const = 0;
  virtual LogIndex FirstIndex() const = 0;
  virtual LogIndex LastIndex() const = 0;
  // Returns the membership changes at or after index `from`. The default implementation scans all
  // entries.
  virtual Result<std::vector<Entry>> ConfChanges(LogIndex from) const;
  // Returns the most recent snapshot, whose index is 0 if there is none. Fails with
  // kSnapshotTemporarilyUnavailable while one is being made.
  virtual Result<SnapshotMeta> GetSnapshot() const = 0;
};

class Storage : public LogReader {
 public:
  // Applies the whole batch atomically. It is durable on return if batch.sync is set. Errors:
  // - kCompacted: all entries are at or below the snapshot's index (a partial overlap is trimmed);
  // - kInvalidArgument: the entries leave a gap, or are not contiguous;
  // - kSnapshotOutOfDate: batch.snapshot is not newer than the current snapshot.
  virtual Status Write(const LogBatch& batch) = 0;
  // Returns true if a Write of about `bytes` could wait for the disk even without a sync. Only for
  // the thread that would write.
  virtual bool WriteMayWait(uint64_t /*bytes*/) const { return false; }
  // Makes all earlier writes durable.
  virtual Status Sync() = 0;
  // Records that the state machine has a durable checkpoint up to meta.index (<= last_index). Keeps
  // the entries. Returns kSnapshotOutOfDate if `meta` is not newer than the current snapshot.
  virtual Status CreateSnapshot(const SnapshotMeta& meta) = 0;
  // Removes entries up to and including index. Returns kCompacted if index < first_index. Returns
  // kUnavailable if index is above last_index or above the snapshot's index, because entries
  // without a snapshot are never removed.
  virtual Status Compact(LogIndex index) = 0;
  // Payload bytes of all entries in the log.
  virtual uint64_t SizeBytes() const = 0;
  // Returns the payload bytes that Entries would have to read from disk for these arguments, or 0
  // if that call would fail.
  virtual uint64_t BytesOnDisk(LogIndex /*lo*/, LogIndex /*hi*/, uint64_t /*max_bytes*/) const {
    return 0;
  }
  // Returns the payload bytes of the entries that are kept in memory.
  virtual uint64_t CachedBytes() const { return SizeBytes(); }
  // Frees the copies in memory of the entries up to `index`, if they can be read from disk instead.
  // May run concurrently with a mutation.
  virtual void ReleaseCache(LogIndex /*index*/) {}
  // Like Entries, but returns nullopt instead of waiting for a mutation that is using the disk.
  virtual std::optional<Result<std::vector<Entry>>> TryEntries(LogIndex lo, LogIndex hi,
                                                               uint64_t max_bytes) const {
    return Entries(lo, hi, max_bytes);
  }

  // Shorthands for a synced Write().
  Status Append(const std::vector<Entry>& entries) { return Write({.entries = &entries}); }
  Status SetHardState(const HardState& hard_state) { return Write({.hard_state = &hard_state}); }
  Status SetMembership(const Membership& membership) { return Write({.membership = &membership}); }
  // Replaces the log by the snapshot. A null `state_dir` leaves the state machine's directory
  // unchanged.
  Status ApplySnapshot(const SnapshotMeta& meta, const std::string* state_dir = nullptr) {
    return Write({.snapshot = &meta, .state_dir = state_dir});
  }
};

}  // namespace kiwi::raft
