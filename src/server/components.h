// Creates the components of a server and connects them. Server starts and stops them.
#pragma once

#include <cstdint>
#include <memory>

#include "backup/backup.h"
#include "base/random.h"
#include "base/scheduler/priority_channel.h"
#include "base/scheduler/worker_pool.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"
#include "clients/peers/peer_calls.h"
#include "clients/pubsub/invalidations.h"
#include "clients/pubsub/keyspace_events.h"
#include "clients/pubsub/monitors.h"
#include "clients/pubsub/pubsub.h"
#include "clients/replicas/data_file.h"
#include "clients/sentinel/service.h"
#include "cluster/membership/cluster.h"
#include "cluster/membership/services.h"
#include "cluster/recovery/job_service.h"
#include "cluster/settings/cluster_config.h"
#include "commands/core/server_view.h"
#include "monitoring/services.h"
#include "net/loop_pool.h"
#include "request/batch/breaker.h"
#include "request/batch/dispatcher.h"
#include "request/batch/stats.h"
#include "request/batch_applier.h"
#include "request/loop_driver.h"
#include "request/request_path.h"
#include "request/stages/admission.h"
#include "search/node/service.h"
#include "server/acceptor.h"
#include "server/conditions.h"
#include "server/cron.h"
#include "server/debug.h"
#include "server/fault_calls.h"
#include "server/faults.h"
#include "server/options.h"
#include "server/pool_autoscaler.h"
#include "upkeep/access_reporter.h"
#include "upkeep/client_evictor.h"
#include "upkeep/defragmenter.h"
#include "upkeep/event_trimmer.h"
#include "upkeep/pressure_control.h"
#include "upkeep/reclaimer.h"
#include "upkeep/tier_control.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::server {

// Callbacks to the process that hosts a server. request_shutdown and request_restart may be called
// from any thread, so they must not block.
struct ProcessHooks {
  std::function<void(bool hurried)> request_shutdown;  // `hurried` skips the last checkpoint.
  std::function<void()> request_restart;
  // Server::Start polls this during a long replay, and gives up if it returns true.
  std::function<bool()> stop_requested = [] { return false; };
  // Server::Start calls this just before it binds the metrics port and accepts clients. May block.
  std::function<Status()> before_clients = [] { return Status(); };
  Faults* faults = nullptr;  // Null unless fault injection is enabled.
};

// Pass this struct only to code that needs all components: the options, the statistics, and
// commands such as DEBUG and SHUTDOWN. Every other class gets just its own collaborators.
//
// The members are constructed from top to bottom, and each gets only earlier ones. A callback that
// reaches a later member runs only after Server::Start. All threads must have stopped before the
// struct is destroyed.
struct Components {
  // `config`, the clock and `process.faults` must outlive the struct.
  Components(ServerOptions server_options, std::unique_ptr<engine::Engine> open_engine,
             config::Config* config, Clock* node_clock, ProcessHooks process);

  membership::LocalNode local_node();
  // Adds the statistics of all components (statistics.cc). Any thread may call it.
  void AddStats(metrics::Report& out);

  const ServerOptions options;
  Clock* const clock;
  const ProcessHooks hooks;
  commands::ServerView view;  // Fully set before Server::Start, and constant afterwards.
  const std::unique_ptr<engine::Engine> engine;
  peers::PeerCalls peer_calls;
  const std::unique_ptr<membership::Cluster> cluster;  // Null without a raft.port.
  engine::ClientGate client_gate;
  backup::Backups backups;
  acl::AclUsers users;
  acl::AuditLog audit;
  acl::ConfiguredUsers cluster_users;
  membership::ClusterConfig cluster_config;
  const std::string run_id = RandomId();
  int64_t started_unix_ms = 0;
  // The start time on the monotonic clock. Server::Start sets this and started_unix_ms.
  int64_t started_ns = 0;

  request::Stats stats;
  request::StageStats stages;
  connection::ClientRegistry registry;
  connection::ClientSettings client_settings;
  pubsub::Invalidations invalidations;
  pubsub::Pubsub pubsub;
  pubsub::Monitors monitors;
  replicas::ReplicationFeed feed;
  scheduler::PriorityChannel channel;
  scheduler::WorkerPool workers;
  request::Backpressure backpressure;
  request::Breaker breaker;
  request::LoopDriver loop_driver;
  net::LoopPool loops;
  request::Dispatcher dispatcher;
  request::BlockedClients blocked;
  pubsub::Tracking tracking;
  pubsub::KeyspaceEvents keyspace_events;
  memory::Pressure pressure;
  request::RequestPath path;
  request::BatchApplier batch_applier;
  sentinel::SentinelService sentinel;
  Acceptor acceptor;
  PoolAutoscaler autoscaler;
  replicas::DataFileMaker data_files;
  membership::Services membership;
  recovery::JobService recovery_job;
  monitoring::OtlpExporter span_exporter;
  monitoring::Services monitoring;
  request::ApplyDispatcher apply_dispatcher;

  search::Service search;
  FaultCalls fault_calls;
  DebugPauses debug;
  upkeep::Reclaimer reclaimer;
  upkeep::EventTrimmer event_trimmer;
  upkeep::AccessReporter access_reporter;
  upkeep::Defragmenter defragmenter;
  upkeep::PressureControl pressure_control;
  upkeep::TierControl tier_control;
  upkeep::ClientEvictor client_evictor;
  Cron cron;
  ServerConditions conditions{this};
};

}  // namespace kiwi::server
