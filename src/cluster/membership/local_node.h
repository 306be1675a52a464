// The parts of this server that the identity service, the health check and the RAFT commands use.
#pragma once

#include "base/clock.h"
#include "base/status.h"
#include "cluster/membership/cluster.h"
#include "request/dispatcher.h"

namespace kiwi::request {
class ClientGate;
class Engine;
}  // namespace kiwi::request
namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// Pointers to the server's components, which outlive every object that holds this struct.
struct LocalNode {
  request::Engine* engine = nullptr;
  Cluster* cluster = nullptr;  // null without a raft.port
  request::ClientGate* gate = nullptr;
  const request::Dispatcher* dispatcher = nullptr;
  Clock* clock = nullptr;

  raft::Node& node() const;
  // Returns true while the server is shutting down.
  bool draining() const { return dispatcher->draining(); }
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
