#include "base/scheduler/circuit_breaker.h"

#include <algorithm>
#include <bitset>

namespace kiwi::scheduler {
namespace {

constexpr size_t kHighest = static_cast<size_t>(Priority::kHigh);  // highest level that can open

// Changes of a half-open level's limit, in percent of a probe. They balance where one probe in 14
// fails, whatever the clients' timeouts and the cost of their requests are. That share of the log's
// capacity is lost, because a write is applied even if its client has left.
constexpr int64_t kProbePercent = 100;
constexpr int64_t kSuccessPercent = 4;
constexpr int64_t kFailurePercent = 50;
// Longer than the time between two overshoots of that limit, for timeouts of up to two windows.
constexpr int64_t kWindowsWithoutFailure = 10;
constexpr uint64_t kRequestsPerTolerableFailure = 10;

}  // namespace

std::string_view BreakerStateName(BreakerState state) {
  constexpr std::array<std::string_view, 3> kNames = {"closed", "open", "half-open"};
  return kNames[static_cast<size_t>(state)];
}

std::string_view FailureKindName(FailureKind kind) {
  constexpr std::array<std::string_view, kFailureKinds> kNames = {"storage", "timeout",
                                                                  "abandoned"};
  return kNames[static_cast<size_t>(kind)];
}

std::string_view BreakerCauseName(BreakerCause cause) {
  constexpr std::array<std::string_view, 10> kNames = {
      "failures", "stalled",  "level-above",  "open-time-over", "probes-passed",
      "idle",     "no-queue", "probe-failed", "switched-off",   "recovered"};
  return kNames[static_cast<size_t>(cause)];
}

void BreakerCounts::Add(const BreakerCounts& other) {
  succeeded += other.succeeded;
  for (size_t i = 0; i < kFailureKinds; ++i) failures[i] += other.failures[i];
}

int64_t CircuitBreaker::BucketNumber() const {
  return now_ms_ / std::max<int64_t>(1, options_.window_ms / kBuckets);
}

BreakerCounts CircuitBreaker::Sum(size_t level, int64_t first_bucket) const {
  const int64_t first = std::max(first_bucket, BucketNumber() - kBuckets + 1);
  BreakerCounts sum;
  for (const Bucket& bucket : levels_[level].window) {
    if (bucket.number >= first) sum.Add(bucket.counts);
  }
  return sum;
}

BreakerCounts CircuitBreaker::Evidence(size_t first, size_t level) const {
  constexpr auto kAbandoned = static_cast<size_t>(FailureKind::kAbandoned);
  constexpr size_t kAbandonedBucketsMin = 3;
  const int64_t first_bucket = std::max(levels_[level].count_from, BucketNumber() - kBuckets + 1);
  BreakerCounts sum;
  std::bitset<kBuckets> abandoned_in;
  for (size_t l = first; l <= level; ++l) {
    sum.Add(Sum(l, first_bucket));
    for (size_t i = 0; i < kBuckets; ++i) {
      const Bucket& bucket = levels_[l].window[i];
      if (bucket.number >= first_bucket && bucket.counts.failures[kAbandoned] != 0)
        abandoned_in.set(i);
    }
  }
  if (abandoned_in.count() < kAbandonedBucketsMin) sum.failures[kAbandoned] = 0;
  return sum;
}

bool CircuitBreaker::ExceedsThreshold(const BreakerCounts& counts) const {
  const uint64_t failed = counts.failed();
  return failed > 0 && failed >= options_.min_failures &&
         failed * 100 >= options_.failure_percent * counts.requests();
}

CircuitBreaker::Admission CircuitBreaker::Admit(Priority priority, bool may_probe, int64_t now_ms) {
  Tick(now_ms);
  Level& level = levels_[Index(priority)];
  if (level.state == BreakerState::kClosed) return {};
  if (level.state == BreakerState::kOpen || !may_probe ||
      static_cast<int64_t>(level.probes_out) >= level.limit_percent / kProbePercent) {
    level.refused_ms = now_ms_;
    return {.verdict = Verdict::kRefused};
  }
  ++level.probes_out;
  return {.verdict = Verdict::kProbe, .probe = level.probe};
}

void CircuitBreaker::Record(Priority priority, const BreakerCounts& counts, int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  Level& level = levels_[Index(priority)];
  level.totals.Add(counts);
  const int64_t number = BucketNumber();
  Bucket& bucket = level.window[static_cast<size_t>(number % kBuckets)];
  if (bucket.number != number) bucket = {.number = number};
  bucket.counts.Add(counts);
  if (counts.failed() > 0) Tick(now_ms);
}

void CircuitBreaker::EndProbe(Priority priority, uint64_t probe, ProbeResult result,
                              int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  const size_t l = Index(priority);
  Level& level = levels_[l];
  if (level.state != BreakerState::kHalfOpen || level.probe != probe) return;
  --level.probes_out;
  if (result == ProbeResult::kProvedNothing) return;
  if (result == ProbeResult::kSucceeded) {
    ++level.probes_passed;
    // A limit that refuses nobody must not grow, or it could not stop the next overload.
    if (now_ms_ - level.refused_ms < options_.window_ms) level.limit_percent += kSuccessPercent;
    return;
  }
  level.failed_ms = now_ms_;
  level.limit_percent -= kFailurePercent;
  const bool admits_none = level.limit_percent < kProbePercent;
  if (result == ProbeResult::kFailed && (admits_none || level.probes_passed == 0)) {
    Open(l, BreakerCause::kProbeFailed, {});
  } else if (admits_none) {
    Change(l, BreakerState::kClosed, BreakerCause::kNoQueue, {});
  }
}

void CircuitBreaker::Tick(int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  if (!options_.enabled) return;
  for (size_t l = kHighest; l < kPriorityCount; ++l) {
    const Level& level = levels_[l];
    if (level.state == BreakerState::kOpen && now_ms_ >= level.open_until_ms) {
      BeginProbing(l);
    } else if (level.state == BreakerState::kHalfOpen && HasRecovered(level)) {
      const bool probed = level.probes_passed >= options_.probe_count;
      Change(l, BreakerState::kClosed, probed ? BreakerCause::kProbesPassed : BreakerCause::kIdle,
             {});
    }
  }
  Evaluate();
}

void CircuitBreaker::BeginProbing(size_t l) {
  Level& level = levels_[l];
  level.probe = next_probe_++;
  level.probes_out = level.probes_passed = 0;
  level.limit_percent = kProbePercent * static_cast<int64_t>(options_.probe_count);
  level.refused_ms = level.failed_ms = now_ms_;
  Change(l, BreakerState::kHalfOpen, BreakerCause::kOpenTimeOver, {});
}

bool CircuitBreaker::HasRecovered(const Level& level) const {
  // The limit grows slowly if requests are slow, and must not refuse patient clients for long.
  if (now_ms_ - level.failed_ms >= kWindowsWithoutFailure * options_.window_ms) return true;
  if (now_ms_ - level.refused_ms < options_.window_ms) return false;
  const bool probed = level.probes_passed >= options_.probe_count;
  if (now_ms_ - level.failed_ms >= options_.window_ms) return probed || level.probes_out == 0;
  // A trickle of failures would wear the limit down until it refuses healthy requests. A mild
  // overload looks the same for one window.
  if (now_ms_ - level.refused_ms < 2 * options_.window_ms) return false;
  const BreakerCounts counts = Sum(static_cast<size_t>(&level - levels_.data()), 0);
  return probed && kRequestsPerTolerableFailure * counts.failed() < counts.requests();
}

// Opens the levels that have too many failures. Starts with Low, so that if two levels fail at
// once, the lower one records kFailures as its cause and not kLevelAbove.
void CircuitBreaker::Evaluate() {
  for (size_t l = kPriorityCount; --l >= kHighest;) {
    const Level& level = levels_[l];
    if (level.state != BreakerState::kClosed) continue;
    const BreakerCounts own = Evidence(l, l);
    if (ExceedsThreshold(own)) Open(l, BreakerCause::kFailures, own);
  }
  // Now test each level's counts combined with those of the higher levels. Include the higher
  // levels' successes; otherwise a few failures on a busy level would open an idle level below it.
  for (size_t l = kPriorityCount; --l > kHighest;) {
    for (size_t above = l; above >= kHighest && levels_[l].state == BreakerState::kClosed;
         --above) {
      const BreakerCounts sum = Evidence(above, l);
      if (ExceedsThreshold(sum)) Open(l, BreakerCause::kFailures, sum);
    }
  }
}

void CircuitBreaker::Open(size_t l, BreakerCause cause, const BreakerCounts& window) {
  for (size_t below = l; below < kPriorityCount; ++below) {
    Level& level = levels_[below];
    level.open_until_ms = now_ms_ + options_.open_ms;
    if (level.state == BreakerState::kOpen) continue;
    ++level.opened;
    Change(below, BreakerState::kOpen, below == l ? cause : BreakerCause::kLevelAbove, window);
  }
}

void CircuitBreaker::Change(size_t l, BreakerState to, BreakerCause cause,
                            const BreakerCounts& window) {
  Level& level = levels_[l];
  transitions_.push_back({.at_ms = now_ms_,
                          .level = static_cast<Priority>(l),
                          .from = level.state,
                          .to = to,
                          .cause = cause,
                          .requests = window.requests(),
                          .failures = window.failed()});
  if (transitions_.size() > kHistory) transitions_.pop_front();
  ++transition_count_;
  level.state = to;
  if (to == BreakerState::kClosed) level.count_from = BucketNumber() + 1;
}

void CircuitBreaker::HoldOpen(int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  if (options_.enabled) Open(kHighest, BreakerCause::kHeld, {});
}

void CircuitBreaker::Close(int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  for (size_t l = kHighest; l < kPriorityCount; ++l) {
    if (levels_[l].state != BreakerState::kClosed)
      Change(l, BreakerState::kClosed, BreakerCause::kRecovered, {});
  }
}

void CircuitBreaker::Forgive(Priority level, int64_t now_ms) {
  now_ms_ = std::max(now_ms_, now_ms);
  const size_t l = Index(level);
  if (levels_[l - 1].state != BreakerState::kClosed) return;
  if (levels_[l].state != BreakerState::kClosed)
    Change(l, BreakerState::kClosed, BreakerCause::kRecovered, {});
  levels_[l].count_from = BucketNumber() + 1;
}

void CircuitBreaker::SetOptions(const BreakerOptions& options, int64_t now_ms) {
  const bool forget = options.window_ms != options_.window_ms;
  options_ = options;
  now_ms_ = std::max(now_ms_, now_ms);
  for (size_t l = 0; l < kPriorityCount; ++l) {
    Level& level = levels_[l];
    if (forget) {
      level.window = {};
      level.count_from = 0;
    }
    if (options.enabled || level.state == BreakerState::kClosed) continue;
    Change(l, BreakerState::kClosed, BreakerCause::kSwitchedOff, {});
  }
}

}  // namespace kiwi::scheduler
