// Holds the options that a server reads once, at startup.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "acl/audit_log.h"
#include "acl/users.h"
#include "connection/client_settings.h"
#include "membership/cluster.h"
#include "membership/roster.h"
#include "metrics/otlp_exporter.h"
#include "net/listener.h"
#include "request/breaker.h"
#include "request/engine.h"
#include "runtime/priority_channel.h"
#include "server/acceptor.h"
#include "server/pool_autoscaler.h"
#include "stats/metrics_service.h"
#include "tls/store.h"

namespace kiwi::server {

struct ServerOptions {
  request::EngineOptions engine;
  std::optional<membership::ClusterOptions> cluster;  // A node without it never has peers.
  identity::Peers peers;
  membership::ClientAddress client_address;  // The node announces it to clients.
  std::string backup_dir;                    // RAFT.BACKUP writes here.
  int64_t min_replicas = 0;                  // This is min-replicas-to-write at the start.
  bool cluster_enabled = false;              // Followers redirect clients to the leader.
  keyspace::KeyspaceOptions settings;        // The cluster's settings take precedence.
  acl::AclUserTable users;                   // The cluster's users take precedence.
  std::string renames;                       // See commands::Renames.
  acl::AuditOptions audit;
  net::ListenerOptions listener;
  PortNumbers ports;
  // All copies of the options share the certificates, which may change while the server runs.
  std::shared_ptr<tls::Store> tls = std::make_shared<tls::Store>();
  std::string sentinel_master_name;
  std::string sentinel_password;  // If it is empty, the Sentinel port needs no password.
  net::LoopOptions loop = {.spin_us = 10};
  runtime::ChannelOptions channel;
  AutoscalerOptions autoscaler;
  stats::MetricsOptions metrics;
  metrics::TracingOptions tracing;
  request::BreakerSettings breaker;
  connection::DebugAccess debug_access = connection::DebugAccess::kNo;
  int64_t descriptors_reserved = 0;      // Clients cannot use these descriptors.
  int64_t step_down_timeout_ms = 2'000;  // A stopping leader waits this long for a successor.
};

}  // namespace kiwi::server
