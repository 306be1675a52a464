// Finds the nodes of all shards of a cluster, and what they know, for `kiwi-ctl recover`.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <vector>

#include "ctl/recovery/sources.h"
#include "identity/protocol.h"
#include "identity/view.h"
#include "shard/core/generation.h"

namespace kiwi::ctl {

struct Group {
  raft::Membership known;  // As far as other shards or a backup know it.
  std::vector<identity::Surveyed> nodes;

  // Returns the newest generation that has begun, as far as anybody knows.
  uint64_t Generation() const;
  // Returns the worst that the shard's leader has learned by checking in.
  identity::Condition CheckedIn() const;
};

struct ClusterSurvey {
  std::map<shard::ShardId, Group> groups;  // Not empty.
  std::vector<shard::ShardState> stored;   // The states in backups of this cluster.

  // Returns true if the node at this address answers with a disk of this cluster.
  bool HasDiskAt(const Address& address) const;
};

// Begins at `addresses`. If all nodes there are blank, they are taken for the cluster of `files`, unless that still runs
// elsewhere. Blank nodes that no shard expects go to `newcomers_shard`, or else to the only shard.
// Returns kBusy if no node answers.
Result<ClusterSurvey> SurveyCluster(identity::Nodes& nodes, const std::vector<Address>& addresses,
                                    std::span<const SourceFile> files,
                                    shard::ShardId newcomers_shard);

// Returns the founder that has applied most.
Survivor FindSurvivor(std::span<const identity::Surveyed> founders);

// Returns the node of any shard that has the newest users, even on a damaged disk, or null. A donor that keeps its log
// wins a tie.
const identity::Surveyed* FindNewestUsers(const ClusterSurvey& cluster, raft::NodeId donor);

// Plans the state with which `group`, the membership of a founding record, begins. It has the newest functions, settings
// and users of an intact node. Returns nothing without shards, and fails like shard::PlanGeneration.
Result<std::optional<shard::GenerationStart>> PlanShardStart(identity::Nodes& nodes,
                                                             const ClusterSurvey& cluster,
                                                             const raft::Membership& group,
                                                             std::span<const shard::ShardId> lost);

}  // namespace kiwi::ctl
