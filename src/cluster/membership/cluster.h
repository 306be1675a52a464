// Creates, starts and stops the components that connect a node to its cluster (see README.md). A
// Cluster object exists only if raft.port is set.
#pragma once

#include <cstddef>
#include <cstdint>
#include <set>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/divergence/checksums.h"
#include "cluster/health/leader_watch.h"
#include "cluster/membership/address_book.h"
#include "cluster/membership/cluster_options.h"
#include "cluster/membership/membership_manager.h"
#include "cluster/membership/peer_router.h"
#include "cluster/settings/settings_exchange.h"
#include "raft/core/core.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

struct PeerLag {
  int64_t entries = 0;  // -1 if unknown
  int64_t ms = 0;       // age of the oldest entry that the peer is known to lack
};

// Samples the length of the log over time, to tell how far a peer lags behind the leader.
// Thread-safe. All times come from one monotonic clock.
class LagTimes {
 public:
  // Records the log's current length. Call this a few times per second, even on a follower, because
  // it may become the leader.
  void AddSample(int64_t now_ms, raft::LogIndex last_index) KIWI_EXCLUDES(mu_);
  // Returns how far `peer` lags behind this node, which is the leader. `heard_ms` is the time of
  // the last contact with the peer, or -1 if unknown.
  PeerLag LagOf(const raft::Core::PeerProgress& peer, int64_t heard_ms, raft::LogIndex last_index,
                int64_t now_ms) const KIWI_EXCLUDES(mu_);

  static constexpr size_t kSamplesMax = 1000;

 private:
  struct Sample {
    int64_t ms = 0;
    raft::LogIndex index = 0;
  };

  void DropOneSample(int64_t now_ms) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::vector<Sample> samples_ KIWI_GUARDED_BY(mu_);  // ascending in both fields
};

class Cluster {
 public:
  // Registers the PeerRouter with the node. The pointers must outlive the object.
  Cluster(const ClusterOptions& options, raft::Node* node, raft::Storage* log,
          raft::StateMachine* machine, peers::PeerCalls* calls, Clock* clock);
  ~Cluster();  // Calls Stop.

  // Starts to exchange messages with other nodes. Call after the node's Start.
  Status Start();
  // Disconnects from the other nodes. Call after runtime::Phase::kAfterDrain, and before the node's
  // Stop.
  void Stop();
  // Disconnects from removed peers, and samples the log length for lag reports. On the leader, also
  // makes automatic membership changes. Call this a few times per second, on one thread.
  // `leaving` comes from PlannedStop.
  void Maintain(const std::set<raft::NodeId>& leaving);
  // Returns how far a peer in NodeStatus::peers lags behind. Thread-safe.
  PeerLag LagOf(const raft::Core::PeerProgress& peer, raft::LogIndex last_index) const;

  PeerRouter& router() { return router_; }
  peers::PeerCalls& calls() { return calls_; }
  raft::Transport& transport() { return transport_; }
  raft::SnapshotTransfer& transfer() { return snapshot_transfer_; }
  // The thread for rare tasks that may block.
  runtime::Service& admin() { return admin_; }
  const NodeSet& set() const { return set_; }
  AddressBook& addresses() { return addresses_; }
  MembershipManager& manager() { return manager_; }
  ChecksumExchange& checksums() { return checksums_; }
  SettingsExchange& settings() { return settings_; }
  const raft::Member& self() const { return options_.self; }
  size_t voters_max() const { return options_.voters_max; }
  bool has_secret() const { return !options_.transport.secrets.empty(); }
  bool removed() const { return removal_.removed(); }
  // Disconnects from all members permanently.
  void Disconnect() { addresses_.Clear(); }

 private:
  const ClusterOptions options_;
  raft::Node* const node_;
  peers::PeerCalls& calls_;
  NodeSet set_{options_.node_set};
  runtime::Service admin_;
  LagTimes lag_times_;
  PeerRouter router_;
  raft::Transport transport_;
  ChecksumExchange checksums_{&calls_};
  SettingsExchange settings_{&calls_};
  raft::SnapshotTransfer snapshot_transfer_;
  AddressBook addresses_;
  RemovalDetector removal_;
  MembershipManager manager_;
  LeaderWatch leader_watch_{node_, &transport_, &calls_};
};

}  // namespace kiwi::membership
