// Starts, lists and cancels the migrations of slots from this node's shard.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "base/status.h"
#include "shard/core/state.h"

namespace kiwi::commands {

// The numbers cover what this node has done as a leader since it started.
struct MigrationStats {
  uint64_t committed = 0;
  uint64_t aborted = 0;
  uint64_t keys_sent = 0;
  uint64_t bytes_sent = 0;
  int64_t last_wait_us = 0;  // It passed between the last freeze and the target's activation.
};

// Implementations are thread-safe.
class MigrationView {
 public:
  virtual ~MigrationView() = default;

  // Queues a migration, and waits until it is in the log. Returns kInvalidArgument if the shard does not own the
  // slots, migrates one of them already, or does not know the target.
  virtual Status Begin(shard::ShardId target, const shard::SlotSet& slots) = 0;
  // Aborts all migrations from this shard that are not committed. Returns kInvalidArgument if there is none.
  virtual Status Cancel() = 0;
  // Keeps this node from beginning to hand slots over for so long, in place of an earlier hold with this id.
  // Returns kBusy if the hold is set, but a handover has begun before and not ended yet.
  virtual Status Hold(uint64_t id, int64_t duration_ms) = 0;

  virtual std::shared_ptr<const shard::ShardState> state() const = 0;
  // Returns the name of the shard's leader, as far as it is known, or an empty string.
  virtual std::string LeaderName(shard::ShardId id) const = 0;

  // Holds migrations at the end of kCopying or at the start of kFrozen, for tests. nullopt lets them go on.
  virtual void Pause(std::optional<shard::Phase> phase) = 0;
};

}  // namespace kiwi::commands
