#include "runtime/scaler.h"

#include <algorithm>

namespace kiwi::runtime {
namespace {

// The rate is measured over a whole second, so that one event in a short interval does not inflate
// it.
constexpr int64_t kEventWindowMs = 1000;

// Weight of the latest observation in the average delay.
constexpr double kDelayWeight = 1.0 / 16;

Pressure PressureOf(double load, bool all_low) {
  if (load >= 1) return Pressure::kHigh;
  return all_low ? Pressure::kLow : Pressure::kBetween;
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
  while (o.now_ms - backpressure_.front().at_ms > kEventWindowMs) backpressure_.pop_front();
  const uint64_t events = o.backpressure_events - backpressure_.front().events;
  if (static_cast<double>(events) * 1000 / kEventWindowMs > options_.backpressure_rate_max) {
    pause_until_ms_ = o.now_ms + options_.backpressure_pause_ms;
  }
  return o.now_ms < pause_until_ms_;
}

PoolInput Scaler::NetworkInput(const Observation& o) {
  const double queued = static_cast<double>(o.network_queued);
  const auto high_us = static_cast<double>(options_.loop_delay_high_us);
  const double queue_load = Ratio(queued, options_.network_queue_high);
  PoolInput in;
  in.now_ms = o.now_ms;
  in.threads = o.network_threads;
  in.commands_done = o.commands_done;
  in.load = std::max(queue_load, Ratio(static_cast<double>(o.loop_delay_sum_us), high_us));
  in.pressure = PressureOf(
      std::max(queue_load, Ratio(static_cast<double>(o.loop_delay_us), high_us)),
      queued <= options_.network_queue_low && o.loop_delay_sum_us <= options_.loop_delay_low_us);
  // An iteration that another process interrupts is long, but says little about the load.
  const double delay_sum_us =
      std::min(static_cast<double>(o.loop_delay_sum_us), high_us * o.network_threads);
  average_delay_sum_us_ += (delay_sum_us - average_delay_sum_us_) * kDelayWeight;
  in.may_shrink = queued <= options_.network_queue_low &&
                  average_delay_sum_us_ <= static_cast<double>(options_.loop_delay_low_us) *
                                               std::max(1, o.network_threads - 1);
  return in;
}

PoolInput Scaler::StorageInput(const Observation& o) const {
  const double queued = static_cast<double>(o.storage_queued);
  const auto response = static_cast<double>(o.response_us);
  PoolInput in;
  in.now_ms = o.now_ms;
  in.threads = o.storage_threads;
  in.commands_done = o.commands_done;
  in.load = std::max(Ratio(queued, options_.storage_queue_high),
                     Ratio(response, static_cast<double>(options_.response_high_us)));
  in.pressure = PressureOf(
      in.load, queued <= options_.storage_queue_low && o.response_us <= options_.response_low_us);
  in.may_shrink = in.pressure == Pressure::kLow;
  return in;
}

ScalerDecision Scaler::Evaluate(const Observation& o) {
  const PoolInput storage = StorageInput(o);
  PoolInput network = NetworkInput(o);
  ScalerDecision decision;
  decision.backpressure_pause = BackpressurePauses(o);
  decision.storage_first = o.response_us >= options_.response_high_us ||
                           storage_.WantsToGrow(storage) || storage_.evaluating();
  network.may_grow = !decision.backpressure_pause && !decision.storage_first;
  decision.storage_threads = storage_.Evaluate(storage);
  decision.network_threads = network_.Evaluate(network);
  return decision;
}

}  // namespace kiwi::runtime
