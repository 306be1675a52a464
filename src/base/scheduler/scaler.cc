#include "base/scheduler/scaler.h"

#include <algorithm>
#include <array>
#include <cmath>
#include <utility>

namespace kiwi::scheduler {

// --- one pool ---

namespace {

// Growing a pool also counts as a success if it shortens the wait by this fraction.
constexpr double kWaitingRelief = 0.25;
// A wait below this fraction of its threshold is too short to be worth a thread.
constexpr double kWaitingMin = 0.5;
constexpr double kThroughputTolerance = 0.03;  // A smaller loss counts as the same throughput.
constexpr int kMaxPatience = 16;
// How long a pool must be under load after a growth before that is judged. The pool does not grow
// again until then.
constexpr int64_t kEvaluateAfterMs = 300;
constexpr int64_t kMaxCooldownFactor = 16;  // The longest cooldown, as a multiple of the first.

// Returns true if a saturated pool with these two throughputs must have had different work.
bool IsOtherLoad(double then, double now) {
  constexpr double kFactor = 2;
  return now > kFactor * then || kFactor * now < then;
}

}  // namespace

std::string_view ResizeCauseName(ResizeCause cause) {
  constexpr std::array<std::string_view, 5> kNames = {"bounds", "high-pressure", "low-pressure",
                                                      "failed-growth", "no-gain"};
  return kNames[static_cast<size_t>(cause)];
}

bool PoolScaler::WantsToGrow(const PoolInput& in) const {
  if (in.pressure != Pressure::kHigh || evaluating_ || in.threads >= options_.max) return false;
  const int64_t since = high_since_ms_ < 0 ? in.now_ms : high_since_ms_;
  const bool has_baseline =
      in.now_ms - baseline_.at_ms >= std::min(options_.grow_sustain_ms, kEvaluateAfterMs);
  return (in.stalled || in.now_ms >= cooldown_until_ms_) && has_baseline &&
         in.now_ms - since >= options_.grow_sustain_ms;
}

int PoolScaler::Evaluate(const PoolInput& in) {
  Track(in);
  // Forget the growths that a shrink has undone.
  while (!evaluating_ && !growths_.empty() && growths_.back().from >= in.threads)
    growths_.pop_back();
  const int bounded = std::clamp(in.threads, options_.min, options_.max);
  if (bounded != in.threads) return Change(in, bounded, ResizeCause::kBounds);
  if (evaluating_ && in.pressure != Pressure::kLow) return EvaluateGrowth(in);
  if (in.may_grow && WantsToGrow(in)) return Grow(in);
  return MaybeShrink(in);
}

void PoolScaler::Track(const PoolInput& in) {
  const bool may_grow = in.may_grow && !evaluating_ && in.threads < options_.max;
  if (in.pressure != Pressure::kHigh || !may_grow || in.now_ms < cooldown_until_ms_ ||
      calm_at_ms_ < 0) {
    calm_at_ms_ = in.now_ms;
  }
  if (in.pressure != Pressure::kHigh) high_since_ms_ = -1;
  if (!in.may_shrink) low_since_ms_ = -1;
  if (in.pressure == Pressure::kHigh && high_since_ms_ < 0) {
    high_since_ms_ = in.now_ms;
    if (!evaluating_) baseline_ = Window::From(in);
  }
  // A pool may be busy for hours before it may grow, and then under another load.
  const bool must_wait =
      !in.may_grow || (!in.stalled && in.now_ms + kEvaluateAfterMs < cooldown_until_ms_);
  if (must_wait && !evaluating_ && in.now_ms - baseline_.at_ms >= kEvaluateAfterMs) {
    if (in.pressure == Pressure::kHigh &&
        IsOtherLoad(failed_throughput_, baseline_.ThroughputUntil(in)))
      cooldown_until_ms_ = 0;  // The failure says nothing about the next growth.
    baseline_ = Window::From(in);
  }
  for (Window* const window : {&baseline_, &trial_}) {
    if (evaluating_ && in.pressure == Pressure::kLow) {
      window->Skip(previous_, in);
    } else {
      window->Add(in);
    }
  }
  previous_ = in;
  if (in.may_shrink && low_since_ms_ < 0) low_since_ms_ = in.now_ms;
  // The pool has not had to grow again soon after its last shrink, so reset the wait before the
  // next shrink to its normal length.
  if (last_shrink_ms_ >= 0 && in.now_ms - last_shrink_ms_ > ReversalWindowMs()) {
    last_shrink_ms_ = -1;
    shrink_patience_ = 1;
  }
}

void PoolScaler::Window::Add(const PoolInput& in) {
  waiting_sum += in.waiting;
  ++observations;
  stalled |= in.stalled;
}

void PoolScaler::Window::Skip(const PoolInput& from, const PoolInput& to) {
  at_ms += to.now_ms - from.now_ms;
  commands += to.commands_done - from.commands_done;
}

double PoolScaler::Window::ThroughputUntil(const PoolInput& in) const {
  if (at_ms < 0 || in.now_ms <= at_ms) return 0;
  return static_cast<double>(in.commands_done - commands) * 1000.0 /
         static_cast<double>(in.now_ms - at_ms);
}

double PoolScaler::Window::MeanWaiting() const { return waiting_sum / std::max(observations, 1); }

bool PoolScaler::Helps(const Growth& growth, const PoolInput& in) const {
  const double throughput = trial_.ThroughputUntil(in);
  const double gain = options_.min_gain * (growth.to - growth.from) / growth.from;
  const bool faster = throughput > 0 && throughput >= growth.throughput * (1 + gain);
  const bool slower = throughput < growth.throughput * (1 - kThroughputTolerance);
  const bool waits_less = growth.waiting >= kWaitingMin &&
                          trial_.MeanWaiting() <= growth.waiting * (1 - kWaitingRelief);
  return faster || (waits_less && !slower) || trial_.stalled;
}

int64_t PoolScaler::ReversalWindowMs() const { return 2 * options_.shrink_sustain_ms; }

int PoolScaler::Grow(const PoolInput& in) {
  if (last_shrink_ms_ >= 0) {
    shrink_patience_ = std::min(2 * shrink_patience_, kMaxPatience);
    last_shrink_ms_ = -1;
  }
  const int to = std::min(options_.max, in.threads + options_.grow_by);
  growths_.push_back({.from = in.threads,
                      .to = to,
                      .throughput = baseline_.ThroughputUntil(in),
                      .waiting = baseline_.MeanWaiting()});
  return Change(in, to, ResizeCause::kHighPressure);
}

int PoolScaler::EvaluateGrowth(const PoolInput& in) {
  ResizeRecord& growth = history_.back();
  if (in.now_ms - trial_.at_ms < kEvaluateAfterMs) return in.threads;
  evaluating_ = false;
  growth.throughput_after = trial_.ThroughputUntil(in);
  if (Helps(growths_.back(), in)) {
    next_cooldown_ms_ = 0;
    trial_ = Window::From(in);
    return in.threads;
  }
  next_cooldown_ms_ = next_cooldown_ms_ == 0 ? options_.cooldown_ms
                                             : std::min(2 * next_cooldown_ms_,
                                                        kMaxCooldownFactor * options_.cooldown_ms);
  cooldown_until_ms_ = in.now_ms + next_cooldown_ms_;
  failed_throughput_ = growths_.back().throughput;
  const int back = std::clamp(growth.from, options_.min, options_.max);
  return back < in.threads ? Change(in, back, ResizeCause::kFailedGrowth) : in.threads;
}

int PoolScaler::MaybeShrink(const PoolInput& in) {
  if (in.threads <= options_.min) return in.threads;
  const int64_t period_ms = shrink_patience_ * options_.shrink_sustain_ms;
  const bool low = low_since_ms_ >= 0 && in.now_ms - low_since_ms_ >= period_ms;
  if (!low) {
    // A pool whose load is low is about to shrink for that reason.
    if (growths_.empty() || in.may_shrink || in.pressure == Pressure::kLow ||
        in.now_ms - trial_.at_ms < std::max(period_ms, kEvaluateAfterMs))
      return in.threads;
    if (Helps(growths_.back(), in)) {
      trial_ = Window::From(in);
      return in.threads;
    }
  }
  last_shrink_ms_ = in.now_ms;
  high_since_ms_ = -1;               // The next growth needs a baseline of the smaller pool.
  if (!low) cooldown_until_ms_ = 0;  // The cooldown concerned a larger pool.
  return Change(in, std::max(options_.min, in.threads - options_.shrink_by),
                low ? ResizeCause::kLowPressure : ResizeCause::kNoGain);
}

int PoolScaler::Change(const PoolInput& in, int to, ResizeCause cause) {
  low_since_ms_ = -1;
  if (to > in.threads) ++totals_.grown;
  if (to < in.threads) ++totals_.shrunk;
  if (cause == ResizeCause::kFailedGrowth) ++totals_.failed_growths;
  const bool growth = cause == ResizeCause::kHighPressure;
  evaluating_ = growth;
  history_.push_back({.at_ms = in.now_ms,
                      .from = in.threads,
                      .to = to,
                      .cause = cause,
                      .throughput_before = baseline_.ThroughputUntil(in),
                      .reaction_ms = growth ? in.now_ms - calm_at_ms_ : 0});
  if (history_.size() > kHistory) history_.pop_front();
  baseline_ = trial_ = Window::From(in);
  return to;
}

// --- both pools ---

namespace {

// The rate of backpressure events is measured over a second, so that one event in a short interval
// does not inflate it.
constexpr int64_t kEventWindowMs = 1000;

// The time constant of the moving averages.
constexpr double kAverageMs = 400;
// More idle processor time than this counts as an idle core. Clients on the same machine take some.
constexpr double kIdleCore = 0.5;

Pressure PressureOf(bool high, bool low) {
  if (high) return Pressure::kHigh;
  return low ? Pressure::kLow : Pressure::kBetween;
}

double Ratio(double value, double threshold) { return threshold > 0 ? value / threshold : 0; }

}  // namespace

Scaler::Scaler(const ScalerOptions& options)
    : options_(options), network_(options.network), storage_(options.storage) {}

void Scaler::SetOptions(const ScalerOptions& options) {
  options_ = options;
  network_.SetOptions(options.network);
  storage_.SetOptions(options.storage);
}

bool Scaler::BackpressurePauses(const Observation& o) {
  backpressure_.push_back({o.now_ms, o.backpressure_events});
  while (backpressure_.size() > 1 && o.now_ms - backpressure_[1].at_ms >= kEventWindowMs)
    backpressure_.pop_front();
  const auto span_ms =
      static_cast<double>(std::max(kEventWindowMs, o.now_ms - backpressure_.front().at_ms));
  const uint64_t events = o.backpressure_events - backpressure_.front().events;
  if (static_cast<double>(events) * 1000 / span_ms > options_.backpressure_rate_max) {
    pause_until_ms_ = o.now_ms + options_.backpressure_pause_ms;
  }
  return o.now_ms < pause_until_ms_;
}

void Scaler::AverageBusy(const Observation& o) {
  const double weight = std::min(1.0, static_cast<double>(o.now_ms - observed_at_ms_) / kAverageMs);
  observed_at_ms_ = o.now_ms;
  average_network_busy_percent_ +=
      (o.network_busy_percent - average_network_busy_percent_) * weight;
  average_storage_busy_percent_ +=
      (o.storage_busy_percent - average_storage_busy_percent_) * weight;
}

PoolInput Scaler::NetworkInput(const Observation& o) const {
  const double queued = static_cast<double>(o.network_queued);
  const double queue_load = Ratio(queued, options_.network_queue_high);
  const double busy_load = Ratio(o.network_busy_percent, options_.busy_high_percent);
  const bool short_queue = queued <= options_.network_queue_low;
  PoolInput in;
  in.now_ms = o.now_ms;
  in.threads = o.network_threads;
  in.commands_done = o.commands_done;
  in.waiting = queue_load;
  in.pressure = PressureOf(
      queue_load >= 1 || busy_load >= 1,
      short_queue && o.network_busy_percent * o.network_threads <= options_.busy_low_percent);
  // Low work leaves a core free. Otherwise an urgent request would wait for the kernel's scheduler.
  const double reserved_cores = o.now_ms < low_until_ms_ ? 1 : 0;
  in.may_grow = queue_load >= 1 || o.idle_cores - reserved_cores > kIdleCore;
  in.may_shrink =
      short_queue && std::round(average_network_busy_percent_) <= options_.busy_low_percent;
  return in;
}

PoolInput Scaler::StorageInput(const Observation& o) const {
  const double queued = static_cast<double>(o.storage_queued);
  const auto response = static_cast<double>(o.response_us);
  PoolInput in;
  in.now_ms = o.now_ms;
  in.threads = o.storage_threads;
  in.commands_done = o.commands_done;
  // A slow sync raises the response time too, but then no task waits for a worker.
  if (o.storage_queued > 0) {
    in.waiting = std::max(Ratio(queued, options_.storage_queue_high),
                          Ratio(response, static_cast<double>(options_.response_high_us)));
  }
  // Unlike syncs of the log, reads run in parallel, and a reading worker leaves its core idle. The
  // other signals miss that: a few dozen clients make a short queue of short tasks, and hot keys
  // dominate the throughput.
  const bool reading = o.storage_queued > 0 && 2 * o.storage_reads > o.storage_threads;
  if (reading) in.waiting = std::max(in.waiting, 1.0);
  const bool short_queue = queued <= options_.storage_queue_low;
  in.pressure = PressureOf(in.waiting >= 1 && o.storage_busy_percent >= options_.busy_high_percent,
                           short_queue && o.storage_busy_percent <= options_.busy_low_percent);
  in.may_shrink =
      short_queue && std::round(average_storage_busy_percent_) <= options_.busy_low_percent;
  in.stalled = reading || o.storage_stalled_ms >= kEvaluateAfterMs;
  return in;
}

ScalerDecision Scaler::Evaluate(const Observation& o) {
  AverageBusy(o);
  if (std::exchange(low_batches_, o.low_batches) < o.low_batches) low_until_ms_ = o.now_ms + 1000;
  const PoolInput storage = StorageInput(o);
  PoolInput network = NetworkInput(o);
  ScalerDecision decision;
  decision.backpressure_pause = BackpressurePauses(o);
  decision.storage_first = o.response_us >= options_.response_high_us ||
                           storage_.WantsToGrow(storage) ||
                           (storage_.evaluating() && !storage.may_shrink);
  network.may_grow &= !decision.backpressure_pause && !decision.storage_first;
  decision.storage_threads = storage_.Evaluate(storage);
  decision.network_threads = network_.Evaluate(network);
  return decision;
}

}  // namespace kiwi::scheduler
