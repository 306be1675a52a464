// Delivers the invalidations of CLIENT TRACKING to the client that has read the keys (the reader),
// or to the target of its REDIRECT, which may be connected to another node.
//
// A message between nodes can be lost, and a lost invalidation would leave a stale value in the
// client's cache forever. So the target is told to flush its cache when the link from the reader's
// node breaks, and again when that node can reach it after a possible loss. If the loss lasts, the
// reader's node closes the reader, so that it stops filling the cache.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/clock.h"
#include "base/mutex.h"
#include "clients/connection/client_registry.h"
#include "clients/peers/peer_calls.h"
#include "raft/core/types.h"

namespace kiwi::pubsub {

struct ForwardedInvalidation;

struct RedirectTarget {
  uint64_t id = 0;                    // The client's id, or 0 without REDIRECT.
  raft::NodeId node = raft::kNoNode;  // kNoNode stands for this node.
};

// The class is thread-safe.
class Invalidations {
 public:
  // The arguments must outlive this object.
  Invalidations(connection::ClientRegistry* registry, peers::PeerCalls* peers, Clock* clock);

  // Reports that `keys` have changed. No keys mean that any key may have. Call PushQueue::Wake
  // afterwards.
  void Send(connection::ClientRecord& reader, RedirectTarget target,
            std::span<const std::string_view> keys) KIWI_EXCLUDES(mu_);
  // Notes that a reader on node `from` redirects to this node's client `id`. Returns false if there
  // is no such client.
  bool AdmitTarget(raft::NodeId from, uint64_t id);
  // Sends the flushes that are due, and closes readers whose target stays unreachable. Call this
  // several times a second.
  void Maintain() KIWI_EXCLUDES(mu_);

 private:
  void OnPeerDown(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void OnInvalidation(raft::NodeId from, const ForwardedInvalidation& message);
  void OnTargetGone(const ForwardedInvalidation& message);
  // Returns false if this node has no client `id` that can still get messages.
  bool Deliver(uint64_t id, std::span<const std::string_view> keys) const;
  bool Forward(raft::NodeId to, const ForwardedInvalidation& message);
  void FlushTargetsOf(raft::NodeId peer) const;

  connection::ClientRegistry& registry_;
  peers::PeerCalls& peers_;
  Clock* const clock_;

  Mutex mu_;
  // Has an entry for each node to which an invalidation was ever due. The value is set from a
  // possible loss until the flush has been sent, and is the time at which readers are closed.
  std::map<raft::NodeId, std::optional<int64_t>> close_at_ns_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::pubsub
