#include "server/stats/info_sections.h"

#include <algorithm>
#include <variant>

#include "base/build.h"
#include "commands/core/command.h"
#include "script/interpreter.h"

namespace kiwi::commands {
namespace {

int64_t Difference(uint64_t a, uint64_t b) {
  return static_cast<int64_t>(a) - static_cast<int64_t>(b);
}

struct WriteStat {
  InfoWriter& out;
  const std::string& name;
  void operator()(int64_t value) const { out.Field(name, value); }
  void operator()(double value) const { out.Decimal(name, value, 2); }
  void operator()(const std::string& value) const { out.Field(name, value); }
};

// The prefix keeps Kiwi's names apart from Redis's: tools read INFO into one map of all sections.
void WriteNamed(std::string_view prefix, const std::vector<NamedStat>& stats, InfoWriter& out) {
  for (const NamedStat& stat : stats) {
    const std::string name = std::string(prefix) + stat.name;
    std::visit(WriteStat{out, name}, stat.value);
  }
}

// Fields about what Kiwi does not have: Redis's forks, its Lua memory and the like. Tools
// that expect them find what an idle Redis shows.
void WriteZeros(std::initializer_list<std::string_view> names, InfoWriter& out) {
  for (const std::string_view name : names) out.Field(name, 0);
}

#ifdef __clang__
constexpr std::string_view kCompilerVersion = "0.0.0";  // as Redis says of everything but gcc
#else
constexpr std::string_view kCompilerVersion = __VERSION__;
#endif

const std::string& CommandName(int id) { return CommandTable::Get().ById(id).full_name; }

}  // namespace

double Ratio(uint64_t a, uint64_t b) {
  return b == 0 ? 0 : static_cast<double>(a) / static_cast<double>(b);
}

void WriteServerSection(const InfoStats& stats, InfoWriter& out) {
  constexpr int64_t kSecondsPerDay = 86400;
  constexpr int64_t kLruClockMax = 1 << 24;
  const ServerStats& server = stats.server;
  out.Section("Server");
  out.Field("redis_version", kRedisVersion);
  out.Field("server_name", kServerName);
  out.Field("valkey_version", kValkeyVersion);
  out.Field("valkey_release_stage", "ga");
  out.Field("redis_git_sha1", "00000000");
  out.Field("redis_git_dirty", 0);
  out.Field("redis_build_id", server.build_id);
  for (const std::string_view name : {"redis_mode", "server_mode"})
    out.Field(name, stats.cluster.enabled ? "cluster" : "standalone");
  out.Field("kiwi_version", server.version);
  out.Field("os", server.os);
  out.Field("arch_bits", 8 * sizeof(void*));
  out.Field("monotonic_clock", "POSIX clock_gettime");
  out.Field("multiplexing_api", "libuv");
  out.Field("atomicvar_api", "c11-builtin");
  out.Field("gcc_version", kCompilerVersion);
  out.Field("process_id", server.process_id);
  out.Field("process_supervised", server.supervised ? "systemd" : "no");
  out.Field("run_id", server.run_id);
  out.Field("tcp_port", server.tcp_port);
  out.Field("server_time_usec", server.now_us);
  out.Field("uptime_in_seconds", server.uptime_s);
  out.Field("uptime_in_days", server.uptime_s / kSecondsPerDay);
  out.Field("hz", 10);
  out.Field("configured_hz", 10);
  out.Field("clients_hz", 10);
  out.Field("lru_clock", server.now_us / 1'000'000 % kLruClockMax);
  out.Field("executable", server.executable);
  out.Field("config_file", server.config_file);
  out.Field("io_threads_active", 1);
  out.Field("availability_zone", server.availability_zone);
  if (server.shutting_down) out.Field("shutdown_in_milliseconds", 0);
}

void WriteTlsSection(const InfoStats& stats, InfoWriter& out) {
  const int64_t now_s = stats.server.now_us / 1'000'000;
  out.Section("TLS");
  for (const std::string use : {"server", "client", "ca"}) {
    const auto found = std::ranges::find(stats.certificates, use, &CertificateStats::use);
    const bool loaded = found != stats.certificates.end();
    out.Field("tls_" + use + "_cert_serial", loaded ? found->serial : "none");
    out.Field("tls_" + use + "_cert_expires_in_seconds",
              loaded ? std::max<int64_t>(found->expiry_unix_s - now_s, 0) : 0);
  }
}

void WriteClientsSection(const InfoStats& stats, InfoWriter& out) {
  const ClientStats& clients = stats.clients;
  out.Section("Clients");
  out.Field("connected_clients", clients.connected);
  out.Field("cluster_connections", 0);
  out.Field("maxclients", clients.maxclients);
  out.Field("client_recent_max_input_buffer", clients.largest_query_bytes);
  out.Field("client_recent_max_output_buffer", clients.largest_output_bytes);
  out.Field("blocked_clients", clients.blocked);
  out.Field("total_blocking_keys", clients.blocking_keys);
  out.Field("total_blocking_keys_on_nokey", clients.blocking_keys_on_nokey);
  out.Field("tracking_clients", clients.tracking);
  out.Field("pubsub_clients", clients.subscribed);
  out.Field("watching_clients", clients.watching);
  out.Field("clients_in_timeout_table", 0);
  const std::string_view actions = clients.pauses_all == true ? "all" : "write";
  out.Field("paused_reason", clients.pauses_all ? "client_pause" : "none");
  out.Field("paused_actions", clients.pauses_all ? actions : "none");
  out.Field("paused_timeout_milliseconds", clients.pause_left_ms);
}

void WriteMemorySection(const InfoStats& stats, InfoWriter& out) {
  const MemoryStats& memory = stats.memory;
  const uint64_t overhead = memory.used > memory.dataset ? memory.used - memory.dataset : 0;
  const uint64_t above_startup =
      memory.used > memory.at_startup ? memory.used - memory.at_startup : memory.used;
  out.Section("Memory");
  out.Bytes("used_memory", memory.used);
  out.Bytes("used_memory_rss", memory.resident);
  out.Bytes("used_memory_peak", memory.peak);
  out.Field("used_memory_peak_perc", FormatDecimal(100 * Ratio(memory.used, memory.peak), 2) + "%");
  out.Field("used_memory_overhead", overhead);
  out.Field("used_memory_startup", memory.at_startup);
  out.Field("used_memory_dataset", memory.dataset);
  out.Field("used_memory_dataset_perc",
            FormatDecimal(100 * Ratio(memory.dataset, above_startup), 2) + "%");
  out.Field("used_memory_raft_log", memory.raft_log);
  out.Field("used_memory_backends", memory.backends);
  out.Field("allocator_allocated", memory.allocator_allocated);
  out.Field("allocator_active", memory.allocator_active);
  out.Field("allocator_resident", memory.allocator_resident);
  out.Bytes("total_system_memory", memory.system_total);
  out.Bytes("used_memory_lua", script::InterpreterBytes());
  out.Bytes("used_memory_scripts", memory.scripts);
  out.Field("number_of_cached_scripts", memory.script_count);
  out.Field("number_of_functions", memory.function_count);
  out.Field("number_of_libraries", memory.library_count);
  out.Bytes("used_memory_vm_total", 0);
  WriteZeros({"used_memory_vm_eval", "used_memory_vm_functions", "used_memory_scripts_eval",
              "used_memory_functions"},
             out);
  out.Bytes("maxmemory", memory.maxmemory);
  out.Field("maxmemory_policy", memory.maxmemory_policy);
  out.Decimal("allocator_frag_ratio", Ratio(memory.allocator_active, memory.allocator_allocated),
              2);
  out.Field("allocator_frag_bytes",
            Difference(memory.allocator_active, memory.allocator_allocated));
  out.Decimal("allocator_rss_ratio", Ratio(memory.allocator_resident, memory.allocator_active), 2);
  out.Field("allocator_rss_bytes", Difference(memory.allocator_resident, memory.allocator_active));
  out.Decimal("rss_overhead_ratio", Ratio(memory.resident, memory.allocator_resident), 2);
  out.Field("rss_overhead_bytes", Difference(memory.resident, memory.allocator_resident));
  out.Decimal("mem_fragmentation_ratio", Ratio(memory.resident, memory.used), 2);
  out.Field("mem_fragmentation_bytes", Difference(memory.resident, memory.used));
  out.Field("mem_not_counted_for_evict", 0);
  out.Field("mem_replication_backlog", stats.replication.backlog_bytes());
  WriteZeros({"mem_total_replication_buffers", "mem_cluster_links", "mem_clients_slaves"}, out);
  out.Field("mem_clients_normal", memory.clients);
  out.Field("mem_aof_buffer", 0);
  out.Field("mem_allocator", memory.allocator);
  out.Field("active_defrag_running", memory.defrag_percent);
  out.Field("lazyfree_pending_objects", memory.pending_frees);
  out.Field("lazyfreed_objects", memory.background_frees);
}

void WritePersistenceSection(const InfoStats& stats, InfoWriter& out) {
  const PersistenceStats& state = stats.persistence;
  const int64_t last_s = state.last_checkpoint_ms < 0 ? -1 : state.last_checkpoint_ms / 1000;
  out.Section("Persistence");
  out.Field("loading", int{state.loading});
  out.Field("async_loading", 0);
  // The checkpoint takes the place of Redis's RDB file …
  out.Field("rdb_changes_since_last_save", state.changes_since_checkpoint);
  out.Field("rdb_bgsave_in_progress", int{state.checkpoint_running});
  out.Field("rdb_last_save_time", state.last_checkpoint_unix_s);
  out.Field("rdb_last_bgsave_status", state.last_checkpoint_ok ? "ok" : "err");
  out.Field("rdb_last_bgsave_time_sec", last_s);
  out.Field("rdb_current_bgsave_time_sec", state.current_checkpoint_s);
  out.Field("rdb_saves", state.checkpoints);
  // … and the Raft log that of its append-only file, which is never rewritten.
  out.Field("aof_enabled", 0);
  out.Field("aof_rewrite_in_progress", 0);
  out.Field("aof_rewrite_scheduled", 0);
  out.Field("aof_last_rewrite_time_sec", -1);
  out.Field("aof_current_rewrite_time_sec", -1);
  out.Field("aof_last_bgrewrite_status", "ok");
  out.Field("aof_last_write_status", state.last_log_write_ok ? "ok" : "err");
  out.Field("checkpoint_last_ms", state.last_checkpoint_ms);
  out.Decimal("current_fork_perc", 0, 2);
  WriteZeros({"current_cow_peak", "current_cow_size", "current_cow_size_age",
              "current_save_keys_processed", "current_save_keys_total", "rdb_last_cow_size",
              "rdb_last_load_keys_expired", "rdb_last_load_keys_loaded", "aof_rewrites",
              "aof_rewrites_consecutive_failures", "aof_last_cow_size", "module_fork_in_progress",
              "module_fork_last_cow_size"},
             out);
}

void WriteStatsSection(const InfoStats& stats, InfoWriter& out) {
  const GeneralStats& general = stats.general;
  out.Section("Stats");
  out.Field("total_connections_received", general.connections_received);
  out.Field("total_commands_processed", general.commands_processed);
  out.Field("instantaneous_ops_per_sec", general.operations_per_s);
  out.Field("total_net_input_bytes", general.input_bytes);
  out.Field("total_net_output_bytes", general.output_bytes);
  out.Decimal("instantaneous_input_kbps", general.input_kib_per_s, 2);
  out.Decimal("instantaneous_output_kbps", general.output_kib_per_s, 2);
  out.Field("rejected_connections", general.connections_rejected);
  out.Field("sync_full", stats.replication.full_syncs);
  out.Field("sync_partial_ok", stats.replication.partial_syncs);
  out.Field("sync_partial_err", stats.replication.partial_syncs_refused);
  out.Field("expired_keys", general.expired_keys);
  out.Field("expired_fields", general.expired_fields);
  out.Decimal("expired_stale_perc", general.expired_stale_percent, 2);
  out.Field("expired_time_cap_reached_count", general.expired_time_cap_reached);
  out.Field("evicted_keys", general.evicted_keys);
  out.Field("active_defrag_hits", stats.memory.defrag_hits);
  out.Field("evicted_clients", general.evicted_clients);
  out.Field("keyspace_hits", general.keyspace_hits);
  out.Field("keyspace_misses", general.keyspace_misses);
  out.Field("pubsub_channels", general.pubsub_channels);
  out.Field("pubsub_patterns", general.pubsub_patterns);
  out.Field("pubsubshard_channels", general.pubsubshard_channels);
  out.Field("latest_fork_usec", 0);
  out.Field("total_forks", 0);
  out.Field("tracking_total_keys", general.tracking_keys);
  out.Field("tracking_total_items", general.tracking_items);
  out.Field("tracking_total_prefixes", general.tracking_prefixes);
  out.Field("unexpected_error_replies", 0);
  out.Field("total_error_replies", general.error_replies);
  out.Field("total_reads_processed", general.reads_processed);
  out.Field("total_writes_processed", general.writes_processed);
  out.Field("client_query_buffer_limit_disconnections", general.input_limit_closes);
  out.Field("client_output_buffer_limit_disconnections", general.output_limit_closes);
  WriteNamed("acl_access_denied_", general.acl_denials, out);
  out.Decimal("instantaneous_input_repl_kbps", 0, 2);
  out.Decimal("instantaneous_output_repl_kbps", 0, 2);
  WriteZeros(
      {"total_net_repl_input_bytes", "total_net_repl_output_bytes", "expire_cycle_cpu_milliseconds",
       "total_eviction_exceeded_time", "current_eviction_exceeded_time", "migrate_cached_sockets",
       "slave_expires_tracked_keys", "active_defrag_misses", "active_defrag_key_hits",
       "active_defrag_key_misses", "total_active_defrag_time", "current_active_defrag_time",
       "dump_payload_sanitizations", "io_threaded_reads_processed", "io_threaded_writes_processed",
       "reply_buffer_shrinks", "reply_buffer_expands", "evicted_scripts"},
      out);
}

namespace {

void WriteMasterFields(const ClusterState& cluster, uint64_t offset, InfoWriter& out) {
  const ClusterNode* const leader = cluster.leader();
  out.Field("master_host", leader != nullptr ? leader->host : "");
  out.Field("master_port", leader != nullptr ? leader->port : 0);
  out.Field("master_link_status", cluster.ok ? "up" : "down");
  out.Field("master_last_io_seconds_ago", leader != nullptr && cluster.ok ? leader->lag_s : -1);
  out.Field("master_sync_in_progress", 0);
  out.Field("slave_read_repl_offset", offset);
  out.Field("slave_repl_offset", offset);
  if (!cluster.ok) {
    const bool heard = leader != nullptr && leader->node != cluster.own && leader->heard_ms != 0;
    out.Field("master_link_down_since_seconds", heard ? leader->lag_s : -1);
  }
  out.Field("slave_priority", 100);
  out.Field("slave_read_only", 1);
  out.Field("replica_announced", 1);
}

std::string DescribeReplica(std::string_view host, std::string_view port, bool online,
                            uint64_t offset, int64_t lag_s) {
  return "ip=" + std::string(host) + ",port=" + std::string(port) +
         ",state=" + (online ? "online" : "send_bulk") + ",offset=" + std::to_string(offset) +
         ",lag=" + std::to_string(lag_s);
}

// The other nodes of a leader, and the clients that replicate. Whoever subtracts an offset from the
// master's wants to know how far a replica is behind. So nodes are as far behind `offset` as they
// are in the Raft log.
void WriteReplicas(const InfoStats& stats, uint64_t offset, InfoWriter& out) {
  const ClusterNode* const self = stats.cluster.self();
  std::vector<std::string> replicas;
  for (const ClusterNode& node : stats.cluster.nodes) {
    if (!stats.cluster.leads() || node.node == stats.cluster.own || node.failed) continue;
    const uint64_t behind =
        self != nullptr && self->offset > node.offset ? self->offset - node.offset : 0;
    replicas.push_back(DescribeReplica(node.host, std::to_string(node.port), !node.loading,
                                       offset - std::min(behind, offset), node.lag_s));
  }
  for (const ClientInfo& client : stats.replicas) {
    const std::string_view address = client.address;
    const size_t colon = std::min(address.rfind(':'), address.size());
    const std::string_view port = address.substr(std::min(colon + 1, address.size()));
    replicas.push_back(DescribeReplica(address.substr(0, colon), port, client.synchronized,
                                       client.acknowledged, client.idle_s));
  }
  out.Field("connected_slaves", replicas.size());
  for (size_t i = 0; i < replicas.size(); ++i) {
    out.Field("slave" + std::to_string(i), replicas[i]);
  }
}

}  // namespace

// The leader is the master, the others are its replicas. Offsets are positions of the Raft log,
// unless Redis servers replicate from this node: then id and offset are those of the stream that
// they get.
void WriteReplicationSection(const InfoStats& stats, InfoWriter& out) {
  const ClusterState& cluster = stats.cluster;
  const ClusterNode* const self = cluster.self();
  const uint64_t log_offset = self != nullptr ? self->offset : 0;
  const ReplicationStats& stream = stats.replication;
  const uint64_t offset = stream.active() ? stream.stream.offset : log_offset;
  out.Section("Replication");
  if (cluster.leads()) {
    out.Field("role", "master");
  } else {
    out.Field("role", "slave");
    WriteMasterFields(cluster, log_offset, out);
  }
  WriteReplicas(stats, offset, out);
  out.Field("master_failover_state", "no-failover");
  out.Field("master_replid", stream.active() ? stream.stream.id : cluster.replication_id);
  out.Field("master_replid2", std::string(40, '0'));
  out.Field("master_repl_offset", offset);
  out.Field("second_repl_offset", -1);
  out.Field("repl_backlog_active", stream.active() ? 1 : 0);
  out.Field("repl_backlog_size", stream.backlog_size);
  out.Field("repl_backlog_first_byte_offset", stream.active() ? stream.backlog_begin + 1 : 0);
  out.Field("repl_backlog_histlen", stream.backlog_bytes());
}

void WriteCpuSection(const InfoStats& stats, InfoWriter& out) {
  const CpuStats& cpu = stats.cpu;
  out.Section("CPU");
  out.Decimal("used_cpu_sys", cpu.system_s, 6);
  out.Decimal("used_cpu_user", cpu.user_s, 6);
  out.Decimal("used_cpu_sys_children", cpu.children_system_s, 6);
  out.Decimal("used_cpu_user_children", cpu.children_user_s, 6);
}

void WriteModulesSection(const InfoStats&, InfoWriter& out) { out.Section("Modules"); }

void WriteCommandstatsSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Commandstats");
  for (const CommandStats& command : stats.commands) {
    const uint64_t us = command.nanoseconds / 1000;
    out.Field(
        "cmdstat_" + CommandName(command.command_id),
        "calls=" + std::to_string(command.calls) + ",usec=" + std::to_string(us) +
            ",usec_per_call=" + FormatDecimal(Ratio(command.nanoseconds, command.calls) / 1000, 2) +
            ",rejected_calls=" + std::to_string(command.rejected) +
            ",failed_calls=" + std::to_string(command.failed));
  }
}

void WriteErrorstatsSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Errorstats");
  for (const ErrorStats& error : stats.errors) {
    out.Field("errorstat_" + error.code, "count=" + std::to_string(error.count));
  }
}

void WriteLatencystatsSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Latencystats");
  for (const CommandPercentiles& command : stats.latencies) {
    std::string line;
    for (const auto& [percent, us] : command.us) {
      if (!line.empty()) line += ',';
      std::string shown = FormatDecimal(percent, 6);  // 50, 99, 99.9: no trailing zeros
      shown.erase(shown.find_last_not_of('0') + 1);
      if (shown.back() == '.') shown.pop_back();
      line += "p" + shown + "=" + FormatDecimal(us, 3);
    }
    out.Field("latency_percentiles_usec_" + CommandName(command.command_id), line);
  }
}

void WriteClusterSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Cluster");
  out.Field("cluster_enabled", int{stats.cluster.enabled});
}

void WriteKeyspaceSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Keyspace");
  for (const DbStats& db : stats.databases) {
    out.Field("db" + std::to_string(db.index),
              "keys=" + std::to_string(db.keys) + ",expires=" + std::to_string(db.expiring) +
                  ",avg_ttl=" + std::to_string(db.average_ttl_ms) +
                  ",keys_with_volatile_items=" + std::to_string(db.expiring_hashes));
  }
}

void WriteRuntimeSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Runtime");
  WriteNamed("", stats.runtime, out);
}

void WriteRaftSection(const InfoStats& stats, InfoWriter& out) {
  out.Section("Raft");
  WriteNamed("raft_", stats.raft, out);
}

void WriteHistorySection(const InfoStats& stats, InfoWriter& out) {
  out.Section("History");
  for (size_t i = 0; i < stats.history.size(); ++i) {
    const HistorySample& sample = stats.history[i];
    std::string line = "unix_ms=" + std::to_string(sample.unix_ms);
    for (size_t f = 0; f < kHistoryStats.size(); ++f) {
      line += "," + std::string(kHistoryStats[f]) + "=" +
              std::to_string(static_cast<int64_t>(sample.stats[f]));
    }
    out.Field("history_" + std::to_string(i), line);
  }
}

}  // namespace kiwi::commands
