// Passes changes in the cluster on to clients: it opens and closes the client gate, announces new
// leaders, and enforces min-replicas-to-write. It also hands over a shard that this node cannot serve.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

#include "base/mutex.h"
#include "membership/identity_service.h"
#include "membership/local_node.h"
#include "membership/roster.h"
#include "pubsub/pubsub.h"
#include "replication/feed.h"
#include "request/admission.h"
#include "request/dispatcher.h"
#include "server/sentinel/sentinel_service.h"

namespace kiwi::server {

// The first net loop calls Tick. One thread at a time calls UpdateGate. Any thread may call
// SetMinReplicas.
class ClusterWatch {
 public:
  // The collaborators must outlive every call.
  ClusterWatch(membership::Roster* roster, request::Dispatcher* dispatcher,
               request::Admission* admission, pubsub::Pubsub* pubsub, SentinelService* sentinel,
               replication::ReplicationFeed* feed, membership::IdentityService* identity,
               const membership::LocalNode& own, std::string sentinel_name);

  // Runs the periodic work of the cluster and the roster, and reacts to their changes.
  void Tick();
  // Closes the gate of a node that lacks cluster mode, until it restarts. Any thread may call it.
  void RefuseAsShard() const;
  // Opens the gate once this node has its cluster's data. If the node was removed, it closes the
  // gate permanently and fails the requests that wait for the cluster.
  void UpdateGate();
  // Refuses writes while fewer than `count` other nodes and replicas are reachable. The node must
  // have started.
  void SetMinReplicas(int64_t count);

 private:
  void CountReplicas() KIWI_REQUIRES(replicas_mu_);
  // A node that lacks the options of a shard can store and vote, but as the leader it would serve nobody.
  void HandOverShard();
  // Sentinel clients may subscribe on any node, so each node tells only its own clients.
  void AnnounceLeader(const membership::LeaderChange& change);

  membership::Roster* const roster_;
  request::Dispatcher* const dispatcher_;
  request::Admission* const admission_;
  pubsub::Pubsub* const pubsub_;
  SentinelService* const sentinel_;
  replication::ReplicationFeed* const feed_;
  membership::IdentityService* const identity_;
  const membership::LocalNode own_;
  const std::string sentinel_name_;
  // Held until a count takes effect, so that a verdict on the old minimum cannot follow that on the new one.
  Mutex replicas_mu_;
  int64_t min_replicas_ KIWI_GUARDED_BY(replicas_mu_) = 0;
  // Only HandOverShard uses these two fields. The time is monotonic.
  int64_t next_handover_ns_ = 0;
  size_t handovers_ = 0;
};

}  // namespace kiwi::server
