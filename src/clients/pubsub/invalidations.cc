#include "clients/pubsub/invalidations.h"

#include <memory>
#include <tuple>
#include <utility>
#include <vector>

#include "base/log.h"
#include "clients/connection/push_queue.h"
#include "net/resp/reply_writer.h"

namespace kiwi::pubsub {

using connection::ClientRecord;

// The default value, without a target, asks for a flush of all targets of the sender's readers.
struct ForwardedInvalidation {
  uint64_t reader = 0;
  uint64_t target = 0;
  std::vector<std::string_view> keys = {};

  static auto Fields(auto& i) { return std::tie(i.reader, i.target, i.keys); }
};

namespace {

constexpr std::string_view kInvalidationChannel = "__redis__:invalidate";
// Invalidations share the link with forwarded writes, so they are dropped above this backlog.
constexpr size_t kUnsentInvalidationsMax = size_t{16} << 20;
// A reader is closed once its invalidations have been lost for this long.
constexpr int64_t kLossNsMax = 5'000'000'000;

constexpr rpc::Notice<ForwardedInvalidation> kInvalidate("tracking.invalidate");
// Returns an invalidation, without its keys, to the reader's node.
constexpr rpc::Notice<ForwardedInvalidation> kTargetGone("tracking.target-gone");

bool IsResp3(const ClientRecord& client) {
  return client.resp_version.load(std::memory_order_relaxed) == 3;
}

// A RESP2 client gets the invalidation as a message on kInvalidationChannel.
void PushInvalidation(const ClientRecord& client, std::span<const std::string_view> keys) {
  const bool resp3 = IsResp3(client);
  const std::shared_ptr<connection::PushQueue> queue = client.push_queue();
  // A RESP2 client that is not subscribed would mistake the message for a reply.
  if (queue == nullptr || (!resp3 && !client.subscribed())) return;
  auto bytes = std::make_shared<std::string>();
  resp::ReplyWriter writer(bytes.get(), resp3 ? 3 : 2);
  if (resp3) {
    writer.Array(2);
    writer.Bulk("invalidate");
  } else {
    writer.Array(3);
    writer.Bulk("message");
    writer.Bulk(kInvalidationChannel);
  }
  keys.empty() ? writer.Null() : writer.Array(keys.size());
  for (const std::string_view key : keys) writer.Bulk(key);
  queue->Add(bytes);
}

void ReportBrokenRedirect(ClientRecord& reader, uint64_t target) {
  reader.SetFlag(ClientRecord::kRedirectBroken, true);
  const std::shared_ptr<connection::PushQueue> queue = reader.push_queue();
  if (queue == nullptr || !IsResp3(reader)) return;
  auto bytes = std::make_shared<std::string>();
  resp::ReplyWriter writer(bytes.get(), 3);
  writer.Array(2);
  writer.Bulk("tracking-redir-broken");
  writer.Integer(static_cast<int64_t>(target));
  queue->Add(bytes);
}

// Nodes that share a bit only cause needless flushes.
uint64_t BitOfNode(raft::NodeId node) { return uint64_t{1} << (node % 64); }

}  // namespace

Invalidations::Invalidations(connection::ClientRegistry* registry, peers::PeerCalls* peers,
                             Clock* clock)
    : registry_(*registry), peers_(*peers), clock_(clock) {
  peers_.Serve(kInvalidate, std::bind_front(&Invalidations::OnInvalidation, this));
  peers_.Serve(kTargetGone, std::bind_front(&Invalidations::OnTargetGone, this));
  peers_.Watch({.on_down = std::bind_front(&Invalidations::OnPeerDown, this),
                .on_silent = std::bind_front(&Invalidations::FlushTargetsOf, this)});
}

// --- the reader's node ---

void Invalidations::Send(ClientRecord& reader, RedirectTarget target,
                         std::span<const std::string_view> keys) {
  if (target.id == 0) {
    if (IsResp3(reader)) PushInvalidation(reader, keys);
    return;
  }
  bool sent = false;
  if (target.node == raft::kNoNode) {
    sent = Deliver(target.id, keys);
  } else {
    const ForwardedInvalidation message{reader.id, target.id, {keys.begin(), keys.end()}};
    MutexLock lock(mu_);
    std::optional<int64_t>& close_at_ns = close_at_ns_[target.node];
    sent = Forward(target.node, message);
    if (!sent && !close_at_ns) close_at_ns = clock_->MonotonicNs() + kLossNsMax;
  }
  if (!sent) ReportBrokenRedirect(reader, target.id);
}

bool Invalidations::Forward(raft::NodeId to, const ForwardedInvalidation& message) {
  return peers_.unsent(to) <= kUnsentInvalidationsMax && peers_.Notify(to, kInvalidate, message);
}

void Invalidations::OnTargetGone(const ForwardedInvalidation& message) {
  const std::shared_ptr<ClientRecord> reader = registry_.Find(message.reader);
  if (reader != nullptr && std::cmp_equal(reader->tracking_redirect.load(), message.target))
    ReportBrokenRedirect(*reader, message.target);
  connection::PushQueue::Wake();
}

void Invalidations::OnPeerDown(raft::NodeId peer) {
  MutexLock lock(mu_);
  const auto found = close_at_ns_.find(peer);
  if (found != close_at_ns_.end() && !found->second)
    found->second = clock_->MonotonicNs() + kLossNsMax;
}

void Invalidations::Maintain() {
  MutexLock lock(mu_);
  for (auto& [peer, close_at_ns] : close_at_ns_) {
    if (!close_at_ns) continue;
    const auto redirects_there = [node = peer](const ClientRecord& reader) {
      return reader.redirect_node.load(std::memory_order_relaxed) == node;
    };
    if (Forward(peer, {})) {
      close_at_ns.reset();
      registry_.ForEach([&](ClientRecord& reader) {
        if (redirects_there(reader)) reader.SetFlag(ClientRecord::kRedirectBroken, false);
      });
    } else if (const int64_t now_ns = clock_->MonotonicNs(); now_ns >= *close_at_ns) {
      close_at_ns = now_ns + kLossNsMax;
      if (const size_t closed = registry_.CloseIf(redirects_there); closed != 0) {
        KIWI_LOG(kWarn,
                 "closed tracking clients that redirect to an unreachable node node={} clients={}",
                 peer, closed);
      }
    }
  }
}

// --- the target's node ---

bool Invalidations::AdmitTarget(raft::NodeId from, uint64_t id) {
  const std::shared_ptr<ClientRecord> target = registry_.Find(id);
  if (target == nullptr || target->killed()) return false;
  target->redirecting_nodes |= BitOfNode(from);
  return true;
}

bool Invalidations::Deliver(uint64_t id, std::span<const std::string_view> keys) const {
  const std::shared_ptr<ClientRecord> target = registry_.Find(id);
  if (target == nullptr || target->Has(ClientRecord::kCloseAfterReply)) return false;
  PushInvalidation(*target, keys);
  return true;
}

void Invalidations::FlushTargetsOf(raft::NodeId peer) const {
  registry_.ForEach([peer](const ClientRecord& client) {
    if ((client.redirecting_nodes & BitOfNode(peer)) != 0) PushInvalidation(client, {});
  });
  connection::PushQueue::Wake();
}

void Invalidations::OnInvalidation(raft::NodeId from, const ForwardedInvalidation& message) {
  if (message.target == 0) return FlushTargetsOf(from);
  // If the notice is lost, the reader's next invalidation causes another one.
  if (!Deliver(message.target, message.keys))
    peers_.Notify(from, kTargetGone, {message.reader, message.target});
  connection::PushQueue::Wake();
}

}  // namespace kiwi::pubsub
