// Watches the cluster's state, and applies changes in it to this node's clients.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/status.h"
#include "clients/connection/client_registry.h"
#include "clients/pubsub/pubsub.h"
#include "clients/replicas/feed.h"
#include "clients/sentinel/service.h"
#include "cluster/membership/identity_service.h"
#include "cluster/membership/local_node.h"
#include "cluster/membership/roster.h"
#include "request/batch/dispatcher.h"

namespace kiwi::request {
class Admission;
}
namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

class HealthCheck;

// Decides whether this node accepts or refuses clients (engine::ClientGate), announces new
// leaders, disconnects clients that believe in an outdated role, carries out REPLICAOF NO ONE, and
// enforces min-replicas-to-write. If this node leads a shard that it cannot serve, also transfers
// the leadership.
//
// The first net loop calls Tick. One thread at a time calls UpdateGate. Any thread may call
// the other methods.
class ClusterWatch {
 public:
  // The collaborators must outlive every call.
  ClusterWatch(Roster* roster, request::Dispatcher* dispatcher, request::Admission* admission,
               pubsub::Pubsub* pubsub, connection::ClientRegistry* clients,
               sentinel::SentinelService* sentinel, replicas::ReplicationFeed* feed,
               IdentityService* identity, const LocalNode& own);

  // Runs the periodic work of the identity service and the roster, and reacts to their changes.
  void Tick();
  // Refuses clients until the next restart. Called when this node belongs to a shard but was
  // started without cluster-enabled. Thread-safe.
  void RefuseAsShard() const;
  // Refuses clients while this node is stuck at a log record that it cannot apply. If the node has
  // been fenced, also fails all requests that are waiting for the cluster.
  void UpdateGate();
  // Refuses writes while fewer than `count` other nodes and replicas are reachable. The node must
  // have started.
  void SetMinReplicas(int64_t count);
  // Makes this node ask for the leadership during the next few seconds. Tick calls `done` once the
  // node leads, or with the reason why it has given up. Never blocks, so the caller may hold
  // stripes.
  void Promote(std::function<void(Status)> done) KIWI_EXCLUDES(promotions_mu_);
  void AddStats(metrics::Report& out) KIWI_EXCLUDES(replicas_mu_);

 private:
  struct Promotion {
    int64_t deadline_ns = 0;
    std::function<void(Status)> done;
  };

  void PursuePromotions() KIWI_EXCLUDES(promotions_mu_);
  void CountReplicas() KIWI_REQUIRES(replicas_mu_);
  // Transfers the leadership to another voter. A shard member that was started without
  // cluster-enabled can vote, but cannot serve clients, so it must not lead.
  void HandOverShard();
  // Publishes +switch-master to this node's clients only, because every node notifies its own
  // clients.
  void AnnounceLeader(const LeaderChange& change);
  // Client libraries read the role once for each connection, so they learn of a new one only by
  // reconnecting. `leader_changed_here` is true if this node has just gained or lost the
  // leadership.
  void DisconnectMisinformed(bool leader_changed_here);

  Roster* const roster_;
  request::Dispatcher* const dispatcher_;
  request::Admission* const admission_;
  pubsub::Pubsub* const pubsub_;
  connection::ClientRegistry* const clients_;
  sentinel::SentinelService* const sentinel_;
  replicas::ReplicationFeed* const feed_;
  IdentityService* const identity_;
  const LocalNode own_;
  // Held while CountReplicas runs, so that a result for an old minimum cannot overwrite the result
  // for a newer one.
  Mutex replicas_mu_;
  int64_t min_replicas_ KIWI_GUARDED_BY(replicas_mu_) = 0;
  int64_t good_replicas_ KIWI_GUARDED_BY(replicas_mu_) = 0;
  Mutex promotions_mu_;
  std::deque<Promotion> promotions_ KIWI_GUARDED_BY(promotions_mu_);  // The oldest comes first.
  int64_t next_promotion_ns_ = 0;  // When Tick may ask the leader again.
  // Only HandOverShard uses these two fields. The time is monotonic.
  int64_t next_handover_ns_ = 0;
  size_t handovers_ = 0;
};

// Disconnects passive clients when this node has lost contact with its cluster, or has stopped
// applying its log.
//
// Subscribers, Redis replicas, and tracking or blocked clients send no requests, so they never see
// an error. On such a node, they would miss messages and jobs, and serve stale caches forever.
// Once disconnected, they drop their caches and look for another node.
//
// The class is not thread-safe.
class IsolationWatch {
 public:
  // The collaborators must outlive every call.
  IsolationWatch(const raft::Node* node, const HealthCheck* health,
                 connection::ClientRegistry* clients, Clock* clock)
      : node_(node),
        health_(health),
        clients_(clients),
        clock_(clock),
        connected_ns_(clock->MonotonicNs()) {}

  // Call this several times a second.
  void Tick();

 private:
  const raft::Node* const node_;
  const HealthCheck* const health_;
  connection::ClientRegistry* const clients_;
  Clock* const clock_;
  int64_t connected_ns_;  // When the node last knew a leader, or last disconnected clients.
};

}  // namespace kiwi::membership
