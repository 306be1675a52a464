#include "pubsub/subscriptions.h"

#include <utility>

#include "protocol/reply_writer.h"

namespace kiwi::pubsub {
namespace {

constexpr size_t kOverhead = 256;  // Bytes per subscription besides its name, here and in Channels.

}  // namespace

Subscriptions::~Subscriptions() {
  Clear();
  if (queue_ != nullptr) queue_->Close();
}

void Subscriptions::MakeQueue() {
  if (queue_ != nullptr) return;
  queue_ = std::make_shared<connection::PushQueue>(client_, settings_);
  queue_->SetLoop(&client_->loop());
  record_->SetPushQueue(queue_);
}

void Subscriptions::Subscribe(SubscriptionKind kind, std::string_view name) {
  MakeQueue();
  if (names_ == nullptr) names_ = std::make_unique<ByKind>();
  ByName& names = (*names_)[static_cast<size_t>(kind)];
  if (names.find(name) != names.end()) return;
  auto subscription = std::make_unique<Subscription>(queue_);
  const std::string_view kept = channels_->Add(kind, name, subscription.get());
  names.emplace(kept, std::move(subscription));
  bytes_ += name.size() + kOverhead;
  Show();
}

void Subscriptions::Unsubscribe(SubscriptionKind kind, std::string_view name) {
  if (names_ == nullptr) return;
  ByName& names = (*names_)[static_cast<size_t>(kind)];
  const auto found = names.find(name);
  if (found == names.end()) return;
  const std::unique_ptr<Subscription> subscription = std::move(found->second);
  names.erase(found);  // Erase first, because the key points into the channel.
  channels_->Remove(kind, subscription.get());
  bytes_ -= name.size() + kOverhead;
  Show();
}

std::vector<std::string> Subscriptions::Names(SubscriptionKind kind) const {
  std::vector<std::string> list;
  if (names_ == nullptr) return list;
  for (const auto& [name, subscription] : (*names_)[static_cast<size_t>(kind)]) {
    list.emplace_back(name);
  }
  return list;
}

void Subscriptions::Clear() {
  if (is_monitor_) monitors_->Remove(*queue_);
  is_monitor_ = false;
  if (names_ != nullptr) {
    for (size_t kind = 0; kind < names_->size(); ++kind) {
      for (auto& [name, subscription] : std::exchange((*names_)[kind], {})) {
        channels_->Remove(static_cast<SubscriptionKind>(kind), subscription.get());
      }
    }
    names_.reset();
  }
  bytes_ = 0;
  Show();
}

void Subscriptions::EndRevoked(protocol::ReplyWriter& reply) {
  constexpr SubscriptionKind kKind = SubscriptionKind::kShardChannel;
  if (names_ == nullptr) return;
  std::vector<std::string> revoked;
  for (const auto& [name, subscription] : (*names_)[static_cast<size_t>(kKind)]) {
    if (subscription->revoked) revoked.emplace_back(name);
  }
  for (const std::string& name : revoked) {
    Unsubscribe(kKind, name);
    WriteArrived(reply);
    reply.Push(3);
    reply.Bulk("sunsubscribe");
    reply.Bulk(name);
    reply.Integer(static_cast<int64_t>(Count(kKind)));
  }
}

void Subscriptions::WriteArrived(protocol::ReplyWriter& reply) {
  if (queue_ == nullptr) return;
  std::vector<connection::PushMessage> messages;
  (void)queue_->Take(&messages);  // After an overflow the session closes the client.
  for (const connection::PushMessage& message : messages) {
    const size_t begin = reply.buffer().size();
    reply.buffer() += *message;
    if (reply.resp3() && message->front() == '*') reply.buffer()[begin] = '>';
  }
}

bool Subscriptions::Monitor() {
  if (is_monitor_) return false;
  MakeQueue();
  monitors_->Add(queue_);
  is_monitor_ = true;
  Show();
  return true;
}

void Subscriptions::Show() {
  constexpr auto kRelaxed = std::memory_order_relaxed;
  for (size_t kind = 0; kind < record_->subscriptions.size(); ++kind) {
    record_->subscriptions[kind].store(Count(static_cast<SubscriptionKind>(kind)), kRelaxed);
  }
  record_->subscription_bytes.store(bytes_, kRelaxed);
  if (record_->Has(connection::ClientRecord::kMonitor) != is_monitor_) {
    record_->SetFlag(connection::ClientRecord::kMonitor, is_monitor_);
  }
}

}  // namespace kiwi::pubsub
