// The node that runs here, as those see it who let it join, answer for it, or change its cluster.
#pragma once

#include "base/clock.h"
#include "base/status.h"
#include "membership/cluster.h"
#include "request/admission/client_gate.h"
#include "request/admission/dispatcher.h"
#include "request/apply/engine.h"

namespace kiwi::membership {

// All of it outlives who gets it.
struct OwnNode {
  request::Engine* engine = nullptr;
  Cluster* cluster = nullptr;  // null: there is no raft.port
  request::ClientGate* gate = nullptr;
  const request::Dispatcher* dispatcher = nullptr;
  Clock* clock = nullptr;

  raft::Node& node() const { return engine->node(); }
  bool draining() const { return dispatcher->draining(); }  // the server shuts down
  Result<Cluster*> WithPeers() const {
    if (cluster != nullptr) return cluster;
    return Status(StatusCode::kUnavailable,
                  "this node has no raft.port, where other nodes would reach it: set it in the "
                  "configuration and restart the node");
  }
};

}  // namespace kiwi::membership
