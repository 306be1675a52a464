// Describes the members of the cluster to clients, for CLUSTER, ROLE and INFO.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>

#include "cluster/health/health_check.h"
#include "cluster/membership/local_node.h"
#include "commands/core/cluster_state.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::request {
class Admission;
}

namespace kiwi::membership {

struct ClientAddress {
  std::string host;
  int port = 0;  // The plaintext port, or else the TLS port. 0 if the node has no TCP port.
  int tls_port = 0;
};

ClientAddress ClientAddressOf(const raft::Member& member);

struct LeaderChange {
  ClientAddress from;
  ClientAddress to;
  bool changes_own_role = false;  // This node is the old or the new leader.
};

// How a node presents the cluster to its clients.
enum class Presentation : uint8_t {
  kOneServer,  // Every node that serves clients calls itself the primary.
  kRealRoles,  // Only the leader calls itself the primary (network.real-roles).
  kCluster,    // Real roles, and followers redirect clients (cluster-enabled).
};

class Roster {
 public:
  // `own` is the address at which clients reach this node. `sentinel_name` is the master name in
  // SENTINEL commands. The pointers must outlive the roster.
  Roster(const LocalNode& local, const HealthCheck* health, const request::Admission* admission,
         ClientAddress own, Presentation presentation, std::string sentinel_name);

  Presentation presentation() const { return presentation_; }
  const std::string& sentinel_name() const { return sentinel_name_; }
  // Sets this node's client ports; see ClientAddress for their meaning. Thread-safe.
  void SetOwnPorts(int port, int tls_port) {
    own_port_ = port;
    own_tls_port_ = tls_port;
  }
  // Returns the addresses of the old and the new leader, once after each leader change. Call a few
  // times per second, always on the same thread.
  std::optional<LeaderChange> Maintain();
  // Thread-safe.
  commands::ClusterState Describe() const;
  // Returns the run_id that all members share while they look like one server. It changes only with
  // the cluster's generation, that is, when data may have been lost. Returns nullopt with real
  // roles, and on a single node. Thread-safe.
  std::optional<std::string> SharedRunId() const;

 private:
  ClientAddress AddressOf(raft::NodeId id) const;

  const LocalNode local_;
  raft::Node* const node_;
  const HealthCheck* const health_;
  const request::Admission* const admission_;
  const std::string own_host_;
  std::atomic<int> own_port_;
  std::atomic<int> own_tls_port_;
  const Presentation presentation_;
  const std::string sentinel_name_;
  // The last known leader. While there is no leader, clients see this one as failed, as in Redis.
  mutable std::atomic<raft::NodeId> last_leader_{raft::kNoNode};
  ClientAddress last_address_;  // The last leader's address. Used only by Maintain.
};

}  // namespace kiwi::membership
