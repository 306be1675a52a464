#include "server/pool_autoscaler.h"

#include <algorithm>
#include <chrono>

#include "base/log.h"

namespace kiwi::server {
namespace {

void ToGain(const config::Value& percent, double* gain) {
  *gain = static_cast<double>(percent.number) / 100;
}

}  // namespace

PoolAutoscaler::PoolAutoscaler(const AutoscalerOptions& options)
    : options_(options), scaler_(options.scaler) {}

Status PoolAutoscaler::Start(const Sources& sources) {
  sources_ = sources;
  return thread_.StartLoop("kiwi-scaler", [this] { Run(); });
}

void PoolAutoscaler::SetOptions(const AutoscalerOptions& options) {
  MutexLock lock(mu_);
  options_ = options;
  scaler_.SetOptions(options.scaler);
  thread_.Wake();
}

AutoscalerOptions PoolAutoscaler::options() const {
  MutexLock lock(mu_);
  return options_;
}

AutoscalerStatus PoolAutoscaler::status() const {
  MutexLock lock(mu_);
  AutoscalerStatus s;
  s.options = options_;
  s.seen = seen_;
  s.decided = decided_;
  s.network_resizes = scaler_.network().history();
  s.storage_resizes = scaler_.storage().history();
  s.network_totals = scaler_.network().totals();
  s.storage_totals = scaler_.storage().totals();
  s.network_cooldown_ms =
      std::max<int64_t>(0, scaler_.network().cooldown_until_ms() - seen_.now_ms);
  s.storage_cooldown_ms =
      std::max<int64_t>(0, scaler_.storage().cooldown_until_ms() - seen_.now_ms);
  return s;
}

void PoolAutoscaler::Run() {
  while (thread_.Sleep(std::chrono::milliseconds(options().scaler.interval_ms))) {
    runtime::ScalerDecision decision;
    {
      MutexLock lock(mu_);
      seen_ = Observe();
      decided_ = decision = Decide();
    }
    Resize(decision);
  }
}

runtime::Observation PoolAutoscaler::Observe() {
  runtime::Observation o;
  o.now_ms = sources_.clock->MonotonicNs() / 1'000'000;
  o.network_threads = sources_.loops->size();
  o.network_queued = sources_.backpressure->waiting_requests.load(std::memory_order_relaxed);
  int64_t response_us = -1;
  sources_.loops->ForEachLoop([&](net::Loop& loop) {
    request::LoopState& state = request::LoopState::Of(loop);
    const int64_t delay_us = state.TakeDelayUs();
    o.loop_delay_us = std::max(o.loop_delay_us, delay_us);
    o.loop_delay_sum_us += delay_us;
    response_us = std::max(response_us, state.TakeResponseUs());
  });
  // Without a new response, keep the last response time for as long as requests are in flight.
  if (response_us < 0) response_us = sources_.dispatcher->under_way() > 0 ? responded_us_ : 0;
  responded_us_ = response_us;
  o.storage_threads = sources_.workers->size();
  // Tasks that a loop executes inline do not wait for a worker.
  o.storage_queued = sources_.dispatcher->inline_execution() ? sources_.channel->worker_only_depth()
                                                             : sources_.channel->total_depth();
  // No task finishes while the disk stalls or all workers run long commands. The duration of that stall
  // then counts as the response time.
  const uint64_t tasks_run = sources_.workers->tasks_run();
  if (o.storage_queued == 0 || tasks_run != tasks_run_) stuck_since_ms_ = o.now_ms;
  tasks_run_ = tasks_run;
  o.response_us = std::max({response_us, sources_.node->log_writer().sync_age_ns() / 1000,
                            (o.now_ms - stuck_since_ms_) * 1000});
  o.backpressure_events = sources_.backpressure->full.events();
  o.commands_done = sources_.stats->SinceStart(request::Counter::kCommandsProcessed);
  return o;
}

runtime::ScalerDecision PoolAutoscaler::Decide() {
  if (options_.enabled) return scaler_.Evaluate(seen_);
  const auto bounded = [](int threads, const runtime::PoolScalerOptions& pool) {
    return std::clamp(threads, pool.min, pool.max);
  };
  return {.network_threads = bounded(seen_.network_threads, options_.scaler.network),
          .storage_threads = bounded(seen_.storage_threads, options_.scaler.storage)};
}

void PoolAutoscaler::Resize(const runtime::ScalerDecision& decision) {
  if (decision.storage_threads != sources_.workers->size()) {
    KIWI_LOG(kDebug, "changing the number of storage threads from={} to={}",
             sources_.workers->size(), decision.storage_threads);
    sources_.workers->Resize(decision.storage_threads);
  }
  if (decision.network_threads != sources_.loops->size()) {
    KIWI_LOG(kDebug, "changing the number of network threads from={} to={}", sources_.loops->size(),
             decision.network_threads);
    const Status status = sources_.loops->Resize(decision.network_threads);
    if (!status.ok()) {
      KIWI_LOG(kWarn, "cannot start more network threads wanted={} error=\"{}\"",
               decision.network_threads, status.ToString());
    }
  } else if (sources_.loops->alive() != sources_.loops->size()) {
    sources_.loops->Maintain();
  }
}

config::Rows AutoscalerRows(AutoscalerOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("runtime.network-threads-min", &o.scaler.network.min, kFromField, 1, 256, kMutable,
          "Minimum number of event loops.")
          .AtMost("runtime.network-threads-max"),
      Int("runtime.network-threads-max", &o.scaler.network.max, "64", 1, 256, kMutable,
          "Maximum number of event loops. It is limited to the cores that the process may use, "
          "unless the minimum is higher."),
      Int("runtime.storage-threads-min", &o.scaler.storage.min, kFromField, 1, 256, kMutable,
          "Minimum number of storage workers.")
          .AtMost("runtime.storage-threads-max"),
      Int("runtime.storage-threads-max", &o.scaler.storage.max, kFromField, 1, 256, kMutable,
          "Maximum number of storage workers."),
      Bool("runtime.scaling.enabled", &o.enabled, kFromField, kMutable,
           "Resize both thread pools between their minimum and maximum."),
      Int("runtime.scaling.interval-ms", &o.scaler.interval_ms, kFromField, 5, 1000, kMutable,
          "Milliseconds between two measurements of the load."),
      Int("runtime.scaling.grow-sustain-ms", &o.scaler.network.grow_sustain_ms, kFromField, 0,
          60000, kMutable, "Grow a pool after its load was high for this many milliseconds."),
      Int("runtime.scaling.shrink-sustain-ms", &o.scaler.network.shrink_sustain_ms, kFromField, 0,
          3600000, kMutable,
          "Shrink a pool after its load was low for this many milliseconds. Also the time between "
          "two shrinks."),
      Int("runtime.scaling.evaluate-after-ms", &o.scaler.network.evaluate_after_ms, kFromField, 50,
          60000, kMutable,
          "Milliseconds after a growth until its effect on throughput is evaluated."),
      Int("runtime.scaling.min-gain-percent", Via<ToGain>(&o.scaler.network.min_gain), "3", 0, 100,
          kMutable,
          "Revert a growth that raises throughput by less than this percentage, unless it lowers "
          "the load considerably."),
      Int("runtime.scaling.cooldown-ms", &o.scaler.network.cooldown_ms, kFromField, 0, 3600000,
          kMutable,
          "Milliseconds that a pool does not grow after a failed growth. Doubles with each further "
          "failure."),
      Int("runtime.scaling.cooldown-max-ms", &o.scaler.network.cooldown_max_ms, kFromField, 0,
          36000000, kMutable, "Upper limit for that doubling, in milliseconds."),
      Int("runtime.scaling.network-increment", &o.scaler.network.grow_by, kFromField, 1, 64,
          kMutable, "Number of event loops added at a time."),
      Int("runtime.scaling.network-decrement", &o.scaler.network.shrink_by, kFromField, 1, 64,
          kMutable, "Number of event loops removed at a time."),
      Int("runtime.scaling.network-queue-high", &o.scaler.network_queue_high, kFromField, 1,
          kIntMax, kMutable,
          "Grow the event loops when more parsed requests than this wait for room in the channel."),
      Int("runtime.scaling.network-queue-low", &o.scaler.network_queue_low, kFromField, 0, kIntMax,
          kMutable,
          "Shrink the event loops when fewer parsed requests than this wait. Lower values keep "
          "threads longer.")
          .Below("runtime.scaling.network-queue-high"),
      Int("runtime.scaling.network-delay-high-us", &o.scaler.loop_delay_high_us, kFromField, 1,
          kIntMax, kMutable,
          "Grow the event loops when one iteration of a loop takes longer than this many "
          "microseconds."),
      Int("runtime.scaling.network-delay-low-us", &o.scaler.loop_delay_low_us, kFromField, 0,
          kIntMax, kMutable,
          "Shrink the event loops only if one iteration of the remaining loops would take less "
          "than this many microseconds on average.")
          .Below("runtime.scaling.network-delay-high-us"),
      Int("runtime.scaling.storage-increment", &o.scaler.storage.grow_by, kFromField, 1, 64,
          kMutable, "Number of storage workers added at a time."),
      Int("runtime.scaling.storage-decrement", &o.scaler.storage.shrink_by, kFromField, 1, 64,
          kMutable, "Number of storage workers removed at a time."),
      Int("runtime.scaling.storage-queue-high", &o.scaler.storage_queue_high, kFromField, 1,
          kIntMax, kMutable, "Grow the storage workers when more batches than this are queued."),
      Int("runtime.scaling.storage-queue-low", &o.scaler.storage_queue_low, kFromField, 0, kIntMax,
          kMutable,
          "Shrink the storage workers when fewer batches than this are queued. Lower values keep "
          "threads longer.")
          .Below("runtime.scaling.storage-queue-high"),
      Int("runtime.scaling.storage-response-high-us", &o.scaler.response_high_us, kFromField, 1,
          kIntMax, kMutable,
          "Grow the storage workers when their response time exceeds this many microseconds. They "
          "then grow before the event loops."),
      Int("runtime.scaling.storage-response-low-us", &o.scaler.response_low_us, kFromField, 0,
          kIntMax, kMutable,
          "Shrink the storage workers only if their response time is below this many microseconds.")
          .Below("runtime.scaling.storage-response-high-us"),
      Int("runtime.scaling.backpressure-rate-max", &o.scaler.backpressure_rate_max, kFromField, 1,
          kIntMax, kMutable,
          "Do not grow the event loops while there are more backpressure events per second than "
          "this."),
      Int("runtime.scaling.backpressure-pause-ms", &o.scaler.backpressure_pause_ms, kFromField, 0,
          kIntMax, kMutable,
          "Milliseconds without that many backpressure events before the event loops may grow "
          "again."),
  };
}

AutoscalerOptions CompleteAutoscalerOptions(AutoscalerOptions options) {
  runtime::PoolScalerOptions& network = options.scaler.network;
  runtime::PoolScalerOptions& storage = options.scaler.storage;
  // More loops than cores gain nothing, but a minimum that asks for them is obeyed.
  network.max = std::max(network.min, std::min(network.max, net::AvailableCores()));
  network.cooldown_max_ms = std::max(network.cooldown_ms, network.cooldown_max_ms);
  storage.grow_sustain_ms = network.grow_sustain_ms;
  storage.shrink_sustain_ms = network.shrink_sustain_ms;
  storage.evaluate_after_ms = network.evaluate_after_ms;
  storage.min_gain = network.min_gain;
  storage.cooldown_ms = network.cooldown_ms;
  storage.cooldown_max_ms = network.cooldown_max_ms;
  return options;
}

}  // namespace kiwi::server
