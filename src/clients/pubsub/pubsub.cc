#include "clients/pubsub/pubsub.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/fields.h"
#include "base/glob.h"

namespace kiwi::pubsub {

namespace {

// Once a peer has more unsent bytes than this, keymiss events for it are dropped.
constexpr size_t kUnsentMax = size_t{16} << 20;
// The approximate size of one message with subscriber counts.
constexpr size_t kCountsBytes = 256 << 10;

struct KeyMiss {
  std::string_view channel;
  std::string_view text;

  static auto Fields(auto& m) { return std::tie(m.channel, m.text); }
};

struct CountsQuery {
  raft::NodeId member = raft::kNoNode;
  uint64_t known_version = 0;

  static auto Fields(auto& q) { return std::tie(q.member, q.known_version); }
};

constexpr rpc::Notice<KeyMiss> kKeyMiss("pubsub.keymiss");
constexpr rpc::Notice<CountsUpdate> kCounts("pubsub.counts");
constexpr rpc::Method<CountsQuery, RelayedCounts> kCountsOf{"pubsub.counts-of", 2s};

}  // namespace

struct CountsUpdate {
  bool replaces_all = false;  // The sender's earlier counts no longer hold.
  std::vector<SubscriberCount> counts = {};

  static auto Fields(auto& u) { return std::tie(u.replaces_all, u.counts); }
};

struct RelayedCounts {
  uint64_t version = 0;
  CountsUpdate update = {};  // Empty if the caller knows the version.

  static auto Fields(auto& r) { return std::tie(r.version, r.update); }
};

Pubsub::Pubsub(bool counts_all_nodes, peers::PeerCalls* peers)
    : counts_all_nodes_(counts_all_nodes), peers_(*peers) {
  peers_.Serve(kKeyMiss, [this](const KeyMiss& miss) {
    channels_.Deliver(SubscriptionKind::kChannel, miss.channel, miss.text);
    connection::PushQueue::Wake();
  });
  peers_.Serve(kCounts, std::bind_front(&Pubsub::OnCounts, this));
  peers_.Serve(
      kCountsOf,
      [this](const CountsQuery& query) { return RelayCounts(query.member, query.known_version); },
      peers_.service());
  peers_.Watch({.on_up = std::bind_front(&Pubsub::OnPeerUp, this),
                .on_down = std::bind_front(&Pubsub::OnPeerDown, this),
                .on_silent = std::bind_front(&Pubsub::OnPeerSilent, this)});
}

// --- for commands ---

uint64_t Pubsub::Publish(SubscriptionKind kind, std::string_view channel,
                         std::string_view message) {
  if (relay_ && kind == SubscriptionKind::kChannel) relay_(channel, message);
  return Deliver(kind, channel, message);
}

bool Pubsub::FansOut(SubscriptionKind kind, std::string_view channel) const {
  constexpr size_t kFanOutMax = 256;
  size_t work = channels_.Subscribers(kind, channel) + channels_.Count(SubscriptionKind::kPattern);
  ReaderLock lock(counts_mu_);
  for (const auto& [node, counts] : counts_)
    work += counts.by_kind[static_cast<size_t>(SubscriptionKind::kPattern)].size();
  return work > kFanOutMax;
}

void Pubsub::PublishLogged(SubscriptionKind kind, std::string_view channel,
                           std::string_view message) {
  own_records_ ? Publish(kind, channel, message) : Deliver(kind, channel, message);
}

uint64_t Pubsub::Receivers(SubscriptionKind kind, std::string_view channel) const {
  return channels_.Receivers(kind, channel) +
         (counts_all_nodes_ ? ReceiversElsewhere(kind, channel) : 0);
}

bool Pubsub::AnySubscribers() const {
  if (channels_.any()) return true;
  if (!counts_all_nodes_) return false;
  ReaderLock lock(counts_mu_);
  return std::ranges::any_of(counts_, [](const auto& node) {
    return std::ranges::any_of(node.second.by_kind,
                               [](const auto& names) { return !names.empty(); });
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
      for (const auto& [name, count] : counts.by_kind[static_cast<size_t>(kind)]) {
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
    const auto& names = counts.by_kind[static_cast<size_t>(kind)];
    if (const auto found = names.find(name); found != names.end()) count += found->second;
  }
  return count;
}

uint64_t Pubsub::ReceiversElsewhere(SubscriptionKind kind, std::string_view channel) const {
  uint64_t receivers = 0;
  ReaderLock lock(counts_mu_);
  for (const auto& [node, counts] : counts_) {
    const auto& names = counts.by_kind[static_cast<size_t>(kind)];
    if (const auto found = names.find(channel); found != names.end()) receivers += found->second;
    if (kind == SubscriptionKind::kShardChannel) continue;
    const auto& by_pattern = counts.by_kind[static_cast<size_t>(SubscriptionKind::kPattern)];
    counts.patterns.ForEachMatch(
        channel, [&](std::string_view pattern) { receivers += by_pattern.find(pattern)->second; });
  }
  return receivers;
}

// --- to other nodes ---

void Pubsub::PublishElsewhere(std::string_view channel, std::string_view message) {
  if (!counts_all_nodes_ || ReceiversElsewhere(SubscriptionKind::kChannel, channel) == 0) return;
  for (const raft::NodeId peer : PeersUp()) {
    if (peers_.unsent(peer) > kUnsentMax || !peers_.Notify(peer, kKeyMiss, {channel, message}))
      CountDropped(1);
  }
}

void Pubsub::OnPeerUp(raft::NodeId peer) {
  channels_.NoteChanges();
  {
    WriterLock lock(peers_mu_);
    std::erase(up_, peer);
    up_.push_back(peer);
  }
  any_uninformed_ = true;
  Maintain();
}

void Pubsub::OnPeerDown(raft::NodeId peer) {
  {
    WriterLock lock(peers_mu_);
    std::erase(up_, peer);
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
  CountsUpdate update{.replaces_all = all};
  size_t bytes = 0;
  for (const SubscriberCount& channel : counts) {
    update.counts.push_back(channel);
    bytes += sizeof(channel) + channel.name.size();
    if (bytes < kCountsBytes) continue;
    if (!peers_.Notify(to, kCounts, std::exchange(update, {}))) return false;
    bytes = 0;
  }
  return (update.counts.empty() && !update.replaces_all) || peers_.Notify(to, kCounts, update);
}

// --- from other nodes ---

uint64_t Pubsub::Counts::Take(SubscriptionKind kind, std::string_view name) {
  auto& names = by_kind[static_cast<size_t>(kind)];
  const auto found = names.find(name);
  if (found == names.end()) return 0;
  if (kind == SubscriptionKind::kPattern) patterns.Remove(found->first);
  return names.extract(found).mapped();
}

void Pubsub::Counts::Visit(
    FunctionRef<void(SubscriptionKind, std::string_view, uint64_t)> visit) const {
  for (size_t i = 0; i < by_kind.size(); ++i) {
    for (const auto& [name, count] : by_kind[i])
      visit(static_cast<SubscriptionKind>(i), name, count);
  }
}

void Pubsub::Apply(CountsUpdate update, Counts& counts) {
  const auto note = [this](SubscriptionKind kind, std::string_view name, uint64_t from,
                           uint64_t to) {
    if (counts_all_nodes_)
      channels_.subscriber_table().Add(kind, name, static_cast<int64_t>(to - from));
  };
  Counts replaced;
  if (update.replaces_all) std::swap(replaced, counts);
  for (auto& [kind, name, count] : update.counts) {
    note(kind, name, replaced.Take(kind, name) + counts.Take(kind, name), count);
    if (count == 0) continue;
    const auto stored =
        counts.by_kind[static_cast<size_t>(kind)].emplace(std::move(name), count).first;
    if (kind == SubscriptionKind::kPattern) counts.patterns.Add(stored->first);
  }
  replaced.Visit([&](SubscriptionKind kind, std::string_view name, uint64_t count) {
    note(kind, name, count, 0);
  });
}

void Pubsub::OnCounts(raft::NodeId from, CountsUpdate update) {
  WriterLock lock(counts_mu_);
  Counts& counts = counts_[from];
  Apply(std::move(update), counts);
  counts.heard = true;
  counts.version = ++last_version_;
}

void Pubsub::OnPeerSilent(raft::NodeId peer) {
  WriterLock lock(counts_mu_);
  counts_[peer].heard = false;  // FetchUnheard replaces or forgets the counts.
}

void Pubsub::FetchUnheard(raft::NodeId leader) {
  if (fetches_ != 0) return;
  std::vector<raft::NodeId> members = peers_.unheard();
  if (!counts_all_nodes_ || leader == raft::kNoNode || std::ranges::count(members, leader) != 0)
    members.clear();
  std::vector<CountsQuery> queries;
  queries.reserve(members.size());
  {
    WriterLock lock(counts_mu_);
    for (auto node = counts_.begin(); node != counts_.end();) {
      const bool keeps = node->second.heard || std::ranges::count(members, node->first) != 0;
      if (!keeps) Apply({.replaces_all = true}, node->second);
      node = keeps ? std::next(node) : counts_.erase(node);
    }
    for (const raft::NodeId member : members) queries.push_back({member, counts_[member].version});
  }
  fetches_ = queries.size();
  for (const CountsQuery& query : queries)
    peers_.Call(leader, kCountsOf, query, std::bind_front(&Pubsub::OnFetched, this, query.member));
}

Result<RelayedCounts> Pubsub::RelayCounts(raft::NodeId member, uint64_t known_version) const {
  ReaderLock lock(counts_mu_);
  const auto found = counts_.find(member);
  if (found == counts_.end() || !found->second.heard)
    return Status(StatusCode::kUnavailable, "this node does not hear the member either");
  RelayedCounts reply{.version = found->second.version};
  if (reply.version == known_version) return reply;
  reply.update.replaces_all = true;
  found->second.Visit([&](SubscriptionKind kind, std::string_view name, uint64_t count) {
    reply.update.counts.push_back({kind, std::string(name), count});
  });
  return reply;
}

void Pubsub::OnFetched(raft::NodeId member, Result<RelayedCounts> reply) {
  WriterLock lock(counts_mu_);
  --fetches_;
  Counts& counts = counts_[member];
  // After a timeout, the last counts are still the best estimate.
  if (counts.heard || reply.status().code() == StatusCode::kUnknownOutcome) return;
  Apply(reply.ok() ? std::move(reply->update) : CountsUpdate{.replaces_all = true}, counts);
  if (reply.ok()) counts.version = reply->version;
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
