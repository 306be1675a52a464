#include "clients/pubsub/pubsub.h"

#include <algorithm>
#include <utility>

#include "base/fields.h"
#include "base/glob.h"
#include "base/log.h"
#include "base/random.h"

namespace kiwi::pubsub {

// --- the order of messages ---

namespace {

// Returns true if `barrier` is still on its way from the peer whose newest received barrier is
// `last_barrier`. Each process numbers its barriers from a random starting point, like TCP sequence
// numbers, so a barrier that is slightly ahead of `last_barrier` must come from the same peer.
bool IsInTransit(uint64_t barrier, uint64_t last_barrier) {
  constexpr uint64_t kWindow = uint64_t{1} << 32;
  return barrier != 0 && barrier - last_barrier - 1 < kWindow;
}

}  // namespace

void HoldbackQueue::PushDirect(const Message& message, raft::LogIndex after) {
  Push(message, {.index = after, .direct = true}, /*barrier=*/0);
}

void HoldbackQueue::PushLogged(const Message& message, raft::LogIndex index, uint64_t barrier) {
  // Mark all earlier entries as applied. Advance is not called for the entries that a snapshot
  // covers.
  if (index > 0) RaiseApplied(index - 1);
  Push(message, {.index = index, .direct = false}, barrier);
}

void HoldbackQueue::Push(const Message& message, Position position, uint64_t barrier) {
  MutexLock lock(mu_);
  if (held_.empty() && !MustWait(position, barrier)) return deliver_(message);
  Held held{.kind = message.kind,
            .channel = std::string(message.channel),
            .text = std::string(message.text),
            .barrier = barrier,
            .deadline_ns = clock_->MonotonicNs() + kWaitNsMax};
  bytes_ += held.bytes();
  held_.emplace(position, std::move(held));
  DeliverReady();
}

void HoldbackQueue::Advance(raft::LogIndex index) {
  RaiseApplied(index);
  if (empty()) return;
  MutexLock lock(mu_);
  DeliverReady();
}

void HoldbackQueue::OnBarrier(raft::NodeId peer, uint64_t barrier) {
  MutexLock lock(mu_);
  last_barriers_[peer] = barrier;
  DeliverReady();
}

void HoldbackQueue::ForgetBarriers(raft::NodeId peer) {
  MutexLock lock(mu_);
  last_barriers_.erase(peer);
  DeliverReady();
}

void HoldbackQueue::RaiseApplied(raft::LogIndex index) {
  raft::LogIndex applied = applied_.load();
  while (applied < index && !applied_.compare_exchange_weak(applied, index)) {
  }
}

bool HoldbackQueue::MustWait(Position position, uint64_t barrier) const {
  if (position.direct) return position.index > applied_.load();
  return std::ranges::any_of(last_barriers_,
                             [&](const auto& peer) { return IsInTransit(barrier, peer.second); });
}

void HoldbackQueue::DeliverReady() {
  for (; !held_.empty(); held_.erase(held_.begin())) {
    const Position position = held_.begin()->first;
    const Held& first = held_.begin()->second;
    if (MustWait(position, first.barrier)) {
      if (bytes_.load() <= kBytesMax && clock_->MonotonicNs() < first.deadline_ns) return;
      // Stop waiting for the peer whose barrier is overdue, so that it does not delay every later
      // message as well.
      std::erase_if(last_barriers_,
                    [&](const auto& peer) { return IsInTransit(first.barrier, peer.second); });
    }
    deliver_({first.kind, first.channel, first.text});
    bytes_ -= first.bytes();
  }
}

// --- publishing ---

namespace {

// Once a peer has more unsent bytes than this, Pub/Sub messages for it are dropped, because they
// share the link with forwarded writes.
constexpr size_t kUnsentMax = size_t{16} << 20;
// The approximate size of one message with subscriber counts.
constexpr size_t kCountsBytes = 256 << 10;

// kReplaceAll: these counts replace all earlier counts from the same sender.
enum CountsFlag : uint8_t { kReplaceAll = 1 };

void WarnMalformed(raft::NodeId from) {
  static LogLimiter limiter(10'000);
  if (limiter.Due()) KIWI_LOG(kWarn, "ignored a malformed pub/sub message of a node from={}", from);
}

}  // namespace

Pubsub::Pubsub(bool counts_all_nodes, Clock* clock, std::function<raft::LogIndex()> applied_index)
    : counts_all_nodes_(counts_all_nodes),
      applied_index_(std::move(applied_index)),
      holdback_(clock,
                [this](const HoldbackQueue::Message& message) {
                  Deliver(message.kind, message.channel, message.text);
                }),
      barrier_(EntropySeed()) {}

// --- for commands ---

uint64_t Pubsub::Publish(SubscriptionKind kind, std::string_view channel,
                         std::string_view message) {
  uint64_t here = 0;
  if (holdback_.empty()) {
    here = Deliver(kind, channel, message);
  } else {
    // Queue the message to preserve the order: a message published by this connection's last script
    // may still be in the holdback queue.
    here = channels_.Receivers(kind, channel);
    holdback_.PushDirect({kind, channel, message}, last_logged_.load(std::memory_order_relaxed));
  }
  if (relay_ && kind == SubscriptionKind::kChannel) relay_(channel, message);
  if (!any_peer_.load(std::memory_order_relaxed)) return here;
  SendToPeers(kind, channel, message);
  return here + (counts_all_nodes_ ? ReceiversElsewhere(kind, channel) : 0);
}

uint64_t Pubsub::Barrier() {
  if (!any_peer_.load(std::memory_order_relaxed)) return 0;
  MutexLock lock(barrier_mu_);
  if (sent_since_barrier_.exchange(false)) {
    ++barrier_;
    for (const raft::NodeId peer : PeersUp()) SendBarrier(peer);
  }
  return barrier_;
}

void Pubsub::PublishLogged(SubscriptionKind kind, std::string_view channel,
                           std::string_view message, uint64_t barrier) {
  last_logged_.store(applying_, std::memory_order_relaxed);
  holdback_.PushLogged({kind, channel, message}, applying_, barrier);
  if (relay_ && own_records_ && kind == SubscriptionKind::kChannel) relay_(channel, message);
}

uint64_t Pubsub::Receivers(SubscriptionKind kind, std::string_view channel) const {
  return channels_.Receivers(kind, channel) +
         (counts_all_nodes_ ? ReceiversElsewhere(kind, channel) : 0);
}

bool Pubsub::AnySubscribers() const {
  if (channels_.has_listeners() || channels_.Count(SubscriptionKind::kShardChannel) != 0)
    return true;
  if (!counts_all_nodes_) return false;
  ReaderLock lock(counts_mu_);
  return std::ranges::any_of(counts_, [](const auto& node) {
    return std::ranges::any_of(node.second, [](const auto& names) { return !names.empty(); });
  });
}

uint64_t Pubsub::Deliver(SubscriptionKind kind, std::string_view channel,
                         std::string_view message) {
  if (feed_ != nullptr) feed_->Publish(kind == SubscriptionKind::kShardChannel, channel, message);
  return channels_.Deliver(kind, channel, message);
}

std::vector<std::string> Pubsub::Names(SubscriptionKind kind, std::string_view pattern) const {
  std::set<std::string> names;
  for (SubscriberCount& channel : channels_.List(kind)) {
    if (GlobMatch(pattern, channel.name)) names.insert(std::move(channel.name));
  }
  if (counts_all_nodes_) {
    ReaderLock lock(counts_mu_);
    for (const auto& [node, counts] : counts_) {
      for (const auto& [name, count] : counts[static_cast<size_t>(kind)]) {
        if (GlobMatch(pattern, name)) names.insert(name);
      }
    }
  }
  return {names.begin(), names.end()};
}

uint64_t Pubsub::Subscribers(SubscriptionKind kind, std::string_view name) const {
  uint64_t count = channels_.Subscribers(kind, name);
  if (!counts_all_nodes_) return count;
  ReaderLock lock(counts_mu_);
  for (const auto& [node, counts] : counts_) {
    const auto& names = counts[static_cast<size_t>(kind)];
    if (const auto found = names.find(name); found != names.end()) count += found->second;
  }
  return count;
}

uint64_t Pubsub::ReceiversElsewhere(SubscriptionKind kind, std::string_view channel) const {
  uint64_t receivers = 0;
  ReaderLock lock(counts_mu_);
  for (const auto& [node, counts] : counts_) {
    const auto& names = counts[static_cast<size_t>(kind)];
    if (const auto found = names.find(channel); found != names.end()) receivers += found->second;
    if (kind == SubscriptionKind::kShardChannel) continue;
    for (const auto& [pattern, count] : counts[static_cast<size_t>(SubscriptionKind::kPattern)]) {
      if (GlobMatch(pattern, channel)) receivers += count;
    }
  }
  return receivers;
}

// --- to other nodes ---

void Pubsub::SendToPeers(SubscriptionKind kind, std::string_view channel,
                         std::string_view message) {
  std::string payload;
  payload.reserve(channel.size() + message.size() + 1 + 2 * kMaxVarint64Bytes);
  PutFixed(&payload, static_cast<uint8_t>(kind));
  PutVarint(&payload, last_logged_.load(std::memory_order_relaxed));
  PutLengthPrefixed(&payload, channel);
  payload += message;
  ReaderLock lock(peers_mu_);
  for (const raft::NodeId peer : up_) {
    const bool takes_more = wire_->Unsent(peer, kPublishKind) <= kUnsentMax;
    if (takes_more && wire_->Send(peer, kPublishKind, payload).ok()) continue;
    CountDropped(1);
    static LogLimiter limiter(10'000);
    if (limiter.Due()) {
      KIWI_LOG(kWarn, "dropped published messages for a node that receives too slowly node={}",
               peer);
    }
  }
  sent_since_barrier_ = true;
}

void Pubsub::SendBarrier(raft::NodeId to) {
  std::string payload;
  PutFixed(&payload, barrier_);
  // Ignore a send error: a node that misses a barrier waits for the next one, or times out.
  (void)wire_->Send(to, kBarrierKind, std::move(payload));
}

void Pubsub::OnPeerUp(raft::NodeId peer) {
  channels_.NoteChanges();
  {
    WriterLock lock(peers_mu_);
    std::erase(up_, peer);
    up_.push_back(peer);
    any_peer_ = true;
  }
  {
    MutexLock lock(barrier_mu_);
    SendBarrier(peer);
  }
  any_uninformed_ = true;
  Maintain();
}

void Pubsub::OnPeerDown(raft::NodeId peer) {
  {
    WriterLock lock(peers_mu_);
    std::erase(up_, peer);
    any_peer_ = !up_.empty();
  }
  MutexLock lock(sending_mu_);
  informed_.erase(peer);
}

std::vector<raft::NodeId> Pubsub::PeersUp() const {
  ReaderLock lock(peers_mu_);
  return up_;
}

void Pubsub::SendChangedCounts() {
  while (channels_.changed()) {
    if (!sending_mu_.TryLock()) return;  // The lock's holder will send these changes.
    SendChanges();
    sending_mu_.Unlock();
  }
}

void Pubsub::TellChangesNow() {
  {
    MutexLock lock(sending_mu_);
    SendChanges();
  }
  TellChanges();  // Other threads may have left their changes to this one.
}

void Pubsub::SendChanges() {
  const std::vector<SubscriberCount> changes = channels_.TakeChanges();
  for (auto peer = informed_.begin(); peer != informed_.end();) {
    if (SendCounts(*peer, changes, /*all=*/false)) {
      ++peer;
    } else {
      peer = informed_.erase(peer);
      any_uninformed_ = true;
    }
  }
}

void Pubsub::Maintain() {
  holdback_.Advance(applied_index_());
  connection::PushQueue::Wake();
  TellChanges();
  if (!any_uninformed_.load(std::memory_order_relaxed) || !sending_mu_.TryLock()) return;
  any_uninformed_ = false;
  std::vector<SubscriberCount> counts;
  for (const raft::NodeId peer : PeersUp()) {
    if (informed_.count(peer) != 0) continue;
    if (counts.empty()) {
      for (size_t kind = 0; kind < commands::kSubscriptionKinds; ++kind) {
        std::vector<SubscriberCount> list = channels_.List(static_cast<SubscriptionKind>(kind));
        std::move(list.begin(), list.end(), std::back_inserter(counts));
      }
    }
    if (SendCounts(peer, counts, /*all=*/true)) {
      informed_.insert(peer);
    } else {
      any_uninformed_ = true;
    }
  }
  sending_mu_.Unlock();
  // Send any changes that other threads left unsent because this one held sending_mu_.
  TellChanges();
}

bool Pubsub::SendCounts(raft::NodeId to, const std::vector<SubscriberCount>& counts, bool all) {
  std::string payload(1, static_cast<char>(all ? kReplaceAll : 0));
  for (const SubscriberCount& channel : counts) {
    Put(&payload, channel);
    if (payload.size() < kCountsBytes) continue;
    if (!wire_->Send(to, kSubscribersKind, std::exchange(payload, std::string(1, 0))).ok()) {
      return false;
    }
  }
  return (payload.size() == 1 && !all) || wire_->Send(to, kSubscribersKind, payload).ok();
}

// --- from other nodes ---

void Pubsub::OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string_view payload) {
  switch (kind) {
    case kPublishKind:
      return OnPublished(from, payload);
    case kBarrierKind:
      return OnBarrier(from, payload);
    default:
      return OnCounts(from, payload);
  }
}

void Pubsub::OnPublished(raft::NodeId from, std::string_view payload) {
  SubscriptionKind kind;
  raft::LogIndex after = 0;
  std::string_view channel;
  if (!Get(&payload, &kind) || !Get(&payload, &after) || !Get(&payload, &channel) ||
      (kind != SubscriptionKind::kChannel && kind != SubscriptionKind::kShardChannel)) {
    return WarnMalformed(from);
  }
  holdback_.PushDirect({kind, channel, payload}, after);
  connection::PushQueue::Wake();
}

void Pubsub::OnBarrier(raft::NodeId from, std::string_view payload) {
  uint64_t barrier = 0;
  if (!GetFixed(&payload, &barrier)) return WarnMalformed(from);
  holdback_.OnBarrier(from, barrier);
  connection::PushQueue::Wake();
}

void Pubsub::OnCounts(raft::NodeId from, std::string_view payload) {
  uint8_t flags = 0;
  if (!GetFixed(&payload, &flags)) return WarnMalformed(from);
  WriterLock lock(counts_mu_);
  Counts& counts = counts_[from];
  if ((flags & kReplaceAll) != 0) counts = {};
  while (!payload.empty()) {
    SubscriberCount channel;
    if (!Get(&payload, &channel)) return WarnMalformed(from);
    auto& names = counts[static_cast<size_t>(channel.kind)];
    if (channel.count != 0) {
      names.insert_or_assign(std::move(channel.name), channel.count);
    } else if (const auto found = names.find(channel.name); found != names.end()) {
      names.erase(found);
    }
  }
}

void Pubsub::OnPeerSilent(raft::NodeId peer) {
  holdback_.ForgetBarriers(peer);
  connection::PushQueue::Wake();
  WriterLock lock(counts_mu_);
  counts_.erase(peer);
}

void Pubsub::AddStats(metrics::Report& out) {
  metrics::Rows(out, metrics::kInfoRuntime | metrics::kPageRuntime)
      .Counter("pubsub_dropped_messages",
               {"kiwi_pubsub_dropped_messages_total",
                "Published messages that were not sent to a slow or unreachable node or shard."},
               dropped());
  const metrics::Rows rows(out, metrics::kInfoStats);
  if (!rows) return;
  rows.Field("pubsub_channels", channels().Count(commands::SubscriptionKind::kChannel));
  rows.Field("pubsub_patterns", channels().Count(commands::SubscriptionKind::kPattern));
  rows.Field("pubsubshard_channels", channels().Count(commands::SubscriptionKind::kShardChannel));
}

}  // namespace kiwi::pubsub
