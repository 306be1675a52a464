// In-memory state of the log: its first and last index, the term and size of every entry, the hard
// state, membership and snapshot, and a cache of the newest entries. It validates mutations and
// applies them in memory; its owner makes them durable.
//
// Not thread-safe: the owner's lock guards it.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"

namespace kiwi::raft {

class LogState {
 public:
  // Caches the newest entries up to `cache_bytes_max` bytes of payload. The last entry is cached
  // whatever its size.
  explicit LogState(uint64_t cache_bytes_max) : cache_bytes_max_(cache_bytes_max) {}

  // Describes how a validated batch changes the log's entries.
  struct Plan {
    size_t skip = 0;  // number of the batch's entries that the snapshot already covers
    bool has_new_entries = false;
    LogIndex truncate_from = 0;  // first existing index that the batch replaces; 0: none
  };

  // Checks whether the batch may be applied, and fails with the errors of Storage::Write.
  Result<Plan> Check(const LogBatch& batch) const;
  void Apply(const LogBatch& batch, const Plan& plan);

  // Validate the arguments of Storage::CreateSnapshot and Storage::Compact, and return the errors
  // that those methods document.
  Status CheckCreateSnapshot(const SnapshotMeta& meta) const;
  Status CheckCompact(LogIndex index) const;
  void SetSnapshot(const SnapshotMeta& meta) { snapshot_ = meta; }
  void Compact(LogIndex index);

  // Validates a read of [lo, hi), and returns the errors that LogReader::Entries documents. On
  // success, *end is the index after the last entry to return, limited by hi and max_bytes.
  Status CheckRead(LogIndex lo, LogIndex hi, uint64_t max_bytes, LogIndex* end) const;
  Result<Term> TermAt(LogIndex index) const;

  // Returns the index of the oldest cached entry. That is last_index() + 1 if none is cached.
  LogIndex cached_first() const { return last_index_ + 1 - cache_.size(); }
  const Entry& cached(LogIndex index) const { return cache_[index - cached_first()]; }
  // Removes the entries up to `index` from the cache, even the last one.
  void ReleaseCache(LogIndex index);
  // Returns the payload bytes of the uncached entries in [lo, end). The whole range must be in the
  // log.
  uint64_t BytesBelowCache(LogIndex lo, LogIndex end) const;

  LogIndex first_index() const { return base_index_ + 1; }
  LogIndex last_index() const { return last_index_; }
  LogIndex base_index() const { return base_index_; }
  Term base_term() const { return base_term_; }
  uint64_t cache_bytes() const { return cache_bytes_; }
  uint64_t size_bytes() const { return size_bytes_; }
  const HardState& hard_state() const { return hard_state_; }
  const Membership& membership() const { return membership_; }
  const SnapshotMeta& snapshot() const { return snapshot_; }
  // Returns the indexes of membership changes, ascending.
  const std::deque<LogIndex>& conf_changes() const { return conf_changes_; }
  const std::string& state_dir() const { return state_dir_; }
  uint64_t disk_id() const { return disk_id_; }
  InitialState initial() const { return {hard_state_, membership_, state_dir_, disk_id_}; }

  // The methods below are for recovery only.
  //
  // While `decoder` is set, AppendStored passes each entry to it, to be decrypted.
  using Decoder = std::function<Status(Entry*)>;
  void SetDecoder(Decoder decoder) { decoder_ = std::move(decoder); }
  void Restore(LogIndex base_index, Term base_term);
  void SetBaseTerm(Term base_term) { base_term_ = base_term; }
  // Decodes `value` into the field that `key` names (log_record.h), which must not be kBaseKey.
  // Returns kCorruption if it does not decode.
  Status SetRecord(std::string_view key, std::string_view value);
  // Decrypts and appends an entry that was read from the disk. Returns kCorruption if it does not
  // directly follow the last entry. Decryption errors are passed on.
  Status AppendStored(Entry entry);
  void DropEntries(LogIndex from);  // Drops `from` and all later entries.
  // Checks that the stored records (hard state, snapshot and so on) agree with each other and with
  // the entries.
  Status CheckRecovered() const;

 private:
  struct TermRun {
    LogIndex first;
    Term term;
  };

  Status CheckNewer(const SnapshotMeta& meta) const;
  void AppendOne(const Entry& entry);  // entry.index == last_index() + 1
  void ShrinkCache();

  uint64_t cache_bytes_max_;
  Decoder decoder_;
  // The entry before the first one in the log: compacted, or covered by a snapshot that replaced
  // the log.
  LogIndex base_index_ = 0;
  Term base_term_ = 0;
  LogIndex last_index_ = 0;
  std::deque<TermRun> term_runs_;  // ascending; a run ends where the next one begins
  std::deque<uint32_t> sizes_;     // payload size of each entry, first_index..last_index
  uint64_t size_bytes_ = 0;        // sum of sizes_
  std::deque<LogIndex> conf_changes_;
  std::deque<Entry> cache_;  // the newest entries; ends with last_index
  uint64_t cache_bytes_ = 0;
  HardState hard_state_;
  Membership membership_;
  SnapshotMeta snapshot_;
  std::string state_dir_;
  uint64_t disk_id_ = 0;
};

}  // namespace kiwi::raft
