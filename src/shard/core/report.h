// Each node reports to the first shard's leader once a second, and at once after a change. Reports keep the
// directory up to date, tell who leads each shard, and give the balancer its facts.
#pragma once

#include <cstdint>
#include <optional>
#include <tuple>
#include <vector>

#include "shard/core/directory.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// The facts from which a node's health is judged.
struct Vitals {
  static auto Fields(auto& /*v*/) { return std::tie(); }
};

struct Report {
  ShardId shard = kNoShard;
  uint64_t cluster_id = 0;
  uint64_t node = 0;
  uint64_t term = 0;
  uint64_t leader = 0;  // It is 0 if the node knows no leader of this term.
  uint64_t directory_version = 0;
  std::vector<uint64_t> failed;  // These members of the shard look failed to the node.
  uint64_t keys = 0;
  uint64_t bytes = 0;
  bool migrating = false;
  // A leader lists its shard's members while they differ from those in its directory.
  std::optional<ShardInfo> members;
  // A leader sends its slot map while the first shard may lack some of its epochs.
  std::optional<SlotMap> slots;
  Vitals vitals;

  bool leads() const { return leader != 0 && leader == node; }
  static auto Fields(auto& r) {
    return std::tie(r.shard, r.cluster_id, r.node, r.term, r.leader, r.directory_version, r.failed,
                    r.keys, r.bytes, r.migrating, r.members, r.slots, r.vitals);
  }
};

// The first shard's leader keeps the last report of each node in memory.
struct ReceivedReport {
  Report report;
  int64_t age_ms = 0;
};

}  // namespace kiwi::shard
