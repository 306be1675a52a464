#include "server/pool_autoscaler.h"

#include <algorithm>
#include <chrono>

#include "base/log.h"

namespace kiwi::server {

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

}  // namespace kiwi::server
