#include "clients/peers/peer_calls.h"

#include <utility>

#include "base/fields.h"

namespace kiwi::peers {
namespace {

constexpr int64_t kTimeoutCheckMs = 100;
// A longer answer takes the bulk lane, so that it does not delay forwarded writes.
constexpr size_t kShortAnswerBytes = 64 << 10;

}  // namespace

uint64_t Outcome::Sum() const {
  uint64_t sum = 0;
  for (const auto& [node, answer] : answers) sum += answer.number;
  return sum;
}

std::string Outcome::NameSilent() const {
  std::string ids;
  for (const raft::NodeId node : silent) ids += (ids.empty() ? "" : ", ") + std::to_string(node);
  return (silent.size() == 1 ? "node " : "nodes ") + ids;
}

Status PeerCalls::Start(raft::SnapshotWire* wire) {
  wire_ = wire;
  return thread_.Start("kiwi-peers", kTimeoutCheckMs, [this] {
    const int64_t now_ns = clock_->MonotonicNs();
    GiveUp([now_ns](raft::NodeId, int64_t deadline_ns) { return deadline_ns <= now_ns; });
  });
}

void PeerCalls::Stop() {
  {
    MutexLock lock(mu_);
    stopped_ = true;
  }
  thread_.Stop();
  GiveUp([](raft::NodeId, int64_t) { return true; });
}

// --- asking ---

std::shared_ptr<Call> PeerCalls::Ask(std::string_view request, int64_t timeout_ms) {
  auto call = std::make_shared<Call>();
  const int64_t now_ns = clock_->MonotonicNs();
  MutexLock lock(mu_);
  const std::string payload = Encode(++last_id_).append(request);
  for (const raft::NodeId peer : others_) {
    // A greeting shows that the peer runs, even if this node cannot connect to it.
    if (not_running_.contains(peer) && !greeted_.contains(peer)) continue;
    int64_t deadline_ns = now_ns;
    if (!stopped_ && greeted_.contains(peer) && wire_->Send(peer, kCallKind, payload).ok())
      deadline_ns =
          asked_since_ns_.try_emplace(peer, now_ns).first->second + timeout_ms * 1'000'000;
    if (deadline_ns > now_ns) {
      call->deadlines_ns_[peer] = deadline_ns;
    } else {
      call->outcome_.silent.insert(peer);
    }
  }
  if (!call->deadlines_ns_.empty()) calls_[last_id_] = call;
  return call;
}

bool PeerCalls::Await(Call& call, std::function<void()> on_end) {
  MutexLock lock(mu_);
  if (call.deadlines_ns_.empty()) return false;
  call.on_end_ = std::move(on_end);
  return true;
}

void PeerCalls::OnAnswer(raft::NodeId from, std::string_view payload) {
  uint64_t id = 0;
  std::optional<Answer> answer;
  if (!Get(&payload, &id) || !Get(&payload, &answer)) return;  // The call will time out.
  std::function<void()> on_end;
  {
    MutexLock lock(mu_);
    asked_since_ns_.erase(from);
    const auto found = calls_.find(id);
    if (found == calls_.end()) return;
    Call& call = *found->second;
    call.deadlines_ns_.erase(from);
    if (!answer) {
      call.outcome_.silent.insert(from);
    } else {
      call.outcome_.silent.erase(from);
      if (answer->conclusive) {
        call.deadlines_ns_.clear();
        call.outcome_.silent.clear();
      }
      call.outcome_.answers[from] = *std::move(answer);
    }
    if (!call.deadlines_ns_.empty()) return;
    on_end = std::exchange(call.on_end_, nullptr);
    calls_.erase(found);
  }
  if (on_end) on_end();
}

void PeerCalls::GiveUp(FunctionRef<bool(raft::NodeId, int64_t)> gives_up) {
  std::vector<std::function<void()>> ended;
  {
    MutexLock lock(mu_);
    std::erase_if(calls_, [&](const auto& open) {
      Call& call = *open.second;
      std::erase_if(call.deadlines_ns_, [&](const auto& awaited) {
        if (!gives_up(awaited.first, awaited.second)) return false;
        call.outcome_.silent.insert(awaited.first);
        return true;
      });
      if (!call.deadlines_ns_.empty()) return false;
      if (call.on_end_) ended.push_back(std::exchange(call.on_end_, nullptr));
      return true;
    });
  }
  for (const std::function<void()>& on_end : ended) on_end();
}

// --- answering ---

// A ping is answered at once, because the transport's thread has processed the earlier messages.
// Other requests may take too long for that thread, which also carries the heartbeats.
void PeerCalls::OnRequest(raft::NodeId from, std::string_view payload) {
  uint64_t id = 0;
  if (!Get(&payload, &id)) return;
  if (payload.empty()) return SendAnswer(from, id, Answer());
  const bool queued = thread_.Post([this, from, id, request = std::string(payload)] {
    SendAnswer(from, id, callee_(from, request));
  });
  if (!queued) SendAnswer(from, id, std::nullopt);
}

void PeerCalls::SendAnswer(raft::NodeId to, uint64_t id, const std::optional<Answer>& answer) {
  std::string payload = Encode(id);
  Put(&payload, answer);
  const raft::ServiceKind kind = payload.size() > kShortAnswerBytes ? kLongAnswerKind : kAnswerKind;
  (void)wire_->Send(to, kind, std::move(payload));  // If this fails, the caller times out.
}

// --- peers ---

void PeerCalls::SetMembers(const raft::Membership& membership) {
  MutexLock lock(mu_);
  others_.clear();
  for (const raft::Member& member : membership.members) {
    if (member.id != self_) others_.push_back(member.id);
  }
  any_ = asks_ && !others_.empty();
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
  SetNotRunning(peer, false);
  // This fails only if the stream has broken again, and the next one gets its own greeting.
  (void)wire_->Send(peer, kGreetingKind, Encode(self_));
}

void PeerCalls::OnPeerDown(raft::NodeId peer) {
  {
    MutexLock lock(mu_);
    asked_since_ns_.erase(peer);
  }
  GiveUp([peer](raft::NodeId awaited, int64_t) { return awaited == peer; });
}

void PeerCalls::OnPeerSilent(raft::NodeId peer) {
  MutexLock lock(mu_);
  greeted_.erase(peer);
}

void PeerCalls::OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string_view payload) {
  if (kind == kCallKind) return OnRequest(from, payload);
  if (kind != kGreetingKind) return OnAnswer(from, payload);
  MutexLock lock(mu_);
  greeted_.insert(from);
}

}  // namespace kiwi::peers
