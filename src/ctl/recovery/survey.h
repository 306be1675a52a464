// Reaches nodes on their raft ports, and finds the nodes of all shards and what they know.
//
// A connection to a raft port authenticates with the raft secret instead of a password. A node
// without a raft port accepts the same requests on its client port.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/state.h"
#include "ctl/cluster_client.h"
#include "raft/identity/protocol.h"
#include "raft/identity/view.h"

namespace kiwi::ctl {

// --- raft ports ---

struct RaftAccessOptions {
  std::vector<std::string> addresses;  // If empty, a node of `cluster` is asked for them.
  ClusterClientOptions cluster;
  std::string secret_file;
  TlsFlags tls;  // With a certificate, the raft ports use TLS, unless `plain` is set.
  bool plain = false;
};

struct RaftAccess {
  std::unique_ptr<identity::Nodes> nodes;
  std::vector<Address> addresses;  // Not empty.
};

// `options` must outlive the result, which reads the password from them at each login.
Result<RaftAccess> OpenRaftAccess(const RaftAccessOptions& options);

// Returns true if the node has its shard's data, and follows a leader.
bool IsInService(const identity::NodeView& node);
// Repeats `attempt` while it returns kBusy, for at most `timeout_ms`. Returns its last result.
Status RetryWhileBusy(int64_t timeout_ms, FunctionRef<Status()> attempt);

// --- the survey ---

// A backup, or an archive replayed up to the target.
struct SourceFile {
  std::string origin;  // The path that the operator has given.
  std::string path;    // A backup with the same data.
  std::string name;    // See backup::Image::name.
  int64_t unix_ms = 0;
  bool ends_early = false;  // The archive ends before the target.
  raft::SnapshotMeta meta;
  shards::ShardState state;
  bool has_other_databases = false;  // Has keys outside of database 0.
};

// The node whose data a recovery may keep. `node` is null if there is none.
struct Survivor {
  const identity::Surveyed* node = nullptr;
  shards::SlotSet slots;     // The slots whose keys it has.
  shards::SlotSet arriving;  // The subset that another shard is still handing over.
};

// Returns the slots whose keys are complete in data with this state.
shards::SlotSet SlotsHeld(const shards::ShardState& state);

// The nodes of one shard.
struct Group {
  raft::Membership known;  // The membership according to other shards or a backup.
  std::vector<identity::Surveyed> nodes;

  // Returns the newest generation that any node or backup knows of.
  uint64_t Generation() const;
  // Returns whether the shard may serve according to its leader's check-in with another shard
  // (cluster/shards/core/check_in.h). If several nodes lead, returns the worst result.
  identity::Condition CheckedIn() const;
};

struct ClusterSurvey {
  std::map<shards::ShardId, Group> groups;  // Not empty.
  std::vector<shards::ShardState> stored;   // The states in backups of this cluster.

  // Returns true if the node at this address answers with a disk of this cluster.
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

// Plans the shard state with which the recovered shard (`group`) starts. That state includes the
// newest functions, settings and users of any intact node. Returns nullopt without shards, and
// fails like shards::PlanGeneration.
Result<std::optional<shards::GenerationStart>> PlanShardStart(
    identity::Nodes& nodes, const ClusterSurvey& cluster, const raft::Membership& group,
    std::span<const shards::ShardId> lost);

}  // namespace kiwi::ctl
