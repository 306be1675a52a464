#include "clients/pubsub/channels.h"

#include <utility>

#include "base/hash.h"
#include "keyspace/growing_lock.h"
#include "keyspace/slot_states.h"
#include "net/resp/reply_writer.h"

namespace kiwi::pubsub {

using resp::ReplyWriter;

namespace {

connection::PushMessage EncodeMessage(std::string_view type, std::string_view pattern,
                                      std::string_view channel, std::string_view message) {
  constexpr size_t kFraming = 64;
  constexpr size_t kUnreservedBytes = 1024;
  struct Encoded {
    std::string bytes;
    memory::Reservation reservation{memory::Use::kReplies};
  };
  const auto encoded = std::make_shared<Encoded>();
  const size_t size = kFraming + pattern.size() + channel.size() + message.size();
  // Each matching pattern gets a copy. PushQueue drops the receivers whose messages do not fit.
  if (size > kUnreservedBytes) encoded->reservation.Resize(size);
  encoded->bytes.reserve(size);
  ReplyWriter writer(&encoded->bytes, 2);
  const bool by_pattern = type == "pmessage";
  writer.Array(by_pattern ? 4 : 3);
  writer.Bulk(type);
  if (by_pattern) writer.Bulk(pattern);
  writer.Bulk(channel);
  writer.Bulk(message);
  return {encoded, &encoded->bytes};
}

void SendToAll(const Channel& channel, const connection::PushMessage& message,
               std::optional<bool> tls) {
  keyspace::GrowingLock::NoteMessage();
  for (const Subscription* subscription : channel.subscribers) {
    if (!tls || *tls == subscription->queue->uses_tls()) subscription->queue->Add(message);
  }
}

}  // namespace

std::string_view Channels::Add(SubscriptionKind kind, std::string_view name,
                               Subscription* subscription) {
  WriterLock lock(mu_);
  Table& names = tables_[static_cast<size_t>(kind)];
  auto found = names.find(name);
  if (found == names.end()) {
    found = names.emplace(name, Channel()).first;
    found->second.name = found->first;
    if (kind == SubscriptionKind::kPattern) patterns_.Add(found->first);
  }
  Channel& channel = found->second;
  subscription->channel = &channel;
  subscription->place = channel.subscribers.size();
  channel.subscribers.push_back(subscription);
  if (kind == SubscriptionKind::kShardChannel) {
    // The channel's slot may have moved to another shard since the command was admitted.
    RevokeIfForeign(channel);
  } else {
    ++listeners_;
  }
  NoteChange(kind, name);
  subscriber_table_.Add(kind, name, 1);
  return channel.name;
}

void Channels::Remove(SubscriptionKind kind, Subscription* subscription) {
  WriterLock lock(mu_);
  Channel& channel = *subscription->channel;
  NoteChange(kind, channel.name);
  subscriber_table_.Add(kind, channel.name, -1);
  if (kind != SubscriptionKind::kShardChannel) --listeners_;
  Subscription* const last = channel.subscribers.back();
  last->place = subscription->place;
  channel.subscribers[last->place] = last;
  channel.subscribers.pop_back();
  if (!channel.subscribers.empty()) return;
  if (kind == SubscriptionKind::kPattern) patterns_.Remove(channel.name);
  Table& names = tables_[static_cast<size_t>(kind)];
  names.erase(names.find(channel.name));
}

void Channels::FollowSlots(keyspace::SlotStates* slots) {
  slots_ = slots;
  slots->Subscribe([this](const keyspace::SlotStates::Table& /*before*/) {
    ReaderLock lock(mu_);
    for (const auto& [name, channel] : table(SubscriptionKind::kShardChannel)) {
      RevokeIfForeign(channel);
    }
  });
}

void Channels::RevokeIfForeign(const Channel& channel) const {
  if (slots_ == nullptr || slots_->of(KeySlot(channel.name)) != keyspace::SlotState::kForeign)
    return;
  for (Subscription* const subscription : channel.subscribers) {
    if (!subscription->revoked.exchange(true)) subscription->queue->Alert();
  }
}

uint64_t Channels::Deliver(SubscriptionKind kind, std::string_view channel,
                           std::string_view message, std::optional<bool> tls) const {
  const bool sharded = kind == SubscriptionKind::kShardChannel;
  if (!sharded && !has_listeners()) return 0;
  MutexLock in_order(order_mu_);
  return VisitReceivers(kind, channel, [&](const Channel& subscribed, bool is_pattern) {
    SendToAll(subscribed,
              is_pattern ? EncodeMessage("pmessage", subscribed.name, channel, message)
                         : EncodeMessage(sharded ? "smessage" : "message", {}, channel, message),
              tls);
  });
}

void Channels::CloseAll() const {
  for (const auto& queue : FindSubscribers([](std::string_view, bool) { return true; }))
    queue->End();
}

uint64_t Channels::Receivers(SubscriptionKind kind, std::string_view channel) const {
  return VisitReceivers(kind, channel, [](const Channel&, bool) {});
}

uint64_t Channels::VisitReceivers(SubscriptionKind kind, std::string_view channel,
                                  Visitor visit) const {
  ReaderLock lock(mu_);
  uint64_t receivers = 0;
  if (const auto found = table(kind).find(channel); found != table(kind).end()) {
    visit(found->second, /*is_pattern=*/false);
    receivers = found->second.subscribers.size();
  }
  // Pattern subscriptions do not apply to shard channels.
  if (kind == SubscriptionKind::kShardChannel) return receivers;
  const Table& by_pattern = table(SubscriptionKind::kPattern);
  patterns_.ForEachMatch(channel, [&](std::string_view pattern) {
    const Channel& subscribed = by_pattern.find(pattern)->second;
    visit(subscribed, /*is_pattern=*/true);
    receivers += subscribed.subscribers.size();
  });
  return receivers;
}

size_t Channels::Count(SubscriptionKind kind) const {
  ReaderLock lock(mu_);
  return table(kind).size();
}

uint64_t Channels::Subscribers(SubscriptionKind kind, std::string_view name) const {
  ReaderLock lock(mu_);
  const auto found = table(kind).find(name);
  return found == table(kind).end() ? 0 : found->second.subscribers.size();
}

std::vector<SubscriberCount> Channels::List(SubscriptionKind kind) const {
  ReaderLock lock(mu_);
  std::vector<SubscriberCount> list;
  list.reserve(table(kind).size());
  for (const auto& [name, channel] : table(kind)) {
    list.push_back({.kind = kind, .name = name, .count = channel.subscribers.size()});
  }
  return list;
}

Channels::Queues Channels::FindSubscribers(
    FunctionRef<bool(std::string_view, bool)> matches) const {
  Queues queues;
  ReaderLock lock(mu_);
  for (size_t i = 0; i < tables_.size(); ++i) {
    const auto kind = static_cast<SubscriptionKind>(i);
    for (const auto& [name, channel] : table(kind)) {
      if (!matches(name, kind == SubscriptionKind::kPattern)) continue;
      for (const Subscription* subscription : channel.subscribers)
        queues.insert(subscription->queue);
    }
  }
  return queues;
}

void Channels::NoteChange(SubscriptionKind kind, std::string_view name) {
  if (!notes_changes_) return;
  changes_[static_cast<size_t>(kind)].emplace(name);
  changed_ = true;
}

std::vector<SubscriberCount> Channels::TakeChanges() {
  std::vector<SubscriberCount> list;
  WriterLock lock(mu_);
  changed_ = false;
  for (size_t i = 0; i < changes_.size(); ++i) {
    const auto kind = static_cast<SubscriptionKind>(i);
    while (!changes_[i].empty()) {
      std::string name = std::move(changes_[i].extract(changes_[i].begin()).value());
      const auto found = table(kind).find(name);
      const uint64_t count = found == table(kind).end() ? 0 : found->second.subscribers.size();
      list.push_back({.kind = kind, .name = std::move(name), .count = count});
    }
  }
  return list;
}

// --- one client ---

namespace {

// The memory used per subscription, in this class and in Channels, not counting the name.
constexpr size_t kOverhead = 320;

}  // namespace

void Subscriptions::Subscribe(SubscriptionKind kind, std::string_view name) {
  if (names_ == nullptr) names_ = std::make_unique<ByKind>();
  ByName& names = (*names_)[static_cast<size_t>(kind)];
  if (names.find(name) != names.end()) return;
  auto subscription = std::make_unique<Subscription>(pushes_->Open());
  const std::string_view kept = channels_->Add(kind, name, subscription.get());
  names.emplace(kept, std::move(subscription));
  bytes_ += name.size() + kOverhead;
  changed_ = true;
  UpdateRecord();
}

void Subscriptions::Unsubscribe(SubscriptionKind kind, std::string_view name) {
  if (names_ == nullptr) return;
  ByName& names = (*names_)[static_cast<size_t>(kind)];
  const auto found = names.find(name);
  if (found == names.end()) return;
  const std::unique_ptr<Subscription> subscription = std::move(found->second);
  // Erase before calling Remove, which may free the name that the map key points to.
  names.erase(found);
  channels_->Remove(kind, subscription.get());
  bytes_ -= name.size() + kOverhead;
  changed_ = true;
  UpdateRecord();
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
  if (is_monitor_) monitors_->Remove(*pushes_->get());
  is_monitor_ = false;
  if (names_ != nullptr) {
    for (size_t kind = 0; kind < names_->size(); ++kind) {
      for (auto& [name, subscription] : std::exchange((*names_)[kind], {})) {
        channels_->Remove(static_cast<SubscriptionKind>(kind), subscription.get());
      }
    }
    names_.reset();
    changed_ = true;
  }
  bytes_ = 0;
  UpdateRecord();
}

void Subscriptions::EndRevoked(resp::ReplyWriter& reply) {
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

void Subscriptions::WriteArrived(resp::ReplyWriter& reply) {
  connection::PushQueue* const queue = pushes_->get();
  if (queue == nullptr) return;
  std::vector<connection::PushMessage> messages;
  // Ignore an overflow here: the session disconnects the client in that case.
  (void)queue->Take(&messages);
  for (const connection::PushMessage& message : messages) {
    const size_t begin = reply.buffer().size();
    reply.buffer() += *message;
    if (reply.resp3() && message->front() == '*') reply.buffer()[begin] = '>';
  }
}

bool Subscriptions::Monitor() {
  if (is_monitor_) return false;
  monitors_->Add(pushes_->Open());
  is_monitor_ = true;
  UpdateRecord();
  return true;
}

void Subscriptions::UpdateRecord() {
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
