#include "clients/peers/peer_calls.h"

#include <tuple>

#include "base/fields.h"
#include "base/log.h"

namespace kiwi::peers {
namespace {

// A node sends this whenever it opens a stream.
constexpr rpc::Notice<rpc::Nothing> kGreeting("peers.greeting");
// A longer reply takes the bulk lane, so that it does not delay forwarded writes.
constexpr size_t kShortReplyBytes = 64 << 10;

// Precedes the bytes of a request or a reply.
struct Envelope {
  uint64_t id = 0;                    // 0 for a notice.
  std::string_view method = {};       // Empty in a reply.
  StatusCode code = StatusCode::kOk;  // Unless it is kOk, the error's message follows.

  static auto Fields(auto& e) { return std::tie(e.id, e.method, e.code); }
};

void WarnIgnored(raft::NodeId from, std::string_view why) {
  static LogLimiter limiter(10'000);
  if (limiter.Due()) KIWI_LOG(kWarn, "ignored a message of a node peer={} error=\"{}\"", from, why);
}

}  // namespace

PeerCalls::PeerCalls(raft::NodeId self, bool acts_as_one, runtime::Runtime* runtime)
    : self_(self), acts_as_one_(acts_as_one), runtime_(*runtime) {
  Serve(kPing, [] {});
  Serve(kGreeting, [this](raft::NodeId from, rpc::Nothing) {
    MutexLock lock(mu_);
    greeted_.insert(from);
  });
  runtime_.OnStop(runtime::Phase::kAfterDrain, [this] { GiveUp(raft::kNoNode); });
}

// --- calling ---

Status PeerCalls::Transmit(raft::NodeId to, uint64_t id, const rpc::Spec& method,
                           std::string_view request) {
  return wire_->Send(to, method.Is(rpc::kBulk) ? kRpcKind | raft::kServiceBulk : kRpcKind,
                     Encode(Envelope{id, method.name}).append(request));
}

void PeerCalls::Send(const raft::NodeId& to, const rpc::Spec& method, std::string request,
                     rpc::Done<std::string> done) {
  Status sent(StatusCode::kNetwork, "this node is shutting down");
  if (MutexLock lock(mu_); !thread_.stopping()) {
    const uint64_t id = ++last_id_;
    if (sent = Transmit(to, id, method, request); sent.ok()) {
      const runtime::Timer timeout = runtime_.In(method.timeout, [this, id, to] {
        Finish(id, to, Status(StatusCode::kUnknownOutcome, "the node did not answer in time"));
      });
      calls_[id] = {to, timeout, std::move(done)};
      return;
    }
  }
  done(sent);
}

std::map<raft::NodeId, std::optional<runtime::Duration>> PeerCalls::BeginRound(
    runtime::Duration timeout) {
  const int64_t now_ns = runtime_.NowNs();
  std::map<raft::NodeId, std::optional<runtime::Duration>> members;
  MutexLock lock(mu_);
  for (const raft::NodeId peer : others_) {
    // A greeting shows that the peer runs, even if this node cannot connect to it.
    if (greeted_.contains(peer)) {
      const int64_t since_ns = asked_since_ns_.try_emplace(peer, now_ns).first->second;
      members[peer] = timeout - runtime::Duration(now_ns - since_ns);
    } else if (!not_running_.contains(peer)) {
      members[peer] = std::nullopt;
    }
  }
  return members;
}

void PeerCalls::Finish(uint64_t id, raft::NodeId peer, Result<std::string> result) {
  OpenCall call;
  {
    MutexLock lock(mu_);
    const auto found = calls_.find(id);
    if (found == calls_.end() || found->second.peer != peer) return;
    call = std::move(calls_.extract(found).mapped());
  }
  runtime_.Cancel(call.timeout);
  call.done(std::move(result));
}

void PeerCalls::GiveUp(raft::NodeId peer) {
  std::map<uint64_t, raft::NodeId> lost;
  {
    MutexLock lock(mu_);
    for (const auto& [id, call] : calls_) {
      if (peer == raft::kNoNode || call.peer == peer) lost[id] = call.peer;
    }
  }
  for (const auto& [id, callee] : lost)
    Finish(id, callee, Status(StatusCode::kUnknownOutcome, "the connection has ended"));
}

std::set<raft::NodeId> PeerCalls::connected() const {
  MutexLock lock(mu_);
  return up_;
}

std::vector<raft::NodeId> PeerCalls::unheard() const {
  std::vector<raft::NodeId> members;
  MutexLock lock(mu_);
  for (const raft::NodeId peer : others_) {
    if (!greeted_.contains(peer)) members.push_back(peer);
  }
  return members;
}

// --- receiving ---

void PeerCalls::OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string payload) {
  std::string_view rest = payload;
  Envelope envelope;
  if ((kind & ~(raft::kServiceReply | raft::kServiceBulk)) != kRpcKind || !Get(&rest, &envelope))
    return WarnIgnored(from, "it is malformed");
  const std::string method(envelope.method);
  payload.erase(0, payload.size() - rest.size());
  if ((kind & raft::kServiceReply) == 0) {
    return Dispatch(method, from, std::move(payload),
                    std::bind_front(&PeerCalls::Respond, this, from, envelope.id));
  }
  {
    MutexLock lock(mu_);
    asked_since_ns_.erase(from);
  }
  if (envelope.code == StatusCode::kOk) return Finish(envelope.id, from, std::move(payload));
  Finish(envelope.id, from, Status(FromWireCode(envelope.code), std::move(payload)));
}

void PeerCalls::Respond(raft::NodeId to, uint64_t id, const Result<std::string>& result) {
  const Status& status = result.status();
  if (id == 0) return status.ok() ? void() : WarnIgnored(to, status.message());
  std::string payload = Encode(Envelope{.id = id, .code = status.code()});
  payload += status.ok() ? std::string_view(*result) : status.message();
  const raft::ServiceKind lane = payload.size() > kShortReplyBytes ? raft::kServiceBulk : 0;
  // If this fails, the caller sees its stream break, or times out.
  (void)wire_->Send(to, kRpcKind | raft::kServiceReply | lane, std::move(payload));
}

// --- peers ---

void PeerCalls::SetMembers(const raft::Membership& membership) {
  MutexLock lock(mu_);
  membership_ = std::make_shared<raft::Membership>(membership);
  others_.clear();
  for (const raft::Member& member : membership.members) {
    if (member.id != self_) others_.push_back(member.id);
  }
  any_ = acts_as_one_ && !others_.empty();
}

void PeerCalls::SetNotRunning(raft::NodeId peer, bool not_running) {
  MutexLock lock(mu_);
  if (not_running) {
    not_running_.insert(peer);
  } else {
    not_running_.erase(peer);
  }
}

void PeerCalls::OnPeerUp(raft::NodeId peer) {
  {
    MutexLock lock(mu_);
    up_.insert(peer);
    not_running_.erase(peer);
    asked_since_ns_.erase(peer);
  }
  Notify(peer, kGreeting, {});  // If the stream has broken again, the next one gets its own.
  for (const Watcher& watcher : watchers_) {
    if (watcher.on_up) watcher.on_up(peer);
  }
}

void PeerCalls::OnPeerDown(raft::NodeId peer) {
  {
    MutexLock lock(mu_);
    up_.erase(peer);
  }
  for (const Watcher& watcher : watchers_) {
    if (watcher.on_down) watcher.on_down(peer);
  }
  GiveUp(peer);
}

void PeerCalls::OnPeerSilent(raft::NodeId peer) {
  {
    MutexLock lock(mu_);
    greeted_.erase(peer);
  }
  for (const Watcher& watcher : watchers_) {
    if (watcher.on_silent) watcher.on_silent(peer);
  }
}

}  // namespace kiwi::peers
