// Refuses clients while this node has not joined its cluster yet, or after it was removed from it. Commands
// that need no data (INFO, CONFIG, RAFT.STATUS …) always work, as in Redis: those flagged `loading`, or
// `stale` on a removed node.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <utility>

#include "base/mutex.h"
#include "commands/core/command.h"

namespace kiwi::request {

// Thread-safe.
class ClientGate {
 public:
  // Reasons for being closed. Several can apply at once.
  enum Reason : uint8_t {
    kMustJoin = 1u << 0,  // by raft.join: nobody is served before that is done
    kJoining = 1u << 1,   // an operator lets it join, or it was accepted and is about to restart
    kNoData = 1u << 2,    // a member that waits for its first snapshot
    kRemoved = 1u << 3,   // for good
  };

  bool open() const { return reasons_.load(std::memory_order_relaxed) == 0; }
  bool removed() const { return Has(kRemoved); }
  bool Has(Reason reason) const { return (reasons_.load(std::memory_order_relaxed) & reason) != 0; }
  void Close(Reason reason) { reasons_.fetch_or(reason); }
  void Open(Reason reason) { reasons_.fetch_and(static_cast<uint8_t>(~reason)); }
  // For good. `members`: where the clients of the others are served, for this node's.
  void CloseAsRemoved(std::string members, int64_t now_ms) KIWI_EXCLUDES(mu_) {
    {
      MutexLock lock(mu_);
      members_ = std::move(members);
    }
    removed_ms_ = now_ms;
    Close(kRemoved);
  }

  // While it is closed.
  bool Refuses(const commands::Command& command) const {
    return !command.Is(removed() ? commands::kStale : commands::kLoading);
  }
  // The error that refused commands are answered with.
  std::string Error() const KIWI_EXCLUDES(mu_);
  // Returns the reason for operators, and what the node waits for, if that is known.
  std::string Explain() const KIWI_EXCLUDES(mu_);
  void SetWaitsFor(std::string what) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    waits_for_ = std::move(what);
  }
  // A connection that was there when the node was removed is closed after a while in which it may ask
  // and be told why.
  bool EndsConnection(int64_t created_ms, int64_t now_ms) const {
    const int64_t removed_ms = removed_ms_.load(std::memory_order_relaxed);
    return removed_ms != kNever && created_ms <= removed_ms && now_ms - removed_ms > kFarewellMs;
  }

 private:
  static constexpr int64_t kNever = -1;
  static constexpr int64_t kFarewellMs = 3000;

  std::atomic<uint8_t> reasons_{0};
  std::atomic<int64_t> removed_ms_{kNever};  // monotonic
  mutable Mutex mu_;
  std::string members_ KIWI_GUARDED_BY(mu_);
  std::string waits_for_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::request
