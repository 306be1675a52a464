// Executes the RAFT commands that list and change members.
#pragma once

#include <functional>
#include <vector>

#include "base/address.h"
#include "membership/health_check.h"
#include "membership/identity_service.h"
#include "membership/local_node.h"

namespace kiwi::membership {

struct MemberReport {
  uint64_t id = 0;
  Address raft;
  Address client;
  std::string role;              // leader, voter, learner
  bool connected = false;        // itself: true
  int64_t last_contact_ms = -1;  // ago; itself 0; -1: never, or not known
  // Of a leader's members; -1: not known here.
  std::string state;  // probe, replicate, snapshot; empty: not known here
  int64_t match = -1;
  int64_t lag_entries = -1;
  int64_t lag_ms = -1;  // the age of the oldest entry that it has not
};

struct SnapshotReport {
  uint64_t peer = 0;
  bool sending = false;
  uint64_t bytes_done = 0;
  uint64_t bytes_estimated = 0;
  int64_t started_unix_ms = 0;
};

struct ClusterReport {
  uint64_t cluster_id = 0;
  uint64_t shard = 0;
  uint64_t generation = 0;  // its number
  uint64_t generation_id = 0;
  std::string state;  // identity::NameOf
  Address raft;
  uint64_t node_id = 0;
  uint64_t leader_id = 0;  // 0: none is known
  Address leader_client;
  // This node's part: voter, learner; joining (it has not received its cluster's data yet), removed,
  // log_diverged (it keeps committed entries that the leader lacks), or
  // log_maybe_truncated (it may have lost acknowledged writes, and takes no part in elections).
  std::string part;
  // It says why this node cannot commit writes, and is empty if no reason is known.
  std::string write_fault;
  std::vector<MemberReport> members;
  std::vector<SnapshotReport> snapshots;
};

// Errors: kNotLeader, with where the leader is; kBusy: try again later; kAborted: it is not known
// whether it took effect; others are final.
// The class is thread-safe. The changes may wait.
class MembershipAdmin {
 public:
  // The pointers must outlive the object. `request_restart` asks for a clean restart of the process.
  MembershipAdmin(const LocalNode& local, const HealthCheck* health, IdentityService* identity,
                  std::function<void()> request_restart);

  // With `tls`, the addresses for clients are those of the TLS ports.
  ClusterReport Report(bool tls);
  // Ok: another node leads. 0: whoever is furthest.
  Status TransferLeader(uint64_t id);
  // A learner, promoted by itself once it has caught up. client.port 0: it tells by itself.
  Status AddNode(uint64_t id, const Address& raft, const Address& client);
  // force: even if it holds the cluster up for a while; never if no majority would be reachable.
  Status PromoteNode(uint64_t id, bool force);
  Status RemoveNode(uint64_t id, bool force);
  // Records the raft address of a member that cannot announce it itself.
  Status SetAddress(uint64_t id, const Address& raft);
  // Serves an encoded identity::Request on a node without a raft port.
  Result<std::string> Call(std::string_view request);
  // Voids the record INDEX:RECORD, at which this leader is stuck.
  Status Void(std::string_view position);

 private:
  void DescribeMembers(const raft::NodeStatus& status, bool tls, ClusterReport* report);

  const LocalNode local_;
  const HealthCheck* const health_;
  IdentityService* const identity_;
  const std::function<void()> request_restart_;
};

}  // namespace kiwi::membership
