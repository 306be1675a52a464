// Executes the RAFT commands that list and change members.
#pragma once

#include <functional>
#include <optional>
#include <vector>

#include "base/address.h"
#include "cluster/health/health_check.h"
#include "cluster/membership/identity_service.h"
#include "cluster/membership/local_node.h"

namespace kiwi::raft {
struct NodeStatus;
}

namespace kiwi::membership {

struct MemberReport {
  uint64_t id = 0;
  Address raft;
  Address client;
  std::string role;  // "leader", "voter" or "learner".
  bool standby = false;
  bool connected = false;  // Always true for this node itself.
  // The time since the member's last message: 0 for this node, and -1 if unknown.
  int64_t last_contact_ms = -1;
  std::optional<MemberHealth> health;  // As the member last reported it.
  // Only the leader knows the following fields. On other nodes they are empty or -1.
  std::string state;  // "probe", "replicate" or "snapshot".
  int64_t match = -1;
  int64_t lag_entries = -1;
  int64_t lag_ms = -1;  // The age of the oldest entry that the member lacks.
};

struct SnapshotReport {
  uint64_t peer = 0;
  bool sending = false;
  uint64_t bytes_done = 0;
  uint64_t bytes_estimated = 0;
  int64_t started_unix_ms = 0;
  int64_t progressed_unix_ms = 0;
};

struct ClusterReport {
  uint64_t cluster_id = 0;
  uint64_t shard = 0;
  uint64_t generation = 0;
  uint64_t generation_id = 0;
  std::string state;  // See ClientGate::StateName.
  Address raft;
  uint64_t node_id = 0;
  uint64_t leader_id = 0;  // 0 if no leader is known.
  Address leader_client;
  // How this node participates: "voter", "learner", "joining" (it lacks the cluster's data),
  // "removed", "log_diverged" (it has committed entries that the leader lacks), or
  // "log_maybe_truncated" (it may have lost acknowledged writes, and stays out of elections).
  std::string part;
  std::string node_fault;  // See HealthCheck::node_fault.
  std::vector<MemberReport> members;
  std::vector<SnapshotReport> snapshots;
};

// Thread-safe. The methods that make changes may block. They return kNotLeader (with the leader's
// address) on a follower, kBusy if a retry may succeed, and kUnknownOutcome if the change may or
// may not take effect. Other errors are final.
class MembershipAdmin {
 public:
  // The pointers must outlive the object. `request_restart` asks for a clean restart of the
  // process.
  MembershipAdmin(const LocalNode& local, const HealthCheck* health, IdentityService* identity,
                  std::function<void()> request_restart);

  // Returns the state of the cluster for RAFT.STATUS. If `tls` is true, client addresses use the
  // TLS ports.
  ClusterReport Report(bool tls);
  // Transfers the leadership to node `id`, or to a voter that is up to date if `id` is 0. Waits
  // until another node has become the leader.
  Status TransferLeader(uint64_t id);
  // Like TransferLeader, but also works on a follower, which passes the request to the leader. A
  // follower cannot choose the voter, so there an `id` of 0 gives kUnavailable.
  Status FailOver(uint64_t id);
  // Adds a learner, which is promoted once it has caught up. If `client.port` is 0, the node
  // announces its client address itself.
  Status AddNode(uint64_t id, const Address& raft, const Address& client);
  // With `force`, these two allow a change that stalls the cluster for a while. They never allow a
  // change that would leave no reachable majority.
  Status PromoteNode(uint64_t id, bool force);
  Status RemoveNode(uint64_t id, bool force);
  // Sets a member's Raft address, for when the member cannot announce the address itself.
  Status SetAddress(uint64_t id, const Address& raft);
  // Serves a call of an identity method. Only for nodes that have no raft.port.
  Result<std::string> Call(std::string_view method, std::string_view request);
  // Skips a poison record that this node, the leader, cannot apply. `position` has the form
  // INDEX:RECORD.
  Status SkipPoison(std::string_view position);

 private:
  void DescribeMembers(const raft::NodeStatus& status, bool tls, ClusterReport* report);

  const LocalNode local_;
  const HealthCheck* const health_;
  IdentityService* const identity_;
  const std::function<void()> request_restart_;
};

}  // namespace kiwi::membership
