// Tracks this node's subscriptions to channels, patterns and shard channels. Class Channels maps
// each name to its subscribers, and class Subscriptions holds the state of one client.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/push_queue.h"
#include "clients/pubsub/monitors.h"
#include "clients/pubsub/pattern_index.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/subscriber_table.h"

namespace kiwi::keyspace {
class SlotStates;
}

namespace kiwi::pubsub {

using commands::SubscriptionKind;

struct Channel;

// One client's subscription to one channel or pattern. The client owns this object, but `channel`
// and `place` are guarded by the lock in Channels.
struct Subscription {
  explicit Subscription(std::shared_ptr<connection::PushQueue> client) : queue(std::move(client)) {}

  const std::shared_ptr<connection::PushQueue> queue;
  Channel* channel = nullptr;
  size_t place = 0;  // The index in Channel::subscribers.
  // Set when the channel's slot moves to another shard. The client must then unsubscribe.
  std::atomic<bool> revoked{false};
};

struct Channel {
  std::string_view name;  // Points to the channel's key in its table.
  std::vector<Subscription*> subscribers;
};

struct SubscriberCount {
  SubscriptionKind kind = SubscriptionKind::kChannel;
  std::string name;
  uint64_t count = 0;
  static auto Fields(auto& c) { return std::tie(c.kind, c.name, c.count); }
  bool Valid() const { return static_cast<size_t>(kind) < commands::kSubscriptionKinds; }
};

// The class is thread-safe.
class Channels {
 public:
  // Registers `subscription`. The caller must call Remove before destroying it. Returns a view of
  // the name, which stays valid until Remove.
  std::string_view Add(SubscriptionKind kind, std::string_view name, Subscription* subscription)
      KIWI_EXCLUDES(mu_);
  void Remove(SubscriptionKind kind, Subscription* subscription) KIWI_EXCLUDES(mu_);

  // Starts watching `slots`. When a slot moves to another shard, the subscriptions to its shard
  // channels are revoked, and their clients are alerted. Call this before the first command. This
  // object and `slots` must exist as long as commands run.
  void FollowSlots(keyspace::SlotStates* slots);

  // Sends a message to the subscribers on this node and returns their number. `kind` is kChannel or
  // kShardChannel. If `tls` is true, only TLS clients get the message; if false, only non-TLS
  // clients; if unset, all clients. Call PushQueue::Wake afterwards.
  uint64_t Deliver(SubscriptionKind kind, std::string_view channel, std::string_view message,
                   std::optional<bool> tls = std::nullopt) const KIWI_EXCLUDES(mu_);
  // Returns the number of subscribers on this node that a message to `channel` would reach.
  uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const KIWI_EXCLUDES(mu_);
  // Returns false if no channel or pattern has a subscriber, so callers need not build messages.
  bool has_listeners() const { return listeners_.load(std::memory_order_relaxed) != 0; }
  // Also counts shard channels.
  bool any() const { return has_listeners() || Count(SubscriptionKind::kShardChannel) != 0; }
  // Disconnects all subscribers, which get no further message. Call PushQueue::Wake afterwards.
  void CloseAll() const KIWI_EXCLUDES(mu_);

  size_t Count(SubscriptionKind kind) const KIWI_EXCLUDES(mu_);  // Counts the subscribed names.
  uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const KIWI_EXCLUDES(mu_);
  std::vector<SubscriberCount> List(SubscriptionKind kind) const KIWI_EXCLUDES(mu_);
  // Returns the counts for logged scripts. Pubsub adds those of the other nodes.
  commands::SubscriberTable& subscriber_table() { return subscriber_table_; }
  // FindSubscribers returns the push queues of all clients with a subscription for which `matches`
  // returns true. `matches` runs under mu_.
  using Queues = std::unordered_set<std::shared_ptr<connection::PushQueue>>;
  Queues FindSubscribers(FunctionRef<bool(std::string_view name, bool is_pattern)> matches) const
      KIWI_EXCLUDES(mu_);

  // Starts recording which names have a changed subscriber count. TakeChanges returns those counts,
  // to be sent to other nodes.
  void NoteChanges() { notes_changes_ = true; }
  // The load is seq_cst, so that it cannot precede the unlock in Pubsub::SendChangedCounts.
  bool changed() const { return changed_.load(); }
  // Returns the current counts of the names that have changed since the last call.
  std::vector<SubscriberCount> TakeChanges() KIWI_EXCLUDES(mu_);

 private:
  using Table = std::unordered_map<std::string, Channel, StringHash, std::equal_to<>>;
  using Names = std::unordered_set<std::string, StringHash, std::equal_to<>>;

  const Table& table(SubscriptionKind kind) const KIWI_REQUIRES_SHARED(mu_) {
    return tables_[static_cast<size_t>(kind)];
  }
  // Visits the channel and each matching pattern, and returns their total number of subscribers.
  using Visitor = FunctionRef<void(const Channel& subscribed, bool is_pattern)>;
  uint64_t VisitReceivers(SubscriptionKind kind, std::string_view channel, Visitor visit) const
      KIWI_EXCLUDES(mu_);
  void NoteChange(SubscriptionKind kind, std::string_view name) KIWI_REQUIRES(mu_);
  void RevokeIfForeign(const Channel& channel) const KIWI_REQUIRES_SHARED(mu_);

  const keyspace::SlotStates* slots_ = nullptr;
  std::atomic<size_t> listeners_{0};  // Subscriptions to channels and patterns.
  std::atomic<bool> notes_changes_{false};
  std::atomic<bool> changed_{false};
  commands::SubscriberTable subscriber_table_;

  // Held during a delivery, so that all subscribers see one order. Taken before mu_.
  mutable Mutex order_mu_;
  mutable SharedMutex mu_;
  std::array<Table, commands::kSubscriptionKinds> tables_ KIWI_GUARDED_BY(mu_);
  PatternIndex patterns_ KIWI_GUARDED_BY(mu_);  // Points to keys in tables_.
  std::array<Names, commands::kSubscriptionKinds> changes_ KIWI_GUARDED_BY(mu_);
};

// --- one client ---

// One client's channels, patterns and shard channels, and its MONITOR flag. While a batch is
// running, only the thread that runs it may use this object; otherwise only the client's net loop
// may.
class Subscriptions final : public commands::SubscriptionsView {
 public:
  // The arguments must outlive this object. `record` receives the counts for CLIENT LIST.
  Subscriptions(Channels* channels, Monitors* monitors, connection::LazyPushQueue* pushes,
                connection::ClientRecord* record)
      : channels_(channels), monitors_(monitors), pushes_(pushes), record_(record) {}
  ~Subscriptions() override { Clear(); }

  bool any() const { return subscribed() || monitors(); }
  bool subscribed() const { return names_ != nullptr && total() != 0; }
  bool monitors() const { return is_monitor_; }
  size_t bytes() const { return bytes_; }
  // Returns true if a subscription has begun or ended since the last call.
  bool TakeChanged() { return changed_ && std::exchange(changed_, false); }
  // Ends all subscriptions and MONITOR. Messages that have arrived stay in the queue.
  void Clear();
  // Ends the subscriptions to shard channels whose slot has left this shard. Writes any queued
  // messages to `reply` first, followed by a `sunsubscribe` message for each ended subscription.
  void EndRevoked(resp::ReplyWriter& reply);

  // --- commands::SubscriptionsView ---
  void Subscribe(SubscriptionKind kind, std::string_view name) override;
  void Unsubscribe(SubscriptionKind kind, std::string_view name) override;
  std::vector<std::string> Names(SubscriptionKind kind) const override;
  size_t Count(SubscriptionKind kind) const override {
    return names_ == nullptr ? 0 : (*names_)[static_cast<size_t>(kind)].size();
  }
  void WriteArrived(resp::ReplyWriter& reply) override;
  bool Monitor() override;

 private:
  // The map keys are views of the names stored in Channels.
  using ByName = std::unordered_map<std::string_view, std::unique_ptr<Subscription>, StringHash>;
  using ByKind = std::array<ByName, commands::kSubscriptionKinds>;

  void UpdateRecord();

  Channels* const channels_;
  Monitors* const monitors_;
  connection::LazyPushQueue* const pushes_;
  connection::ClientRecord* const record_;
  std::unique_ptr<ByKind> names_;  // Null until the first subscription.
  size_t bytes_ = 0;
  bool is_monitor_ = false;
  bool changed_ = false;
};

}  // namespace kiwi::pubsub
