// /metrics/runtime.
#include <sys/resource.h>

#include <algorithm>
#include <array>
#include <map>
#include <string>

#include "base/build.h"
#include "commands/core/command.h"
#include "memory/usage.h"
#include "server/components.h"
#include "server/faults.h"
#include "server/stats/metrics_families.h"
#include "server/stats/metrics_service.h"
#include "server/stats/runtime_stats.h"

namespace kiwi::server {
namespace {

using metrics::Scrape;

std::string_view NameOf(size_t priority) {
  return runtime::PriorityName(static_cast<runtime::Priority>(priority));
}

void AddProcess(Components& parts, Scrape* out) {
  out->Add(RuntimeFamily("kiwi_info"), {{"version", kKiwiVersion}, {"build", BuildId()}}, 1);
  out->Add(RuntimeFamily("kiwi_start_time_seconds"), {},
           static_cast<double>(parts.started_unix_ms) / 1000);
  rusage usage{};
  getrusage(RUSAGE_SELF, &usage);
  const size_t cpu = RuntimeFamily("kiwi_cpu_seconds_total");
  out->Add(cpu, {{"mode", "user"}}, Seconds(usage.ru_utime));
  out->Add(cpu, {{"mode", "system"}}, Seconds(usage.ru_stime));
}

void AddMemory(Components& parts, Scrape* out) {
  const size_t memory = RuntimeFamily("kiwi_memory_bytes");
  out->Add(memory, {{"kind", "allocated"}}, D(memory::ReadAllocator().allocated));
  out->Add(memory, {{"kind", "resident"}}, D(memory::ResidentBytes()));
  out->Add(memory, {{"kind", "keyspace"}}, D(parts.engine->keyspace().memory_bytes()));
  out->Add(RuntimeFamily("kiwi_memory_limit_bytes"), {},
           D(std::min(memory::PhysicalBytes(), memory::CgroupLimitBytes().value_or(UINT64_MAX))));
  out->Add(RuntimeFamily("kiwi_maxmemory_bytes"),
           {{"eviction", parts.path.memory.evictor().enabled() ? "yes" : "no"}},
           D(parts.path.memory.limit_bytes()));
}

void AddAudit(const acl::AuditStats& audit, Scrape* out) {
  out->Add(RuntimeFamily("kiwi_audit_lines_total"), {}, D(audit.written_lines));
  const size_t lost = RuntimeFamily("kiwi_audit_lost_lines_total");
  out->Add(lost, {{"reason", "overflow"}}, D(audit.lost_by_overflow));
  out->Add(lost, {{"reason", "rate"}}, D(audit.lost_by_rate));
  out->Add(RuntimeFamily("kiwi_audit_queued_bytes"), {}, D(audit.queued_bytes));
  out->Add(RuntimeFamily("kiwi_audit_write_errors_total"), {}, D(audit.write_errors));
}

void AddSpans(const metrics::OtlpExporter& exporter, Scrape* out) {
  out->Add(RuntimeFamily("kiwi_spans_exported_total"), {}, D(exporter.exported_spans()));
  const size_t dropped = RuntimeFamily("kiwi_spans_dropped_total");
  out->Add(dropped, {{"reason", "overflow"}}, D(Spans().dropped()));
  out->Add(dropped, {{"reason", "export"}}, D(exporter.failed_spans()));
  out->Add(RuntimeFamily("kiwi_spans_queued"), {}, D(Spans().size()));
}

void AddFaults(const Faults* faults, Scrape* out) {
  if (faults == nullptr) return;
  std::map<std::array<std::string, 3>, int> counts;
  for (const ActiveFault& fault : faults->List()) {
    ++counts[{fault.order.kind, std::to_string(fault.order.from), std::to_string(fault.order.to)}];
  }
  for (const auto& [labels, count] : counts) {
    out->Add(RuntimeFamily("kiwi_faults_active"),
             {{"kind", labels[0]}, {"from", labels[1]}, {"to", labels[2]}}, D(count));
  }
}

void AddTls(Components& parts, Scrape* out) {
  out->Add(RuntimeFamily("kiwi_tls_failed_handshakes_total"), {},
           D(parts.acceptor.failed_handshakes()));
  out->Add(RuntimeFamily("kiwi_tls_reload_failed"), {},
           parts.options.tls->reload_failed() ? 1.0 : 0.0);
  const std::shared_ptr<const tls::Context> context = parts.options.tls->current()->context;
  if (context == nullptr) return;
  for (const tls::Expiry& expiry : context->expiries()) {
    out->Add(RuntimeFamily("kiwi_tls_certificate_expiry_time_seconds"),
             {{"certificate", expiry.certificate}}, D(expiry.unix_s));
  }
}

void AddBackpressure(Components& parts, Scrape* out) {
  const request::Backpressure& backpressure = parts.backpressure;
  // The table of runtime_stats.h reports the other cause.
  out->Add(RuntimeFamily("kiwi_backpressure_events_total"), {{"cause", "unread"}},
           static_cast<double>(backpressure.unread.events()));
  out->Add(RuntimeFamily("kiwi_backpressure_clients"), {{"cause", "unread"}},
           static_cast<double>(backpressure.unread.now()));
  const auto add = [out](std::string_view cause, const request::Pauses& pauses) {
    const auto counts = pauses.histogram();
    std::vector<Scrape::Bucket> buckets;
    uint64_t count = 0;
    for (size_t i = 0; i < request::kPauseBuckets; ++i) {
      count += counts[i];
      if (i == request::kPauseBoundsMs.size()) break;
      buckets.push_back({static_cast<double>(request::kPauseBoundsMs[i]) / 1000, count});
    }
    out->Add(RuntimeFamily("kiwi_backpressure_pause_seconds"), {{"cause", cause}}, buckets, count,
             static_cast<double>(pauses.ended_us()) / 1e6);
  };
  add("full", backpressure.full);
  add("unread", backpressure.unread);
  const request::BatchLatencies latencies = SumBatchLatencies(parts);
  const size_t family = RuntimeFamily("kiwi_backpressure_batch_seconds");
  out->Add(family, {{"batches", "delayed"}}, static_cast<double>(latencies.delayed_mean_us) / 1e6);
  out->Add(family, {{"batches", "others"}}, static_cast<double>(latencies.others_mean_us) / 1e6);
}

void AddBreaker(Components& parts, Scrape* out) {
  const request::BreakerStatus status = parts.breaker.Status(parts.clock->MonotonicNs());
  for (size_t p = 0; p < runtime::kPriorityCount; ++p) {
    if (static_cast<runtime::Priority>(p) == runtime::Priority::kCritical) continue;
    const request::BreakerStatus::Level& level = status.levels[p];
    const auto add = [&](size_t family, auto value) {
      out->Add(family, {{"priority", NameOf(p)}}, static_cast<double>(value));
    };
    add(RuntimeFamily("kiwi_breaker_state"), static_cast<int>(level.state));
    add(RuntimeFamily("kiwi_breaker_opened_total"), level.opened);
    add(RuntimeFamily("kiwi_breaker_refused_total"), level.refused);
    add(RuntimeFamily("kiwi_breaker_window_requests"), level.window.requests());
    add(RuntimeFamily("kiwi_breaker_window_failures"), level.window.failed());
    for (size_t i = 0; i < runtime::kFailureKinds; ++i) {
      const auto kind = runtime::FailureKindName(static_cast<runtime::FailureKind>(i));
      out->Add(RuntimeFamily("kiwi_breaker_failures_total"),
               {{"priority", NameOf(p)}, {"kind", kind}},
               static_cast<double>(level.totals.failures[i]));
    }
  }
}

// What the last resize that was judged brought, and how soon the last growth came.
void AddResize(std::string_view runtime, const std::deque<runtime::ResizeRecord>& resizes,
               Scrape* out) {
  for (auto resize = resizes.rbegin(); resize != resizes.rend(); ++resize) {
    if (resize->reaction_ms <= 0) continue;
    out->Add(RuntimeFamily("kiwi_runtime_last_reaction_seconds"), {{"runtime", runtime}},
             static_cast<double>(resize->reaction_ms) / 1000);
    break;
  }
  const size_t family = RuntimeFamily("kiwi_runtime_last_resize_commands_per_second");
  for (auto resize = resizes.rbegin(); resize != resizes.rend(); ++resize) {
    if (resize->throughput_after < 0) continue;
    out->Add(family, {{"runtime", runtime}, {"when", "before"}}, resize->throughput_before);
    out->Add(family, {{"runtime", runtime}, {"when", "after"}}, resize->throughput_after);
    return;
  }
}

void AddStages(Components& parts, Scrape* out) {
  const request::StageStats::Totals totals = parts.stages.Sum();
  for (size_t p = 0; p < runtime::kPriorityCount; ++p) {
    const std::string_view priority = NameOf(p);
    // Critical is not for clients.
    if (static_cast<runtime::Priority>(p) == runtime::Priority::kCritical) continue;
    out->Add(RuntimeFamily("kiwi_requests_total"), {{"priority", priority}},
             static_cast<double>(
                 parts.stats.SinceStart(request::RequestsOf(static_cast<runtime::Priority>(p)))));
    out->Add(RuntimeFamily("kiwi_batch_seconds"), {{"priority", priority}}, totals.totals[p]);
    for (size_t s = 0; s < request::kStageCount; ++s) {
      if (totals.batches[p][s].count() == 0) continue;
      out->Add(RuntimeFamily("kiwi_batch_stage_seconds"),
               {{"stage", request::kStageNames[s]}, {"priority", priority}}, totals.batches[p][s]);
    }
  }
  for (size_t id = 0; id < totals.commands.size(); ++id) {
    for (size_t s = 0; s < request::kStageCount; ++s) {
      const metrics::HistogramSum& sum = totals.commands[id][s];
      if (sum.count() == 0) continue;
      const auto& command = commands::CommandTable::Get().ById(static_cast<int>(id));
      out->Add(RuntimeFamily("kiwi_command_stage_seconds"),
               {{"command", command.full_name}, {"stage", request::kStageNames[s]}}, sum);
    }
  }
}

void AddCommands(Components& parts, Scrape* out) {
  for (const commands::CommandStats& stats : parts.stats.CommandsSinceStart()) {
    const std::string_view name = commands::CommandTable::Get().ById(stats.command_id).full_name;
    const auto add = [&](size_t family, double value) {
      out->Add(family, {{"command", name}}, value);
    };
    add(RuntimeFamily("kiwi_commands_total"), static_cast<double>(stats.calls));
    add(RuntimeFamily("kiwi_commands_failed_total"), static_cast<double>(stats.failed));
    add(RuntimeFamily("kiwi_commands_rejected_total"), static_cast<double>(stats.rejected));
    add(RuntimeFamily("kiwi_command_seconds_total"), static_cast<double>(stats.nanoseconds) / 1e9);
  }
}

void AddClients(Components& parts, Scrape* out) {
  const auto count = [&](request::Counter counter) {
    return static_cast<double>(parts.stats.SinceStart(counter));
  };
  out->Add(RuntimeFamily("kiwi_clients"), {}, static_cast<double>(parts.registry.count()));
  out->Add(RuntimeFamily("kiwi_clients_max"), {},
           static_cast<double>(parts.acceptor.max_clients()));
  const size_t connections = RuntimeFamily("kiwi_connections_total");
  out->Add(connections, {{"result", "accepted"}}, count(request::Counter::kConnectionsReceived));
  out->Add(connections, {{"result", "rejected"}}, count(request::Counter::kConnectionsRejected));
  out->Add(RuntimeFamily("kiwi_error_replies_total"), {}, count(request::Counter::kErrorReplies));
  for (const commands::ErrorStats& error : parts.stats.ErrorsSinceStart()) {
    out->Add(RuntimeFamily("kiwi_errors_total"), {{"code", error.code}},
             static_cast<double>(error.count));
  }
  const size_t lookups = RuntimeFamily("kiwi_keyspace_lookups_total");
  out->Add(lookups, {{"result", "hit"}}, count(request::Counter::kKeyspaceHits));
  out->Add(lookups, {{"result", "miss"}}, count(request::Counter::kKeyspaceMisses));
  out->Add(RuntimeFamily("kiwi_keys"), {},
           static_cast<double>(parts.key_counter.Count(parts.engine->keyspace())));
  out->Add(RuntimeFamily("kiwi_expired_keys_total"), {},
           static_cast<double>(parts.engine->keyspace().expired_keys()));
  out->Add(RuntimeFamily("kiwi_evicted_keys_total"), {}, count(request::Counter::kEvictedKeys));
  const metrics::HttpStats http = parts.metrics.http_stats();
  const size_t requests = RuntimeFamily("kiwi_metrics_requests_total");
  out->Add(requests, {{"answer", "answered"}}, static_cast<double>(http.answered));
  out->Add(requests, {{"answer", "unauthorized"}}, static_cast<double>(http.unauthorized));
  out->Add(requests, {{"answer", "limited"}}, static_cast<double>(http.limited));
  out->Add(requests, {{"answer", "refused"}}, static_cast<double>(http.refused));
}

}  // namespace

std::vector<prometheus::MetricFamily> CollectRuntimeMetrics(Components& parts) {
  Scrape out(kRuntimeFamilies);
  AddProcess(parts, &out);
  AddMemory(parts, &out);
  AddTls(parts, &out);
  const RuntimeSnapshot snapshot = TakeRuntimeSnapshot(parts);
  AddToScrape(RuntimeStats(), snapshot, {}, &out);
  AddResize("network", snapshot.scaling.network_resizes, &out);
  AddResize("storage", snapshot.scaling.storage_resizes, &out);
  for (size_t p = 0; p < runtime::kPriorityCount; ++p) {
    const auto add = [&](size_t family, uint64_t value) {
      out.Add(family, {{"priority", NameOf(p)}}, static_cast<double>(value));
    };
    add(RuntimeFamily("kiwi_queue_batches"), snapshot.depth[p]);
    add(RuntimeFamily("kiwi_queue_taken_total"), snapshot.channel.popped[p]);
    add(RuntimeFamily("kiwi_queue_refused_total"), snapshot.channel.refused[p]);
  }
  AddBackpressure(parts, &out);
  AddBreaker(parts, &out);
  AddStages(parts, &out);
  AddCommands(parts, &out);
  AddClients(parts, &out);
  out.Add(RuntimeFamily("kiwi_acl_unapplied_users"), {}, D(parts.cluster_users.Unapplied().size()));
  AddAudit(parts.audit.stats(), &out);
  AddSpans(parts.span_exporter, &out);
  AddFaults(parts.view.faults, &out);
  return out.Take();
}

}  // namespace kiwi::server
