#include "server/settings/settings.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "base/numbers.h"
#include "commands/core/feature_level.h"
#include "commands/core/spec.h"
#include "request/thread_state.h"
#include "script/watch.h"
#include "server/descriptors.h"
#include "server/settings/cluster_settings.h"
#include "server/settings/settings_cluster.h"
#include "server/settings/settings_metrics.h"
#include "server/settings/settings_runtime.h"
#include "server/settings/settings_scaling.h"
#include "server/settings/settings_tls.h"
#include "server/settings/settings_users.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {

using config::Config;

namespace {

raft::FsyncMode FsyncOf(const std::string& name) {
  if (name == "everysec") return raft::FsyncMode::kEverysec;
  if (name == "no") return raft::FsyncMode::kNo;
  return raft::FsyncMode::kAlways;
}

LogLevels LogLevelsOf(const Config& config) {
  return *ParseLogLevels(config.Get<"loglevel">(), config.Get<"log.levels">());  // checked before
}

LogFormat LogFormatOf(const Config& config) {
  return config.Get<"log.format">() == "json" ? LogFormat::kJson : LogFormat::kText;
}

acl::AuditOptions MakeAuditOptions(const Config& config) {
  acl::AuditOptions audit{.file = config.Get<"log.audit-file">(),
                          .keys = config.Get<"log.audit-keys">(),
                          .queue_bytes = static_cast<size_t>(config.Get<"log.audit-queue-bytes">()),
                          .node_id = static_cast<uint64_t>(config.Get<"raft.node-id">())};
  for (const std::string& name : config.Get<"log.audit-categories">()) {
    if (name == "all") audit.categories = ~uint32_t{0};
    if (const auto category = commands::CategoryByName(name)) audit.categories |= *category;
  }
  return audit;
}

connection::DebugAccess DebugAccessOf(const std::string& name) {
  if (name == "yes") return connection::DebugAccess::kYes;
  return name == "local" ? connection::DebugAccess::kLocal : connection::DebugAccess::kNo;
}

raft::CheckpointPolicy CheckpointPolicyOf(const Config& config) {
  return {.growth_bytes = static_cast<uint64_t>(config.Get<"raft.snapshot-bytes">()),
          .growth_percent = static_cast<uint64_t>(config.Get<"raft.snapshot-percent">()),
          .entries = static_cast<uint64_t>(config.Get<"raft.snapshot-entries">()),
          .log_max_bytes = static_cast<uint64_t>(config.Get<"raft.log-max-bytes">()),
          .bytes_per_second =
              static_cast<uint64_t>(config.Get<"storage.checkpoint-bytes-per-second">())};
}

raft::NodeOptions MakeNodeOptions(const Config& config) {
  raft::NodeOptions node;
  const int64_t heartbeat_ms = config.Get<"raft.heartbeat-ms">();
  node.core.id = static_cast<raft::NodeId>(config.Get<"raft.node-id">());
  node.feature_level = FeatureLevelMax(config);
  // Fine enough that two nodes rarely draw the same election timeout.
  node.core.tick_ms = std::max<int64_t>(5, heartbeat_ms / 5);
  const int64_t election_ms = config.Get<"raft.election-timeout-min-ms">();
  node.core.heartbeat_ticks = static_cast<int>(heartbeat_ms / node.core.tick_ms);
  node.core.election_ticks = static_cast<int>(election_ms / node.core.tick_ms);
  node.core.election_ticks_max =
      static_cast<int>(config.Get<"raft.election-timeout-max-ms">() / node.core.tick_ms);
  node.core.clock_drift_percent = static_cast<int>(config.Get<"raft.clock-drift-percent">());
  node.core.max_uncommitted_bytes =
      static_cast<uint64_t>(config.Get<"raft.max-uncommitted-bytes">());
  node.fsync = FsyncOf(config.Get<"raft.fsync">());
  node.max_entry_bytes = static_cast<size_t>(config.Get<"raft.max-entry-bytes">());
  node.checkpoints = CheckpointPolicyOf(config);
  node.storage_retry_ms = config.Get<"raft.storage-retry-ms">();
  node.leader_wait_ms = config.Get<"raft.leader-wait-ms">();
  return node;
}

// The rows of the two tables say the same of an option.
constexpr bool SettingsAreOptions() {
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    const size_t option = config::IndexOf(setting.name);
    if (option == config::kOptionCount) return false;
    const config::OptionSpec& row = config::kOptions[option];
    const bool in_numbers = row.type != config::OptionType::kEnum;
    if (!row.Has(config::kMutable)) return false;
    if (in_numbers && (row.min != setting.min || row.max != setting.max)) return false;
  }
  return true;
}
static_assert(SettingsAreOptions());
static_assert(config::kEventClasses == keyspace::kEventClasses);
// Many commands in one entry stay far below the longest that there may be.
static_assert(config::kOptions[config::IndexOf("raft.max-entry-bytes")].max <=
              static_cast<int64_t>(raft::kProposalBytesMax / 2));

keyspace::KeyspaceOptions SettingsOf(const Config& config) {
  keyspace::KeyspaceOptions options;
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    options.*setting.value = config.GetNumber(setting.name);
  }
  return options;
}

request::EngineOptions MakeEngineOptions(const Config& config) {
  request::EngineOptions engine;
  engine.dir = config.Get<"dir">();
  engine.log_dir = config.Get<"raft.log-dir">();
  engine.log_engine = config.Get<"storage.backend">();
  engine.boot_id = config.Get<"fault.boot-id">();
  engine.log_buffer_bytes = static_cast<size_t>(config.Get<"raft.log-write-buffer-bytes">());
  engine.log_cache_bytes = static_cast<uint64_t>(config.Get<"raft.log-cache-bytes">());
  engine.scrub = {
      .bytes_per_second = static_cast<uint64_t>(config.Get<"storage.scrub-bytes-per-second">()),
      .interval_ms = config.Get<"storage.scrub-interval-ms">()};
  engine.max_open_files = static_cast<int>(config.Get<"storage.max-open-files">());
  engine.background_threads = static_cast<int>(config.Get<"storage.background-threads">());
  engine.keyspace = SettingsOf(config);
  engine.node = MakeNodeOptions(config);
  return engine;
}

std::string BackupFolder(const Config& config) {
  const std::string folder = config.Get<"storage.backup-dir">();
  return folder.empty() ? config.Get<"dir">() + "/backups" : folder;
}

connection::OutputLimit LimitOf(const config::OutputLimit& limit) {
  return {.hard_bytes = limit.hard_bytes,
          .soft_bytes = limit.soft_bytes,
          .soft_seconds = limit.soft_seconds};
}

Status ChangeMaxClients(const Config& config, Components* parts) {
  const int64_t wanted = config.Get<"maxclients">();
  const int64_t fit = ClientsThatFit(wanted, parts->options.descriptors_reserved);
  if (fit < wanted) {
    return {
        StatusCode::kConfig,
        "The operating system is not able to handle the specified number of clients, try with " +
            std::to_string(fit)};
  }
  parts->acceptor.SetMaxClients(static_cast<size_t>(wanted));
  return {};
}

// What is shown is in force, and CONFIG SET goes through the log.
void BindClusterSettings(Config* config, Components* parts) {
  const auto in_force = [parts] {
    std::vector<std::pair<std::string_view, int64_t>> values;
    for (const keyspace::Setting& setting : keyspace::kSettings) {
      values.emplace_back(setting.name, parts->engine->keyspace().Get(setting.value));
    }
    return values;
  };
  config->BindReplicated(in_force, [parts](const Config& changed) {
    if (request::HoldsStripes()) {
      return Status(StatusCode::kInvalidArgument,
                    "this setting cannot be changed inside a transaction");
    }
    return ChangeSettings(
        *parts->engine, SettingsOf(changed),
        [&changed](const keyspace::Setting& each) { return changed.IsBeingSet(each.name); });
  });
}

PortNumbers PortsOf(const Config& config) {
  PortNumbers ports;
  ports[PortKind::kPlain] = static_cast<int>(config.Get<"port">());
  ports[PortKind::kTls] = static_cast<int>(config.Get<"tls-port">());
  ports[PortKind::kSentinel] = static_cast<int>(config.Get<"network.sentinel-port">());
  ports[PortKind::kSentinelTls] = static_cast<int>(config.Get<"network.sentinel-tls-port">());
  return ports;
}

// The other nodes of a cluster send clients to the ports that this node announced at its start.
Status ChangePorts(const Config& config, Components* parts) {
  const membership::ClientAddress now = AnnouncedClientAddress(config);
  const membership::ClientAddress& told = parts->options.client_address;
  if (parts->cluster != nullptr && (now.port != told.port || now.tls_port != told.tls_port)) {
    return {StatusCode::kInvalidArgument,
            "the other nodes send clients to the old port; change it in the configuration file and "
            "restart this node"};
  }
  const PortNumbers ports = PortsOf(config);
  // A port that closes comes first, because the other kind may take its number.
  std::array kinds = {PortKind::kPlain, PortKind::kTls};
  if (ports[PortKind::kTls] == 0) std::swap(kinds[0], kinds[1]);
  for (const PortKind kind : kinds) {
    KIWI_RETURN_IF_ERROR(parts->acceptor.ports()
                             .MoveTo(kind, ports[kind])
                             .WithContext("Unable to listen on this port"));
  }
  parts->membership.roster.SetOwnPorts(now.port, now.tls_port);
  return {};
}

void SetCommandLogLengths(const Config& c, stats::CommandLogs& logs) {
  const auto set = [&](stats::CommandLogKind kind, int64_t entries) {
    logs[kind].SetMaxLength(static_cast<size_t>(entries));
  };
  set(stats::CommandLogKind::kSlow, c.Get<"slowlog-max-len">());
  set(stats::CommandLogKind::kLargeRequest, c.Get<"commandlog-large-request-max-len">());
  set(stats::CommandLogKind::kLargeReply, c.Get<"commandlog-large-reply-max-len">());
}

}  // namespace

ServerOptions MakeServerOptions(const Config& config) {
  ServerOptions options;
  options.engine = MakeEngineOptions(config);
  options.settings = options.engine.keyspace;
  options.backup_dir = BackupFolder(config);
  options.min_replicas = config.Get<"min-replicas-to-write">();
  options.audit = MakeAuditOptions(config);
  options.listener.bind = config.Get<"bind">();
  options.listener.backlog = static_cast<int>(config.Get<"tcp-backlog">());
  options.listener.unix_socket = config.Get<"unixsocket">();
  options.listener.unix_socket_permissions = static_cast<unsigned>(config.Get<"unixsocketperm">());
  options.ports = PortsOf(config);
  options.sentinel_master_name = config.Get<"network.sentinel-master-name">();
  options.sentinel_password = config.Get<"network.sentinel-password">();
  options.loop.read_chunk_bytes = static_cast<size_t>(config.Get<"network.read-chunk-bytes">());
  options.channel = MakeChannelOptions(config);
  options.breaker = MakeBreakerSettings(config);
  options.autoscaler = MakeAutoscalerOptions(config);
  options.metrics = MakeMetricsOptions(config);
  options.tracing = MakeTracingOptions(config);
  options.debug_access = DebugAccessOf(config.Get<"enable-debug-command">());
  return options;
}

uint64_t FeatureLevelMax(const Config& config) {
  const uint64_t supported = commands::SupportedFeatureLevel();
  const auto configured = static_cast<uint64_t>(config.Get<"raft.feature-level-max">());
  return configured == 0 ? supported : std::min(configured, supported);
}

LogOptions MakeLogOptions(const Config& config) {
  return {.levels = LogLevelsOf(config),
          .format = LogFormatOf(config),
          .file = config.Get<"logfile">()};
}

FaultOptions MakeFaultOptions(const Config& config, raft::NodeId node) {
  return {.node = node,
          .fault_fs = config.Get<"fault.file-layer">() != "no",
          .probability = static_cast<double>(config.Get<"fault.probability-percent">()) / 100,
          .amounts = {{"delay", config.Get<"fault.delay-ms">()},
                      {"reorder", config.Get<"fault.reorder-ms">()},
                      {"pause", config.Get<"fault.pause-ms">()},
                      {"slow-disk", config.Get<"fault.slow-disk-ms">()},
                      {"disk-full", config.Get<"fault.disk-full-bytes">()},
                      {"clock-skew", config.Get<"fault.clock-skew-ms">()},
                      {"clock-drift", config.Get<"fault.clock-drift-percent">()}}};
}

Status CheckFolders(const Config& config) {
  for (const std::string_view option : {"dir", "raft.log-dir"}) {
    const std::string folder = *config.Find(option);
    if (folder.empty()) continue;
    // A full disk can still be read.
    if (const Status s = storage::CheckWritable(folder);
        !s.ok() && s.code() != StatusCode::kNoSpace) {
      return {StatusCode::kConfig, config.Where(option) + ": " + std::string(s.message()) +
                                       "; allowed: a folder that this user may create or write to"};
    }
    // Clients choose the names of backups.
    if (storage::IsSameFile(folder, BackupFolder(config))) {
      return {StatusCode::kConfig,
              config.Where("storage.backup-dir") +
                  ": the server keeps its own files there; allowed: a folder for backups only"};
    }
  }
  const std::string audit = config.Get<"log.audit-file">();
  if (!audit.empty() && storage::IsSameFile(storage::ParentPath(audit), BackupFolder(config))) {
    return {StatusCode::kConfig, config.Where("log.audit-file") +
                                     ": clients choose the names of files there; allowed: a file "
                                     "outside storage.backup-dir"};
  }
  return {};
}

Status LoadKeys(const Config& config, ServerOptions* options) {
  const storage::KeySource source{.file = config.Get<"storage.encryption-key-file">(),
                                  .command = config.Get<"storage.encryption-key-command">(),
                                  .timeout_ms = config.Get<"storage.encryption-key-timeout-ms">()};
  KIWI_ASSIGN_OR_RETURN(options->engine.keys, storage::Keyring::Load(source));
  return {};
}

void BindSettings(Config* config, Server* server) {
  Components* const parts = &server->parts();
  // Each setting is brought in once now, and again by its listener.
  auto bind = [config](std::initializer_list<std::string_view> names, auto apply) {
    apply(*config);
    config->OnChange(names, [apply](const Config& changed) {
      apply(changed);
      return Status::Ok();
    });
  };
  parts->acceptor.SetMaxClients(static_cast<size_t>(config->Get<"maxclients">()));
  config->OnChange("maxclients", [parts](const Config& c) { return ChangeMaxClients(c, parts); });
  BindTls(config, &parts->options);  // A new TLS port needs its certificates first.
  config->OnChange({"port", "tls-port"},
                   [parts](const Config& c) { return ChangePorts(c, parts); });
  config->OnChange("bind", [parts](const Config& c) {
    return parts->acceptor.ports()
        .Rebind(c.Get<"bind">())
        .WithContext("Failed to bind to specified addresses");
  });
  bind({"maxmemory-clients"}, [parts](const Config& c) {
    const config::Value limit = c.Get<"maxmemory-clients">();
    parts->client_evictor.SetLimit(limit.number, /*percent=*/limit.text.ends_with('%'));
  });
  bind(
      {"activedefrag", "active-defrag-ignore-bytes", "active-defrag-threshold-lower",
       "active-defrag-threshold-upper", "active-defrag-cycle-min", "active-defrag-cycle-max"},
      [parts](const Config& c) {
        parts->defragmenter.SetOptions({.enabled = c.Get<"activedefrag">(),
                                        .ignore_bytes = c.Get<"active-defrag-ignore-bytes">(),
                                        .threshold_lower = c.Get<"active-defrag-threshold-lower">(),
                                        .threshold_upper = c.Get<"active-defrag-threshold-upper">(),
                                        .cycle_min = c.Get<"active-defrag-cycle-min">(),
                                        .cycle_max = c.Get<"active-defrag-cycle-max">()});
      });
  bind({"shutdown-timeout"}, [server](const Config& c) {
    server->SetShutdownTimeout(c.Get<"shutdown-timeout">() * 1000);
  });
  bind({"timeout"},
       [parts](const Config& c) { parts->client_settings.SetTimeout(c.Get<"timeout">() * 1000); });
  bind({"tcp-keepalive"}, [parts](const Config& c) {
    parts->acceptor.SetKeepAlive(static_cast<int>(c.Get<"tcp-keepalive">()));
  });
  bind({"protected-mode"},
       [parts](const Config& c) { parts->acceptor.SetProtectedMode(c.Get<"protected-mode">()); });
  bind({"client-query-buffer-limit"}, [parts](const Config& c) {
    parts->client_settings.SetQueryBufferLimit(
        static_cast<size_t>(c.Get<"client-query-buffer-limit">()));
  });
  bind({"client-output-buffer-limit"}, [parts](const Config& c) {
    const config::OutputLimits limits = c.Get<"client-output-buffer-limit">();
    parts->client_settings.SetOutputLimits(LimitOf(limits.normal), LimitOf(limits.pubsub),
                                           LimitOf(limits.replica));
  });
  bind({"repl-ping-replica-period"}, [parts](const Config& c) {
    parts->feed.SetPingPeriod(c.Get<"repl-ping-replica-period">() * 1000);
  });
  bind({"repl-backlog-size", "repl-backlog-ttl"}, [parts](const Config& c) {
    parts->feed.SetBacklog(static_cast<size_t>(c.Get<"repl-backlog-size">()),
                           c.Get<"repl-backlog-ttl">());
  });
  bind({"network.reply-backlog-bytes"}, [parts](const Config& c) {
    parts->client_settings.SetReplyBacklog(
        static_cast<size_t>(c.Get<"network.reply-backlog-bytes">()));
  });
  bind({"network.unknown-outcome"}, [parts](const Config& c) {
    parts->client_settings.SetReportsUnknown(c.Get<"network.unknown-outcome">() == "error");
  });
  bind({"network.read-only"}, [parts](const Config& c) {
    parts->path.admission.RefuseWrites(request::Admission::kReadOnly, c.Get<"network.read-only">());
  });
  config->OnChange("min-replicas-to-write", [parts](const Config& c) {
    parts->membership.cluster_watch.SetMinReplicas(c.Get<"min-replicas-to-write">());
    return Status::Ok();
  });
  bind({"runtime.storage-reserve"},
       [parts](const Config& c) { parts->workers.SetReserve(c.Get<"runtime.storage-reserve">()); });
  bind({"runtime.inline-execution"}, [parts](const Config& c) {
    parts->dispatcher.SetInlineExecution(c.Get<"runtime.inline-execution">());
  });
  bind({"raft.snapshot-bytes", "raft.snapshot-percent", "raft.log-max-bytes",
        "storage.checkpoint-bytes-per-second"},
       [parts](const Config& c) {
         parts->engine->node().checkpoints().SetPolicy(CheckpointPolicyOf(c));
       });
  bind({"loglevel", "log.levels"}, [](const Config& c) { SetLogLevels(LogLevelsOf(c)); });
  bind({"log.format"}, [](const Config& c) { SetLogFormat(LogFormatOf(c)); });
  bind({"slowlog-max-len", "commandlog-large-request-max-len", "commandlog-large-reply-max-len"},
       [parts](const Config& c) { SetCommandLogLengths(c, parts->monitoring.command_logs); });
  bind({"busy-reply-threshold"}, [](const Config& c) {
    script::ScriptWatch::SetThresholdMs(c.Get<"busy-reply-threshold">());
  });
  bind({"slowlog-log-slower-than", "commandlog-request-larger-than", "commandlog-reply-larger-than",
        "latency-monitor-threshold"},
       [parts](const Config& c) {
         parts->monitoring.slow_calls.SetThresholds(
             {.slow_us = c.Get<"slowlog-log-slower-than">(),
              .request_bytes = c.Get<"commandlog-request-larger-than">(),
              .reply_bytes = c.Get<"commandlog-reply-larger-than">(),
              .latency_ms = c.Get<"latency-monitor-threshold">()});
       });
  bind({"tracking-table-max-keys"}, [parts](const Config& c) {
    parts->tracking.SetMaxKeys(static_cast<size_t>(c.Get<"tracking-table-max-keys">()));
  });
  bind({"cluster-slot-stats-enabled"}, [parts](const Config& c) {
    parts->stats.slots().SetEnabled(parts->options.cluster_enabled &&
                                    c.Get<"cluster-slot-stats-enabled">());
  });
  bind({"latency-tracking"},
       [parts](const Config& c) { parts->stats.SetLatencyTracking(c.Get<"latency-tracking">()); });
  bind({"latency-tracking-info-percentiles"}, [parts](const Config& c) {
    std::vector<double> percents;
    for (const std::string& word : c.Get<"latency-tracking-info-percentiles">()) {
      if (double percent = 0; ParseDouble(word, &percent)) percents.push_back(percent);
    }
    parts->stats.SetLatencyPercentiles(std::move(percents));
  });
  BindScaling(config, parts);
  BindMetrics(config, parts);
  BindRuntime(config, parts);
  BindCluster(config, parts);
  BindClusterSettings(config, parts);
  BindUsers(config, parts);
}

}  // namespace kiwi::server
