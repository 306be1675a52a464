// Publishes messages on all nodes, and tracks how many subscribers the other nodes have.
//
// Messages bypass the log: a node sends each one to all peers, which deliver it to their own
// clients. A node also sends each change of its subscriber counts, and all counts to a peer that
// has just connected. A peer that receives too slowly loses messages, as a slow client does.
#pragma once

#include <array>
#include <atomic>
#include <compare>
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

#include "base/clock.h"
#include "base/hash.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "clients/pubsub/channels.h"
#include "clients/replicas/feed.h"
#include "commands/core/pubsub_view.h"
#include "raft/core/types.h"
#include "raft/snapshot/transfer.h"

namespace kiwi::pubsub {

// --- the order of messages ---
//
// Merges logged and direct messages, so that the messages of one connection keep their order on
// every node.
//
// The messages of scripts travel in the log. All others go directly from node to node, and either
// route may be faster. So each kind waits for the other:
// - A direct message names the last entry that published anything on its node. The receiver holds
//   it until that entry is applied.
// - A logged message names a barrier: a numbered marker that its node has sent after its direct
//   messages. The receiver holds it until that barrier arrives.

// The class is thread-safe.
class HoldbackQueue {
 public:
  // A view of a message. The queue copies `channel` and `text` if the message has to wait.
  struct Message {
    commands::SubscriptionKind kind = commands::SubscriptionKind::kChannel;
    std::string_view channel;
    std::string_view text;
  };

  // If the queue exceeds kBytesMax, or a message has waited for kWaitNsMax, the message is
  // delivered early, so that a lagging node still serves its subscribers.
  static constexpr size_t kBytesMax = size_t{16} << 20;
  static constexpr int64_t kWaitNsMax = 5'000'000'000;

  // The clock must outlive the queue. `deliver` is called under the queue's lock.
  HoldbackQueue(Clock* clock, std::function<void(const Message&)> deliver)
      : clock_(clock), deliver_(std::move(deliver)) {}

  // Delivers a direct message (one that bypassed the log), as soon as the messages published by log
  // entry `after` have been delivered.
  void PushDirect(const Message& message, raft::LogIndex after) KIWI_EXCLUDES(mu_);
  // Delivers a message published by log entry `index`, which is being applied. The message is held
  // until the direct messages that its origin node sent before `barrier` have arrived.
  void PushLogged(const Message& message, raft::LogIndex index, uint64_t barrier)
      KIWI_EXCLUDES(mu_);
  // Notes that the log is applied up to `index`, and delivers the messages that are ready.
  void Advance(raft::LogIndex index) KIWI_EXCLUDES(mu_);
  // Notes that `barrier` has arrived from `peer`, so all of that peer's earlier direct messages
  // have been pushed.
  void OnBarrier(raft::NodeId peer, uint64_t barrier) KIWI_EXCLUDES(mu_);
  // Stops waiting for barriers from `peer`. Waiting resumes once its next barrier arrives.
  void ForgetBarriers(raft::NodeId peer) KIWI_EXCLUDES(mu_);

  // Returns true if every message that was pushed has been delivered.
  bool empty() const { return bytes_.load() == 0; }

 private:
  // The sort key for delivery. The messages published by entry `index` come before the direct
  // messages that are waiting for that entry.
  struct Position {
    raft::LogIndex index = 0;
    bool direct = false;

    auto operator<=>(const Position&) const = default;
  };
  struct Held {
    commands::SubscriptionKind kind = commands::SubscriptionKind::kChannel;
    std::string channel;
    std::string text;
    uint64_t barrier = 0;
    int64_t deadline_ns = 0;

    size_t bytes() const { return sizeof(Held) + channel.size() + text.size(); }
  };

  void Push(const Message& message, Position position, uint64_t barrier) KIWI_EXCLUDES(mu_);
  void RaiseApplied(raft::LogIndex index);
  bool MustWait(Position position, uint64_t barrier) const KIWI_REQUIRES(mu_);
  void DeliverReady() KIWI_REQUIRES(mu_);

  Clock* const clock_;
  const std::function<void(const Message&)> deliver_;
  // Push writes bytes_ and then reads applied_; Advance writes applied_ and then reads bytes_. So
  // at least one of the two calls sees both writes, and a message that has become ready is never
  // left waiting.
  std::atomic<raft::LogIndex> applied_{0};
  std::atomic<size_t> bytes_{0};

  Mutex mu_;
  // Messages with the same position stay in the order of their arrival.
  std::multimap<Position, Held> held_ KIWI_GUARDED_BY(mu_);
  std::map<raft::NodeId, uint64_t> last_barriers_ KIWI_GUARDED_BY(mu_);
};

// --- publishing ---

// Requests on the service streams between nodes (docs/formats.md).
inline constexpr raft::ServiceKind kPublishKind = 9;
inline constexpr raft::ServiceKind kSubscribersKind = 10;
inline constexpr raft::ServiceKind kBarrierKind = 12;

// The class is thread-safe.
class Pubsub final : public commands::PubsubView {
 public:
  // If `counts_all_nodes` is true, subscriber counts in replies include the subscribers on other
  // nodes. Pass false if cluster-enabled is set, because Redis Cluster counts only local
  // subscribers. The clock must outlive the object. `applied_index` must be callable from any
  // thread.
  Pubsub(bool counts_all_nodes, Clock* clock, std::function<raft::LogIndex()> applied_index);

  Channels& channels() { return channels_; }
  // Also forwards all messages to the replication feed. Call this before clients connect. The feed
  // must outlive the clients.
  void SetFeed(replicas::ReplicationFeed* feed) { feed_ = feed; }
  // A callback that forwards messages published by this node's clients to other shards. It receives
  // both logged and direct messages, so that all messages from one connection take the same route.
  // It may be called on any thread, and must not block.
  using Relay = std::function<void(std::string_view channel, std::string_view message)>;
  // Call this before the node starts.
  void SetRelay(Relay relay) { relay_ = std::move(relay); }
  // Delivers a message from another shard to this node's clients. Call PushQueue::Wake afterwards.
  void DeliverRelayed(std::string_view channel, std::string_view message) {
    Deliver(SubscriptionKind::kChannel, channel, message);
  }
  // Sends a message only to the other nodes, and only if one of the subscribers that this node
  // counts there would get it.
  void PublishElsewhere(std::string_view channel, std::string_view message) {
    if (counts_all_nodes_ && ReceiversElsewhere(SubscriptionKind::kChannel, channel) != 0)
      SendToPeers(SubscriptionKind::kChannel, channel, message);
  }
  // Counts dropped messages. A message counts once for each node or shard that it could not be sent
  // to.
  void CountDropped(uint64_t messages) { dropped_.fetch_add(messages, std::memory_order_relaxed); }
  uint64_t dropped() const { return dropped_.load(std::memory_order_relaxed); }

  // --- commands::PubsubView ---
  uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                   std::string_view message) override;
  uint64_t Barrier() override KIWI_EXCLUDES(barrier_mu_);
  uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const override;
  bool AnySubscribers() const override;
  std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const override;
  uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const override;

  // --- for the applier, which calls PushQueue::Wake afterwards ---
  // Delivers a message of the current entry to this node's clients. `barrier` is the result of
  // Barrier on the proposing node.
  void PublishLogged(SubscriptionKind kind, std::string_view channel, std::string_view message,
                     uint64_t barrier);
  void OnEntryBegun(raft::LogIndex index) { applying_ = index; }
  // Sets whether the log records that are applied next were submitted by a client of this process.
  // Only messages from such records are relayed to other shards.
  void SetOwnRecords(bool own) { own_records_ = own; }
  // Called when the current entry changes an ACL user. Makes other nodes delay this node's
  // later messages until they have applied the entry, because it may disconnect subscribers that
  // must not receive those messages.
  void OnUserChanged() { last_logged_.store(applying_, std::memory_order_relaxed); }
  void OnEntryApplied(raft::LogIndex index) { holdback_.Advance(index); }
  void OnSnapshotInstalled() { last_logged_.store(0, std::memory_order_relaxed); }

  // --- peers; these methods never block ---
  // Sets the transport. Call this before the first peer connects. `wire` must outlive all peers.
  void SetWire(raft::SnapshotWire* wire) { wire_ = wire; }
  void OnPeerUp(raft::NodeId peer) KIWI_EXCLUDES(sending_mu_);    // The link to `peer` is up.
  void OnPeerDown(raft::NodeId peer) KIWI_EXCLUDES(sending_mu_);  // The link to `peer` is down.
  // The incoming link from `peer` is down.
  void OnPeerSilent(raft::NodeId peer) KIWI_EXCLUDES(counts_mu_);
  void OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string_view payload);
  // Sends the changed subscriber counts to the peers. Call this at the end of each loop iteration.
  void TellChanges() {
    if (channels_.changed()) [[unlikely]]
      SendChangedCounts();
  }
  // Like TellChanges, but waits for another thread that is sending, so that all earlier changes are
  // queued on return.
  void TellChangesNow() KIWI_EXCLUDES(sending_mu_);
  // Resends counts that could not be sent, and delivers messages that have waited too long. Call
  // this a few times a second.
  void Maintain() KIWI_EXCLUDES(sending_mu_);

  void AddStats(metrics::Report& out);

 private:
  using Counts = std::array<std::unordered_map<std::string, uint64_t, StringHash, std::equal_to<>>,
                            commands::kSubscriptionKinds>;

  // Delivers the message to this node's subscribers, and returns their number.
  uint64_t Deliver(SubscriptionKind kind, std::string_view channel, std::string_view message);
  std::vector<raft::NodeId> PeersUp() const KIWI_EXCLUDES(peers_mu_);
  void SendToPeers(SubscriptionKind kind, std::string_view channel, std::string_view message)
      KIWI_EXCLUDES(peers_mu_);
  void SendBarrier(raft::NodeId to) KIWI_REQUIRES(barrier_mu_);
  void SendChangedCounts() KIWI_EXCLUDES(sending_mu_);
  void SendChanges() KIWI_REQUIRES(sending_mu_);
  bool SendCounts(raft::NodeId to, const std::vector<SubscriberCount>& counts, bool all)
      KIWI_REQUIRES(sending_mu_);
  uint64_t ReceiversElsewhere(SubscriptionKind kind, std::string_view channel) const
      KIWI_EXCLUDES(counts_mu_);
  void OnPublished(raft::NodeId from, std::string_view payload);
  void OnBarrier(raft::NodeId from, std::string_view payload);
  void OnCounts(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(counts_mu_);

  const bool counts_all_nodes_;
  raft::SnapshotWire* wire_ = nullptr;
  replicas::ReplicationFeed* feed_ = nullptr;
  Relay relay_;
  const std::function<raft::LogIndex()> applied_index_;
  Channels channels_;
  HoldbackQueue holdback_;
  raft::LogIndex applying_ = 0;  // Only the applier uses applying_ and own_records_.
  bool own_records_ = false;
  std::atomic<uint64_t> dropped_{0};
  // The index of the last entry that published a message or changed an ACL user.
  std::atomic<raft::LogIndex> last_logged_{0};
  std::atomic<bool> any_peer_{false};        // up_ is not empty.
  std::atomic<bool> any_uninformed_{false};  // A peer may be missing from informed_.

  // Held while barrier_ is incremented and sent to the peers, so that no log entry can refer to a
  // barrier that has not been sent yet.
  Mutex barrier_mu_;
  uint64_t barrier_ KIWI_GUARDED_BY(barrier_mu_);
  std::atomic<bool> sent_since_barrier_{false};

  mutable SharedMutex counts_mu_;
  std::map<raft::NodeId, Counts> counts_ KIWI_GUARDED_BY(counts_mu_);  // By peer.

  mutable SharedMutex peers_mu_;
  std::vector<raft::NodeId> up_ KIWI_GUARDED_BY(peers_mu_);

  // Held while counts are read and sent, so that they arrive in order.
  Mutex sending_mu_;
  // Peers that are up to date: they have been sent all subscriber counts, and every change since.
  std::set<raft::NodeId> informed_ KIWI_GUARDED_BY(sending_mu_);
};

}  // namespace kiwi::pubsub
