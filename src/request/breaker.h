// Connects the circuit breaker (base/scheduler/circuit_breaker.h) to the request path. Breaker is
// shared by all threads. While it is closed for every priority level, a check costs one relaxed
// load. Each net loop has a BreakerWatch that reports the outcomes of that loop's batches.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <string>

#include "base/mutex.h"
#include "base/scheduler/circuit_breaker.h"
#include "config/option.h"

namespace kiwi::request {

struct BreakerSettings {
  scheduler::BreakerOptions circuit;
  // Time limits by priority; the critical priority has none. Both count from the time a batch is
  // queued: timeout_ms until its replies are ready, and queue_deadline_ms until it starts to run.
  // A queue deadline of 0 stands for half of the timeout.
  std::array<int64_t, scheduler::kPriorityCount> timeout_ms = {0, 30'000, 20'000, 10'000};
  std::array<int64_t, scheduler::kPriorityCount> queue_deadline_ms = {};
};

config::Rows BreakerRows(BreakerSettings& o);

// The breaker's state, for INFO and the metrics.
struct BreakerStatus {
  struct Level {
    scheduler::BreakerState state = scheduler::BreakerState::kClosed;
    uint64_t opened = 0;              // How many times this level's breaker has opened.
    uint64_t refused = 0;             // Requests answered with -TRYAGAIN.
    scheduler::BreakerCounts totals;  // Since the server started.
    scheduler::BreakerCounts window;  // Within the current window.
  };
  bool enabled = false;
  // The current monotonic time, on the same clock as the times in `transitions`.
  int64_t now_ms = 0;
  std::array<Level, scheduler::kPriorityCount> levels;   // Indexed by priority.
  std::deque<scheduler::BreakerTransition> transitions;  // Oldest first.
};

class Breaker {
 public:
  using Admission = scheduler::CircuitBreaker::Admission;
  using ProbeResult = scheduler::CircuitBreaker::ProbeResult;

  explicit Breaker(const BreakerSettings& settings);

  // --- the hot path ---
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }
  bool all_closed() const { return states_.load(std::memory_order_relaxed) == 0; }
  bool IsOpen(scheduler::Priority level) const {
    return (states_.load(std::memory_order_relaxed) >> Shift(level) & kStateMask) ==
           static_cast<uint32_t>(scheduler::BreakerState::kOpen);
  }
  int64_t timeout_ns(scheduler::Priority level) const {
    return timeout_ns_[static_cast<size_t>(level)].load(std::memory_order_relaxed);
  }
  int64_t queue_deadline_ns(scheduler::Priority level) const {
    return queue_deadline_ns_[static_cast<size_t>(level)].load(std::memory_order_relaxed);
  }

  // Call this while the node knows no leader. Batches that time out meanwhile do not count as
  // failures, because an election delays them without any overload.
  void NoteLeaderless(int64_t now_ns) { leaderless_ns_.store(now_ns, std::memory_order_relaxed); }
  bool WasLeaderlessSince(int64_t since_ns) const {
    return leaderless_ns_.load(std::memory_order_relaxed) > since_ns;
  }

  // --- locking wrappers of CircuitBreaker, with monotonic times ---
  Admission Admit(scheduler::Priority level, bool may_probe, int64_t now_ns) KIWI_EXCLUDES(mu_);
  void Record(scheduler::Priority level, const scheduler::BreakerCounts& counts, int64_t now_ns)
      KIWI_EXCLUDES(mu_);
  void EndProbe(scheduler::Priority level, uint64_t probe, ProbeResult result, int64_t now_ns)
      KIWI_EXCLUDES(mu_);
  void Tick(int64_t now_ns) KIWI_EXCLUDES(mu_);
  void SetSettings(const BreakerSettings& settings, int64_t now_ns) KIWI_EXCLUDES(mu_);

  void CountRefused(scheduler::Priority level) {
    refused_[static_cast<size_t>(level)].fetch_add(1, std::memory_order_relaxed);
  }
  // Returns the error for a refused request. It says that the client may repeat the request.
  static std::string RefusalText(scheduler::Priority level);
  BreakerStatus Status(int64_t now_ns) const KIWI_EXCLUDES(mu_);

 private:
  static constexpr uint32_t kStateMask = 3;
  static uint32_t Shift(scheduler::Priority level) { return 2 * static_cast<uint32_t>(level); }
  void StoreLimits(const BreakerSettings& settings);
  void Publish() KIWI_REQUIRES(mu_);

  std::atomic<uint32_t> states_{0};  // The BreakerState of each priority level, in two bits each.
  std::atomic<bool> enabled_{false};
  std::atomic<int64_t> leaderless_ns_{0};
  std::array<std::atomic<int64_t>, scheduler::kPriorityCount> timeout_ns_{};
  std::array<std::atomic<int64_t>, scheduler::kPriorityCount> queue_deadline_ns_{};
  std::array<std::atomic<uint64_t>, scheduler::kPriorityCount> refused_{};

  mutable Mutex mu_;
  scheduler::CircuitBreaker circuit_ KIWI_GUARDED_BY(mu_);
  uint64_t transitions_logged_ KIWI_GUARDED_BY(mu_) = 0;
};

// --- outcomes of one loop ---
//
// BreakerWatch counts the successful and failed batches of one net loop for the circuit breaker. A
// batch counts as failed as soon as it exceeds its priority's timeout, because no batch would
// finish while a disk stalls. If the batch finishes later, it is not counted again.
//
// Watching a batch costs one list insertion and one addition. Sweep passes the counts to the
// breaker.

// Links a batch into the watch list of its loop. Only that loop uses it.
struct WatchedBatch {
  WatchedBatch* older = nullptr;  // Null while the batch is not watched.
  WatchedBatch* newer = nullptr;
  int64_t since_ns = 0;
  scheduler::Priority level = scheduler::Priority::kNormal;
  // The probe id if a half-open breaker let this batch through as a probe; otherwise 0.
  uint64_t probe = 0;

  bool watched() const { return older != nullptr; }
};

// The result of a batch or of one of its passes.
enum class BatchEnd : uint8_t {
  kDone,  // A success, unless the batch timed out.
  kStorageError,
  kQueuedTooLong,  // The batch missed its queue deadline but was still executed.
  kProvedNothing,  // Not counted: the batch was refused, paused or had no leader.
};

// Only the loop's thread may use this class. All times are monotonic.
class BreakerWatch {
 public:
  explicit BreakerWatch(Breaker* breaker);  // `breaker` must outlive this object.
  BreakerWatch(const BreakerWatch&) = delete;
  BreakerWatch& operator=(const BreakerWatch&) = delete;

  // Watches the batch until End is called or the batch times out. Batches must be added in order of
  // since_ns, and must not move in memory while they are watched.
  void Begin(WatchedBatch& batch);
  // Counts the batch's outcome. Does nothing if the batch is not watched.
  void End(WatchedBatch& batch, BatchEnd end, int64_t now_ns);
  // Counts timed-out batches as failed, and reports all counts to the breaker. Call this several
  // times a second.
  void Sweep(int64_t now_ns);

 private:
  void Fail(WatchedBatch& batch, scheduler::FailureKind kind, int64_t now_ns);
  void EndProbe(WatchedBatch& batch, Breaker::ProbeResult result, int64_t now_ns);

  Breaker* const breaker_;
  // One circular list of watched batches per priority level. Each element here is a list's
  // sentinel, whose `newer` points to the oldest batch.
  std::array<WatchedBatch, scheduler::kPriorityCount> levels_;
  // Counts that Sweep has not reported yet.
  std::array<scheduler::BreakerCounts, scheduler::kPriorityCount> counts_;
};

}  // namespace kiwi::request
