// Describes the members of the cluster to clients, for CLUSTER, ROLE and INFO.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>

#include "base/clock.h"
#include "commands/views/cluster_state.h"
#include "raft/node/node.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

struct ClientAddress {
  std::string host;
  int port = 0;  // the TLS port if there is no plain one; 0 without a TCP port
  int tls_port = 0;
};

ClientAddress ClientAddressOf(const raft::Member& member);

struct LeaderChange {
  ClientAddress from;
  ClientAddress to;
};

class Roster {
 public:
  // Both pointers must outlive the object. Clients reach this node at `own`.
  Roster(raft::Node* node, ClientAddress own, bool cluster_enabled, Clock* clock);

  bool cluster_enabled() const { return cluster_enabled_; }
  // Thread-safe. The ports are as in ClientAddress.
  void SetOwnPorts(int port, int tls_port) {
    own_port_ = port;
    own_tls_port_ = tls_port;
  }
  // Call a few times per second, on one thread. Returns each change from one known leader to
  // another once.
  std::optional<LeaderChange> Maintain();
  // Thread-safe. `transport` is null on a node without peers.
  commands::ClusterState Describe(const raft::Transport* transport) const;

 private:
  ClientAddress AddressOf(raft::NodeId id) const;

  raft::Node* const node_;
  const std::string own_host_;
  std::atomic<int> own_port_;
  std::atomic<int> own_tls_port_;
  const bool cluster_enabled_;
  Clock* const clock_;
  // While there is no leader, clients see the previous one as failed, as in Redis.
  mutable std::atomic<raft::NodeId> last_leader_{raft::kNoNode};
  ClientAddress last_address_;  // of the last leader; used only by Maintain
};

}  // namespace kiwi::membership
