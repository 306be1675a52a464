// Collects the statistics of all features, and adds statistics about the process and its ports.
#include <spdlog/fmt/fmt.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <array>
#include <map>
#include <string>
#include <vector>

#include "base/build.h"
#include "base/metrics/report.h"
#include "cluster/shards/sharding.h"
#include "commands/core/modules.h"
#include "config/config.h"
#include "config/table.h"
#include "engine/engine.h"
#include "server/components.h"
#include "server/service.h"

namespace kiwi::server {
namespace {

#ifdef __clang__
constexpr std::string_view kGccVersion = "0.0.0";  // Redis reports this when not built with GCC.
#else
constexpr std::string_view kGccVersion = __VERSION__;
#endif

std::string OsName() {
  utsname name{};
  uname(&name);
  return std::string(name.sysname) + " " + name.release + " " + name.machine;
}

std::string OwnExecutable() {
  char path[4096];
  const ssize_t n = readlink("/proc/self/exe", path, sizeof(path));
  return n > 0 ? std::string(path, static_cast<size_t>(n)) : "";
}

void AddProcessStats(Components& parts, metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoServer | metrics::kPageRuntime);
  rows.Gauges({"kiwi_info", "Always 1; the labels name the version and the build."},
              [](metrics::Samples& samples) {
                samples.Add({{"version", kKiwiVersion}, {"build", BuildId()}}, 1);
              });
  rows.Gauge({"kiwi_start_time_seconds", "Start time of the server, in seconds since 1970.",
              metrics::kFromMs},
             parts.started_unix_ms);
  metrics::Rows(out, metrics::kInfoCluster).Field("cluster_enabled", parts.options.cluster_enabled);
  if (!rows.in_info()) return;

  constexpr int64_t kSecondsPerDay = 86400;
  constexpr int64_t kLruClockMax = 1 << 24;
  const config::Config& config = *parts.view.config;
  const int64_t now_us = parts.engine->node().running_clock().UnixUs();
  const int64_t uptime_s = (parts.clock->MonotonicNs() - parts.started_ns) / 1'000'000'000;
  const int plain_port = parts.acceptor.ports().port(PortKind::kPlain);
  const char* const mode = parts.options.cluster_enabled ? "cluster" : "standalone";
  rows.Constant("redis_version", kRedisVersion);
  rows.Constant("server_name", kServerName);
  rows.Constant("valkey_version", kValkeyVersion);
  rows.Constant("valkey_release_stage", "ga");
  rows.Constant("redis_git_sha1", "00000000");
  rows.Constant("redis_git_dirty", 0);
  rows.Field("redis_build_id", BuildId());
  rows.Field("redis_mode", mode);
  rows.Field("server_mode", mode);
  rows.Field("kiwi_version", kKiwiVersion);
  rows.Field("os", OsName());
  rows.Field("arch_bits", 8 * sizeof(void*));
  rows.Constant("monotonic_clock", "POSIX clock_gettime");
  rows.Constant("multiplexing_api", "libuv");
  rows.Constant("atomicvar_api", "c11-builtin");
  rows.Constant("gcc_version", kGccVersion);
  rows.Field("process_id", getpid());
  rows.Field("process_supervised", Service::IsSupervised(config) ? "systemd" : "no");
  rows.Field("run_id", parts.membership.roster.SharedRunId().value_or(parts.run_id));
  rows.Field("kiwi_run_id", parts.run_id);
  rows.Field("tcp_port",
             plain_port != 0 ? plain_port : parts.acceptor.ports().port(PortKind::kTls));
  rows.Field("server_time_usec", now_us);
  rows.Field("uptime_in_seconds", uptime_s);
  rows.Field("uptime_in_days", uptime_s / kSecondsPerDay);
  rows.Constant("hz", 10);
  rows.Constant("configured_hz", 10);
  rows.Constant("clients_hz", 10);
  rows.Field("lru_clock", now_us / 1'000'000 % kLruClockMax);
  rows.Field("executable", OwnExecutable());
  rows.Field("config_file", config.file());
  rows.Constant("io_threads_active", 1);
  rows.Field("availability_zone", config.GetText("availability-zone"));
  if (parts.dispatcher.draining()) rows.Constant("shutdown_in_milliseconds", 0);
}

void AddCpuStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoCpu | metrics::kPageRuntime);
  if (!rows) return;
  const auto seconds = [](const timeval& time) {
    return metrics::Value(
        static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_usec) / 1e6, /*digits=*/6);
  };
  rusage self{};
  getrusage(RUSAGE_SELF, &self);
  rusage children{};
  getrusage(RUSAGE_CHILDREN, &children);
  constexpr metrics::Metric kCpu = {"kiwi_cpu_seconds_total",
                                    "Processor time used by the process."};
  rows.With("mode", "system").Counter("used_cpu_sys", kCpu, seconds(self.ru_stime));
  rows.With("mode", "user").Counter("used_cpu_user", kCpu, seconds(self.ru_utime));
  rows.Field("used_cpu_sys_children", seconds(children.ru_stime));
  rows.Field("used_cpu_user_children", seconds(children.ru_utime));
}

void AddModuleStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoModules);
  if (!rows) return;
  for (const commands::Module& module : commands::kModules) {
    rows.Field("module", fmt::format("name={},ver={},api=1,filters=0,usedby=[],using=[],options=[]",
                                     module.name, module.version));
  }
}

void AddSocketStats(Components& parts, metrics::Report& out) {
  metrics::Rows(out, metrics::kPageRuntime)
      .Counter({"kiwi_tls_failed_handshakes_total",
                "TLS handshakes of clients that failed or took too long."},
               parts.acceptor.failed_handshakes());
  metrics::Rows(out, metrics::kInfoClients | metrics::kPageRuntime)
      .Gauge("maxclients", {"kiwi_clients_max", "Maximum number of connected clients."},
             parts.acceptor.max_clients());
  const metrics::Rows rows(out, metrics::kInfoStats | metrics::kPageRuntime);
  if (!rows) return;
  const net::LoopStats totals = parts.loops.stats().totals;
  const metrics::Rows input = rows.With("direction", "in");
  const metrics::Rows output = rows.With("direction", "out");
  constexpr metrics::Metric kBytes = {"kiwi_network_bytes_total",
                                      "Bytes received from and sent to clients."};
  input.Resettable("total_net_input_bytes", kBytes, totals.bytes_in);
  output.Resettable("total_net_output_bytes", kBytes, totals.bytes_out);
  constexpr metrics::Metric kCalls = {"kiwi_socket_calls_total",
                                      "Read and write calls on client sockets."};
  input.Resettable("total_reads_processed", kCalls, totals.reads);
  output.Resettable("total_writes_processed", kCalls, totals.flushes);
  rows.Zeros({"latest_fork_usec", "total_forks", "io_threaded_reads_processed",
              "io_threaded_writes_processed", "reply_buffer_shrinks", "reply_buffer_expands"});
}

// --- settings and faults ---

void AddSettingsStats(Components& parts, metrics::Report& out) {
  if (const metrics::Rows rows(out, metrics::kInfoMemory); rows) {
    const keyspace::Setting& policy = *keyspace::FindSetting("maxmemory-policy");
    const int64_t in_force = parts.engine->keyspace().Get(policy.value);
    // BullMQ and Sidekiq read this field to learn whether their keys are safe.
    const keyspace::DatabaseSet evictable{
        parts.engine->keyspace().Get(&keyspace::KeyspaceOptions::maxmemory_evict_databases)};
    const std::optional<int> db = out.db();
    rows.Field("maxmemory_policy", db && !evictable.Contains(*db)
                                       ? "noeviction"
                                       : config::ParseNumber(policy.row, in_force)->text);
  }
  metrics::Rows(out, metrics::kPageOverview)
      .Gauge({"kiwi_overview_faults_enabled", "1 if fault.enabled is set."},
             parts.hooks.faults != nullptr);
  const metrics::Rows rows(out, metrics::kPageRuntime);
  if (!rows) return;
  rows.If(parts.hooks.faults != nullptr)
      .Gauges({"kiwi_faults_active",
               "Faults of FAULT.INJECT that are in effect on this node. The labels for the two "
               "ends of a link are node ids, or 0 for any node."},
              [&](metrics::Samples& samples) {
                std::map<std::array<std::string, 3>, int> counts;
                for (const ActiveFault& fault : parts.hooks.faults->List()) {
                  ++counts[{fault.order.kind, std::to_string(fault.order.from),
                            std::to_string(fault.order.to)}];
                }
                for (const auto& [labels, count] : counts)
                  samples.Add({{"kind", labels[0]}, {"from", labels[1]}, {"to", labels[2]}}, count);
              });
}

}  // namespace

// The order of these calls determines the order of the fields within each INFO section.
void Components::AddStats(metrics::Report& out) {
  AddProcessStats(*this, out);
  AddCpuStats(out);
  AddModuleStats(out);
  search.AddStats(out);
  options.tls->AddStats(engine->node().running_clock().UnixUs() / 1'000'000, out);
  autoscaler.AddStats(out);
  monitoring.memory.AddStats(out);
  registry.AddStats(out);
  path.AddStats(loops, out);
  path.accounts.AddStats(
      [this](const std::string& user) { return registry.limits().ConnectionsOf(user); }, out);
  engine->node().AddStats(started_unix_ms, out);
  membership.AddStats(out);
  stats.AddStats(engine->node().id(), out);
  stages.AddStats(engine->node().id(), out);
  AddSocketStats(*this, out);
  AddSettingsStats(*this, out);
  engine->AddStats(out);
  reclaimer.AddStats(out);
  defragmenter.AddStats(out);
  tier_control.AddStats(out);
  feed.AddStats(
      registry, [this] { return membership.roster.Describe(); }, clock->MonotonicNs() / 1'000'000,
      out);
  membership.cluster_watch.AddStats(out);
  pubsub.AddStats(out);
  tracking.AddStats(out);
  users.log().AddStats(out);
  audit.AddStats(out);
  backups.AddStats(out);
  shards::AddShardStats(view.sharding, out);
  span_exporter.AddStats(out);
  monitoring.metrics.AddStats(out);
}

}  // namespace kiwi::server
