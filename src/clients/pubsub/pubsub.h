// Delivers published messages, and tracks how many subscribers the other nodes have.
//
// Messages travel in the log, so every node delivers all of them, in one order. Only the sole
// member of a cluster may deliver a message without logging it. Subscriber counts and keymiss
// events bypass the log, and are best effort: a node sends each change of its counts, and all
// counts to a peer that has just connected.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "clients/pubsub/channels.h"
#include "clients/pubsub/pattern_index.h"
#include "clients/replicas/feed.h"
#include "commands/core/pubsub_view.h"
#include "raft/core/types.h"

namespace kiwi::pubsub {

struct CountsUpdate;
struct RelayedCounts;

// The class is thread-safe.
class Pubsub final : public commands::PubsubView {
 public:
  // If `counts_all_nodes` is true, subscriber counts in replies include the subscribers on other
  // nodes. Pass false if cluster-enabled is set, because Redis Cluster counts only local
  // subscribers. The pointers must outlive the object.
  Pubsub(bool counts_all_nodes, peers::PeerCalls* peers);

  Channels& channels() { return channels_; }
  // Also forwards all messages to the replication feed. Call this before clients connect. The feed
  // must outlive the clients.
  void SetFeed(replicas::ReplicationFeed* feed) { feed_ = feed; }
  // A callback that forwards messages published by this node's clients to other shards.
  // It may be called on any thread, and must not block.
  using Relay = std::function<void(std::string_view channel, std::string_view message)>;
  // Call this before the node starts.
  void SetRelay(Relay relay) { relay_ = std::move(relay); }
  // Delivers a message from another shard to this node's clients. Call PushQueue::Wake afterwards.
  void DeliverRelayed(std::string_view channel, std::string_view message) {
    Deliver(SubscriptionKind::kChannel, channel, message);
  }
  // Sends a keymiss event to the other nodes, if one of the subscribers that this node counts there
  // would get it.
  void PublishElsewhere(std::string_view channel, std::string_view message)
      KIWI_EXCLUDES(peers_mu_);
  // Counts dropped messages. A message counts once for each node or shard that it could not be sent
  // to.
  void CountDropped(uint64_t messages) { dropped_.fetch_add(messages, std::memory_order_relaxed); }
  uint64_t dropped() const { return dropped_.load(std::memory_order_relaxed); }

  // --- commands::PubsubView ---
  uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                   std::string_view message) override;
  uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const override;
  bool AnySubscribers() const override;
  std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const override;
  uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const override;

  // --- for the applier, which calls PushQueue::Wake afterwards ---
  // Returns true if a message has too many subscribers, or patterns to match, for a net loop.
  bool FansOut(SubscriptionKind kind, std::string_view channel) const KIWI_EXCLUDES(counts_mu_);
  // Delivers a message of the current entry to this node's clients.
  void PublishLogged(SubscriptionKind kind, std::string_view channel, std::string_view message);
  // Sets whether the log records that are applied next were submitted by a client of this process.
  // Only messages from such records are counted for a reply, and relayed to other shards.
  void SetOwnRecords(bool own) { own_records_ = own; }
  bool own_records() const { return own_records_; }

  // --- peers; these methods never block ---
  // Sends the changed subscriber counts to the peers. Call this at the end of each loop iteration.
  void TellChanges() {
    if (channels_.changed()) [[unlikely]]
      SendChangedCounts();
  }
  // Like TellChanges, but waits for another thread that is sending, so that all earlier changes are
  // queued on return.
  void TellChangesNow() KIWI_EXCLUDES(sending_mu_);
  // Resends counts that could not be sent. Call this a few times a second.
  void Maintain() KIWI_EXCLUDES(sending_mu_);
  // Asks `leader` for the counts of the members that this node does not hear, since their
  // subscribers still get its messages. Forgets those counts if `leader` is kNoNode. Call this a
  // few times a second.
  void FetchUnheard(raft::NodeId leader) KIWI_EXCLUDES(counts_mu_);

  void AddStats(metrics::Report& out);

 private:
  struct Counts {
    uint64_t Take(SubscriptionKind kind, std::string_view name);  // Removes and returns a count.
    void Visit(FunctionRef<void(SubscriptionKind, std::string_view, uint64_t)> visit) const;

    std::array<std::unordered_map<std::string, uint64_t, StringHash, std::equal_to<>>,
               commands::kSubscriptionKinds>
        by_kind;
    PatternIndex patterns;  // Points to keys in by_kind.
    bool heard = false;     // The peer itself keeps the counts up to date.
    uint64_t version = 0;   // From last_version_ of the node that hears the peer.
  };

  // Delivers the message to this node's subscribers, and returns their number.
  uint64_t Deliver(SubscriptionKind kind, std::string_view channel, std::string_view message);
  std::vector<raft::NodeId> PeersUp() const KIWI_EXCLUDES(peers_mu_);
  void SendChangedCounts() KIWI_EXCLUDES(sending_mu_);
  void SendChanges() KIWI_REQUIRES(sending_mu_);
  bool SendCounts(raft::NodeId to, const std::vector<SubscriberCount>& counts, bool all)
      KIWI_REQUIRES(sending_mu_);
  uint64_t ReceiversElsewhere(SubscriptionKind kind, std::string_view channel) const
      KIWI_EXCLUDES(counts_mu_);
  void OnPeerUp(raft::NodeId peer) KIWI_EXCLUDES(sending_mu_);
  void OnPeerDown(raft::NodeId peer) KIWI_EXCLUDES(sending_mu_);
  void OnPeerSilent(raft::NodeId peer) KIWI_EXCLUDES(counts_mu_);
  void Apply(CountsUpdate update, Counts& counts) KIWI_REQUIRES(counts_mu_);
  void OnCounts(raft::NodeId from, CountsUpdate update) KIWI_EXCLUDES(counts_mu_);
  Result<RelayedCounts> RelayCounts(raft::NodeId member, uint64_t known_version) const
      KIWI_EXCLUDES(counts_mu_);
  void OnFetched(raft::NodeId member, Result<RelayedCounts> reply) KIWI_EXCLUDES(counts_mu_);

  const bool counts_all_nodes_;
  peers::PeerCalls& peers_;
  replicas::ReplicationFeed* feed_ = nullptr;
  Relay relay_;
  Channels channels_;
  bool own_records_ = false;  // Applier only.
  std::atomic<uint64_t> dropped_{0};
  std::atomic<bool> any_uninformed_{false};  // A peer may be missing from informed_.
  std::atomic<size_t> fetches_{0};           // Unanswered calls of FetchUnheard.

  mutable SharedMutex counts_mu_;
  std::map<raft::NodeId, Counts> counts_ KIWI_GUARDED_BY(counts_mu_);  // By peer.
  uint64_t last_version_ KIWI_GUARDED_BY(counts_mu_) = EntropySeed();

  mutable SharedMutex peers_mu_;
  std::vector<raft::NodeId> up_ KIWI_GUARDED_BY(peers_mu_);

  // Held while counts are read and sent, so that they arrive in order.
  Mutex sending_mu_;
  // Peers that are up to date: they have been sent all subscriber counts, and every change since.
  std::set<raft::NodeId> informed_ KIWI_GUARDED_BY(sending_mu_);
};

}  // namespace kiwi::pubsub
