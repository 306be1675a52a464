#include "server/options.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <iterator>
#include <utility>
#include <vector>

#include "backup/rdb_saver.h"
#include "base/host.h"
#include "base/memory_account.h"
#include "base/memory_usage.h"
#include "cluster/shards/sharding.h"
#include "commands/acl/file.h"
#include "commands/core/renames.h"
#include "commands/scripting/lua/watch.h"
#include "config/secret.h"
#include "engine/engine.h"
#include "monitoring/options.h"
#include "net/resolver.h"
#include "server/descriptors.h"
#include "server/server.h"
#include "server/service.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

using config::Config;
using config::Conflict;

// --- conflicts between features ---

std::vector<Conflict> FindPortConflicts(const net::ListenerOptions& clients, int tls_port,
                                        const membership::MemberOptions& member) {
  std::vector<Conflict> conflicts;
  const auto overlaps = [&member](std::string_view address) {
    if (address.starts_with('-')) address.remove_prefix(1);
    return address == member.bind || IsWildcardAddress(address);
  };
  if (member.port != 0 && (member.port == clients.port || member.port == tls_port) &&
      (IsWildcardAddress(member.bind) || std::ranges::any_of(clients.bind, overlaps))) {
    conflicts.push_back({"raft.port", "clients connect to this port at the same address",
                         "a port other than those for clients"});
  }
  const bool tcp = clients.port != 0 || tls_port != 0;
  if (!tcp && clients.unix_socket.empty())
    conflicts.push_back({"port", "without a TCP port or a unixsocket no client could connect"});
  if (tcp && clients.bind.empty())
    conflicts.push_back({"bind", "names no address to listen on; to turn TCP off, set port to 0"});
  return conflicts;
}

std::vector<Conflict> FindTlsConflicts(std::span<const config::Value> values) {
  std::vector<Conflict> conflicts;
  const auto is_set = [values](std::string_view name) {
    const std::string& text = values[config::IndexOf(name)].text;
    return !text.empty() && text != "no" && text != "0";
  };
  const auto require = [&](std::string_view name, std::string_view by) {
    if (is_set(name) || std::ranges::count(conflicts, name, &Conflict::option) != 0) return;
    conflicts.push_back({name, fmt::format("is needed for {}", by), "a PEM file", by});
  };
  if (is_set("tls-client-cert-file")) require("tls-client-key-file", "tls-client-cert-file");
  // The options that enable TLS, each paired with whether it makes Kiwi verify the other side's
  // certificate.
  const std::pair<std::string_view, bool> uses[] = {
      {"tls-port", is_set("tls-auth-clients")},
      {"network.sentinel-tls-port", is_set("tls-auth-clients")},
      {"tls-cluster", true},
      {"tls-replication", true},
      {"tls.cluster-transition", true},
      {"metrics.tls", values[config::IndexOf("metrics.tls")].text == "mutual"}};
  for (const auto& [use, verifies] : uses) {
    if (!is_set(use)) continue;
    require("tls-cert-file", use);
    require("tls-key-file", use);
    if (verifies && !is_set("tls-ca-cert-dir")) require("tls-ca-cert-file", use);
  }
  if (!is_set("raft.port") || is_set("raft.secret") || is_set("tls.node-names")) return conflicts;
  for (const std::string_view use : {"tls-cluster", "tls-replication", "tls.cluster-transition"}) {
    if (!is_set(use)) continue;
    conflicts.push_back({use, "needs raft.secret or tls.node-names to tell nodes from clients"});
    break;
  }
  return conflicts;
}

// Any ACL file counts as a password, because ACL LOAD can bring one in at any time.
std::vector<Conflict> FindPasswordConflicts(std::span<const config::Value> values) {
  const auto text_of = [values](std::string_view name) {
    return values[config::IndexOf(name)].text;
  };
  if (!config::RaftPortAdmitsAnyone(text_of)) return {};
  const acl::UserOptions users = config::ReadValues(acl::UserRows, values);
  const bool all_open = std::ranges::all_of(users.lines, [&users](const std::string& line) {
    acl::AclUserTable one;
    return !acl::AddConfiguredUser(line, users.context, &one).ok() ||
           (one.begin()->second.on && one.begin()->second.nopass);
  });
  if (users.password.empty() && users.file.empty() && all_open) return {};
  const std::string_view option = !users.password.empty() ? "requirepass"
                                  : all_open              ? "aclfile"
                                                          : "user";
  return {{option, std::string(config::kPasswordNeedsSecret), "", "raft.port"}};
}

// --- startup ---

bool IsCache(const Config& config) { return config.Read(datadir::DataDirRows).cache_mode(); }

PortNumbers PortsOf(const Config& config) {
  const sentinel::SentinelOptions sentinel = config.Read(sentinel::SentinelRows);
  PortNumbers ports;
  ports[PortKind::kPlain] = config.Read(AcceptorRows).listener.port;
  ports[PortKind::kTls] = config.Read(tls::StoreRows).port;
  ports[PortKind::kSentinel] = sentinel.port;
  ports[PortKind::kSentinelTls] = sentinel.tls_port;
  return ports;
}

raft::Member SelfOf(const membership::MemberOptions& member, const PortNumbers& ports) {
  return membership::MakeSelf(member, ports[PortKind::kPlain], ports[PortKind::kTls]);
}

// Resolves a host name to one numeric address. Like Redis, it prefers the first IPv4 address.
Result<std::string> ListenAddressOf(const std::string& host) {
  if (IsNumericAddress(host) || IsWildcardAddress(host)) return host;
  KIWI_ASSIGN_OR_RETURN(const net::HostAddresses found, net::LookUpHost(host));
  const auto ipv4 = std::ranges::find_if(
      found, [](const std::string& address) { return address.find(':') == std::string::npos; });
  return ipv4 != found.end() ? *ipv4 : found.front();
}

// Returns the option `bind` with its host names resolved, and without duplicates.
Result<std::vector<std::string>> ListenAddresses(const Config& config) {
  std::vector<std::string> addresses;
  for (const std::string& word : config.GetWords("bind")) {
    const bool optional = word.starts_with('-');
    const Result<std::string> address = ListenAddressOf(word.substr(optional ? 1 : 0));
    if (!address.ok() && !optional) return address.status().WithContext(config.Where("bind"));
    if (!address.ok() || std::ranges::count(addresses, *address) != 0) continue;
    addresses.push_back((optional ? "-" : "") + *address);
  }
  return addresses;
}

// Returns 0 if the process may write to the path or create it. Otherwise returns an errno value.
int WriteAccessError(std::string path) {
  while (access(path.c_str(), W_OK) != 0) {
    if (errno != ENOENT || path == ".") return errno;
    path = storage::ParentPath(path);
  }
  return 0;
}

bool NodesUseTls(const tls::StoreOptions& store) {
  return store.policy.migrate || store.replication || store.policy.nodes_may_differ;
}

bool NeedsTls(const Config& config) {
  const tls::StoreOptions store = config.Read(tls::StoreRows);
  return NodesUseTls(store) || store.port != 0 ||
         config.Read(sentinel::SentinelRows).tls_port != 0 ||
         config.Read(monitoring::MetricsRows).http.behind_gateway;
}

// An operator who encrypts the clients' traffic does not expect the same data in plain text between
// the machines.
Status CheckPlainTextIsChosen(const Config& config) {
  const tls::StoreOptions store = config.Read(tls::StoreRows);
  const membership::MemberOptions member = config.Read(membership::MemberRows);
  if (store.port == 0 || member.port == 0 || IsLoopbackAddress(member.bind) || NodesUseTls(store) ||
      config.IsExplicit("tls-cluster"))
    return {};
  return {
      StatusCode::kConfig,
      "clients use TLS, but the nodes would send each other all data in plain text; set "
      "tls-cluster to yes (docs/guides/security.md has the steps for a running cluster), or write "
      "tls-cluster no into the configuration to accept that"};
}

// Adds an error for each TLS file that the server needs and cannot read.
void CheckTlsFiles(const Config& config, config::ErrorList* errors) {
  if (!NeedsTls(config)) return;
  for (const config::OptionSpec& row : config::Options()) {
    if (row.section != "tls" || !row.Has(config::kPath)) continue;
    const std::string path = config.GetText(row.full_name);
    if (path.empty() || access(path.c_str(), R_OK) == 0) continue;
    const std::string why = std::strerror(errno);
    errors->Add({StatusCode::kConfig, config.Where(row.full_name) + ": cannot be read: " + why});
  }
}

// --- changes that can fail ---

Status CheckMaxClients(const Config& config, const Components& parts) {
  const int64_t wanted = config.GetNumber("maxclients");
  const int64_t fit = ClientsThatFit(wanted, parts.options.descriptors_reserved);
  if (fit >= wanted) return {};
  return {StatusCode::kConfig,
          "The operating system is not able to handle the specified number of clients, try with " +
              std::to_string(fit)};
}

// Applies a change of `port` or `tls-port`. A cluster member cannot change its announced ports,
// because its peers redirect clients to them.
Status ChangePorts(const Config& config, Components* parts) {
  const PortNumbers ports = PortsOf(config);
  const membership::ClientAddress now =
      membership::ClientAddressOf(SelfOf(parts->options.member, ports));
  const membership::ClientAddress& announced = parts->options.client_address;
  if (parts->cluster != nullptr &&
      (now.port != announced.port || now.tls_port != announced.tls_port)) {
    return {StatusCode::kInvalidArgument,
            "the other nodes send clients to the old port; change it in the configuration file and "
            "restart this node"};
  }
  // If the TLS port is being closed, close it first, because the plain port may be taking over its
  // port number.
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

// Registers the handlers for option changes that can fail. Each runs only if CONFIG SET names one
// of its options.
void BindListeners(Config* config, Components* parts) {
  config->OnChange({"maxclients"}, [parts](const Config& c) { return CheckMaxClients(c, *parts); });
  // Register the TLS options before the ports, because a new TLS port needs its certificates first.
  config->OnChange(tls::StoreRows, [config, parts](const tls::StoreOptions&) -> Status {
    KIWI_RETURN_IF_ERROR(CheckPlainTextIsChosen(*config));
    return ConfigureTls(*config, parts->options).WithContext("Unable to update TLS configuration");
  });
  config->OnChange({"port", "tls-port"},
                   [parts](const Config& c) { return ChangePorts(c, parts); });
  // A file may say yes, because that is Redis's default. The server then warns at startup.
  config->OnChange({"cluster-require-full-coverage"}, [](const Config& c) -> Status {
    if (c.GetNumber("cluster-require-full-coverage") == 0) return {};
    return {StatusCode::kConfig, "each shard serves its slots, whatever happens to the others"};
  });
  config->OnChange({"bind"}, [parts](const Config& c) {
    return parts->acceptor.ports()
        .Rebind(c.GetWords("bind"))
        .WithContext("Failed to bind to specified addresses");
  });
}

void ApplyDispatchOptions(const request::DispatchOptions& options, Components* parts) {
  parts->channel.SetOptions(options.channel);
  parts->loop_driver.SetScheduling(options.channel.scheduling, parts->loops);
  parts->engine->node().proposer().queue().SetScheduling(options.channel.scheduling);
  parts->dispatcher.SetInlineExecution(options.inline_execution);
  parts->workers.SetReserve(options.reserve_worker);
  parts->workers.SetSubstitutesMax(options.substitutes_max);
  parts->path.admission.RefuseWrites(request::Admission::kReadOnly, options.read_only);
}

}  // namespace

ServerOptions MakeServerOptions(const Config& config) {
  ServerOptions options;
  options.tier = config.Read(engine::TierRows);
  options.member = config.Read(membership::MemberRows);
  options.audit = config.Read(acl::AuditRows);
  options.acceptor = config.Read(AcceptorRows);
  // A write is held several times: as input, in the log, and in the queues to the peers.
  options.acceptor.loop.held_input_bytes_max = memory::LimitBytes() / 32;
  options.ports = PortsOf(config);
  options.sentinel = config.Read(sentinel::SentinelRows);
  options.channel = config.Read(request::DispatchRows).channel;
  options.autoscaler = CompleteAutoscalerOptions(config.Read(AutoscalerRows));
  options.metrics = config.Read(monitoring::MetricsRows);
  options.tracing = config.Read(monitoring::TracingRows);
  options.breaker = config.Read(request::BreakerRows);
  options.debug_access = config.Read(connection::ClientRows).debug_access;

  datadir::DataDirOptions& engine = options.engine = config.Read(datadir::DataDirRows);
  engine.self = SelfOf(options.member, options.ports);
  engine.boot_id = config.Read(FaultRows).boot_id;
  engine.keyspace =
      keyspace::InitialSettings(config.Read(keyspace::SettingRows), engine.self.feature_level);
  engine.node = config.Read(raft::NodeRows);
  engine.node.core.id = options.audit.node_id = engine.self.id;
  engine.node.feature_level = engine.self.feature_level;
  raft::SetTicks(config.Read(raft::TimeoutRows), &engine.node.core);
  // A replay reads this far ahead, beside data that may have filled the container.
  engine.node.core.max_committed_bytes =
      std::min(engine.node.core.max_committed_bytes, memory::LimitBytes() / 128);
  return options;
}

Status SetUpCluster(const Config& config, ServerOptions* options) {
  const membership::MemberOptions& member = options->member;
  const acl::UserOptions users = config.Read(acl::UserRows);
  raft::Member self = options->engine.self;
  options->peers = membership::MakePeers(member, self, options->engine.cache_mode());
  options->peers.sets_users = !users.password.empty() || users.lists_users();
  KIWI_ASSIGN_OR_RETURN(
      self.id, membership::ReadOwnId(options->engine.dir, options->engine.cache_mode(), self.id));
  options->engine.node.core.id = options->audit.node_id = self.id;
  options->client_address = membership::ClientAddressOf(self);
  options->cluster_enabled = options->engine.clone_waits = member.cluster_enabled;
  if (member.port == 0) return {};
  Result<membership::ClusterOptions> cluster = membership::MakeClusterOptions(member, self);
  KIWI_RETURN_IF_ERROR(cluster.status().WithContext(config.Where("raft.size-file")));
  options->cluster = *std::move(cluster);
  return {};
}

Result<ServerOptions> CheckedServerOptions(const Config& config, config::ErrorList errors) {
  Result<std::vector<std::string>> bind = ListenAddresses(config);
  errors.Add(bind.status());
  errors.Add(Service::Check(config));
  errors.Add(net::TrustedProxies::Parse(config.Read(AcceptorRows).trusted_proxies)
                 .status()
                 .WithContext(config.Where("network.trusted-proxies")));
  errors.Add(monitoring::CheckMetrics(config.Read(monitoring::MetricsRows)));
  errors.Add(monitoring::CheckTracing(config.Read(monitoring::TracingRows)));
  Result<acl::AclUserTable> users = acl::ReadConfiguredUsers(config);
  errors.Add(users.status());
  Result<std::string> renames =
      commands::Renames::Encode(config.Read(connection::ClientRows).renames);
  errors.Add(renames.status().WithContext(config.Where("rename-command")));
  if (const std::string path = config.GetText("raft.size-file"); !path.empty())
    errors.Add(
        membership::ReadNodeSetSize(path).status().WithContext(config.Where("raft.size-file")));
  CheckTlsFiles(config, &errors);
  errors.Add(CheckPlainTextIsChosen(config).WithContext(config.Where("tls-port")));
  KIWI_RETURN_IF_ERROR(errors.status());

  ServerOptions options = MakeServerOptions(config);
  options.acceptor.listener.bind = *std::move(bind);
  options.users = *std::move(users);
  options.renames = *std::move(renames);
  KIWI_RETURN_IF_ERROR(SetUpCluster(config, &options));
  return options;
}

Status CheckWriteAccess(const Config& config) {
  config::ErrorList errors;
  for (const std::string_view option : {"dir", "raft.log-dir", "logfile", "log.audit-file"}) {
    const std::string path = config.GetText(option);
    if (path.empty() || (option.ends_with("dir") && IsCache(config))) continue;
    if (const int error = WriteAccessError(option.ends_with("dir") ? path + "/" : path);
        error != 0) {
      errors.Add({StatusCode::kConfig,
                  config.Where(option) + ": cannot be written to: " + std::strerror(error)});
    } else if (option.ends_with("dir") && storage::IsDirectory(path)) {
      if (const Status s = storage::CheckWritable(path); s.code() != StatusCode::kNoSpace)
        errors.Add(s.WithContext(config.Where(option)));
    }
  }
  // The folder of the unix socket must exist already, because the server does not create it.
  const std::string socket = config.GetText("unixsocket");
  if (!socket.empty() && !storage::IsDirectory(storage::ParentPath(socket)))
    errors.Add({StatusCode::kConfig, config.Where("unixsocket") + ": its folder does not exist"});
  return errors.status();
}

Status CheckFolders(const Config& config) {
  if (IsCache(config)) return {};
  for (const std::string_view option : {"dir", "raft.log-dir"}) {
    const std::string folder = config.GetText(option);
    if (folder.empty()) continue;
    // Tolerate kNoSpace, so that the server can start on a full disk and serve reads.
    if (const Status s = storage::CheckWritable(folder);
        !s.ok() && s.code() != StatusCode::kNoSpace) {
      return {StatusCode::kConfig, config.Where(option) + ": " + std::string(s.message()) +
                                       "; use a folder that this user may create or write to"};
    }
  }
  return {};
}

Status LoadKeys(const Config& config, ServerOptions* options) {
  KIWI_ASSIGN_OR_RETURN(options->engine.keys,
                        storage::Keyring::Load(config.Read(datadir::KeySourceRows)));
  return {};
}

void KeepHostName(const raft::Membership& stored, ServerOptions* options) {
  if (options->cluster && options->member.announce_host.empty())
    membership::KeepHostName(stored, &*options->cluster);
}

Status ConfigureTls(const Config& config, const ServerOptions& options) {
  tls::StoreOptions store = config.Read(tls::StoreRows);
  store.policy.between_nodes = store.policy.migrate || store.replication;
  if (!NeedsTls(config)) store.context = {};
  if (NodesUseTls(store) && options.cluster)
    store.context.node_host = options.cluster->self.raft_host;
  return options.tls->Configure(store.context, store.policy);
}

void BindSettings(Config* config, Server* server) {
  Components* const parts = &server->parts();
  BindListeners(config, parts);
  config->Follow(AcceptorRows, [parts](const auto& o) { parts->acceptor.SetOptions(o); });
  config->Follow(ServiceRows, [server](const ServiceOptions& o) {
    server->SetShutdownTimeout(o.shutdown_timeout_s * 1000);
    SetLogLevels(o.log().levels);
    SetLogFormat(o.log_format);
  });
  config->OnChange(AutoscalerRows, [parts](const auto& o) {
    parts->autoscaler.SetOptions(CompleteAutoscalerOptions(o));
  });
  config->Follow(acl::UserRows, [parts](const auto& o) { parts->cluster_users.SetOptions(o); });
  config->Follow(connection::ClientRows, [parts](const auto& o) {
    parts->client_settings.SetOptions(o);
    parts->client_gate.CountReadFaults(!parts->options.cluster_enabled &&
                                       o.reads.level == commands::ReadLevel::kLinearizable);
  });
  config->Follow(connection::PriorityRows,
                 [parts](const auto& o) { parts->client_settings.SetDefaultPriorities(o); });
  config->OnChange(membership::MemberRows,
                   [parts](const auto& o) { parts->membership.SetOptions(o); });
  config->Follow(upkeep::AccountRows,
                 [](uint64_t bytes) { memory::Account::OfProcess().SetCapacityMax(bytes); });
  config->Follow(upkeep::ClientEvictorRows,
                 [parts](int64_t limit) { parts->client_evictor.SetLimit(limit); });
  config->Follow(upkeep::DefragmenterRows,
                 [parts](const auto& o) { parts->defragmenter.SetOptions(o); });
  config->Follow(pubsub::TrackingRows, [parts](size_t keys) { parts->tracking.SetMaxKeys(keys); });
  config->Follow(raft::NodeRows, [parts](const raft::NodeOptions& o) {
    parts->engine->node().checkpoints().SetPolicy(o.checkpoints);
    parts->engine->node().SetReadOptions(o);
  });
  config->Follow(replicas::FeedRows, [parts](const replicas::FeedOptions& o) {
    parts->feed.SetBacklog(o.backlog_bytes, o.backlog_ttl_s);
    parts->feed.SetPingPeriod(o.ping_period_s * 1000);
  });
  config->Follow(request::BreakerRows, [parts](const auto& o) {
    parts->breaker.SetSettings(o, SystemClock().MonotonicNs());
  });
  config->Follow(request::DispatchRows, [parts](const auto& o) { ApplyDispatchOptions(o, parts); });
  config->Follow(backup::SaveRows, [parts](const auto& o) { parts->backups.saver.SetOptions(o); });
  config->Follow(lua::WatchRows, lua::ScriptWatch::SetThresholdMs);
  monitoring::FollowOptions(config, &parts->monitoring, &parts->stats,
                            parts->options.cluster_enabled);
  parts->cluster_config.Bind();
}

void AddFeatureOptions(config::TableBuilder* table) {
  table->Add(AcceptorRows);
  table->Add(tls::StoreRows);
  table->Add(AutoscalerRows);
  table->Add(request::DispatchRows);
  table->Add(request::BreakerRows);
  table->Add(membership::MemberRows);
  table->Add(raft::NodeRows);
  table->Add(raft::TimeoutRows);
  table->Add(datadir::DataDirRows);
  table->Add(engine::TierRows);
  table->Add(keyspace::SettingRows);
  table->Add(datadir::KeySourceRows);
  table->Add(backup::SaveRows);
  table->Add(upkeep::DefragmenterRows);
  table->Add(shards::ShardRows);
  table->Add(ServiceRows);
  monitoring::AddOptions(table);
  table->Add(FaultRows);
  table->Add(connection::ClientRows);
  table->Add(connection::PriorityRows);
  table->Add(acl::UserRows);
  table->Add(acl::AuditRows);
  table->Add(sentinel::SentinelRows);
  table->Add(upkeep::ClientEvictorRows);
  table->Add(upkeep::AccountRows);
  table->Add(replicas::FeedRows);
  table->Add(pubsub::TrackingRows);
  table->Add(lua::WatchRows);
}

std::vector<Conflict> FindFeatureConflicts(std::span<const config::Value> values) {
  const auto read = [values](auto rows_of) { return config::ReadValues(rows_of, values); };
  const membership::MemberOptions member = read(membership::MemberRows);
  std::vector<Conflict> conflicts = membership::FindConflicts(member);
  if (member.cluster_enabled && !read(keyspace::SettingRows).evictable_databases().all()) {
    conflicts.push_back({"maxmemory-evict-databases", "cluster mode has only database 0", "all",
                         "cluster-enabled"});
  }
  if (std::string error = keyspace::EvictDatabasesError(read(keyspace::SettingRows));
      !error.empty())
    conflicts.push_back(
        {"maxmemory-evict-databases", std::move(error), "lower numbers", "databases"});
  if (std::string error =
          keyspace::DatabaseLimitsError(read(keyspace::SettingRows), member.cluster_enabled);
      !error.empty())
    conflicts.push_back({"maxmemory-per-database", std::move(error), "lower numbers",
                         member.cluster_enabled ? "cluster-enabled" : "databases"});
  for (const std::vector<Conflict>& found : {
           FindTlsConflicts(values),
           FindPasswordConflicts(values),
           raft::FindConflicts(read(raft::TimeoutRows)),
           FindPortConflicts(read(AcceptorRows).listener, read(tls::StoreRows).port, member),
           backup::FindPersistenceConflicts(values),
           connection::FindConflicts(read(connection::PriorityRows)),
           FindConflicts(read(FaultRows)),
           engine::FindConflicts(read(engine::TierRows)),
       }) {
    std::ranges::copy(found, std::back_inserter(conflicts));
  }
  for (const std::optional<Conflict>& conflict :
       {FindConflict(read(ServiceRows)), acl::FindConflict(read(acl::UserRows))}) {
    if (conflict) conflicts.push_back(*conflict);
  }
  return conflicts;
}

}  // namespace kiwi::server
