// ClientGate refuses commands while the node is not serving (raft/identity/view.h) or is loading.
// As in Redis, commands that need no data, such as INFO and RAFT.STATUS, still pass. These are the
// commands with the flag `loading`, or on a fenced node those with the flag `stale`. The Authorizer
// may still refuse them.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "commands/core/command.h"
#include "raft/identity/view.h"

namespace kiwi::engine {

// The class is thread-safe.
class ClientGate {
 public:
  // The subsystems that can close the gate.
  enum Source : uint8_t { kIdentity, kShard, kPoison, kDivergence, kSources };

  // Sets the condition that `source` reports. Pass a default Condition when that source no longer
  // needs the gate closed.
  void Set(Source source, const identity::Condition& condition) KIWI_EXCLUDES(mu_);
  // Returns the most severe condition of all sources.
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  identity::State state() const { return state_.load(std::memory_order_acquire); }
  // Closes the gate from the start until the node has replayed as much of its log as it knows to be
  // committed, and while it installs a snapshot. Everything that reports a node as loading asks the
  // gate.
  void SetLoading(bool loading) { loading_ = loading; }
  bool loading() const { return loading_.load(std::memory_order_acquire); }
  bool open() const { return state() == identity::State::kServing && !loading(); }
  bool fenced() const { return state() == identity::State::kFenced; }
  // Returns true if the gate is open, and linearizable reads work.
  bool serves() const { return open() && !reads_fail_.load(std::memory_order_relaxed); }
  // Returns true if new connections get LOADING, and should wait for that to end. INFO reports that
  // as `loading`, because client libraries wait for no other field.
  bool clients_should_wait() const {
    return !(read_faults_count_ ? serves() : open()) && !fenced();
  }
  // Sets whether a read fault makes clients wait. It must not if they accept stale data by default,
  // or are cluster clients, which look for another node after CLUSTERDOWN.
  void CountReadFaults(bool on) { read_faults_count_ = on; }
  // Returns the name of state(), or "loading" if nothing else closes the gate.
  std::string_view StateName() const;
  // Returns true once this shard has checked in with the cluster, that is, when the source kShard
  // is not closing the gate. Before the check-in, the whole shard may be an outdated copy that
  // still has ACL users who have since been deleted.
  bool checked_in() const { return checked_in_.load(std::memory_order_acquire); }
  // Returns true if the gate will not open soon, so a client should try another node.
  bool needs_operator() const { return state() >= identity::State::kNeedsRecovery; }

  // Returns true if the closed gate refuses the command. Call this only if open() is false.
  bool Refuses(const commands::Command& command) const {
    return !command.Is(fenced() ? commands::kStale : commands::kLoading);
  }
  // Returns the error reply for refused commands. Client libraries wait and retry after LOADING.
  std::string Error() const KIWI_EXCLUDES(mu_);
  // Sets the reason why linearizable reads fail although the gate is open, or "" if they work.
  // Reads find that out for themselves, so only PING asks.
  void SetReadFault(std::string reason) KIWI_EXCLUDES(mu_);
  // Returns the error reply for PING, or an empty string. Takes no lock while reads work.
  std::string PingError() const KIWI_EXCLUDES(mu_);
  // Returns true if a connection must be closed now, because it was opened before this node was
  // fenced. Such connections stay open for kFarewellMs after the fencing, so that the replies in
  // progress arrive. Both arguments are monotonic times.
  bool EndsConnection(int64_t created_ms, int64_t now_ms) const {
    const int64_t fenced_ms = fenced_ms_.load(std::memory_order_relaxed);
    return fenced() && created_ms <= fenced_ms && now_ms - fenced_ms > kFarewellMs;
  }

 private:
  static constexpr int64_t kFarewellMs = 3000;

  std::atomic<identity::State> state_{identity::State::kServing};
  std::atomic<bool> loading_{false};
  std::atomic<bool> reads_fail_{false};
  std::atomic<bool> read_faults_count_{true};
  std::atomic<bool> checked_in_{true};
  std::atomic<int64_t> fenced_ms_{0};
  mutable Mutex mu_;
  std::array<identity::Condition, kSources> conditions_ KIWI_GUARDED_BY(mu_);
  std::string read_fault_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::engine
