// The running checksum of all writes. Nodes that have applied the same log have the same checksum,
// so a difference proves that their data have diverged.
//
// The checksum is a sum of hashes, so the order of the changes within an entry does not matter. Add
// only data that the log fully determines: no replies, access times or memory sizes. Checksums are
// stored in the log and in checkpoints, so changing the formula requires a new feature level.
#pragma once

#include <cstdint>
#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/mutex.h"

namespace kiwi::keyspace {

class Object;

// The checksum at the end of one log entry.
struct ChecksumSample {
  uint64_t index = 0;
  uint64_t term = 0;
  uint64_t since = 0;  // The checksum was last restarted at this index.
  uint64_t value = 0;

  bool SameEntry(const ChecksumSample& other) const {
    return index == other.index && term == other.term;
  }
  // Returns true if the two samples must have equal checksums unless the nodes have diverged.
  bool Comparable(const ChecksumSample& other) const {
    return SameEntry(other) && since == other.since;
  }
  static auto Fields(auto& s) { return std::tie(s.index, s.term, s.since, s.value); }
  bool operator==(const ChecksumSample&) const = default;
};

// All methods except history() must be called on the thread that applies entries.
class WriteChecksum {
 public:
  static constexpr size_t kSamplesMax = 32;

  // Adds a changed key to the checksum: its type, its expiry time, and either its value (if small)
  // or the value's size. `key_hash` must be computed with the keyspace's seed. `object` is null if
  // the key was removed.
  void AddChange(uint64_t log_index, int db, uint64_t key_hash, const Object* object);
  // Adds the arguments of a write command that a script has issued.
  void AddScriptWrite(uint64_t log_index, std::span<const std::string_view> args);
  // Adds `outcome`, a number that identifies how a script ended.
  void AddScriptEnd(uint64_t log_index, uint64_t outcome);

  // Resets the checksum to 0 at `log_index`, after an operator has changed the data outside the
  // log. Values from before and after a reset are never compared. If nodes reset at different
  // indexes, the leader logs another reset that all of them apply.
  void Restart(uint64_t log_index) KIWI_EXCLUDES(mu_);
  // Records the checksum at the end of a log entry.
  void EndEntry(uint64_t index, uint64_t term) KIWI_EXCLUDES(mu_);
  // Compares a checksum that a leader has written to the log with this node's checksum for the same
  // entry, and records the result for history(). Does nothing if the entry is so old that this node
  // no longer has its checksum.
  void Check(const ChecksumSample& logged) KIWI_EXCLUDES(mu_);

  // A checkpoint stores state(), and Load continues from it.
  const ChecksumSample& state() const { return state_; }
  void Load(const ChecksumSample& state) KIWI_EXCLUDES(mu_);

  struct History {
    // This node's checksums at the most recently checked entries and at the last applied entry,
    // oldest first. Never empty.
    std::vector<ChecksumSample> samples;
    bool unchecked_writes = false;  // The checksum has changed since the last logged check.
    bool differs_from_log = false;  // The last comparable logged checksum differed from ours.
  };
  // Any thread may call this.
  History history() const KIWI_EXCLUDES(mu_);

 private:
  ChecksumSample state_;

  mutable Mutex mu_;
  std::deque<ChecksumSample> entries_ KIWI_GUARDED_BY(mu_) = {ChecksumSample()};
  std::deque<ChecksumSample> checked_ KIWI_GUARDED_BY(mu_);
  uint64_t logged_value_ KIWI_GUARDED_BY(mu_) = 0;
  bool differs_from_log_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::keyspace
