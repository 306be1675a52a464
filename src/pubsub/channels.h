// Who listens to what on this node: channels, patterns and shard channels, each with its subscribers.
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
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "commands/views/pubsub_view.h"
#include "connection/push_queue.h"

namespace kiwi::keyspace {
class SlotStates;
}

namespace kiwi::pubsub {

using commands::SubscriptionKind;

struct Channel;

// One client's subscription to one name. The client owns it; the rest is guarded by Channels.
struct Subscription {
  explicit Subscription(std::shared_ptr<connection::PushQueue> client) : queue(std::move(client)) {}

  const std::shared_ptr<connection::PushQueue> queue;
  Channel* channel = nullptr;
  size_t place = 0;  // among the channel's subscribers
  std::atomic<bool> revoked{
      false};  // Another shard has the channel's slot, so the client must end this.
};

struct Channel {
  std::string_view name;  // the key under which it is stored
  std::vector<Subscription*> subscribers;
};

// How many subscribers a name has.
struct SubscriberCount {
  SubscriptionKind kind = SubscriptionKind::kChannel;
  std::string name;
  uint64_t count = 0;
  static auto Fields(auto& c) { return std::tie(c.kind, c.name, c.count); }
  bool Valid() const { return static_cast<size_t>(kind) < commands::kSubscriptionKinds; }
};

// Thread-safe.
class Channels {
 public:
  // Returns the name, which lives as long as the subscription. It must be removed before it is destroyed.
  std::string_view Add(SubscriptionKind kind, std::string_view name, Subscription* subscription)
      KIWI_EXCLUDES(mu_);
  void Remove(SubscriptionKind kind, Subscription* subscription) KIWI_EXCLUDES(mu_);

  // Revokes the subscriptions to shard channels of foreign slots from now on, and alerts their queues.
  // Call this before the first command. Both objects must exist as long as commands run.
  void FollowSlots(keyspace::SlotStates* slots);

  // Sends a message to the subscribers on this node and returns their number. PushQueue::Wake is to
  // follow. kind: as PubsubView::Publish. If `tls` has a value, only clients whose use of TLS equals
  // it get the message.
  uint64_t Deliver(SubscriptionKind kind, std::string_view channel, std::string_view message,
                   std::optional<bool> tls = std::nullopt) const KIWI_EXCLUDES(mu_);
  // Returns the number that Deliver would return.
  uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const KIWI_EXCLUDES(mu_);
  // False: nobody listens to any channel, which saves others the work of making messages.
  bool has_listeners() const { return listeners_.load(std::memory_order_relaxed) != 0; }

  size_t Count(SubscriptionKind kind) const KIWI_EXCLUDES(mu_);  // of names
  uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const KIWI_EXCLUDES(mu_);
  std::vector<SubscriberCount> List(SubscriptionKind kind) const KIWI_EXCLUDES(mu_);
  // Returns the queues of the clients that subscribe to a name that `matches` accepts. It is called
  // under the lock.
  using Queues = std::unordered_set<std::shared_ptr<connection::PushQueue>>;
  Queues FindSubscribers(FunctionRef<bool(std::string_view name, bool is_pattern)> matches) const
      KIWI_EXCLUDES(mu_);

  // Notes the names whose counts change from now on, for other nodes.
  void NoteChanges() { notes_changes_ = true; }
  bool changed() const { return changed_.load(std::memory_order_relaxed); }
  // Their present counts, since the last call.
  std::vector<SubscriberCount> TakeChanges() KIWI_EXCLUDES(mu_);

 private:
  using Table = std::unordered_map<std::string, Channel, StringHash, std::equal_to<>>;
  using Names = std::unordered_set<std::string, StringHash, std::equal_to<>>;

  const Table& table(SubscriptionKind kind) const KIWI_REQUIRES_SHARED(mu_) {
    return tables_[static_cast<size_t>(kind)];
  }
  // Visits the subscribers of a message, with their pattern if they have one, and returns their number.
  using Visitor = FunctionRef<void(const Channel& subscribed, bool is_pattern)>;
  uint64_t VisitReceivers(SubscriptionKind kind, std::string_view channel, Visitor visit) const
      KIWI_EXCLUDES(mu_);
  void NoteChange(SubscriptionKind kind, std::string_view name) KIWI_REQUIRES(mu_);
  void RevokeIfForeign(const Channel& channel) const KIWI_REQUIRES_SHARED(mu_);

  const keyspace::SlotStates* slots_ = nullptr;
  std::atomic<size_t> listeners_{0};  // to channels and patterns
  std::atomic<bool> notes_changes_{false};
  std::atomic<bool> changed_{false};

  mutable SharedMutex mu_;
  std::array<Table, commands::kSubscriptionKinds> tables_ KIWI_GUARDED_BY(mu_);
  std::array<Names, commands::kSubscriptionKinds> changes_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::pubsub
