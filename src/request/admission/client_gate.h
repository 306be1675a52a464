// The gate refuses commands before this node has joined its cluster, after it was removed, and while
// it is stuck or its data have diverged. As in Redis, it lets commands that need no data pass (INFO,
// RAFT.STATUS …). These are the commands flagged `loading`, or `stale` on a removed node. The
// authorizer may still refuse them.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <utility>

#include "base/mutex.h"
#include "commands/core/command.h"

namespace kiwi::request {

// The class is thread-safe.
class ClientGate {
 public:
  // The gate can be closed for several of these reasons at once.
  enum Reason : uint8_t {
    kMustJoin = 1u << 0,  // raft.join is set, and the node has not joined yet.
    kJoining = 1u << 1,   // An operator started a join, or the node restarts to finish one.
    kNoData = 1u << 2,    // The node is a member but waits for its first snapshot.
    kRemoved = 1u << 3,   // The node was removed from its cluster. This is permanent.
    kNoShardData =
        1u << 4,  // Other nodes take this one for a member of a shard, but it has no such data.
    kNoShardOptions = 1u << 5,  // The node has a shard's data, but not the options to serve them.
    kStuck = 1u << 6,           // The node applies no commands because of a poison record.
    kDiverged = 1u << 7,        // The node's data differ from those of its cluster.
  };

  bool open() const { return reasons_.load(std::memory_order_relaxed) == 0; }
  bool removed() const { return Has(kRemoved); }
  bool Has(Reason reason) const { return (reasons_.load(std::memory_order_relaxed) & reason) != 0; }
  void Close(Reason reason) { reasons_.fetch_or(reason); }
  void Open(Reason reason) { reasons_.fetch_and(static_cast<uint8_t>(~reason)); }
  // Closes the gate permanently. `members` lists the client addresses of the remaining members, for
  // the error reply. `now_ms` is monotonic time.
  void CloseAsRemoved(std::string members, int64_t now_ms) KIWI_EXCLUDES(mu_) {
    {
      MutexLock lock(mu_);
      members_ = std::move(members);
    }
    removed_ms_ = now_ms;
    Close(kRemoved);
  }

  // Returns true if the closed gate refuses the command. Call this only if open() is false.
  bool Refuses(const commands::Command& command) const {
    return !command.Is(removed() ? commands::kStale : commands::kLoading);
  }
  // Returns the error reply for refused commands.
  std::string Error() const KIWI_EXCLUDES(mu_);
  // Tells operators why the gate is closed and, if known, what the node waits for.
  std::string Explain() const KIWI_EXCLUDES(mu_);
  void SetWaitsFor(std::string what) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    waits_for_ = std::move(what);
  }
  // Returns true if a connection that predates the node's removal must be closed now. A grace
  // period first lets its client receive the error. Both times are monotonic.
  bool EndsConnection(int64_t created_ms, int64_t now_ms) const {
    const int64_t removed_ms = removed_ms_.load(std::memory_order_relaxed);
    return removed_ms != kNever && created_ms <= removed_ms && now_ms - removed_ms > kFarewellMs;
  }

 private:
  static constexpr int64_t kNever = -1;
  static constexpr int64_t kFarewellMs = 3000;

  std::atomic<uint8_t> reasons_{0};
  std::atomic<int64_t> removed_ms_{kNever};  // This is monotonic time.
  mutable Mutex mu_;
  std::string members_ KIWI_GUARDED_BY(mu_);
  std::string waits_for_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::request
