// Connects the circuit breaker (runtime/circuit_breaker.h) to the request path. Breaker is shared
// by all threads, and a check costs one relaxed load while all levels are closed. Each net loop has
// a BreakerWatch that reports the outcomes of its batches.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <string>

#include "base/mutex.h"
#include "runtime/circuit_breaker.h"

namespace kiwi::request {

struct BreakerSettings {
  runtime::BreakerOptions circuit;
  // Limits by priority, without effect for Critical. Both start when a batch is queued. timeout_ms
  // ends at its replies, and queue_deadline_ms at the start of its execution.
  std::array<int64_t, runtime::kPriorityCount> timeout_ms = {0, 30'000, 20'000, 10'000};
  std::array<int64_t, runtime::kPriorityCount> queue_deadline_ms = {0, 20'000, 10'000, 5'000};
};

// The breaker's state, for INFO and the metrics.
struct BreakerStatus {
  struct Level {
    runtime::BreakerState state = runtime::BreakerState::kClosed;
    uint64_t opened = 0;            // How often the level has opened.
    uint64_t refused = 0;           // Requests answered with -TRYAGAIN.
    runtime::BreakerCounts totals;  // Since the server started.
    runtime::BreakerCounts window;  // Within the current window.
  };
  bool enabled = false;
  // Monotonic, like the times of the transitions.
  int64_t now_ms = 0;
  std::array<Level, runtime::kPriorityCount> levels;   // Indexed by priority.
  std::deque<runtime::BreakerTransition> transitions;  // Oldest first.
};

class Breaker {
 public:
  using Admission = runtime::CircuitBreaker::Admission;
  using ProbeResult = runtime::CircuitBreaker::ProbeResult;

  explicit Breaker(const BreakerSettings& settings);

  // --- the hot path ---
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }
  bool all_closed() const { return states_.load(std::memory_order_relaxed) == 0; }
  bool IsOpen(runtime::Priority level) const {
    return (states_.load(std::memory_order_relaxed) >> Shift(level) & kStateMask) ==
           static_cast<uint32_t>(runtime::BreakerState::kOpen);
  }
  int64_t timeout_ns(runtime::Priority level) const {
    return timeout_ns_[static_cast<size_t>(level)].load(std::memory_order_relaxed);
  }
  int64_t queue_deadline_ns(runtime::Priority level) const {
    return queue_deadline_ns_[static_cast<size_t>(level)].load(std::memory_order_relaxed);
  }

  // Call this while the node knows no leader. An election delays batches without any overload, so
  // their timeouts do not count.
  void NoteLeaderless(int64_t now_ns) { leaderless_ns_.store(now_ns, std::memory_order_relaxed); }
  bool WasLeaderlessSince(int64_t since_ns) const {
    return leaderless_ns_.load(std::memory_order_relaxed) > since_ns;
  }

  // --- locking wrappers of CircuitBreaker, with monotonic times ---
  Admission Admit(runtime::Priority level, bool may_probe, int64_t now_ns) KIWI_EXCLUDES(mu_);
  void Record(runtime::Priority level, const runtime::BreakerCounts& counts, int64_t now_ns)
      KIWI_EXCLUDES(mu_);
  void EndProbe(runtime::Priority level, uint64_t probe, ProbeResult result, int64_t now_ns)
      KIWI_EXCLUDES(mu_);
  void Tick(int64_t now_ns) KIWI_EXCLUDES(mu_);
  void SetSettings(const BreakerSettings& settings, int64_t now_ns) KIWI_EXCLUDES(mu_);

  void CountRefused(runtime::Priority level) {
    refused_[static_cast<size_t>(level)].fetch_add(1, std::memory_order_relaxed);
  }
  // Returns the error for a refused request. It says that the client may repeat the request.
  static std::string RefusalText(runtime::Priority level);
  BreakerStatus Status(int64_t now_ns) const KIWI_EXCLUDES(mu_);

 private:
  static constexpr uint32_t kStateMask = 3;
  static uint32_t Shift(runtime::Priority level) { return 2 * static_cast<uint32_t>(level); }
  void StoreLimits(const BreakerSettings& settings);
  void Publish() KIWI_REQUIRES(mu_);

  std::atomic<uint32_t> states_{0};  // Two bits per level.
  std::atomic<bool> enabled_{false};
  std::atomic<int64_t> leaderless_ns_{0};
  std::array<std::atomic<int64_t>, runtime::kPriorityCount> timeout_ns_{};
  std::array<std::atomic<int64_t>, runtime::kPriorityCount> queue_deadline_ns_{};
  std::array<std::atomic<uint64_t>, runtime::kPriorityCount> refused_{};

  mutable Mutex mu_;
  runtime::CircuitBreaker circuit_ KIWI_GUARDED_BY(mu_);
  uint64_t transitions_logged_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::request
