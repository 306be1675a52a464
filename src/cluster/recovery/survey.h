// Discovers the nodes of all shards, and collects each node's view of the cluster.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/state.h"
#include "raft/identity/protocol.h"
#include "raft/identity/view.h"

namespace kiwi::recovery {

// A backup, or an archive replayed up to the --until target.
struct SourceFile {
  std::string origin;  // The path that the operator has given.
  std::string path;    // A backup file with the data of `origin`.
  std::string name;    // See backup::Image::name.
  int64_t unix_ms = 0;
  bool ends_early = false;  // The archive ends before the --until target.
  raft::SnapshotMeta meta;
  shards::ShardState state;
  bool has_other_databases = false;  // Has keys outside of database 0.
  uint64_t memory_bytes = 0;         // The approximate size of the data in memory.

  // A job carries only the fields that the survey needs.
  static auto Fields(auto& f) { return std::tie(f.meta, f.state); }
};

// The surviving node whose data a recovery can keep. `node` is null if there is none.
struct Survivor {
  const identity::Surveyed* node = nullptr;
  shards::SlotSet slots;     // The slots whose keys the node has.
  shards::SlotSet arriving;  // The subset of `slots` that is still migrating in from another shard.
};

// Returns the slots whose keys are all present in a copy of the data that has this shard state.
shards::SlotSet SlotsHeld(const shards::ShardState& state);

// The nodes of one shard.
struct Group {
  raft::Membership known;  // The membership according to other shards or a backup.
  std::vector<identity::Surveyed> nodes;

  // Returns the newest generation that any node or backup knows of.
  uint64_t Generation() const;
  // Returns the result of the leader's check-in with its witness shard, which decides whether this
  // shard may serve (cluster/shards/core/check_in.h). If several nodes claim to be the leader,
  // returns the worst result.
  identity::Condition CheckedIn() const;
  // Returns true if the shard needs no recovery.
  bool Serves() const;
  // Returns the slots that the shard owns according to its leader, or none unless the shard serves.
  shards::SlotSet LeadersSlots() const;
};

struct ClusterSurvey {
  std::map<shards::ShardId, Group> groups;  // Not empty.
  std::vector<shards::ShardState> stored;   // The shard states found in backups of this cluster.

  bool sharded() const { return groups.size() > 1 || !groups.contains(shards::kFirstShard); }
  // Returns true if the node at this address is reachable and its disk belongs to this cluster.
  bool HasDiskAt(const Address& address) const;
};

// Surveys the nodes at `addresses`, and all shards that they know of. If all of those nodes are
// uninitialized, they are treated as replacements for the cluster that `files` were taken from,
// unless that cluster is still running elsewhere. Uninitialized nodes that no shard lists are
// assigned to `newcomers_shard`, or to the only shard if there is just one. Returns kBusy if no
// node answers.
Result<ClusterSurvey> SurveyCluster(identity::Nodes& nodes, const std::vector<Address>& addresses,
                                    std::span<const SourceFile> files,
                                    shards::ShardId newcomers_shard);

// Returns the node with the newest data among `initial_members`, the members of the recovered
// shard.
Survivor FindSurvivor(std::span<const identity::Surveyed> initial_members);

// Returns the node of any shard that has the newest ACL users, even on a damaged disk, or null. The
// node with the id `donor` wins a tie.
const identity::Surveyed* FindNewestUsers(const ClusterSurvey& cluster, raft::NodeId donor);

// Plans the initial shard state of the recovered shard `group`. That state includes the newest
// functions, settings and ACL users found on any intact node. Returns nullopt if the cluster has no
// shards. Returns the same errors as shards::PlanGeneration.
Result<std::optional<shards::GenerationStart>> PlanShardStart(
    identity::Nodes& nodes, const ClusterSurvey& cluster, const raft::Membership& group,
    std::span<const shards::ShardId> lost);

}  // namespace kiwi::recovery
