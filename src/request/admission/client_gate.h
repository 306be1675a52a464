// The gate refuses commands while the node is in one of the states of identity/view.h. As in Redis, it lets
// commands that need no data pass (INFO, RAFT.STATUS …). These are the commands flagged `loading`, or `stale` on a barred
// node. The authorizer may still refuse them.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <string>

#include "base/mutex.h"
#include "commands/core/command.h"
#include "identity/view.h"

namespace kiwi::request {

// The class is thread-safe.
class ClientGate {
 public:
  // Each of these parts may keep the gate closed.
  enum Source : uint8_t { kIdentity, kShard, kPoison, kDivergence, kSources };

  // A default Condition withdraws the source's objection.
  void Set(Source source, const identity::Condition& condition) KIWI_EXCLUDES(mu_);
  // Returns the condition with the gravest state.
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  identity::State state() const { return state_.load(std::memory_order_relaxed); }
  bool open() const { return state() == identity::State::kServing; }
  bool barred() const { return state() == identity::State::kBarred; }
  // Returns false while kShard objects. The whole group may then be an older copy, with users that were deleted.
  bool checked_in() const { return checked_in_.load(std::memory_order_relaxed); }
  // Returns true if waiting will not help, so that a client had better look for another node.
  bool hopeless() const { return state() >= identity::State::kBehind; }

  // Returns true if the closed gate refuses the command. Call this only if open() is false.
  bool Refuses(const commands::Command& command) const {
    return !command.Is(barred() ? commands::kStale : commands::kLoading);
  }
  // Returns the error reply for refused commands. Client libraries wait and retry after LOADING.
  std::string Error() const { return "LOADING " + condition().ToString(); }
  // Returns true if a connection from before the node was barred must be closed now. A grace period first lets its
  // client receive the error. Both times are monotonic.
  bool EndsConnection(int64_t created_ms, int64_t now_ms) const {
    const int64_t barred_ms = barred_ms_.load(std::memory_order_relaxed);
    return barred() && created_ms <= barred_ms && now_ms - barred_ms > kFarewellMs;
  }

 private:
  static constexpr int64_t kFarewellMs = 3000;

  std::atomic<identity::State> state_{identity::State::kServing};
  std::atomic<bool> checked_in_{true};
  std::atomic<int64_t> barred_ms_{0};
  mutable Mutex mu_;
  std::array<identity::Condition, kSources> conditions_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::request
