// The parts of this server that the identity service, the health check and the RAFT commands use.
#pragma once

#include "base/clock.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "cluster/membership/cluster.h"

namespace kiwi::acl {
class ConfiguredUsers;
}
namespace kiwi::engine {
class ClientGate;
class Engine;
}  // namespace kiwi::engine
namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// Pointers to the server's components, which outlive every object that holds this struct.
struct LocalNode {
  engine::Engine* engine = nullptr;
  Cluster* cluster = nullptr;  // null without a raft.port
  engine::ClientGate* gate = nullptr;
  Clock* clock = nullptr;
  const acl::ConfiguredUsers* configured_users = nullptr;

  raft::Node& node() const;
  runtime::Runtime* runtime() const;
  // Returns true while the server is shutting down.
  bool draining() const { return *runtime()->stopping(); }
  // Return deadlines that also end when the server shuts down.
  runtime::Deadline After(runtime::Duration timeout) const;
  runtime::Deadline Never() const;
  // Permanently stops this node from participating in its cluster. Never blocks.
  void Retire() const;
  // Returns `cluster`, or kUnavailable if this node has no raft.port.
  Result<Cluster*> RequireCluster() const {
    if (cluster != nullptr) return cluster;
    return Status(StatusCode::kUnavailable,
                  "this node has no raft.port, where other nodes would reach it: set it in the "
                  "configuration and restart the node");
  }
};

}  // namespace kiwi::membership
