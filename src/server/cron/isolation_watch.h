// Notices when this node has lost its cluster, and tells the clients that only listen.
//
// Subscribers, Redis replicas, and tracking or blocked clients send no request that could fail. They would miss messages and jobs, and
// serve stale caches for ever, so they are disconnected, which makes them drop their caches and look for another node.
// The watch also tells the circuit breaker of every time without a leader.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "connection/client_registry.h"
#include "raft/node/node.h"
#include "request/breaker.h"

namespace kiwi::server {

// The class is not thread-safe.
class IsolationWatch {
 public:
  // The collaborators must outlive every call.
  IsolationWatch(const raft::Node* node, connection::ClientRegistry* clients,
                 request::Breaker* breaker, Clock* clock)
      : node_(node),
        clients_(clients),
        breaker_(breaker),
        clock_(clock),
        connected_ns_(clock->MonotonicNs()) {}

  // Call this several times a second.
  void Tick();

 private:
  const raft::Node* const node_;
  connection::ClientRegistry* const clients_;
  request::Breaker* const breaker_;
  Clock* const clock_;
  int64_t connected_ns_;  // At this time the node last knew a leader, or last closed its listeners.
};

}  // namespace kiwi::server
