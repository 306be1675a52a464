// Connects the configuration to the features: lists their options, builds the ServerOptions at
// startup, and applies the changes made by CONFIG SET.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "base/scheduler/priority_channel.h"
#include "base/status.h"
#include "clients/connection/client_settings.h"
#include "clients/sentinel/service.h"
#include "cluster/membership/roster.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/users.h"
#include "config/config.h"
#include "datadir/options.h"
#include "engine/tier_settings.h"
#include "monitoring/metrics_service.h"
#include "monitoring/otlp_exporter.h"
#include "net/tls/store.h"
#include "request/batch/breaker.h"
#include "server/acceptor.h"
#include "server/pool_autoscaler.h"

namespace kiwi::server {

class Server;

// The options as they were at startup.
struct ServerOptions {
  datadir::DataDirOptions engine;
  engine::TierSettings tier;
  membership::MemberOptions member;
  // Absent if the node can never have peers.
  std::optional<membership::ClusterOptions> cluster;
  identity::Peers peers;
  // The address that the node announces to clients.
  membership::ClientAddress client_address;
  bool cluster_enabled = false;  // Followers redirect clients to the leader.
  // The ACL users from the configuration. ACL users in the cluster's log take precedence.
  acl::AclUserTable users;
  std::string renames;  // See commands::Renames.
  acl::AuditOptions audit;
  AcceptorOptions acceptor;
  PortNumbers ports;
  // The TLS certificates, which may change at run time. All copies of ServerOptions share this
  // store.
  std::shared_ptr<tls::Store> tls = std::make_shared<tls::Store>();
  sentinel::SentinelOptions sentinel;
  scheduler::ChannelOptions channel;
  AutoscalerOptions autoscaler;
  monitoring::MetricsOptions metrics;
  monitoring::TracingOptions tracing;
  request::BreakerSettings breaker;
  connection::DebugAccess debug_access = connection::DebugAccess::kNo;
  int64_t descriptors_reserved = 0;  // File descriptors that clients cannot use.
  // How long a leader that is shutting down waits for a successor.
  int64_t step_down_timeout_ms = 2'000;
};

// The two callbacks of config::FeatureOptions. AddFeatureOptions adds every feature's options to
// the table. FindFeatureConflicts checks the rules that involve several options.
void AddFeatureOptions(config::TableBuilder* table);
std::vector<config::Conflict> FindFeatureConflicts(std::span<const config::Value> values);

// Builds the ServerOptions from the configured values alone, without reading any file.
ServerOptions MakeServerOptions(const config::Config& config);
// Fills in the node's id and peers in `options`, and also `options->cluster` if raft.port is set.
// Returns kConfig if the data directory belongs to another node.
Status SetUpCluster(const config::Config& config, ServerOptions* options);
// Checks the configured users, hosts, commands and files, and then calls MakeServerOptions and
// SetUpCluster. Writes no file. Returns kConfig with one line per error, beginning with `errors`.
// The options may conflict only if `errors` is not empty.
Result<ServerOptions> CheckedServerOptions(const config::Config& config,
                                           config::ErrorList errors = {});

// Returns kConfig with a line for each data or log file that the process may not write to. Writes
// nothing.
Status CheckWriteAccess(const config::Config& config);
// Creates the data folders. Returns kConfig if one is not writable.
Status CheckFolders(const config::Config& config);
// Loads the master keys for encryption at rest into `options`. Returns kConfig if the key file
// cannot be read or the key command fails.
Status LoadKeys(const config::Config& config, ServerOptions* options);
// Calls membership::KeepHostName, unless raft.announce-host is set.
void KeepHostName(const raft::Membership& stored, ServerOptions* options);
// Loads the certificates into `options.tls`, if any option needs them. Returns kConfig for an
// unusable file.
Status ConfigureTls(const config::Config& config, const ServerOptions& options);

// Applies the mutable options to the server, now and after each CONFIG SET. Call it before the
// server starts. The server must stay alive for as long as CONFIG SET can run.
void BindSettings(config::Config* config, Server* server);

}  // namespace kiwi::server
