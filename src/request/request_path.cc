// The statistics of the stages of the request path.
#include "request/request_path.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string>
#include <vector>

#include "commands/core/server_view.h"

namespace kiwi::request {
namespace {

void AddWaitingClientStats(RequestPath& path, int64_t now_ms, const metrics::Rows& rows) {
  const BlockedClients::KeyCounts keys = path.blocked.CountKeys();
  rows.Field("total_blocking_keys", keys.awaited);
  rows.Field("total_blocking_keys_on_nokey", keys.needed);
  const bool paused = path.dispatcher.paused();
  const char* const actions = path.dispatcher.pause_mode() == PauseMode::kAll ? "all" : "write";
  rows.Field("paused_reason", paused ? "client_pause" : "none");
  rows.Field("paused_actions", paused ? actions : "none");
  rows.Field("paused_timeout_milliseconds",
             paused ? std::max<int64_t>(path.dispatcher.pause_until_ms() - now_ms, 0) : 0);
}

void AddDatabaseStats(RequestPath& path, const metrics::Rows& rows) {
  for (int i = 0; i < path.keyspace.databases(); ++i) {
    path.access.Read(i, keyspace::StripeSet::All(), [&](keyspace::Db& db) {
      if (db.size() == 0) return;
      rows.Field("db" + std::to_string(i),
                 fmt::format("keys={},expires={},avg_ttl={},keys_with_volatile_items={}", db.size(),
                             db.expiring_size(), db.average_ttl_ms(), db.expiring_hashes()));
    });
  }
}

void AddPauseStats(const Pauses& pauses, std::string_view clients_field, int64_t now_ns,
                   const metrics::Rows& rows) {
  rows.Counter("events",
               {"kiwi_backpressure_events_total",
                "Times that reading from a client was paused, by reason: full (the channel was "
                "full) or unread (the client does not read its replies)."},
               pauses.events());
  rows.Gauge(clients_field, {"kiwi_backpressure_clients", "Clients that are paused now."},
             pauses.now());
  rows.Field("waited_ms", pauses.ended_us() / 1000);
  rows.Field("waiting_ms", pauses.current_us(now_ns) / 1000);
  rows.Field("longest_ms", pauses.longest_us() / 1000);

  const auto counts = pauses.histogram();
  std::string text;
  std::vector<metrics::Samples::Bucket> buckets;
  uint64_t count = 0;
  for (size_t i = 0; i < kPauseBoundsMs.size(); ++i) {
    text += fmt::format("le_{}={},", kPauseBoundsMs[i], counts[i]);
    count += counts[i];
    buckets.push_back({static_cast<double>(kPauseBoundsMs[i]) / 1000, count});
  }
  rows.Field("pauses_by_ms", text + "more=" + std::to_string(counts.back()));
  rows.Histograms({"kiwi_backpressure_pause_seconds", "Duration of finished pauses."},
                  [&](metrics::Samples& samples) {
                    samples.Add({}, buckets, count + counts.back(),
                                static_cast<double>(pauses.ended_us()) / 1e6);
                  });
}

void AddBackpressureStats(const Backpressure& backpressure, const net::LoopPool& loops,
                          int64_t now_ns, const metrics::Rows& rows) {
  AddPauseStats(backpressure.full, "waiting_clients", now_ns,
                rows.With("cause", "full", "backpressure_"));
  rows.Gauge("backpressure_waiting_requests",
             {"kiwi_backpressure_requests",
              "Requests that are queued beyond the capacity of their priority."},
             backpressure.waiting_requests.load());
  LatencySum delayed;
  LatencySum others;
  delayed.Add(backpressure.delayed);
  others.Add(backpressure.others);
  loops.ForEachLoop([&](net::Loop& loop) {
    delayed.Add(LoopState::Of(loop).latency_delayed());
    others.Add(LoopState::Of(loop).latency_of_others());
  });
  rows.Field("backpressure_delayed_batches", delayed.count());
  constexpr metrics::Metric kMean = {
      "kiwi_backpressure_batch_seconds",
      "Mean time of batches that were delayed by a full channel, and of all other batches.",
      metrics::kFromUs};
  rows.With("batches", "delayed").Gauge("backpressure_delayed_mean_us", kMean, delayed.mean_us());
  rows.With("batches", "others").Gauge("backpressure_others_mean_us", kMean, others.mean_us());
  AddPauseStats(backpressure.unread, "clients", now_ns,
                rows.With("cause", "unread", "unread_replies_"));
}

void AddBreakerLevelStats(const BreakerStatus::Level& level, const metrics::Rows& rows) {
  rows.Field("", scheduler::BreakerStateName(level.state));
  rows.Gauge({"kiwi_breaker_state", "State of the circuit breaker: 0 closed, 1 open, 2 half open."},
             static_cast<int>(level.state));
  for (const Circuit circuit : kCircuits) {
    const metrics::Rows of_circuit = rows.With("circuit", CircuitName(circuit), "_");
    of_circuit.Field(CircuitName(circuit), scheduler::BreakerStateName(level.states[circuit]));
    of_circuit.Gauge(
        {"kiwi_breaker_circuit_state",
         "State of the circuit for one wait, log or workers: 0 closed, 1 open, 2 half open."},
        static_cast<int>(level.states[circuit]));
  }
  rows.Counter("_opened", {"kiwi_breaker_opened_total", "Times that the circuit breaker opened."},
               level.opened);
  rows.Counter("_refused",
               {"kiwi_breaker_refused_total", "Requests refused by an open circuit breaker."},
               level.refused);
  for (size_t i = 0; i < scheduler::kFailureKinds; ++i) {
    const std::string_view kind =
        scheduler::FailureKindName(static_cast<scheduler::FailureKind>(i));
    rows.With("kind", kind, "_failures_")
        .Counter(kind,
                 {"kiwi_breaker_failures_total",
                  "Requests that the circuit breaker counts as failed: storage error, timeout, "
                  "abandoned by the client."},
                 level.totals.failures[i]);
  }
  rows.Gauge("_window_requests",
             {"kiwi_breaker_window_requests", "Requests in the circuit breaker's current window."},
             level.window.requests());
  rows.Gauge(
      "_window_failures",
      {"kiwi_breaker_window_failures", "Failed requests in the circuit breaker's current window."},
      level.window.failed());
}

void AddBreakerStats(const BreakerStatus& status, const metrics::Rows& rows) {
  using scheduler::Priority;
  rows.Field("breaker_enabled", status.enabled ? "yes" : "no");
  for (const Priority priority : scheduler::kClientPriorities) {
    const std::string name(scheduler::PriorityName(priority));
    AddBreakerLevelStats(status.levels[static_cast<size_t>(priority)],
                         rows.With("priority", name, "breaker_" + name));
  }
  // List the transitions newest first, numbered from 0.
  constexpr size_t kTransitionsShown = 12;
  for (size_t i = 0; i < std::min(kTransitionsShown, status.transitions.size()); ++i) {
    const auto& transition = status.transitions[status.transitions.size() - 1 - i];
    std::string text = fmt::format(
        "ms_ago={},level={},circuit={},from={},to={},cause={}", status.now_ms - transition.at_ms,
        scheduler::PriorityName(transition.level), CircuitName(transition.circuit),
        scheduler::BreakerStateName(transition.from), scheduler::BreakerStateName(transition.to),
        scheduler::BreakerCauseName(transition.cause));
    if (transition.requests > 0)
      text += fmt::format(",failures={},requests={}", transition.failures, transition.requests);
    rows.Field("breaker_transition_" + std::to_string(i), text);
  }
}

}  // namespace

void RequestPath::AddStats(const net::LoopPool& loops, metrics::Report& out) {
  const int64_t now_ns = server.clock->MonotonicNs();
  if (const metrics::Rows rows(out, metrics::kInfoClients); rows)
    AddWaitingClientStats(*this, now_ns / 1'000'000, rows);
  // A replay holds the stripes nearly all the time, and clients poll INFO to see it end.
  if (const metrics::Rows rows(out, metrics::kInfoKeyspace); rows && !gate.loading())
    AddDatabaseStats(*this, rows);
  if (const metrics::Rows rows(out, metrics::kInfoRuntime | metrics::kPageRuntime); rows) {
    AddBackpressureStats(backpressure, loops, now_ns, rows);
    AddBreakerStats(breaker.Status(now_ns), rows);
  }

  const metrics::Rows limit(out, metrics::kInfoMemory | metrics::kPageRuntime);
  limit.Bytes("maxmemory", memory.maxmemory());
  limit.With("eviction", memory.evictor().enabled() ? "yes" : "no")
      .Gauge({"kiwi_maxmemory_bytes",
              "Value of maxmemory; 0 if there is no limit. The label shows whether keys are "
              "evicted at the limit."},
             memory.maxmemory());
  memory.databases().AddStats(out);
}

}  // namespace kiwi::request
