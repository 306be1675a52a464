// Interfaces to src/clients/pubsub, for the lower layers that may not include it.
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
  // Writes the pending messages. Call it before a reply after which the client expects no more
  // messages. Do not call it inside a transaction, where messages follow the reply of EXEC.
  virtual void WriteArrived(resp::ReplyWriter& reply) = 0;
  // Starts sending the client all commands that this node executes (MONITOR). Returns false if the
  // client is already a monitor.
  virtual bool Monitor() = 0;

  size_t total() const {
    return Count(SubscriptionKind::kChannel) + Count(SubscriptionKind::kPattern) +
           Count(SubscriptionKind::kShardChannel);
  }
};

// The cluster's publish/subscribe channels. Without cluster-enabled, subscriber counts cover all
// nodes and may be a few milliseconds old. With it, they cover only this node, as in Redis Cluster.
// Thread-safe.
class PubsubView {
 public:
  virtual ~PubsubView() = default;

  // Sends a message to the subscribers on all nodes, and returns their number. `kind` is kChannel,
  // which also reaches patterns, or kShardChannel.
  virtual uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                           std::string_view message) = 0;
  // Returns a marker that stands for all messages that this node has published so far, or 0 if it
  // has no peers. A message that is published through the log can carry the marker, and every node
  // then delivers it after those messages.
  virtual uint64_t Barrier() = 0;
  // Returns the number that Publish would return, and sends nothing.
  virtual uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const = 0;
  virtual bool AnySubscribers() const = 0;
  // Returns the names that have a subscriber and match the glob pattern. An empty pattern matches
  // all.
  virtual std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const = 0;
  virtual uint64_t Subscribers(SubscriptionKind kind, std::string_view name) const = 0;
};

// --- PUBLISH and SPUBLISH in the log ---
//
// Messages usually bypass the log, but those of scripts go through it. A transaction that publishes
// both ways logs all of its messages, so that they keep their order.

inline constexpr std::string_view kLoggedPublish = "_publish";
inline constexpr std::string_view kLoggedShardChannel = "shard";

// Returns kShardChannel for SPUBLISH and kChannel for PUBLISH. It tells them apart by their rows:
// only SPUBLISH declares its channel as a key.
inline SubscriptionKind PublishedKind(const Command& command) {
  return command.spec->keys.first != 0 ? SubscriptionKind::kShardChannel
                                       : SubscriptionKind::kChannel;
}

// Returns the kLoggedPublish command for a PUBLISH or SPUBLISH. The views point into the
// parameters. `receivers` is the client's reply and `barrier` the result of PubsubView::Barrier,
// both in decimal.
inline std::vector<std::string_view> LoggedPublishArgs(const Command& command, Args args,
                                                       std::string_view receivers,
                                                       std::string_view barrier) {
  const bool sharded = PublishedKind(command) == SubscriptionKind::kShardChannel;
  return {kLoggedPublish, sharded ? kLoggedShardChannel : "channel", args[1], args[2], receivers,
          barrier};
}

}  // namespace kiwi::commands
