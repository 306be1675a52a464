// What one client listens to: channels, patterns, shard channels, and MONITOR.
#pragma once

#include <array>
#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "commands/views/pubsub_view.h"
#include "connection/client_registry.h"
#include "connection/push_queue.h"
#include "pubsub/channels.h"
#include "pubsub/monitors.h"

namespace kiwi::pubsub {

// The channels, patterns and shard channels of one client, and its MONITOR flag. The object belongs
// to the thread that runs the client's batch, or else to the client's loop.
class Subscriptions final : public commands::SubscriptionsView {
 public:
  // All outlive it. record: shows the stats in CLIENT LIST.
  Subscriptions(Channels* channels, Monitors* monitors, const connection::ClientSettings* settings,
                connection::PushQueue::Receiver* client, connection::ClientRecord* record)
      : channels_(channels),
        monitors_(monitors),
        settings_(settings),
        client_(client),
        record_(record) {}
  ~Subscriptions() override;

  bool any() const { return subscribed() || monitors(); }
  bool subscribed() const { return names_ != nullptr && total() != 0; }
  bool monitors() const { return is_monitor_; }
  void MakeQueue();                                              // unless there is one
  connection::PushQueue* queue() const { return queue_.get(); }  // null: it has never listened
  const std::shared_ptr<connection::PushQueue>& shared_queue() const { return queue_; }
  size_t bytes() const { return bytes_; }
  // Ends all subscriptions and MONITOR. Messages that have arrived stay in the queue.
  void Clear();
  // Ends the subscriptions that Channels has revoked. Writes the messages that have arrived, and then
  // `sunsubscribe` for each of them.
  void EndRevoked(protocol::ReplyWriter& reply);

  // --- commands::SubscriptionsView ---
  void Subscribe(SubscriptionKind kind, std::string_view name) override;
  void Unsubscribe(SubscriptionKind kind, std::string_view name) override;
  std::vector<std::string> Names(SubscriptionKind kind) const override;
  size_t Count(SubscriptionKind kind) const override {
    return names_ == nullptr ? 0 : (*names_)[static_cast<size_t>(kind)].size();
  }
  void WriteArrived(protocol::ReplyWriter& reply) override;
  bool Monitor() override;

 private:
  // The keys point into Channels.
  using ByName = std::unordered_map<std::string_view, std::unique_ptr<Subscription>, StringHash>;
  using ByKind = std::array<ByName, commands::kSubscriptionKinds>;

  void Show();

  Channels* const channels_;
  Monitors* const monitors_;
  const connection::ClientSettings* const settings_;
  connection::PushQueue::Receiver* const client_;
  connection::ClientRecord* const record_;
  std::shared_ptr<connection::PushQueue> queue_;
  std::unique_ptr<ByKind> names_;  // Null until the first subscription.
  size_t bytes_ = 0;
  bool is_monitor_ = false;
};

}  // namespace kiwi::pubsub
