// Connects circuit breakers (base/scheduler/circuit_breaker.h) to the two waits that can last: for
// the log, and for a worker (docs/decisions/015-circuit-breaker.md). Each priority has a circuit
// for each, which is asked where the wait begins. So a read that a net loop can answer is never
// refused, and is no probe.
//
// Breaker is shared by all threads. While all circuits are closed, a check costs one relaxed load.
// Each net loop has a BreakerWatch that reports the waits of that loop's batches.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/scheduler/circuit_breaker.h"
#include "base/scheduler/picker.h"
#include "config/option.h"

namespace kiwi::request {

enum class Circuit : uint8_t { kLog, kWorkers };
inline constexpr std::array kCircuits = {Circuit::kLog, Circuit::kWorkers};
constexpr std::string_view CircuitName(Circuit circuit) {
  return circuit == Circuit::kLog ? "log" : "workers";
}

// A value for each circuit.
template <typename T>
struct ByCircuit {
  T& operator[](Circuit circuit) { return values[static_cast<size_t>(circuit)]; }
  const T& operator[](Circuit circuit) const { return values[static_cast<size_t>(circuit)]; }
  std::array<T, kCircuits.size()> values = {};
};

struct BreakerSettings {
  scheduler::BreakerOptions circuit;
  // The longest wait that is no failure, by priority. The critical priority has no limit, and
  // Heavy has that of Normal.
  std::array<int64_t, scheduler::kPriorityCount> timeout_ms = {0, 30'000, 20'000, 0, 10'000};
};

config::Rows BreakerRows(BreakerSettings& o);

// The breaker's state, for INFO and the metrics. Counts are sums over both circuits.
struct BreakerStatus {
  struct Level {
    ByCircuit<scheduler::BreakerState> states;
    scheduler::BreakerState state = scheduler::BreakerState::kClosed;  // The worse of the two.
    uint64_t opened = 0;
    uint64_t refused = 0;             // Requests answered with -TRYAGAIN.
    scheduler::BreakerCounts totals;  // Since the server started.
    scheduler::BreakerCounts window;  // Within the current window.
  };
  struct Transition : scheduler::BreakerTransition {
    Circuit circuit = Circuit::kLog;
  };
  bool enabled = false;
  // The current monotonic time, on the same clock as the times in `transitions`.
  int64_t now_ms = 0;
  std::array<Level, scheduler::kPriorityCount> levels;  // Indexed by priority.
  std::deque<Transition> transitions;                   // Oldest first.
};

// The waits of one pass. The owner of the batch begins and ends them, and the session's loop judges
// them. Times are monotonic.
class WatchedBatch {
 public:
  void BeginWait(Circuit circuit, int64_t now_ns) {
    since_ns_[circuit].store(now_ns, std::memory_order_relaxed);
  }
  bool waits(Circuit circuit) const {
    return since_ns_[circuit].load(std::memory_order_acquire) != 0;
  }
  // Requires waits(circuit).
  void EndWait(Circuit circuit, int64_t now_ns) {
    const int64_t since_ns = since_ns_[circuit].load(std::memory_order_relaxed);
    ended_since_ns_[circuit] = since_ns;
    waited_ns_[circuit].store(std::max<int64_t>(1, now_ns - since_ns), std::memory_order_relaxed);
    since_ns_[circuit].store(0, std::memory_order_release);
  }
  // Notes that the pass has got a thread, which may be that of its loop.
  void NoteStarted() { started_.store(true, std::memory_order_relaxed); }
  // Ends the wait for the log without a result, or with a failure of the disk.
  void CancelLogWait(bool by_storage) {
    since_ns_[Circuit::kLog].store(0, std::memory_order_relaxed);
    storage_failed_ = by_storage;
  }
  // Returns the duration of the wait that has ended last, or 0.
  int64_t waited_ns(Circuit circuit) const {
    return waited_ns_[circuit].load(std::memory_order_relaxed);
  }
  // Null, or the flag that says whether the batch's user has stepped back. A Normal batch then
  // fails at Heavy, although it has waited at Normal. Only the session's loop uses this.
  const std::atomic<bool>* user_steps_back = nullptr;

 private:
  friend class Breaker;
  friend class BreakerWatch;

  ByCircuit<std::atomic<int64_t>> since_ns_;  // 0 while the batch does not wait.
  ByCircuit<std::atomic<int64_t>> waited_ns_;
  ByCircuit<int64_t> ended_since_ns_;
  std::atomic<bool> started_{false};
  ByCircuit<std::atomic<uint64_t>> probe_;  // Not 0 if a half-open circuit let the batch through.
  bool storage_failed_ = false;
  // Only the session's loop uses the rest.
  WatchedBatch* older_ = nullptr;  // Null while the batch is not in the list of its watch.
  WatchedBatch* newer_ = nullptr;
  int64_t begun_ns_ = 0;
  scheduler::Priority level_ = scheduler::Priority::kNormal;
};

// Thread-safe. Times are monotonic.
class Breaker {
 public:
  // The breaker's access to the log. None of the functions may block.
  struct Log {
    // Waits do not count if this is false meanwhile, because an election or a pause of the process
    // delays them without any overload.
    std::function<bool(int64_t now_ns)> has_leader = [](int64_t) { return true; };
    // A stall holds the log's circuits open. They close as soon as a stall or a failure has ended.
    std::function<bool()> stalled = [] { return false; };
    std::function<bool()> failed = [] { return false; };
    // Fails the queued writes of this priority and below. Called after a circuit of the log has
    // opened.
    std::function<void(scheduler::Priority)> shed = [](scheduler::Priority) {};
  };

  Breaker(const BreakerSettings& settings, Log log);

  bool all_closed() const { return not_closed_.load(std::memory_order_relaxed) == 0; }
  scheduler::PrioritySet not_closed() const { return not_closed_.load(std::memory_order_relaxed); }
  // Returns true if a circuit of the priority is open or half open.
  bool Refuses(scheduler::Priority level) const {
    return (not_closed_.load(std::memory_order_relaxed) & SetOf(level)) != 0;
  }
  // Returns true if the batch may begin to wait. The caller must own the batch.
  bool Admit(Circuit circuit, scheduler::Priority level, WatchedBatch& batch) {
    return !Refuses(level) || Ask(circuit, level, batch);
  }
  // Counts a refused request, and returns its error, which says that the client may repeat it.
  std::string Refuse(Circuit circuit, scheduler::Priority level);

  // Calls CircuitBreaker::Forgive for all circuits.
  void Forgive(scheduler::Priority level, int64_t now_ns) KIWI_EXCLUDES(mu_);
  void SetSettings(const BreakerSettings& settings, int64_t now_ns) KIWI_EXCLUDES(mu_);
  BreakerStatus Status(int64_t now_ns) const KIWI_EXCLUDES(mu_);

 private:
  friend class BreakerWatch;

  bool Ask(Circuit circuit, scheduler::Priority level, WatchedBatch& batch) KIWI_EXCLUDES(mu_);
  // Calls `change` for the circuit under the lock, and then acts on its transitions.
  void Update(Circuit circuit, const std::function<void(scheduler::CircuitBreaker&)>& change)
      KIWI_EXCLUDES(mu_);
  void FollowLog(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void Tick(int64_t now_ns) KIWI_EXCLUDES(mu_);
  bool WasLeaderlessSince(int64_t since_ns, int64_t now_ns);
  int64_t timeout_ns(scheduler::Priority level) const {
    return timeout_ns_[static_cast<size_t>(level)].load(std::memory_order_relaxed);
  }

  const Log log_;
  std::atomic<scheduler::PrioritySet> not_closed_{0};
  // The log's circuits that have opened since Tick.
  std::atomic<scheduler::PrioritySet> to_shed_{0};
  std::atomic<int64_t> leaderless_ns_{0};
  std::atomic<bool> log_down_{false};  // Written under mu_.
  std::array<std::atomic<int64_t>, scheduler::kPriorityCount> timeout_ns_{};
  std::array<std::atomic<uint64_t>, scheduler::kPriorityCount> refused_{};

  mutable Mutex mu_;
  ByCircuit<scheduler::CircuitBreaker> circuits_ KIWI_GUARDED_BY(mu_);
  std::deque<BreakerStatus::Transition> transitions_ KIWI_GUARDED_BY(mu_);
};

// Counts the waits of one net loop's batches. A wait fails as soon as it exceeds its priority's
// timeout, because none would end while a disk stalls. It also fails if its client leaves, so
// clients supply their own timeouts, and a patient one gets backpressure instead of errors. A pass
// fails at most once.
//
// Only the loop's thread may use this class. All times are monotonic.
class BreakerWatch {
 public:
  explicit BreakerWatch(Breaker* breaker);  // `breaker` must outlive this object.
  BreakerWatch(const BreakerWatch&) = delete;
  BreakerWatch& operator=(const BreakerWatch&) = delete;

  // Watches the pass until End. The batch must not move in memory meanwhile.
  void Begin(WatchedBatch& batch, scheduler::Priority level, int64_t now_ns);
  // Counts the waits of the pass, if it was watched. Call this after every pass.
  void End(WatchedBatch& batch, int64_t now_ns);
  // Counts a client that has given up after `patience_ns`, if a wait of its pass is to blame. A
  // wait for the loop's turn counts as one for a worker.
  void OnClientLeft(WatchedBatch& batch, int64_t patience_ns, int64_t now_ns);
  // Judges the time for which a request has waited in its socket for memory. It fails if that is
  // beyond the timeout, or if its client has `left`. The failure goes to the circuit at
  // which the requests ahead of it wait, and replaces the result of the pass, if one is watched.
  void OnInputWait(WatchedBatch& batch, scheduler::Priority level, int64_t waited_ns, bool left,
                   int64_t now_ns);
  // Counts the waits that have timed out, and reports all counts to the breaker. Call this ten
  // times a second.
  void Sweep(int64_t now_ns);

 private:
  using ProbeResult = scheduler::CircuitBreaker::ProbeResult;

  void FailIfTimedOut(WatchedBatch& batch, int64_t timeout_ns, int64_t now_ns);
  void SettleProbe(WatchedBatch& batch, Circuit circuit, bool old, int64_t now_ns);
  // Stops watching the pass. `result` is that of its probe of `circuit`.
  void Release(WatchedBatch& batch, Circuit circuit, ProbeResult result, int64_t now_ns);
  void Fail(WatchedBatch& batch, Circuit circuit, scheduler::FailureKind kind, int64_t since_ns,
            int64_t now_ns);
  void EndProbe(WatchedBatch& batch, Circuit circuit, ProbeResult result, int64_t now_ns);
  static void Unlink(WatchedBatch& batch);
  Circuit Bottleneck(scheduler::Priority level) const;

  Breaker* const breaker_;
  // One circular list of watched batches per priority level. Each element here is a list's
  // sentinel, whose `newer_` points to the oldest batch.
  std::array<WatchedBatch, scheduler::kPriorityCount> levels_;
  // The duration of each level's last wait for the log.
  std::array<int64_t, scheduler::kPriorityCount> log_wait_ns_ = {};
  // Counts that Sweep has not reported yet.
  ByCircuit<std::array<scheduler::BreakerCounts, scheduler::kPriorityCount>> counts_;
};

}  // namespace kiwi::request
