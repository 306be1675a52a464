#include "server/pool_autoscaler.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <deque>
#include <string>
#include <utility>

#include "base/log.h"
#include "base/thread.h"
#include "keyspace/tier/tier.h"
#include "raft/node/node.h"

namespace kiwi::server {
namespace {

void ToGain(const config::Value& percent, double* gain) {
  *gain = static_cast<double>(percent.number) / 100;
}

double PercentOf(int64_t part, int64_t whole) {
  return part >= whole ? 100 : 100 * static_cast<double>(part) / static_cast<double>(whole);
}

void AddPoolSizeStats(const metrics::Value& wanted, const metrics::Value& alive,
                      const metrics::Value& min, const metrics::Value& max, uint64_t alive_ns,
                      const metrics::Rows& rows) {
  rows.Gauge("threads", {"kiwi_runtime_threads", "Target number of threads of the pool."}, wanted);
  rows.Gauge("threads_alive", {"kiwi_runtime_threads_alive", "Running threads."}, alive);
  rows.Gauge("threads_min", {"kiwi_runtime_threads_min", "Configured minimum number of threads."},
             min);
  rows.Gauge("threads_max",
             {"kiwi_runtime_threads_max",
              "Configured maximum number of threads, limited by the number of cores."},
             max);
  rows.Counter("thread_seconds",
               {"kiwi_runtime_thread_seconds_total", "Total lifetime of all threads of a pool."},
               static_cast<double>(alive_ns) / 1e9);
}

void AddGrowthStats(const scheduler::PoolScaler& pool, int64_t now_ms, const metrics::Rows& rows) {
  const scheduler::ResizeTotals& totals = pool.totals();
  rows.Counter("grown", {"kiwi_runtime_growths_total", "Times that a pool grew."}, totals.grown);
  rows.Counter(
      "shrunk",
      {"kiwi_runtime_shrinks_total", "Times that a pool shrank, including reverted growths."},
      totals.shrunk);
  rows.Counter("failed_growths",
               {"kiwi_runtime_failed_growths_total",
                "Times that a pool's growth was reverted because throughput did not rise."},
               totals.failed_growths);
  rows.Gauge("cooldown_ms",
             {"kiwi_runtime_growth_cooldown_seconds",
              "Time until a pool may grow again after failed growths.", metrics::kFromMs},
             std::max<int64_t>(0, pool.cooldown_until_ms() - now_ms));
}

void AddResizeStats(const std::deque<scheduler::ResizeRecord>& resizes, int64_t now_ms,
                    const metrics::Rows& rows) {
  rows.Gauges({"kiwi_runtime_last_resize_commands_per_second",
               "Throughput before and after the last evaluated resize."},
              [&](metrics::Samples& samples) {
                const auto last =
                    std::find_if(resizes.rbegin(), resizes.rend(),
                                 [](const auto& resize) { return resize.throughput_after >= 0; });
                if (last == resizes.rend()) return;
                samples.Add({{"when", "before"}}, last->throughput_before);
                samples.Add({{"when", "after"}}, last->throughput_after);
              });
  rows.Gauges({"kiwi_runtime_last_reaction_seconds",
               "Time from crossing the growth threshold to the last growth.", metrics::kFromMs},
              [&](metrics::Samples& samples) {
                const auto last =
                    std::find_if(resizes.rbegin(), resizes.rend(),
                                 [](const auto& resize) { return resize.reaction_ms > 0; });
                if (last != resizes.rend()) samples.Add({}, last->reaction_ms);
              });
  // List the resizes newest first, numbered from 0.
  constexpr size_t kResizesShown = 4;
  for (size_t i = 0; i < std::min(kResizesShown, resizes.size()); ++i) {
    const scheduler::ResizeRecord& resize = resizes[resizes.size() - 1 - i];
    std::string text =
        fmt::format("ms_ago={},from={},to={},cause={},ops_before={}", now_ms - resize.at_ms,
                    resize.from, resize.to, scheduler::ResizeCauseName(resize.cause),
                    std::llround(resize.throughput_before));
    if (resize.throughput_after >= 0)
      text += ",ops_after=" + std::to_string(std::llround(resize.throughput_after));
    if (resize.reaction_ms > 0) text += ",reaction_ms=" + std::to_string(resize.reaction_ms);
    rows.Field("resize_" + std::to_string(i), text);
  }
}

// Sums up the channels of the workers and of the loops.
void AddChannelStats(const PoolAutoscaler::Sources& sources, const metrics::Rows& rows) {
  for (size_t i = 0; i < scheduler::kPriorityCount; ++i) {
    const auto priority = static_cast<scheduler::Priority>(i);
    size_t depth = sources.channel->depth(priority);
    uint64_t taken = sources.channel->taken(priority);
    sources.loops->ForEachLoop([&](net::Loop& loop) {
      depth += request::LoopState::Of(loop).channel().depth(priority);
      taken += request::LoopState::Of(loop).channel().taken(priority);
    });
    const std::string name(scheduler::PriorityName(priority));
    const metrics::Rows level = rows.With("priority", name);
    level.Gauge("queue_" + name,
                {"kiwi_queue_batches", "Batches that wait for a loop or a worker."}, depth);
    level.Counter("requests_" + name,
                  {"kiwi_queue_taken_total", "Batches that loops and workers have taken."},
                  taken + sources.backpressure->taken[i]);
    level.Counter("refused_" + name,
                  {"kiwi_queue_refused_total",
                   "Batches that found the workers' queue of their priority full, so that their "
                   "clients were paused."},
                  sources.backpressure->full_by_priority[i].load());
  }
}

}  // namespace

PoolAutoscaler::PoolAutoscaler(const AutoscalerOptions& options, const Sources& sources)
    : sources_(sources),
      options_(options),
      scaler_(options.scaler),
      thread_("kiwi-scaler", &sources.node->runtime(), runtime::Phase::kBeforeDrain) {
  sources.dispatcher->SetOnSubmit([this] { thread_.NoteActivity(); });
}

Status PoolAutoscaler::Start() {
  return thread_.StartLoop([this] { Run(); });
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

void PoolAutoscaler::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoRuntime | metrics::kPageRuntime);
  if (!rows) return;
  const net::LoopPoolStats loops = sources_.loops->stats();
  const scheduler::WorkerPoolStats workers = sources_.workers->stats();
  MutexLock lock(mu_);
  const scheduler::ScalerOptions& bounds = options_.scaler;
  constexpr metrics::Metric kBusy = {"kiwi_runtime_busy_ratio",
                                     "Recent share of the time in which a pool's threads worked.",
                                     0.01};
  rows.Field("scaling", options_.enabled ? "yes" : "no");

  const metrics::Rows network = rows.With("runtime", "network", "network_");
  AddPoolSizeStats(loops.wanted, loops.alive, bounds.network.min, bounds.network.max,
                   loops.alive_loop_ns, network);
  rows.Counter("network_moves",
               {"kiwi_runtime_connection_moves_total",
                "Connections that were asked to move to another event loop."},
               loops.moves_asked);
  network.Gauge("busy_percent", kBusy, std::lround(scaler_.network_busy_percent()));
  rows.Gauge(
      "network_waiting",
      {"kiwi_runtime_waiting_sessions", "Sessions that wait for their turn on an event loop."},
      seen_.network_queued);
  AddGrowthStats(scaler_.network(), seen_.now_ms, network);

  const metrics::Rows storage = rows.With("runtime", "storage", "storage_");
  AddPoolSizeStats(workers.wanted, workers.alive, bounds.storage.min, bounds.storage.max,
                   workers.alive_thread_ns, storage);
  storage.Gauge("threads_busy", {"kiwi_runtime_threads_busy", "Threads that are running a task."},
                workers.busy);
  storage.Counter("tasks_run", {"kiwi_runtime_tasks_total", "Tasks run by the threads of a pool."},
                  workers.tasks_run);
  storage.Counter("tasks_run_by_reserve",
                  {"kiwi_runtime_reserve_tasks_total",
                   "Tasks run by the reserve worker, which only takes critical and high priority."},
                  workers.reserve_tasks);
  storage.Gauge("busy_percent", kBusy, std::lround(scaler_.storage_busy_percent()));
  storage.Gauge(
      "response_us",
      {"kiwi_runtime_pressure_seconds", "Response time of the storage pool.", metrics::kFromUs},
      seen_.response_us);
  AddGrowthStats(scaler_.storage(), seen_.now_ms, storage);

  rows.Gauge("scaling_storage_first",
             {"kiwi_runtime_storage_first",
              "1 while the network pool waits for the storage pool to grow first."},
             decided_.storage_first);
  rows.Gauge("scaling_backpressure_pause",
             {"kiwi_runtime_backpressure_pause",
              "1 while backpressure keeps the network pool from growing."},
             decided_.backpressure_pause);
  AddResizeStats(scaler_.network().history(), seen_.now_ms, network);
  AddResizeStats(scaler_.storage().history(), seen_.now_ms, storage);
  AddChannelStats(sources_, rows);
}

void PoolAutoscaler::Run() {
  for (bool idle = false; thread_.Sleep(idle ? 1000ms : options().scaler.interval_ms * 1ms);
       idle = thread_.Idle()) {
    scheduler::ScalerDecision decision;
    {
      MutexLock lock(mu_);
      seen_ = Observe();
      if (idle) scaler_.NoteIdleUntil(seen_.now_ms);
      if (seen_.storage_queued > 0 || seen_.storage_busy_percent > 0 ||
          seen_.storage_threads > options_.scaler.storage.min ||
          sources_.loops->alive() > options_.scaler.network.min)
        thread_.NoteActivity();
      decided_ = decision = Decide();
    }
    Resize(decision);
  }
}

void PoolAutoscaler::ObserveLoops(scheduler::Observation* o) {
  const int64_t now_ns = sources_.clock->MonotonicNs();
  const int64_t passed_ns = std::max<int64_t>(1, now_ns - std::exchange(sampled_at_ns_, now_ns));
  const std::map<const net::Loop*, int64_t> before = std::exchange(busy_ns_, {});
  std::map<const net::Loop*, int64_t> totals;
  int64_t busy_ns = 0;
  sources_.loops->ForEachLoop([&](net::Loop& loop) {
    const scheduler::PriorityChannel& channel = request::LoopState::Of(loop).channel();
    o->low_batches +=
        channel.taken(scheduler::Priority::kHeavy) + channel.taken(scheduler::Priority::kLow);
    o->network_queued += loop.waiting();
    const int64_t total_ns = loop.total_busy_ns();
    totals[&loop] = total_ns;
    const auto seen = before.find(&loop);
    busy_ns +=
        std::clamp<int64_t>(total_ns - (seen == before.end() ? 0 : seen->second), 0, passed_ns);
  });
  busy_ns_ = std::move(totals);
  o->network_threads = sources_.loops->size();
  o->network_busy_percent = PercentOf(busy_ns, passed_ns * o->network_threads);
  if (o->network_busy_percent >= options_.scaler.busy_high_percent &&
      o->network_threads < options_.scaler.network.max) {
    o->idle_cores = idle_cores_.Measure(now_ns);
  } else {
    idle_cores_.Reset();
  }
}

scheduler::Observation PoolAutoscaler::Observe() {
  scheduler::Observation o;
  o.now_ms = sources_.clock->MonotonicNs() / 1'000'000;
  ObserveLoops(&o);
  int64_t response_us = -1;
  sources_.loops->ForEachLoop([&](net::Loop& loop) {
    response_us = std::max(response_us, request::LoopState::Of(loop).TakeResponseUs());
  });
  // If no batch has finished since the last sample, reuse the previous response time as long as
  // requests are in flight.
  if (response_us < 0) response_us = sources_.dispatcher->under_way() > 0 ? responded_us_ : 0;
  responded_us_ = response_us;
  o.storage_threads = sources_.workers->size();
  o.storage_queued = sources_.channel->total_depth();
  o.storage_busy_percent = PercentOf(sources_.workers->busy(), o.storage_threads);
  if (keyspace::Tier* const tier = keyspace::Tier::Get())
    o.storage_reads = tier->store().running_reads();
  // Detect a stall, in which tasks are queued but none finishes, because the disk hangs or all
  // workers are running long commands. The duration of the stall then counts as the response time.
  const uint64_t tasks_run = sources_.workers->tasks_run();
  if (o.storage_queued == 0 || tasks_run != tasks_run_) stuck_since_ms_ = o.now_ms;
  tasks_run_ = tasks_run;
  o.storage_stalled_ms = o.now_ms - stuck_since_ms_;
  o.response_us = std::max(
      {response_us, sources_.node->log_writer().sync_age_ns() / 1000, o.storage_stalled_ms * 1000});
  o.backpressure_events = sources_.backpressure->full.events();
  o.commands_done = sources_.stats->SinceStart(request::Counter::kCommandsProcessed);
  return o;
}

scheduler::ScalerDecision PoolAutoscaler::Decide() {
  if (options_.enabled) return scaler_.Evaluate(seen_);
  const auto bounded = [](int threads, const scheduler::PoolScalerOptions& pool) {
    return std::clamp(threads, pool.min, pool.max);
  };
  return {.network_threads = bounded(seen_.network_threads, options_.scaler.network),
          .storage_threads = bounded(seen_.storage_threads, options_.scaler.storage)};
}

void PoolAutoscaler::Resize(const scheduler::ScalerDecision& decision) {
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
          "Minimum number of event loops.", "runtime.scaling.min_network_threads")
          .AtMost("runtime.network-threads-max"),
      Int("runtime.network-threads-max", &o.scaler.network.max, "64", 1, 256, kMutable,
          "Maximum number of event loops. It is limited to the cores that the process may use, "
          "unless the minimum is higher.",
          "runtime.scaling.max_network_threads"),
      Int("runtime.storage-threads-min", &o.scaler.storage.min, kFromField, 1, 256, kMutable,
          "Minimum number of storage workers.", "runtime.scaling.min_storage_threads")
          .AtMost("runtime.storage-threads-max"),
      Int("runtime.storage-threads-max", &o.scaler.storage.max, kFromField, 1, 256, kMutable,
          "Maximum number of storage workers.", "runtime.scaling.max_storage_threads"),
      Bool("runtime.scaling.enabled", &o.enabled, kFromField, kMutable,
           "Resize both thread pools between their minimum and maximum."),
      Int("runtime.scaling.interval-ms", &o.scaler.interval_ms, kFromField, 5, 1000, kMutable,
          "Milliseconds between two measurements of the load.",
          "runtime.scaling.evaluation_interval_ms"),
      Int("runtime.scaling.grow-busy-percent", &o.scaler.busy_high_percent, kFromField, 1, 100,
          kMutable,
          "Grow the event loops when they are busy for this percentage of the time and a core is "
          "idle. Grow the storage workers only when this percentage of them is busy.",
          "runtime.scaling.scale_up_threshold"),
      Int("runtime.scaling.shrink-busy-percent", &o.scaler.busy_low_percent, kFromField, 0, 99,
          kMutable,
          "Shrink a pool only while its threads are busy for at most this percentage of the time.",
          "runtime.scaling.scale_down_threshold")
          .Below("runtime.scaling.grow-busy-percent"),
      Int("runtime.scaling.grow-sustain-ms", &o.scaler.network.grow_sustain_ms, kFromField, 0,
          60000, kMutable, "Grow a pool after its load was high for this many milliseconds."),
      Int("runtime.scaling.shrink-sustain-ms", &o.scaler.network.shrink_sustain_ms, kFromField, 0,
          3600000, kMutable,
          "Shrink a pool after its load was low for this many milliseconds. Also the time between "
          "two shrinks."),
      Int("runtime.scaling.min-gain-percent", Via<ToGain>(&o.scaler.network.min_gain), "25", 0,
          1000, kMutable | kTestOnly,
          "Revert a growth unless each new thread adds this percentage of an old thread's "
          "throughput, or requests wait considerably less."),
      Int("runtime.scaling.cooldown-ms", &o.scaler.network.cooldown_ms, kFromField, 0, 3600000,
          kMutable | kTestOnly,
          "Milliseconds that a pool does not grow after a failed growth. Doubles with each further "
          "failure."),
      Int("runtime.scaling.network-increment", &o.scaler.network.grow_by, kFromField, 1, 64,
          kMutable, "Number of event loops added at a time."),
      Int("runtime.scaling.network-decrement", &o.scaler.network.shrink_by, kFromField, 1, 64,
          kMutable, "Number of event loops removed at a time."),
      Int("runtime.scaling.network-queue-high", &o.scaler.network_queue_high, kFromField, 1,
          kIntMax, kMutable,
          "Grow the event loops when more connections than this wait for their turn."),
      Int("runtime.scaling.network-queue-low", &o.scaler.network_queue_low, kFromField, 0, kIntMax,
          kMutable,
          "Shrink the event loops when fewer connections than this wait. Lower values keep "
          "threads longer.")
          .Below("runtime.scaling.network-queue-high"),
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
          "Grow the storage workers when their response time exceeds this many microseconds while "
          "batches are queued. They "
          "then grow before the event loops."),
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
  scheduler::PoolScalerOptions& network = options.scaler.network;
  scheduler::PoolScalerOptions& storage = options.scaler.storage;
  // Running more loops than cores gains nothing, so cap the maximum at the core count, but never
  // below the configured minimum.
  network.max = std::max(network.min, std::min(network.max, static_cast<int>(CoreCount())));
  storage.grow_sustain_ms = network.grow_sustain_ms;
  storage.shrink_sustain_ms = network.shrink_sustain_ms;
  storage.min_gain = network.min_gain;
  storage.cooldown_ms = network.cooldown_ms;
  return options;
}

}  // namespace kiwi::server
