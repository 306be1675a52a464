// Abstract interfaces to src/clients/pubsub. Lower layers use these because they are not allowed to
// include that folder.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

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
  // Writes the pending pub/sub messages to `reply`. Call this before any reply that tells the
  // client to expect no more messages. Do not call it inside a transaction, where messages must
  // follow the EXEC reply.
  virtual void WriteArrived(resp::ReplyWriter& reply) = 0;
  // Starts sending the client all commands that this node executes (MONITOR). Returns false if the
  // client is already a monitor.
  virtual bool Monitor() = 0;

  size_t total() const {
    return Count(SubscriptionKind::kChannel) + Count(SubscriptionKind::kPattern) +
           Count(SubscriptionKind::kShardChannel);
  }
};

// The cluster's publish/subscribe channels. If cluster-enabled is off, subscriber counts cover all
// nodes. If it is on, the counts cover only this node, as in
// Redis Cluster. Thread-safe.
class PubsubView {
 public:
  virtual ~PubsubView() = default;

  // Delivers a message without the log, which only a sole member may do. Returns the number of
  // receivers. `kind` is either kChannel, which also reaches pattern subscribers, or kShardChannel.
  virtual uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                           std::string_view message) = 0;
  // Returns the number of subscribers that a message would reach.
  virtual uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const = 0;
  virtual bool AnySubscribers() const = 0;
  // Returns the subscribed channel or pattern names that match the glob `pattern`. An empty
  // `pattern` matches every name.
  virtual std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const = 0;
  virtual uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const = 0;
};

// Returns kShardChannel for SPUBLISH and kChannel for PUBLISH. The two commands differ in their
// specs: only SPUBLISH declares its channel as a key.
inline SubscriptionKind PublishedKind(const Command& command) {
  return command.spec->keys.first != 0 ? SubscriptionKind::kShardChannel
                                       : SubscriptionKind::kChannel;
}

}  // namespace kiwi::commands
