// Chooses the migrations that even out the data.
//
// A slot weighs its bytes plus 1 KB. So shards with hardly any data get equal numbers of slots, and no threshold
// switches between two rules. Each shard aims at an equal share of the weight. A shard with one slot above that
// share aims at keeping only this slot, and the others share the rest.
//
// Except for draining, a migration must leave its target clearly lighter than its source was. This lowers the
// sum of the squared weights, so migrations come to an end while the data stay the same.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "shard/core/slots.h"
#include "shard/plan/snapshot.h"

namespace kiwi::shard {

// One shard. The first three numbers cover the slots that it owns.
struct ShardLoad {
  ShardId id = kNoShard;
  uint64_t slots = 0;
  uint64_t bytes = 0;
  uint64_t largest_slot_bytes = 0;
  uint64_t room_bytes = 0;
  bool cache = false;  // Evicts keys for new ones, so it has the same room for each migration.
  SlotSet owned;
  const SlotSizes* sizes = nullptr;  // the sizes of `owned`; null if unknown
  bool draining = false;
  bool busy = false;  // Migrating or cooling down, and available again soon.
  bool gives = true;
  bool takes = true;
  int failures = 0;  // consecutive failed migrations
  SlotSet refused;  // slots that move only if no others can
};

struct SlotChoice {
  std::optional<Action> action;
  ShardId needs_sizes = kNoShard;  // The choice depends on the sizes of this shard's slots.
};

// Returns true if a draining shard has slots, or another shard is further than `tolerance` from its
// target weight. The tolerance is a fraction of the share.
bool IsUneven(const std::vector<ShardLoad>& shards, double tolerance);

// ChooseMigration chooses the next migration that brings the shards within kEvenTolerance. It has
// at most `bytes_max` bytes, unless it has only one slot.
inline constexpr double kEvenTolerance = 0.05;
SlotChoice ChooseMigration(const std::vector<ShardLoad>& shards, uint64_t bytes_max);

}  // namespace kiwi::shard
