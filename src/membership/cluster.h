// Creates, starts and stops the parts that connect a node with its cluster (see README.md). The
// object exists only if raft.port is set.
#pragma once

#include <atomic>
#include <cstddef>

#include "base/clock.h"
#include "base/status.h"
#include "base/thread.h"
#include "membership/address_book.h"
#include "membership/checksum_exchange.h"
#include "membership/cluster_options.h"
#include "membership/lag_times.h"
#include "membership/membership_manager.h"
#include "membership/node_set.h"
#include "membership/peer_router.h"
#include "membership/removal_detector.h"
#include "raft/node/node.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

class Cluster {
 public:
  // Registers the router with the node. `health` and `pubsub` must exist from Start until Stop, and
  // the other pointers must outlive the object.
  Cluster(const ClusterOptions& options, raft::Node* node, raft::Storage* log,
          raft::StateMachine* machine, HealthCheck* health, pubsub::Pubsub* pubsub, Clock* clock);
  ~Cluster();  // Calls Stop.

  // Starts to exchange messages with other nodes. Call after the node's Start.
  Status Start();
  // Makes all waiting calls return kAborted. Thread-safe; never waits.
  void Interrupt() { stopping_ = true; }
  // Stops all threads. Call before the node's Stop.
  void Stop();
  // Runs the periodic work of the parts. Call a few times per second, on one thread.
  void Maintain();
  // Returns how far a peer in NodeStatus::peers lags behind. Thread-safe.
  PeerLag LagOf(const raft::Core::PeerProgress& peer, raft::LogIndex last_index) const;

  PeerRouter& router() { return router_; }
  raft::Transport& transport() { return transport_; }
  raft::SnapshotTransfer& transfer() { return snapshot_transfer_; }
  // The thread for rare tasks that may block.
  ServiceThread& admin() { return admin_; }
  const NodeSet& set() const { return set_; }
  MembershipManager& manager() { return manager_; }
  ChecksumExchange& checksums() { return checksums_; }
  const raft::Member& self() const { return options_.self; }
  size_t voters_max() const { return options_.voters_max; }
  bool has_secret() const { return !options_.transport.secrets.empty(); }
  bool removed() const { return removal_.removed(); }
  const std::atomic<bool>& stopping() const { return stopping_; }
  // Disconnects from all members permanently.
  void Disconnect() { addresses_.Clear(); }

 private:
  const ClusterOptions options_;
  raft::Node* const node_;
  HealthCheck* const health_;
  std::atomic<bool> stopping_{false};
  NodeSet set_{options_.node_set};
  ServiceThread admin_{/*tasks_max=*/64};
  LagTimes lag_times_;
  PeerRouter router_;
  raft::Transport transport_;
  ChecksumExchange checksums_{&transport_};
  raft::SnapshotTransfer snapshot_transfer_;
  AddressBook addresses_;
  RemovalDetector removal_;
  MembershipManager manager_;
};

}  // namespace kiwi::membership
