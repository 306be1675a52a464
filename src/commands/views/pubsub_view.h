// Channels and subscriptions as commands see them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace kiwi::protocol {
class ReplyWriter;
}  // namespace kiwi::protocol

namespace kiwi::commands {

// What a client may subscribe to.
enum class SubscriptionKind : uint8_t { kChannel, kPattern, kShardChannel };
inline constexpr size_t kSubscriptionKinds = 3;

// The subscriptions of one connection. Used by the thread that executes its commands.
class SubscriptionsView {
 public:
  virtual ~SubscriptionsView() = default;

  virtual void Subscribe(SubscriptionKind kind, std::string_view name) = 0;
  virtual void Unsubscribe(SubscriptionKind kind, std::string_view name) = 0;
  virtual std::vector<std::string> Names(SubscriptionKind kind) const = 0;
  virtual size_t Count(SubscriptionKind kind) const = 0;
  // Writes the messages that have arrived and were not sent yet. Call this before a reply behind which
  // the client expects no more of them, but not inside a transaction, where they follow its reply.
  virtual void WriteArrived(protocol::ReplyWriter& reply) = 0;
  // From now on the client is sent all commands that this node executes. False: it is already.
  virtual bool Monitor() = 0;

  size_t total() const {
    return Count(SubscriptionKind::kChannel) + Count(SubscriptionKind::kPattern) +
           Count(SubscriptionKind::kShardChannel);
  }
};

// The channels of the cluster. Without cluster-enabled all stats cover all nodes; those of the others
// may be some milliseconds old. With it they cover this node, as in a Redis Cluster. Thread-safe.
class PubsubView {
 public:
  virtual ~PubsubView() = default;

  // Sends a message to the subscribers on all nodes, and returns how many there are. kind: kChannel
  // (which patterns match as well) or kShardChannel.
  virtual uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                           std::string_view message) = 0;
  // Returns a number that stands for all messages that this node has sent so far, or 0 if it has no peers. A
  // message in the log that names it is delivered behind them on every node.
  virtual uint64_t Barrier() = 0;
  // Returns the number that Publish would return, and sends nothing.
  virtual uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const = 0;
  virtual bool AnySubscribers() const = 0;
  // Names with at least one subscriber that match the glob pattern; empty: all.
  virtual std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const = 0;
  virtual uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const = 0;
};

}  // namespace kiwi::commands
