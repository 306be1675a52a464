// Lets RAFT.* commands list and change the cluster's members. Implemented by the server;
// any thread that may wait.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/address.h"
#include "base/status.h"

namespace kiwi::commands {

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
class MembershipView {
 public:
  virtual ~MembershipView() = default;
  // With `tls`, the addresses for clients are those of the TLS ports.
  virtual ClusterReport Report(bool tls) = 0;
  // Ok: another node leads. 0: whoever is furthest.
  virtual Status TransferLeader(uint64_t id) = 0;
  // A learner, promoted by itself once it has caught up. client.port 0: it tells by itself.
  virtual Status AddNode(uint64_t id, const Address& raft, const Address& client) = 0;
  // force: even if it holds the cluster up for a while; never if no majority would be reachable.
  virtual Status PromoteNode(uint64_t id, bool force) = 0;
  virtual Status RemoveNode(uint64_t id, bool force) = 0;
  // Records the raft address of a member that cannot announce it itself.
  virtual Status SetAddress(uint64_t id, const Address& raft) = 0;
  // Bars the member's disk, and appoints the node at this raft address. Port 0: at the member's.
  virtual Status ReplaceNode(uint64_t id, const Address& raft) = 0;
  // This blank node founds a cluster with the blank nodes at these raft addresses, or else with its listed peers.
  // After success here and in Join, the server restarts as a member.
  virtual Status Create(const std::vector<Address>& others) = 0;
  // This blank node asks the cluster of any of these raft addresses to admit it.
  virtual Status Join(const std::vector<Address>& contacts) = 0;
  // Serves an encoded identity::Request on a node without a raft port.
  virtual Result<std::string> Call(std::string_view request) = 0;
  // Voids the record INDEX:RECORD, at which this leader is stuck.
  virtual Status Void(std::string_view position) = 0;
};

}  // namespace kiwi::commands
