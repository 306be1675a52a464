// The gate refuses commands while the node is not serving (identity/condition.h). As in Redis,
// commands that need no data pass, such as INFO and RAFT.STATUS: those flagged `loading`, or
// `stale` on a barred node. The authorizer may still refuse them.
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
  // The subsystems that can close the gate.
  enum Source : uint8_t { kIdentity, kShard, kPoison, kDivergence, kSources };

  // Sets the source's condition. A default Condition means that the source no longer closes the
  // gate.
  void Set(Source source, const identity::Condition& condition) KIWI_EXCLUDES(mu_);
  // Returns the most severe condition of all sources.
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  identity::State state() const { return state_.load(std::memory_order_relaxed); }
  bool open() const { return state() == identity::State::kServing; }
  bool barred() const { return state() == identity::State::kBarred; }
  // Returns false while kShard closes the gate. The whole shard may then be an old copy that still
  // has deleted users.
  bool checked_in() const { return checked_in_.load(std::memory_order_relaxed); }
  // Returns true if waiting will not help, so a client should try another node.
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
