// The replicated state of one shard, which changes only through the shard's log.
//
// It includes the directory, which lists the shards of the cluster, their nodes and their slots.
// The first shard keeps the original, and the others keep copies. The directory only tells where to
// look: each shard's own state decides which commands it runs.
#pragma once

#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// migration.h explains the phases.
enum class Phase : uint8_t {
  kQueued,
  kCopying,
  kFrozen,
  kCommitted,
  kAborting,
  kReady,
  kSucceeded,
  kFailed,
};

// The source and the target of a migration each keep this record of it.
struct Migration {
  ShardId source = kNoShard;
  uint64_t number = 0;  // increases with each migration of the source
  ShardId target = kNoShard;
  SlotSet slots;
  Phase phase = Phase::kQueued;
  uint64_t epoch = 0;  // the slots' epoch after the commit
  uint64_t chunks = 0;  // applied by the target
  uint64_t begun_index = 0;  // index in this shard's log that created the record
  int64_t created_unix_ms = 0;  // by this shard's clock, like the next field
  int64_t updated_unix_ms = 0;
  std::string error;  // why the migration was aborted
  bool cancelled = false;  // aborted by an operator

  bool ended() const { return phase >= Phase::kSucceeded; }
  static auto Fields(auto& m) {
    return std::tie(m.source, m.number, m.target, m.slots, m.phase, m.epoch, m.chunks,
                    m.begun_index, m.created_unix_ms, m.updated_unix_ms, m.error, m.cancelled);
  }
  bool operator==(const Migration&) const = default;
};

struct ShardState {
  ShardId id = kNoShard;  // kNoShard in a cluster without shards
  Directory directory;
  SlotSet owned;
  SlotSet garbage;  // unowned slots whose keys are being deleted
  // Oldest first. Both lists keep some migrations that have ended.
  std::vector<Migration> exports;
  std::vector<Migration> imports;
  bool unsettled = false;  // The owned slots still have their epochs from before a recovery.

  bool sharded() const { return id != kNoShard; }
  // Returns the shard's generation, or 0 if it is not listed.
  uint64_t generation() const {
    const ShardInfo* const own = directory.Find(id);
    return own != nullptr ? own->generation : 0;
  }
  // Returns true if a migration from or to this shard has not ended.
  bool migrating() const;
  SlotSet Frozen() const;
  SlotSet Arriving() const;

  // Returns true if `map` shows a migration from or to this shard that the shard has forgotten.
  bool HasForgotten(const SlotMap& map) const;

  static auto Fields(auto& s) {
    return std::tie(s.id, s.directory, s.owned, s.garbage, s.exports, s.imports, s.unsettled);
  }
  bool operator==(const ShardState&) const = default;
};

// The reply to SHARD DUMP.
struct ShardDump {
  uint64_t cluster_id = 0;
  ShardState state;

  static auto Fields(auto& d) { return std::tie(d.cluster_id, d.state); }
};

}  // namespace kiwi::shard
