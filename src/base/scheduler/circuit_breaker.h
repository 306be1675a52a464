// Decides when a priority level stops accepting requests because too many of them fail, and when it
// accepts them again. Has no clock and no threads: the server passes in times and results.
//
// Each level is closed (accepts requests), open (refuses them) or half-open, and counts its
// requests in a sliding window. It opens when at least min_failures requests have failed, and these
// are at least failure_percent of all requests. Abandoned requests count only if they are spread
// over three tenths of the window, so that one killed client process opens nothing. This test is
// applied to the level's own counts, and also to the combined counts of the level and the levels
// above it. Opening a level also opens all lower ones. Critical never opens.
//
// After open_ms, a level becomes half-open. It then admits requests as probes, at first probe_count
// at a time. Each success raises that limit a little, and each failure lowers it by more. During a
// lasting overload, the level thus admits as many requests as can be answered in time. It leaves
// that state in one of these ways:
//   - It opens again if a probe fails before any has succeeded, or if the limit falls to 0.
//   - It closes if the limit falls to 0 because of a kLate probe.
//   - It closes after a window with no refusal and no failure, two windows with no refusal and few
//     failures, or ten windows without a failure.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <string_view>

#include "base/scheduler/priority.h"

namespace kiwi::scheduler {

struct BreakerOptions {
  bool enabled = true;  // If false, every level stays closed.
  int64_t window_ms = 1000;
  uint64_t min_failures = 10;
  uint64_t failure_percent = 50;
  int64_t open_ms = 500;
  uint64_t probe_count = 5;
};

enum class BreakerState : uint8_t { kClosed, kOpen, kHalfOpen };
std::string_view BreakerStateName(BreakerState state);

enum class FailureKind : uint8_t {
  kStorage,    // The log could not store the write.
  kTimeout,    // The request has waited for longer than the timeout of its priority.
  kAbandoned,  // The client gave up waiting, and closed its connection.
};
inline constexpr size_t kFailureKinds = 3;
std::string_view FailureKindName(FailureKind kind);

// Counts of the finished requests at one priority level.
struct BreakerCounts {
  uint64_t succeeded = 0;
  std::array<uint64_t, kFailureKinds> failures = {};  // by FailureKind

  uint64_t failed() const { return failures[0] + failures[1] + failures[2]; }
  uint64_t requests() const { return succeeded + failed(); }
  void Fail(FailureKind kind) { ++failures[static_cast<size_t>(kind)]; }
  void Add(const BreakerCounts& other);
};

enum class BreakerCause : uint8_t {
  kFailures,      // closed to open: too many failures in the window
  kHeld,          // to open: see CircuitBreaker::HoldOpen
  kLevelAbove,    // to open: a level above has opened
  kOpenTimeOver,  // open to half-open
  kProbesPassed,  // half-open to closed
  kIdle,          // half-open to closed: too few requests have come
  kNoQueue,       // half-open to closed: clients leave even if nobody waits before them
  kProbeFailed,   // half-open to open
  kSwitchedOff,   // to closed: the breaker was disabled
  kRecovered,     // to closed: see CircuitBreaker::Close
};
std::string_view BreakerCauseName(BreakerCause cause);

struct BreakerTransition {
  int64_t at_ms = 0;
  Priority level = Priority::kLow;
  BreakerState from = BreakerState::kClosed;
  BreakerState to = BreakerState::kClosed;
  BreakerCause cause = BreakerCause::kFailures;
  // If the failure rate caused the change, the request and failure counts in the sliding window;
  // otherwise 0.
  uint64_t requests = 0;
  uint64_t failures = 0;
};

// Not thread-safe. Times are monotonic; a time that goes backwards is clamped to the latest one.
class CircuitBreaker {
 public:
  enum class Verdict : uint8_t { kAdmitted, kProbe, kRefused };
  struct Admission {
    Verdict verdict = Verdict::kAdmitted;
    uint64_t probe = 0;  // With kProbe, a non-zero id that the caller must pass to EndProbe.
  };
  enum class ProbeResult : uint8_t {
    kSucceeded,
    kFailed,
    kLate,           // The client has left, but its timeout may be too short for any server.
    kProvedNothing,  // Inconclusive; another request may be admitted as a probe instead.
  };

  CircuitBreaker() = default;
  explicit CircuitBreaker(const BreakerOptions& options) : options_(options) {}

  // Decides whether a request may run. Pass `may_probe` only if the caller will report its result
  // to EndProbe.
  Admission Admit(Priority level, bool may_probe, int64_t now_ms);
  void Record(Priority level, const BreakerCounts& counts, int64_t now_ms);
  // Reports the result of a probe that Admit has let through. Probes from an earlier half-open
  // period are ignored.
  void EndProbe(Priority level, uint64_t probe, ProbeResult result, int64_t now_ms);
  // Opens levels that have too many failures, and makes the changes that are due by time. Call it a
  // few times per second.
  void Tick(int64_t now_ms);
  // Opens all levels for another open_ms, because the resource is known to be stalled.
  void HoldOpen(int64_t now_ms);
  // Closes all levels without probes, because the resource is known to work again.
  void Close(int64_t now_ms);
  // Closes one level and forgets its failures, because their cause has moved to a lower level. Does
  // nothing unless the level above is closed. `level` must be below High.
  void Forgive(Priority level, int64_t now_ms);
  // Changing window_ms resets the counts in the window.
  void SetOptions(const BreakerOptions& options, int64_t now_ms);

  const BreakerOptions& options() const { return options_; }
  BreakerState state(Priority level) const { return levels_[Index(level)].state; }
  // Returns how often the level has opened.
  uint64_t opened(Priority level) const { return levels_[Index(level)].opened; }
  const BreakerCounts& totals(Priority level) const { return levels_[Index(level)].totals; }
  BreakerCounts InWindow(Priority level) const { return Sum(Index(level), 0); }
  // The last kHistory state changes, oldest first.
  const std::deque<BreakerTransition>& transitions() const { return transitions_; }

  uint64_t transition_count() const { return transition_count_; }  // since the start

  static constexpr size_t kHistory = 64;

 private:
  static constexpr int64_t kBuckets = 10;  // buckets per window
  struct Bucket {
    int64_t number = -1;
    BreakerCounts counts;
  };
  struct Level {
    BreakerState state = BreakerState::kClosed;
    int64_t open_until_ms = 0;
    // The first bucket that counts toward opening; it follows the level's last closing.
    int64_t count_from = 0;
    uint64_t probe = 0;  // number of the current half-open period
    uint64_t probes_out = 0;
    uint64_t probes_passed = 0;
    int64_t limit_percent = 0;  // of probes_out
    // The last refusal and failure of the half-open period, or its start.
    int64_t refused_ms = 0;
    int64_t failed_ms = 0;
    uint64_t opened = 0;
    BreakerCounts totals;
    std::array<Bucket, kBuckets> window;
  };

  static size_t Index(Priority level) { return static_cast<size_t>(level); }
  int64_t BucketNumber() const;
  BreakerCounts Sum(size_t level, int64_t first_bucket) const;
  // Sums up the levels from `first` down to `level`, as far as they count toward opening `level`.
  BreakerCounts Evidence(size_t first, size_t level) const;
  bool ExceedsThreshold(const BreakerCounts& counts) const;
  void Evaluate();
  void BeginProbing(size_t level);
  bool HasRecovered(const Level& level) const;
  void Open(size_t level, BreakerCause cause, const BreakerCounts& window);
  void Change(size_t level, BreakerState to, BreakerCause cause, const BreakerCounts& window);

  BreakerOptions options_;
  int64_t now_ms_ = 0;
  uint64_t next_probe_ = 1;
  std::array<Level, kPriorityCount> levels_;  // Critical has counts, but never opens.
  std::deque<BreakerTransition> transitions_;
  uint64_t transition_count_ = 0;
};

}  // namespace kiwi::scheduler
