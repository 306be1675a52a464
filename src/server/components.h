// Creates the components of a server and connects them. Server starts and stops them.
#pragma once

#include <cstdint>
#include <memory>

#include "commands/views/server_view.h"
#include "connection/client_registry.h"
#include "connection/client_settings.h"
#include "membership/cluster.h"
#include "membership/health_check.h"
#include "membership/identity_service.h"
#include "membership/local_node.h"
#include "membership/roster.h"
#include "net/loop_pool.h"
#include "pubsub/keyspace_events.h"
#include "pubsub/monitors.h"
#include "pubsub/pubsub.h"
#include "replication/data_file.h"
#include "request/admission.h"
#include "request/breaker.h"
#include "request/dispatcher.h"
#include "request/engine.h"
#include "request/request_path.h"
#include "request/stage_stats.h"
#include "request/stats.h"
#include "runtime/priority_channel.h"
#include "runtime/worker_pool.h"
#include "server/acceptor.h"
#include "server/admin/archive_service.h"
#include "server/admin/backup_fetches.h"
#include "server/apply_dispatcher.h"
#include "server/cron/cron.h"
#include "server/cron/divergence_watch.h"
#include "server/cron/isolation_watch.h"
#include "server/cron/key_watch.h"
#include "server/loop_driver.h"
#include "server/options.h"
#include "server/pool_autoscaler.h"
#include "server/sentinel/sentinel_service.h"
#include "server/settings/cluster_settings.h"
#include "server/settings/cluster_users.h"
#include "server/stats/command_log.h"
#include "server/stats/key_counter.h"
#include "server/stats/latency.h"
#include "server/stats/metrics_service.h"
#include "server/stats/slow_call_recorder.h"
#include "server/stats/stall_watch.h"

namespace kiwi::server {

class Sharding;

// Only code that spans all components takes this struct: the settings, INFO and the metrics. Every
// other class gets just its own collaborators.
//
// The members are constructed from top to bottom. A constructor may store a pointer to a later
// member but must not use it. All threads must have stopped before the struct is destroyed.
struct Components {
  // The clock and the view must outlive the struct. The view may be filled in until the start.
  Components(ServerOptions server_options, std::unique_ptr<request::Engine> open_engine,
             Clock* node_clock, commands::ServerView* view);

  membership::LocalNode local_node();

  const ServerOptions options;
  Clock* const clock;
  const commands::ServerView* const server_view;
  const std::unique_ptr<request::Engine> engine;
  const std::unique_ptr<membership::Cluster> cluster;  // It is null without a raft.port.
  Sharding* sharding = nullptr;  // It is set before the start if the node can be part of a shard.
  request::ClientGate client_gate;
  BackupFetches backup_fetches;
  ArchiveService archive;
  membership::Roster roster;
  ClusterSettings settings;
  acl::AclUsers users;
  acl::AuditLog audit;
  ClusterUsers cluster_users;
  int64_t started_unix_ms = 0;
  int64_t started_ns = 0;  // Server::Start sets both times. This one is monotonic.

  request::Stats stats;
  request::StageStats stages;
  CommandLogs command_logs;
  LatencyMonitor latency;
  MemoryPeak memory_peak;
  KeyCounter key_counter;
  StallWatch stall_watch;
  connection::ClientRegistry registry;
  runtime::PriorityChannel channel;
  runtime::WorkerPool workers;
  request::RequestPath path;
  SlowCallRecorder slow_calls;
  pubsub::Pubsub pubsub;
  pubsub::Tracking tracking;
  replication::ReplicationFeed feed;
  pubsub::KeyspaceEvents keyspace_events;
  pubsub::Monitors monitors;
  request::Backpressure backpressure;
  request::Breaker breaker;
  request::Dispatcher dispatcher;
  connection::ClientSettings client_settings;
  SentinelService sentinel;
  Acceptor acceptor;
  LoopDriver loop_driver;
  net::LoopPool loops;
  PoolAutoscaler autoscaler;
  replication::DataFileMaker data_files;
  membership::HealthCheck health;
  membership::IdentityService identity;
  metrics::OtlpExporter span_exporter;
  MetricsService metrics;
  ApplyDispatcher apply_dispatcher;

  ClusterWatch cluster_watch;
  IsolationWatch isolation_watch;
  DivergenceWatch divergence_watch;
  KeyWatch key_watch;
  Reclaimer reclaimer;
  Defragmenter defragmenter;
  ClientEvictor client_evictor;
  Cron cron;
};

}  // namespace kiwi::server
