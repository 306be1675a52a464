// Sends a request to all other members on behalf of a client, and collects their answers
// (docs/decisions/097).
//
// Requests bypass the log, so they work without a quorum. No thread waits for an answer, and every
// call ends within its timeout. A member that is disconnected costs no wait at all. One that hangs
// costs a single timeout: later calls still send it their requests, but do not wait for it until
// it has answered again. A member that is known not to be running has no clients, so it is left
// out.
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
#include <tuple>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"
#include "base/thread.h"
#include "raft/core/types.h"
#include "raft/snapshot/transfer.h"

namespace kiwi::peers {

// Messages on the service streams between nodes (docs/formats.md).
inline constexpr raft::ServiceKind kGreetingKind = 20;
inline constexpr raft::ServiceKind kCallKind = 21;
inline constexpr raft::ServiceKind kAnswerKind = kCallKind | raft::kServiceReply;
inline constexpr raft::ServiceKind kLongAnswerKind = kAnswerKind | raft::kServiceBulk;

// One node's answer. The request defines the meaning of `number` and `text`.
struct Answer {
  bool conclusive = false;  // No other node can add anything, so the call need not wait for them.
  uint64_t number = 0;
  std::string text = {};

  static auto Fields(auto& a) { return std::tie(a.conclusive, a.number, a.text); }
};

struct Outcome {
  std::map<raft::NodeId, Answer> answers;
  // The members that have not answered. They may or may not carry out the request. Empty if an
  // answer was conclusive.
  std::set<raft::NodeId> silent;

  uint64_t Sum() const;  // Adds up the numbers of all answers.
  // Returns the silent members as in "node 3" or "nodes 2, 3".
  std::string NameSilent() const;
};

class Call {
 public:
  // May be used only after the call has ended (PeerCalls::Await).
  Outcome& outcome() { return outcome_; }

 private:
  friend class PeerCalls;  // Its mutex guards these fields until the call has ended.
  Outcome outcome_;
  std::map<raft::NodeId, int64_t> deadlines_ns_;  // The awaited members. Empty once it has ended.
  std::function<void()> on_end_;
};

// The class is thread-safe.
class PeerCalls {
 public:
  // Answers a member's request, or returns nullopt if it cannot be understood. Runs on this
  // object's own thread, in the order in which the requests arrive.
  using Callee = std::function<std::optional<Answer>(raft::NodeId from, std::string_view request)>;

  // With `asks` false, this node only answers. The clock must outlive the object.
  PeerCalls(raft::NodeId self, bool asks, Clock* clock, Callee callee)
      : self_(self), asks_(asks), clock_(clock), callee_(std::move(callee)) {}

  // Starts the thread. Call this before the first peer connects. `wire` must stay valid until Stop.
  Status Start(raft::SnapshotWire* wire);
  // Ends all calls. Later calls end at once.
  void Stop() KIWI_EXCLUDES(mu_);

  // --- for clients ---
  // Returns true if there are other members to ask.
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Sends `request`, which must not be empty, to all other members.
  std::shared_ptr<Call> Ask(std::string_view request, int64_t timeout_ms) KIWI_EXCLUDES(mu_);
  // Returns a call that ends once the other members have processed the requests that this node has
  // sent on its service streams so far, except for bulk ones.
  std::shared_ptr<Call> Ping(int64_t timeout_ms) { return Ask({}, timeout_ms); }
  // Returns false if the call has ended. Otherwise `on_end` runs at its end, on any thread and
  // perhaps before Await returns. It must not block. Call this at most once for each call.
  [[nodiscard]] bool Await(Call& call, std::function<void()> on_end) KIWI_EXCLUDES(mu_);

  // --- peers; these methods never block ---
  void SetMembers(const raft::Membership& membership) KIWI_EXCLUDES(mu_);
  // Reports whether the latest attempt to connect has shown that `peer` is not running.
  void SetNotRunning(raft::NodeId peer, bool not_running) KIWI_EXCLUDES(mu_);
  void OnPeerUp(raft::NodeId peer) KIWI_EXCLUDES(mu_);      // The link to `peer` is up.
  void OnPeerDown(raft::NodeId peer) KIWI_EXCLUDES(mu_);    // The link to `peer` is down.
  void OnPeerSilent(raft::NodeId peer) KIWI_EXCLUDES(mu_);  // The link from `peer` is down.
  void OnMessage(raft::NodeId from, raft::ServiceKind kind, std::string_view payload)
      KIWI_EXCLUDES(mu_);

 private:
  void OnRequest(raft::NodeId from, std::string_view payload);
  void SendAnswer(raft::NodeId to, uint64_t id, const std::optional<Answer>& answer);
  void OnAnswer(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(mu_);
  // Stops waiting for the members for which `gives_up` returns true.
  void GiveUp(FunctionRef<bool(raft::NodeId peer, int64_t deadline_ns)> gives_up)
      KIWI_EXCLUDES(mu_);

  const raft::NodeId self_;
  const bool asks_;
  Clock* const clock_;
  const Callee callee_;
  raft::SnapshotWire* wire_ = nullptr;
  std::atomic<bool> any_{false};

  Mutex mu_;
  std::vector<raft::NodeId> others_ KIWI_GUARDED_BY(mu_);
  // The peers that have said that they take calls, which version 0.9 does not.
  std::set<raft::NodeId> greeted_ KIWI_GUARDED_BY(mu_);
  std::set<raft::NodeId> not_running_ KIWI_GUARDED_BY(mu_);
  // For each peer, the time of the first request that was sent after its latest answer.
  std::map<raft::NodeId, int64_t> asked_since_ns_ KIWI_GUARDED_BY(mu_);
  std::map<uint64_t, std::shared_ptr<Call>> calls_ KIWI_GUARDED_BY(mu_);  // By id.
  // Starts at random, so that a late answer to an earlier run of this node matches no call.
  uint64_t last_id_ KIWI_GUARDED_BY(mu_) = EntropySeed();
  bool stopped_ KIWI_GUARDED_BY(mu_) = false;

  ServiceThread thread_;  // Declared last, because it uses the other fields.
};

}  // namespace kiwi::peers
