// The carrier of the methods between the members of one cluster (base/rpc).
//
// It uses the service streams, which verify each peer's identity and deliver a node's calls and
// notices in order. Calls bypass the log, so they work without a quorum.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/random.h"
#include "base/rpc/rpc.h"
#include "base/runtime/future.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "raft/core/types.h"
#include "raft/transport/transport.h"

namespace kiwi::peers {

// All calls, notices and replies have this kind, apart from the transport's own bits.
inline constexpr raft::ServiceKind kRpcKind = 3;

// Returns once the member has processed the earlier messages of the caller, except for bulk ones.
inline constexpr rpc::Method<rpc::Nothing> kPing{"peers.ping", 500ms};

// The result of a call to all other members.
template <typename Reply>
struct Outcome {
  std::map<raft::NodeId, Reply> replies;
  // The members that have not replied. They may or may not carry out the request.
  std::set<raft::NodeId> silent;
  std::shared_ptr<const raft::Membership> membership = {};  // Null unless members were called.

  // Returns a text such as "node 3 (kiwi-2)". `silent` must not be empty.
  std::string NameSilent() const {
    return membership->NamesOf(std::vector<raft::NodeId>(silent.begin(), silent.end()));
  }
};

// A call to all other members. Read `outcome` only after `ended` has completed.
template <typename Reply>
struct Round {
  std::shared_ptr<Outcome<Reply>> outcome = std::make_shared<Outcome<Reply>>();
  runtime::Future<Status> ended = {};
};

// Returns true if the reply has a flag `conclusive`, and it says that no other node can add
// anything.
template <typename Reply>
bool IsConclusive(const Reply& reply) {
  if constexpr (requires { reply.conclusive; }) return reply.conclusive;
  return false;
}

// The class is thread-safe, and no method blocks.
class PeerCalls final : public rpc::Server, public rpc::Client<raft::NodeId> {
 public:
  // The callbacks run on the transport's thread. Each may be empty.
  struct Watcher {
    std::function<void(raft::NodeId)> on_up = {};      // The stream to the peer is up.
    std::function<void(raft::NodeId)> on_down = {};    // The stream to the peer is down.
    std::function<void(raft::NodeId)> on_silent = {};  // The stream from the peer is down.
  };

  // With `acts_as_one` false, a client's commands concern only its own node. The runtime must
  // outlive the object.
  PeerCalls(raft::NodeId self, bool acts_as_one, runtime::Runtime* runtime);

  // Call these before the first peer connects. `wire` must stay valid until the shutdown.
  void Watch(Watcher watcher) { watchers_.push_back(std::move(watcher)); }
  void SetWire(raft::ServiceWire* wire) { wire_ = wire; }
  Status Start() { return thread_.Start(); }
  // Returns the service for handlers that may take too long for the transport's thread, which also
  // carries the heartbeats. They must not wait for a disk or another node.
  runtime::Service* service() { return &thread_; }

  // --- sending ---
  void Send(const raft::NodeId& to, const rpc::Spec& method, std::string request,
            rpc::Done<std::string> done) override KIWI_EXCLUDES(mu_);
  // Returns false if the notice was not sent. Otherwise it arrives, or the stream goes down.
  template <typename Body>
  bool Notify(raft::NodeId to, const rpc::Notice<Body>& notice,
              const std::type_identity_t<Body>& body) {
    return Transmit(to, /*id=*/0, notice, rpc::Pack(body)).ok();
  }
  template <typename Body>
  void NotifyAll(const rpc::Notice<Body>& notice, const std::type_identity_t<Body>& body) {
    for (const raft::NodeId peer : connected()) Notify(peer, notice, body);
  }
  // Returns the peers to which a stream is up.
  std::set<raft::NodeId> connected() const KIWI_EXCLUDES(mu_);
  // Returns the other members whose stream to this node is down.
  std::vector<raft::NodeId> unheard() const KIWI_EXCLUDES(mu_);
  // Returns the bytes that wait to be sent to `to`, so that a sender can pace itself.
  size_t unsent(raft::NodeId to) const { return wire_->Unsent(to, kRpcKind); }

  // --- for clients ---
  // Returns true if a client's command should reach other members.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Calls all other members. The round ends with the last reply, or with a conclusive one. A member
  // that is disconnected costs no wait. One that hangs costs a single timeout: later rounds still
  // send it their requests, but do not wait until it has replied again. A member that is known not
  // to be running has no clients, so it is left out.
  template <typename Request, typename Reply>
  Round<Reply> CallAll(const rpc::Method<Request, Reply>& method,
                       const std::type_identity_t<Request>& request = {});

  // --- for the transport ---
  void SetMembers(const raft::Membership& membership) KIWI_EXCLUDES(mu_);
  // Reports whether the latest attempt to connect has shown that `peer` is not running.
  void SetNotRunning(raft::NodeId peer, bool not_running) KIWI_EXCLUDES(mu_);
  void OnPeerUp(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void OnPeerDown(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void OnPeerSilent(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string payload) KIWI_EXCLUDES(mu_);

 private:
  struct OpenCall {
    raft::NodeId peer = raft::kNoNode;
    runtime::Timer timeout;
    rpc::Done<std::string> done;
  };

  // Returns the members of a round, each with the time for which to wait for it. There is no time
  // for one that cannot be asked.
  std::map<raft::NodeId, std::optional<runtime::Duration>> BeginRound(runtime::Duration timeout)
      KIWI_EXCLUDES(mu_);
  Status Transmit(raft::NodeId to, uint64_t id, const rpc::Spec& method, std::string_view request);
  void Respond(raft::NodeId to, uint64_t id, const Result<std::string>& result);
  // Does nothing if the call has ended.
  void Finish(uint64_t id, raft::NodeId peer, Result<std::string> result) KIWI_EXCLUDES(mu_);
  // Ends the calls to `peer`, or all calls if it is kNoNode.
  void GiveUp(raft::NodeId peer) KIWI_EXCLUDES(mu_);

  const raft::NodeId self_;
  const bool acts_as_one_;
  runtime::Runtime& runtime_;
  raft::ServiceWire* wire_ = nullptr;
  std::vector<Watcher> watchers_;
  std::atomic<bool> any_{false};

  mutable Mutex mu_;
  std::shared_ptr<const raft::Membership> membership_ KIWI_GUARDED_BY(mu_);
  std::vector<raft::NodeId> others_ KIWI_GUARDED_BY(mu_);
  std::set<raft::NodeId> up_ KIWI_GUARDED_BY(mu_);
  // The peers whose stream to this node is up.
  std::set<raft::NodeId> greeted_ KIWI_GUARDED_BY(mu_);
  std::set<raft::NodeId> not_running_ KIWI_GUARDED_BY(mu_);
  // For each peer, the time of the first round that began after its latest reply.
  std::map<raft::NodeId, int64_t> asked_since_ns_ KIWI_GUARDED_BY(mu_);
  std::map<uint64_t, OpenCall> calls_ KIWI_GUARDED_BY(mu_);  // By id.
  // Starts at random, so that a late reply to an earlier run of this node matches no call.
  uint64_t last_id_ KIWI_GUARDED_BY(mu_) = EntropySeed() / 2;

  runtime::Service thread_{"kiwi-peers", &runtime_, runtime::Phase::kAfterDrain};
};

template <typename Request, typename Reply>
Round<Reply> PeerCalls::CallAll(const rpc::Method<Request, Reply>& method,
                                const std::type_identity_t<Request>& request) {
  struct Tally {
    void Add(raft::NodeId peer, Result<Reply> reply) {
      {
        MutexLock lock(mu);
        if (awaited == 0) return;
        --awaited;
        if (!reply.ok()) {
          outcome->silent.insert(peer);
        } else if (IsConclusive(
                       outcome->replies.insert_or_assign(peer, *std::move(reply)).first->second)) {
          outcome->silent.clear();
          awaited = 0;
        }
        if (awaited != 0) return;
      }
      end({});
    }

    std::shared_ptr<Outcome<Reply>> outcome;
    std::function<void(Status)> end;
    size_t awaited;
    Mutex mu = {};
  };
  Round<Reply> round;
  const auto members = BeginRound(method.timeout);
  {
    MutexLock lock(mu_);
    round.outcome->membership = membership_;
  }
  const auto tally =
      std::make_shared<Tally>(round.outcome, round.ended.Completion(), members.size());
  if (members.empty()) tally->end({});
  for (const auto& [peer, timeout] : members) {
    const auto add = std::bind_front(&Tally::Add, tally, peer);
    if (timeout) {
      Call(peer, method.Within(*timeout), request, add);
    } else {
      add(Status(StatusCode::kNetwork, "not connected"));
    }
  }
  return round;
}

}  // namespace kiwi::peers
