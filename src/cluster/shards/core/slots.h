// Sets of hash slots, and the map from slots to the shards that own them. Both are plain values.
#pragma once

#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "base/check.h"
#include "base/function_ref.h"
#include "base/hash.h"

namespace kiwi::shards {

// Shards are numbered from 1, and numbers are never reused.
using ShardId = uint32_t;
inline constexpr ShardId kNoShard = 0;
inline constexpr ShardId kFirstShard = 1;  // Keeps the directory, and cannot be removed.

inline std::string ShardName(ShardId id) { return "shard " + std::to_string(id); }

struct SlotRange {
  uint16_t first = 0;
  uint16_t last = 0;  // inclusive

  bool Valid() const { return first <= last && last < kSlotCount; }
  static auto Fields(auto& r) { return std::tie(r.first, r.last); }
  bool operator==(const SlotRange&) const = default;
};

class SlotSet {
 public:
  SlotSet() = default;
  // The range must be valid.
  explicit SlotSet(SlotRange range) : ranges_{range} {
    KIWI_DCHECK(range.Valid(), "invalid range of slots");
  }
  static SlotSet All() { return SlotSet({0, kSlotCount - 1}); }

  // Returns the ranges in ascending order. No two of them touch.
  const std::vector<SlotRange>& ranges() const { return ranges_; }
  bool empty() const { return ranges_.empty(); }
  size_t size() const;
  bool Contains(uint16_t slot) const;
  bool Contains(const SlotSet& other) const { return (other - *this).empty(); }
  bool Overlaps(const SlotSet& other) const { return !(*this & other).empty(); }
  void ForEach(FunctionRef<void(uint16_t slot)> visit) const;
  std::string ToString() const;  // For example, "0-99 200-200".

  // Appends a range, which must be valid and must not start before the set's last range starts.
  void Append(SlotRange range);

  SlotSet operator|(const SlotSet& other) const;
  SlotSet operator&(const SlotSet& other) const { return *this - other.Complement(); }
  SlotSet operator-(const SlotSet& other) const { return (Complement() | other).Complement(); }

  bool Valid() const;
  static auto Fields(auto& s) { return std::tie(s.ranges_); }
  bool operator==(const SlotSet&) const = default;

 private:
  SlotSet Complement() const;

  std::vector<SlotRange> ranges_;
};

// Maps each slot to an owner and an epoch. Only a slot's owner raises the slot's epoch, which it
// does when it hands the slot over and after a recovery. So if two maps disagree about a slot, the
// one with the higher epoch names the newer owner.
class SlotMap {
 public:
  struct Run {
    SlotRange range;
    ShardId owner = kNoShard;
    uint64_t epoch = 0;

    static auto Fields(auto& r) { return std::tie(r.range, r.owner, r.epoch); }
    bool operator==(const Run&) const = default;
  };

  // Returns runs that cover all slots in ascending order, or no runs if nothing has been assigned
  // yet. Adjacent runs differ in owner or epoch.
  const std::vector<Run>& runs() const { return runs_; }
  const Run& At(uint16_t slot) const;
  SlotSet SlotsOf(ShardId owner) const;
  uint64_t HighestEpoch() const;

  // Assigns `slots` to `owner` at `epoch`. Skips slots that already have this epoch or a higher
  // one.
  void Assign(const SlotSet& slots, ShardId owner, uint64_t epoch);
  // Adopts the owners of all slots that have a higher epoch in `other`.
  void Merge(const SlotMap& other);

  bool Valid() const;
  static auto Fields(auto& m) { return std::tie(m.runs_); }
  bool operator==(const SlotMap&) const = default;

 private:
  // Adds a run that begins right after the last run, and joins the two if their owner and epoch are
  // equal.
  void Append(const Run& run);

  std::vector<Run> runs_;
};

}  // namespace kiwi::shards
