// A Kiwi server: listener, net loops, priority channel, worker pool, engine; and the services that
// sessions use.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/build.h"
#include "commands/views/client_info.h"
#include "commands/views/server_view.h"
#include "connection/client_registry.h"
#include "connection/client_settings.h"
#include "membership/cluster.h"
#include "membership/health_check.h"
#include "membership/own_node.h"
#include "membership/roster.h"
#include "net/loop_pool.h"
#include "pubsub/keyspace_events.h"
#include "pubsub/monitors.h"
#include "pubsub/pubsub.h"
#include "replication/data_file.h"
#include "request/admission/breaker.h"
#include "request/admission/client_gate.h"
#include "request/admission/dispatcher.h"
#include "request/admission/redirect.h"
#include "request/apply/engine.h"
#include "request/blocking/blocked_clients.h"
#include "request/blocking/replica_waits.h"
#include "request/execute/executor.h"
#include "request/session/loop_state.h"
#include "request/session/session.h"
#include "request/stage_stats.h"
#include "request/stats.h"
#include "runtime/priority_channel.h"
#include "runtime/worker_pool.h"
#include "server/admin/backup_fetches.h"
#include "server/client_ports.h"
#include "server/pool_autoscaler.h"
#include "server/settings/cluster_settings.h"
#include "server/settings/cluster_users.h"
#include "server/stats/latency.h"
#include "server/stats/metrics_service.h"
#include "server/stats/slowlog.h"
#include "server/stats/stall_watch.h"

namespace kiwi::server {

// To write and sync the log, and to end all threads, when the clients have had their time.
inline constexpr int64_t kClosingMs = 3000;

struct ServerOptions {
  request::EngineOptions engine;
  std::optional<membership::ClusterOptions> cluster;  // none: a group of its own for good
  membership::ClientAddress client_address;           // as clients are told
  std::string backup_dir;                             // where RAFT.BACKUP writes
  bool cluster_enabled = false;                       // clients are sent to the leader
  keyspace::KeyspaceOptions settings;                 // as this node's configuration has them
  acl::AclUserTable users;                            // likewise
  net::ListenerOptions listener;
  int sentinel_port = 0;  // a second port for clients in Sentinel mode; 0: none
  std::string sentinel_master_name;
  net::LoopOptions loop = {.spin_us = 10};
  runtime::ChannelOptions channel;
  AutoscalerOptions autoscaler;
  MetricsOptions metrics;
  request::BreakerSettings breaker;
  connection::DebugAccess debug_access = connection::DebugAccess::kNo;
  int64_t descriptors_reserved = 0;      // that clients may not use
  int64_t step_down_timeout_ms = 2'000;  // for another node to take over the leadership
};

class Server {
 public:
  // `view` is what commands see. The clock outlives the server, the view all that Start has begun.
  Server(const ServerOptions& options, std::unique_ptr<request::Engine> engine, Clock* clock);
  ~Server();

  // Once, before settings are brought in and before Start.
  void SetView(commands::ServerView* view);
  // `end` is to end the process, because this node must not serve its cluster; unfit() then says why. Once,
  // before Start.
  void SetOnFatalError(std::function<void()> end) { end_ = std::move(end); }
  Status fatal_error() const KIWI_EXCLUDES(fatal_error_mu_) {
    MutexLock lock(fatal_error_mu_);
    return fatal_error_;
  }
  // Binds, elects, replays, then accepts. When it fails, all that it had begun has ended, as by Stop.
  Status Start();
  // Takes no new requests, lets those under way finish until kClosingMs before the shutdown timeout is
  // over, then ends all threads. Idempotent.
  void Stop();

  // --- settings that may change while it runs; any thread ---
  void SetMaxClients(size_t n) { max_clients_ = n; }
  void SetShutdownTimeout(int64_t ms) { shutdown_timeout_ms_ = ms; }
  int64_t shutdown_timeout_ms() const { return shutdown_timeout_ms_; }
  void SetActiveExpire(bool on) { active_expire_ = on; }
  void PauseCron(bool on) { cron_paused_ = on; }
  void SetProtectedMode(bool on) { protected_mode_ = on; }
  // Writes are refused while fewer other nodes and replicas are there; 0: never.
  void SetMinReplicas(int64_t count) {
    min_replicas_ = count;
    CountReplicas();
  }
  void SetKeepAlive(int seconds) { tcp_keepalive_s_ = seconds; }
  // announced: clients are told this port.
  Status SetPort(int port, bool announced);
  // Recomputes what the executor must report as slow, after the slow log's or the latency monitor's
  // threshold has changed.
  void UpdateSlowThreshold(int64_t slowlog_us);

  // --- its parts ---
  request::Executor& executor() { return *executor_; }
  request::Dispatcher& dispatcher() { return dispatcher_; }
  bool draining() const { return dispatcher_.draining(); }
  connection::ClientSettings& client_settings() { return client_settings_; }
  acl::AclUsers& users() { return users_; }
  const acl::AclUsers& users() const { return users_; }
  request::ClientGate& client_gate() { return client_gate_; }
  request::Engine& engine() { return *engine_; }
  membership::Cluster* cluster() { return cluster_.get(); }  // null: there is no raft.port
  membership::OwnNode own_node() {
    return {.engine = engine_.get(),
            .cluster = cluster_.get(),
            .gate = &client_gate_,
            .dispatcher = &dispatcher_,
            .clock = clock_};
  }
  const membership::Roster& roster() const { return roster_; }
  request::Stats& stats() { return stats_; }
  request::StageStats& stages() { return stages_; }
  MetricsService& metrics() { return metrics_; }
  membership::HealthCheck& health() { return health_; }
  Clock& clock() { return *clock_; }
  Slowlog& slowlog() { return slowlog_; }
  LatencyMonitor& latency() { return latency_; }
  connection::ClientRegistry& registry() { return registry_; }
  request::BlockedClients& blocked_clients() { return blocked_clients_; }
  pubsub::Pubsub& pubsub() { return pubsub_; }
  replication::ReplicationFeed& feed() { return feed_; }
  replication::DataFileMaker& data_files() { return data_files_; }
  pubsub::Tracking& tracking() { return tracking_; }
  runtime::PriorityChannel& channel() { return channel_; }
  runtime::WorkerPool& workers() { return workers_; }
  const net::LoopPool& loops() const { return loops_; }
  PoolAutoscaler& autoscaler() { return autoscaler_; }
  request::Breaker& breaker() { return breaker_; }
  request::Backpressure& backpressure() { return backpressure_; }
  request::BatchLatencies Latencies() const;  // since the start
  BackupFetches& backup_fetches() { return backup_fetches_; }
  // The most that was ever seen allocated, as often as it is looked at.
  uint64_t memory_peak() const { return memory_peak_.load(std::memory_order_relaxed); }
  void NoteMemory(uint64_t used);
  const ClientPorts& ports() const { return *ports_; }
  const ServerOptions& options() const { return options_; }
  size_t max_clients() const { return max_clients_; }
  int64_t started_unix_ms() const { return started_unix_ms_; }
  int64_t uptime_s() const { return (clock_->MonotonicNs() - started_ns_) / 1'000'000'000; }
  uint64_t expired_keys() const { return expired_keys_; }

 private:
  // Asks the node to apply what is committed.
  class ApplyTask final : public runtime::Task {
   public:
    explicit ApplyTask(Server* server) : server_(server) {}
    void Run() override;
    std::atomic<bool> scheduled{false};

   private:
    Server* const server_;
  };

  // Writes down that the log can be trusted again, which waits for the disk.
  class LogCompleteTask final : public runtime::Task {
   public:
    explicit LogCompleteTask(Server* server) : server_(server) {}
    void Run() override;
    std::atomic<bool> scheduled{false};

   private:
    Server* const server_;
  };

  // Removes keys while nobody writes, after maxmemory was lowered.
  class EvictTask final : public runtime::Task {
   public:
    explicit EvictTask(Server* server) : server_(server) {}
    void Run() override;
    std::atomic<bool> scheduled{false};

   private:
    Server* const server_;
  };

  Status Begin();
  void SetUpLoop(net::Loop& loop);
  bool DrainOnLoop(net::Loop& loop);
  void ScheduleApply(bool fast);
  void Accept(int fd);
  void Adopt(net::Loop& loop, int fd);
  void KillSession(uint64_t id);
  void StopWithFatalError(Status why) KIWI_EXCLUDES(fatal_error_mu_);
  void OnSessionClosed(const request::SessionState& session, const Status& reason);
  void Cron();
  void Housekeeping(int64_t now_ms);
  void AnnounceLeader(const membership::LeaderChange& change);
  void CountReplicas();
  void EvictCycle();
  void WatchMembership();
  void ExpireCycle();
  void LogWallClock();
  void ProposeExpiry(int db, const std::vector<std::string>& args);
  void OnSlowCall(const commands::Command& command, const request::SessionState& session,
                  commands::Args args, int64_t elapsed_ns);

  const ServerOptions options_;
  Clock* const clock_;
  const std::unique_ptr<request::Engine> engine_;
  std::unique_ptr<membership::Cluster> cluster_;
  request::ClientGate client_gate_;
  BackupFetches backup_fetches_;
  membership::Roster roster_;
  ClusterSettings settings_;
  acl::AclUsers users_;
  ClusterUsers cluster_users_;
  const request::Redirect redirect_;
  int64_t started_unix_ms_ = 0;
  int64_t started_ns_ = 0;  // monotonic

  request::Stats stats_;
  request::StageStats stages_;
  Slowlog slowlog_;
  LatencyMonitor latency_;
  StallWatch stall_watch_;  // Cron's
  connection::ClientRegistry registry_;
  runtime::PriorityChannel channel_;
  runtime::WorkerPool workers_;
  std::unique_ptr<request::Executor> executor_;
  request::ReplicaWaits replica_waits_;
  request::BlockedClients blocked_clients_;
  pubsub::Pubsub pubsub_;
  pubsub::Tracking tracking_;
  replication::ReplicationFeed feed_;
  pubsub::KeyspaceEvents keyspace_events_;
  pubsub::Monitors monitors_;
  request::Backpressure backpressure_;
  request::Breaker breaker_;
  request::Dispatcher dispatcher_;
  connection::ClientSettings client_settings_;
  request::SessionServices session_services_;
  net::LoopPool loops_;
  bool first_loop_made_ = false;  // of the thread that sets loops up
  std::unique_ptr<ClientPorts> ports_;
  PoolAutoscaler autoscaler_;
  replication::DataFileMaker data_files_;
  membership::HealthCheck health_;
  MetricsService metrics_;
  ApplyTask fast_apply_{this};
  ApplyTask slow_apply_{this};
  LogCompleteTask log_complete_task_{this};
  EvictTask evict_task_{this};
  std::atomic<size_t> open_clients_{0};  // those that are on their way in or out included
  std::atomic<bool> active_expire_{true};
  std::atomic<bool> cron_paused_{false};  // Housekeeping
  std::atomic<int64_t> min_replicas_{0};
  std::atomic<int> expirations_under_way_{0};
  int64_t bulk_held_ms_ = 0;  // when the log last held pieces of uploads back; of ExpireCycle
  std::atomic<bool> wall_clock_under_way_{false};  // LogWallClock's entry
  std::atomic<uint64_t> expired_keys_{0};
  std::atomic<uint64_t> memory_peak_{0};
  int64_t memory_noted_ms_ = 0;  // of Cron
  bool stopped_ = false;
  std::function<void()> end_;
  mutable Mutex fatal_error_mu_;
  Status fatal_error_ KIWI_GUARDED_BY(fatal_error_mu_);

  std::atomic<bool> protected_mode_{true};
  std::atomic<int> tcp_keepalive_s_{300};
  std::atomic<size_t> max_clients_{10'000};
  std::atomic<int64_t> shutdown_timeout_ms_{10'000};
};

}  // namespace kiwi::server
