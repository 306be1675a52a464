#include "server/stats/info_runtime.h"

#include <algorithm>
#include <cmath>

#include "server/stats/runtime_stats.h"

namespace kiwi::server {

using commands::InfoStats;

namespace {

constexpr size_t kResizesShown = 4;
constexpr size_t kTransitionsShown = 12;

void AddResizes(const std::string& prefix, const std::deque<runtime::ResizeRecord>& resizes,
                int64_t now_ms, InfoStats* stats) {
  // The latest first.
  for (size_t i = 0; i < std::min(kResizesShown, resizes.size()); ++i) {
    const runtime::ResizeRecord& resize = resizes[resizes.size() - 1 - i];
    std::string text = "ms_ago=" + std::to_string(now_ms - resize.at_ms) +
                       ",from=" + std::to_string(resize.from) + ",to=" + std::to_string(resize.to) +
                       ",cause=" + std::string(runtime::ResizeCauseName(resize.cause)) +
                       ",ops_before=" + std::to_string(std::llround(resize.throughput_before));
    if (resize.throughput_after >= 0) {
      text += ",ops_after=" + std::to_string(std::llround(resize.throughput_after));
    }
    if (resize.reaction_ms > 0) text += ",reaction_ms=" + std::to_string(resize.reaction_ms);
    stats->runtime.push_back(
        {.name = prefix + "_resize_" + std::to_string(i), .value = std::move(text)});
  }
}

template <typename T>
void Add(std::string name, T value, InfoStats* stats) {
  stats->runtime.push_back({.name = std::move(name), .value = static_cast<int64_t>(value)});
}

void AddText(std::string name, std::string value, InfoStats* stats) {
  stats->runtime.push_back({.name = std::move(name), .value = std::move(value)});
}

void AddPauses(const std::string& prefix, const request::Pauses& pauses, int64_t now_ns,
               InfoStats* stats) {
  Add(prefix + "waiting_ms", pauses.current_us(now_ns) / 1000, stats);  // so far, all together
  Add(prefix + "longest_ms", pauses.longest_us() / 1000, stats);        // of those that ended
  const auto histogram = pauses.histogram();
  std::string text;
  for (size_t i = 0; i < request::kPauseBuckets; ++i) {
    if (i > 0) text += ',';
    text += i < request::kPauseBoundsMs.size() ? "le_" + std::to_string(request::kPauseBoundsMs[i])
                                               : "more";
    text += '=' + std::to_string(histogram[i]);
  }
  AddText(prefix + "pauses_by_ms", std::move(text), stats);
}

std::string Micros(uint64_t ns) { return std::to_string(ns / 1000); }

void CollectBackpressure(Components& parts, InfoStats* stats) {
  const request::Backpressure& backpressure = parts.backpressure;
  const int64_t now_ns = parts.clock->MonotonicNs();
  AddPauses("backpressure_", backpressure.full, now_ns, stats);
  const request::BatchLatencies latencies = SumBatchLatencies(parts);
  Add("backpressure_delayed_batches", latencies.delayed_count, stats);
  Add("backpressure_delayed_mean_us", latencies.delayed_mean_us, stats);
  Add("backpressure_others_mean_us", latencies.others_mean_us, stats);
  Add("unread_replies_events", backpressure.unread.events(), stats);
  Add("unread_replies_clients", backpressure.unread.now(), stats);
  Add("unread_replies_waited_ms", backpressure.unread.ended_us() / 1000, stats);
  AddPauses("unread_replies_", backpressure.unread, now_ns, stats);
}

void CollectBreaker(Components& parts, InfoStats* stats) {
  const request::BreakerStatus status = parts.breaker.Status(parts.clock->MonotonicNs());
  AddText("breaker_enabled", status.enabled ? "yes" : "no", stats);
  for (const auto priority :
       {runtime::Priority::kHigh, runtime::Priority::kNormal, runtime::Priority::kLow}) {
    const request::BreakerStatus::Level& level = status.levels[static_cast<size_t>(priority)];
    const std::string name = "breaker_" + std::string(runtime::PriorityName(priority));
    AddText(name, std::string(runtime::BreakerStateName(level.state)), stats);
    Add(name + "_opened", level.opened, stats);
    Add(name + "_refused", level.refused, stats);
    for (size_t i = 0; i < runtime::kFailureKinds; ++i) {
      const auto kind = static_cast<runtime::FailureKind>(i);
      Add(name + "_failures_" + std::string(runtime::FailureKindName(kind)),
          level.totals.failures[i], stats);
    }
    Add(name + "_window_requests", level.window.requests(), stats);
    Add(name + "_window_failures", level.window.failed(), stats);
  }
  // The latest first.
  for (size_t i = 0; i < std::min(kTransitionsShown, status.transitions.size()); ++i) {
    const auto& transition = status.transitions[status.transitions.size() - 1 - i];
    std::string text = "ms_ago=" + std::to_string(status.now_ms - transition.at_ms) +
                       ",level=" + std::string(runtime::PriorityName(transition.level)) +
                       ",from=" + std::string(runtime::BreakerStateName(transition.from)) +
                       ",to=" + std::string(runtime::BreakerStateName(transition.to)) +
                       ",cause=" + std::string(runtime::BreakerCauseName(transition.cause));
    if (transition.requests > 0) {
      text += ",failures=" + std::to_string(transition.failures) +
              ",requests=" + std::to_string(transition.requests);
    }
    AddText("breaker_transition_" + std::to_string(i), std::move(text), stats);
  }
}

}  // namespace

void CollectRuntimeInfo(Components& parts, InfoStats* stats) {
  const RuntimeSnapshot snapshot = TakeRuntimeSnapshot(parts);
  stats->runtime.push_back(
      {.name = "scaling", .value = std::string(snapshot.scaling.options.enabled ? "yes" : "no")});
  AddToInfo(RuntimeStats(), snapshot, &stats->runtime);
  const int64_t now_ms = snapshot.scaling.seen.now_ms;
  AddResizes("network", snapshot.scaling.network_resizes, now_ms, stats);
  AddResizes("storage", snapshot.scaling.storage_resizes, now_ms, stats);
  for (size_t i = 0; i < runtime::kPriorityCount; ++i) {
    const std::string name(runtime::PriorityName(static_cast<runtime::Priority>(i)));
    const auto add = [&](const char* what, uint64_t value) {
      stats->runtime.push_back({.name = what + name, .value = static_cast<int64_t>(value)});
    };
    add("queue_", snapshot.depth[i]);
    add("requests_", snapshot.channel.popped[i]);
    add("refused_", snapshot.channel.refused[i]);
  }
  CollectBackpressure(parts, stats);
  CollectBreaker(parts, stats);
  // The stage times are in microseconds and cover all batches sampled since startup.
  const request::StageStats::Totals stages = parts.stages.Sum();
  for (size_t i = 0; i < request::kStageCount; ++i) {
    metrics::HistogramSum all;
    for (const request::StageStats::Sums& level : stages.batches) all.Add(level[i]);
    stats->runtime.push_back(
        {.name = "stage_" + std::string(request::kStageNames[i]),
         .value = "count=" + std::to_string(all.count()) + ",p50=" + Micros(all.QuantileNs(0.5)) +
                  ",p99=" + Micros(all.QuantileNs(0.99)) +
                  ",p99.9=" + Micros(all.QuantileNs(0.999)) + ",sum=" + Micros(all.sum_ns())});
  }
}

}  // namespace kiwi::server
