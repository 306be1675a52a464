// The log as the core sees it: a durable part behind a LogReader, and a tail in memory. The tail
// holds all entries that are not durable yet and the most recent durable ones, so that nothing is
// read back in a steady state.
//
//   FirstIndex()       offset_       persisted()            LastIndex()
//   |--------------- storage ---------------|
//                         |---------------- tail -----------------|
//
// The commit index and the applied index may lie on either side of persisted().
//
// Persistence is asynchronous and numbered: TakeUnpersisted() returns a batch, and
// OnPersisted(number) confirms this batch and all before it. If entries are replaced meanwhile,
// each outstanding batch is cut back to the entries that remain. So a late confirmation of old
// entries never acknowledges their replacements (the ABA problem).
#pragma once

#include <optional>
#include <vector>

#include "base/status.h"
#include "raft/core/ring.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"

namespace kiwi::raft {

class RaftLog {
 public:
  // `storage` must outlive the log. The in-memory tail begins after the last stored entry. The two
  // limits bound how many already durable entries stay cached in the tail.
  RaftLog(const LogReader* storage, uint64_t max_tail_bytes, size_t max_tail_entries);

  LogIndex FirstIndex() const;
  LogIndex LastIndex() const { return offset_ + tail_.size() - 1; }
  Term LastTerm() const { return last_term_; }
  // Returns nullopt for compacted or missing entries.
  std::optional<Term> TermAt(LogIndex index) const;
  bool Matches(LogIndex index, Term term) const;
  // True if a log that ends in (index, term) is at least as up to date as this one (dissertation
  // 3.6.1).
  bool IsUpToDate(LogIndex index, Term term) const;
  // Returns the last index <= `index` whose term is <= `term`: the latest point at which two logs
  // may agree.
  LogIndex FindConflict(LogIndex index, Term term) const;

  void Append(Entry entry);
  // Removes all entries from `index` on.
  void TruncateFrom(LogIndex index);
  // Discards the whole log and replaces it with this snapshot.
  void Restore(const SnapshotMeta& meta);

  // Appends entries of [lo, hi) to *out: at least one, then as many as fit in max_bytes.
  Status Read(LogIndex lo, LogIndex hi, uint64_t max_bytes, std::vector<Entry>* out) const;
  // Payload bytes of an entry in memory; 0 for any other entry.
  uint64_t BytesInTail(LogIndex index) const;

  bool HasUnpersisted() const { return next_persist_ <= LastIndex() || snapshot_to_persist_; }
  // Returns the entries and snapshot that have not been handed out for writing yet, and records
  // them as batch `number`.
  void TakeUnpersisted(uint64_t number, std::vector<Entry>* entries,
                       std::optional<SnapshotMeta>* snapshot);
  void OnPersisted(uint64_t number);
  // Index up to which everything is durable.
  LogIndex persisted() const { return persisted_; }
  // Returns the approximate memory of the entries after persisted().
  uint64_t UnpersistedBytes() const {
    return unpersisted_bytes_ + (LastIndex() - persisted_) * kEntryOverhead;
  }
  Result<SnapshotMeta> Snapshot() const { return storage_->GetSnapshot(); }
  // Returns the membership changes at or after index `from`. Considers only the entries that were
  // already durable at startup.
  Result<std::vector<Entry>> ConfChanges(LogIndex from) const {
    return storage_->ConfChanges(from);
  }
  bool snapshot_pending() const { return pending_snapshot_.has_value(); }
  // Evicts durable entries at or below `commit` from memory until the tail is within its limits.
  void TrimTail(LogIndex commit);

 private:
  struct Batch {
    uint64_t number = 0;
    LogIndex last = 0;  // highest index that the batch makes durable
    LogIndex snapshot = 0;
  };

  const LogReader* storage_;
  uint64_t max_tail_bytes_;
  size_t max_tail_entries_;
  Ring<Entry> tail_;
  LogIndex offset_;  // the index of tail_[0]
  uint64_t tail_bytes_ = 0;
  uint64_t unpersisted_bytes_ = 0;  // payload of the entries after persisted_
  Term last_term_ = 0;
  LogIndex next_persist_;  // first entry not yet handed out for writing
  LogIndex persisted_;
  // Batches handed out for writing; OnPersisted has not been called for them yet.
  Ring<Batch> batches_;
  std::optional<SnapshotMeta> pending_snapshot_;
  bool snapshot_to_persist_ = false;
};

}  // namespace kiwi::raft
