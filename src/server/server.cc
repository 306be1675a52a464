#include "server/server.h"

#include <unistd.h>

#include <chrono>
#include <limits>
#include <thread>
#include <unordered_map>

#include "base/log.h"
#include "base/numbers.h"
#include "base/ticks.h"
#include "commands/core/redact.h"
#include "keyspace/uploads.h"
#include "net/connection.h"
#include "request/execute/internal_write.h"
#include "request/execute/upload.h"
#include "request/execute/urgent.h"
#include "server/stats/allocator.h"

namespace kiwi::server {

using runtime::Affinity;
using runtime::Priority;

namespace {

// What a loop takes from the channel before it polls its sockets again.
constexpr int kMaxTasksPerIteration = 256;
// A task is a batch of up to a thousand requests: no more begin after so long.
constexpr uint64_t kDrainNs = 2'000'000;
constexpr int64_t kCronMs = 100;
constexpr int64_t kBreakerMs = 50;
constexpr int64_t kMemoryMs = 500;
// Bounds of one expiry cycle, ten times a second.
constexpr size_t kExpirePerStripe = 200;
constexpr size_t kExpireBytes = 1 << 20;  // of names in one write, and one more name
constexpr int kMaxExpirationsUnderWay = 256;

net::LoopOptions Named(net::LoopOptions options, std::string name) {
  options.name = std::move(name);
  return options;
}

constexpr std::string_view kTooManyClients = "-ERR max number of clients reached\r\n";
constexpr std::string_view kProtectedMode =
    "-DENIED Kiwi is running in protected mode because protected mode is enabled and no password "
    "is set. In this mode connections are only accepted from the loopback interface. To connect "
    "from another host, set a password (requirepass), or disable protected mode by 'CONFIG SET "
    "protected-mode no' from the loopback interface, knowing what that means for who can reach the "
    "server.\r\n";

std::unique_ptr<membership::Cluster> MakeCluster(const ServerOptions& options,
                                                 request::Engine& engine, Clock* clock) {
  if (!options.cluster) return nullptr;
  return std::make_unique<membership::Cluster>(*options.cluster, &engine.node(), &engine.log(),
                                               &engine.applier(), clock);
}

std::string ClientAddresses(const raft::Membership& membership, raft::NodeId without) {
  std::string addresses;
  for (const raft::Member& member : membership.members) {
    if (member.id == without || member.client_port == 0) continue;
    if (!addresses.empty()) addresses += ", ";
    addresses += member.client_host + ":" + std::to_string(member.client_port);
  }
  return addresses;
}

}  // namespace

Server::Server(const ServerOptions& options, std::unique_ptr<request::Engine> engine, Clock* clock)
    : options_(options),
      clock_(clock),
      engine_(std::move(engine)),
      cluster_(MakeCluster(options, *engine_, clock)),
      backup_fetches_(engine_.get(), clock),
      roster_(&engine_->node(), options.client_address, options.cluster_enabled, clock),
      settings_(engine_.get(), options.settings),
      cluster_users_(engine_.get(), &users_),
      redirect_(&engine_->node()),
      stats_(commands::CommandTable::Get().id_count()),
      stages_(commands::CommandTable::Get().id_count()),
      stall_watch_(&engine_->node(), &latency_, request::PlaceOf(options.engine).log_path,
                   options.cluster.has_value()),
      channel_(options.channel),
      workers_(&channel_, "kiwi-worker"),
      replica_waits_(&engine_->node(), clock, [this](request::Batch& b) { dispatcher_.Resume(b); }),
      blocked_clients_(clock, [this](request::Batch& b) { dispatcher_.Resume(b); }),
      pubsub_(/*counts_all_nodes=*/!options.cluster_enabled),
      tracking_(&registry_, &blocked_clients_),
      feed_(&engine_->keyspace(), &client_settings_),
      keyspace_events_(&engine_->keyspace(), &pubsub_.channels(), &feed_, &tracking_),
      monitors_(clock),
      breaker_(options.breaker),
      dispatcher_(&channel_, &breaker_, &loops_),
      client_settings_(options.debug_access),
      loops_(Named(options.loop, "kiwi-net"), [this](net::Loop& loop) { SetUpLoop(loop); }),
      autoscaler_(options.autoscaler),
      data_files_(&engine_->node(), &engine_->snapshots()),
      health_(own_node()),
      metrics_(options.metrics, this, clock) {
  if (cluster_) {
    cluster_->SetHealthCheck(&health_);
    cluster_->SetPubsub(&pubsub_);
  }
  pubsub_.SetFeed(&feed_);
  cluster_users_.Configure(options_.users,
                           [this](Status why) { StopWithFatalError(std::move(why)); });
  users_.SetOnChanged([this](const acl::AclUser& user, const acl::AclUser* now) {
    if (now != nullptr) return;
    registry_.CloseUser(
        user.name, [this](uint64_t id) { return users_.IsSpared(id); },
        clock_->MonotonicNs() / 1'000'000);
  });
  users_.Follow(&engine_->keyspace().records());
}

Server::~Server() { Stop(); }

void Server::SetView(commands::ServerView* view) {
  executor_ =
      std::make_unique<request::Executor>(&engine_->keyspace(), &engine_->node(), view, &stats_);
  executor_->SetResume([this](request::Batch& batch) { dispatcher_.Resume(batch); });
  executor_->SetUpload([this](request::Batch& batch) {
    request::Upload::Begin(engine_->node(), *executor_, batch);
  });
  engine_->keyspace().SetBetweenHolds([this] { request::RunMoreUrgent(channel_); });
  executor_->SetClientGate(&client_gate_);
  executor_->SetDispatcher(&dispatcher_);
  if (options_.cluster_enabled) executor_->SetRedirect(&redirect_);
  executor_->SetReplicaWaits(&replica_waits_);
  executor_->SetBlockedClients(&blocked_clients_);
  executor_->SetBreaker(&breaker_);
  executor_->SetMonitors(&monitors_);
  executor_->SetKeyspaceEvents(&keyspace_events_);
  executor_->SetOnSlow(
      [this](const commands::Command& command, const request::SessionState& session,
             commands::Args args,
             int64_t elapsed_ns) { OnSlowCall(command, session, args, elapsed_ns); });
  session_services_ = {
      .executor = executor_.get(),
      .dispatcher = &dispatcher_,
      .settings = &client_settings_,
      .users = &users_,
      .keyspace = &engine_->keyspace(),
      .blocked = &blocked_clients_,
      .pubsub = &pubsub_,
      .monitors = &monitors_,
      .tracking = &tracking_,
      .feed = &feed_,
      .gate = &client_gate_,
      .breaker = &breaker_,
      .backpressure = &backpressure_,
      .loops = &loops_,
      .stats = &stats_,
      .stages = &stages_,
      .on_closed = [this](const request::SessionState& session, const Status& reason) {
        OnSessionClosed(session, reason);
      }};
}

Status Server::Start() {
  Status status = Begin();
  if (!status.ok()) Stop();
  return status;
}

Status Server::Begin() {
  started_unix_ms_ = clock_->WallMs();
  started_ns_ = clock_->MonotonicNs();
  engine_->applier().SetExecutor(executor_.get());
  engine_->applier().SetBlockedClients(&blocked_clients_);
  engine_->keyspace().SetChangeListener(&keyspace_events_);
  engine_->node().SetScheduler([this](bool fast) { ScheduleApply(fast); });
  channel_.SetSpaceListener([this](Priority) { dispatcher_.ResubmitWaiting(); });

  net::Loop& first = loops_.Prepare();
  ports_ = std::make_unique<ClientPorts>(&first, options_.listener, options_.sentinel_port,
                                         [this](int fd) { Accept(fd); });
  // Bound first, so that a port in use costs no replay; accepted from only once all is served.
  KIWI_RETURN_IF_ERROR(ports_->Start());
  const runtime::ScalerOptions pools = autoscaler_.options().scaler;
  workers_.Resize(pools.storage.min);
  if (workers_.alive() == 0) {
    return {StatusCode::kUnavailable, "cannot start any worker thread (see ulimit -u)"};
  }
  KIWI_RETURN_IF_ERROR(engine_->node().Start());
  if (engine_->node().GetStatus().membership.voters.empty()) {
    client_gate_.Close(request::ClientGate::kNoData);
  }
  if (cluster_) KIWI_RETURN_IF_ERROR(cluster_->Start());
  WatchMembership();
  settings_.ApplyFileIfAlone();
  KIWI_RETURN_IF_ERROR(cluster_users_.ApplyFileIfAlone());
  KIWI_RETURN_IF_ERROR(metrics_.Start());  // before clients: who is answered can be scraped
  KIWI_RETURN_IF_ERROR(loops_.Start(pools.network.min));
  return autoscaler_.Start({.loops = &loops_,
                            .workers = &workers_,
                            .channel = &channel_,
                            .stats = &stats_,
                            .backpressure = &backpressure_,
                            .dispatcher = &dispatcher_,
                            .node = &engine_->node(),
                            .clock = clock_});
}

void Server::Stop() {
  if (std::exchange(stopped_, true)) return;
  const int64_t clients_ms = std::max<int64_t>(0, shutdown_timeout_ms_ - kClosingMs);
  const int64_t deadline_ns = clock_->MonotonicNs() + clients_ms * 1'000'000;
  engine_->node().StepDown(options_.step_down_timeout_ms);
  dispatcher_.Drain();
  if (cluster_) cluster_->Interrupt();
  metrics_.Stop();
  autoscaler_.Stop();
  if (ports_) ports_->Close();
  replica_waits_.Stop();
  blocked_clients_.Stop();
  while (dispatcher_.under_way() > 0 && clock_->MonotonicNs() < deadline_ns) {
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  if (cluster_) cluster_->Stop();
  // What is still under way is told so: nothing else would answer it any more.
  engine_->node().Stop();
  workers_.Stop();
  loops_.Stop();
}

Status Server::SetPort(int port, bool announced) {
  KIWI_RETURN_IF_ERROR(ports_->MoveTo(port));
  if (announced) roster_.SetOwnPort(port);
  return {};
}

void Server::SetUpLoop(net::Loop& loop) {
  const auto state = std::make_shared<request::LoopState>(&loop, &backpressure_, &breaker_);
  loop.SetContext(state);
  loop.SetEndOfIteration([this, &loop] { return DrainOnLoop(loop); });
  loop.AddTimer(1000, [this, raw = state.get()] { raw->Tick(clock_->MonotonicNs() / 1'000'000); });
  loop.AddTimer(kBreakerMs,
                [this, raw = state.get()] { raw->watch().Sweep(clock_->MonotonicNs()); });
  if (!std::exchange(first_loop_made_, true)) loop.AddTimer(kCronMs, [this] { Cron(); });
}

// The end of a loop's iteration: all that the iteration's reads have queued, and what was committed
// meanwhile, is executed here before any output is written.
bool Server::DrainOnLoop(net::Loop& loop) {
  runtime::Task* task = nullptr;
  const uint64_t start = Ticks::Now();
  request::Executor::SetCurrentLoop(&loop, start);
  request::LoopState::Of(loop).upcoming_keys().Prefetch(engine_->keyspace());
  for (int i = 0; i < kMaxTasksPerIteration; ++i) {
    task = channel_.TryPopInline();
    if (task == nullptr) break;
    task->Run();
    if (Ticks::ToNs(start, Ticks::Now()) > kDrainNs) break;
  }
  engine_->node().Kick(MayBlock::kNo);
  connection::PushQueue::Wake();
  pubsub_.TellChanges();
  const bool work_left = channel_.total_depth() > channel_.worker_only_depth();
  if (task != nullptr && work_left) channel_.WakeWorkers(1);  // behind: workers take over a part
  return work_left;
}

void Server::ScheduleApply(bool fast) {
  if (fast && dispatcher_.inline_execution()) {
    if (fast_apply_.scheduled.exchange(true)) return;
    KIWI_CHECK(channel_.TryPush(&fast_apply_, Priority::kCritical, Affinity::kAny),
               "Critical is never refused");
    loops_.WakeOne();
    return;
  }
  if (slow_apply_.scheduled.exchange(true)) return;
  KIWI_CHECK(channel_.TryPush(&slow_apply_, Priority::kCritical, Affinity::kWorkerOnly),
             "Critical is never refused");
}

void Server::ApplyTask::Run() {
  scheduled.store(false);
  server_->engine_->node().ApplyCommitted(request::Executor::ThreadMayBlock());
}

void Server::LogCompleteTask::Run() {
  server_->engine_->PersistLogComplete();
  scheduled.store(false);
}

request::BatchLatencies Server::Latencies() const {
  request::LatencySum held_up;
  request::LatencySum others;
  held_up.Add(backpressure_.held_up);
  others.Add(backpressure_.others);
  loops_.ForEachLoop([&](net::Loop& loop) {
    held_up.Add(request::LoopState::Of(loop).latency_held_up());
    others.Add(request::LoopState::Of(loop).latency_of_others());
  });
  return {.held_up_count = held_up.count(),
          .held_up_mean_us = held_up.mean_us(),
          .others_count = others.count(),
          .others_mean_us = others.mean_us()};
}

// Surplus clients go at once, so that they hold no descriptor while they wait for a loop.
void Server::Accept(int fd) {
  if (open_clients_.load() >= max_clients_.load()) {
    stats_.Local().Add(request::Counter::kConnectionsRejected);
    net::CloseDescriptor(fd, kTooManyClients);
    return;
  }
  open_clients_.fetch_add(1);
  loops_.Place(fd, [this](net::Loop& loop, int client) { Adopt(loop, client); });
}

void Server::Adopt(net::Loop& loop, int fd) {
  net::Connection* const connection = net::AdoptDescriptor(loop, fd);
  if (connection == nullptr) {
    open_clients_.fetch_sub(1);
    KIWI_LOG(kWarn, "closed a new client: cannot poll its socket fd={}", fd);
    return;
  }
  if (protected_mode_.load() && users_.Default()->rules.nopass && !connection->peer_is_loopback() &&
      !connection->is_unix()) {
    open_clients_.fetch_sub(1);
    stats_.Local().Add(request::Counter::kConnectionsRejected);
    connection->Write(kProtectedMode);
    connection->CloseAfterFlush();
    return;
  }
  stats_.Local().Add(request::Counter::kConnectionsReceived);
  connection->SetKeepAlive(tcp_keepalive_s_.load());
  auto record = registry_.Add({.address = connection->peer_address(),
                               .local_address = connection->local_address(),
                               .fd = fd,
                               .unix_socket = connection->is_unix(),
                               .created_ms = clock_->MonotonicNs() / 1'000'000},
                              [this](uint64_t id) { KillSession(id); });
  // Owns itself; its loop knows it.
  (void)std::make_unique<request::Session>(&session_services_, connection, std::move(record))
      .release();
}

// Sessions move: every loop is asked. One that is between two loops sees the mark in its record.
void Server::KillSession(uint64_t id) {
  loops_.ForEachLoop([id](net::Loop& loop) {
    loop.PostFunction(
        [id, &loop] { request::LoopState::Of(loop).CloseSession(id, request::kKilled); });
  });
}

void Server::StopWithFatalError(Status why) {
  KIWI_LOG(kError, "stopping, because this node must not serve clients reason=\"{}\"",
           why.message());
  {
    MutexLock lock(fatal_error_mu_);
    fatal_error_ = std::move(why);
  }
  if (end_) end_();
}

void Server::OnSessionClosed(const request::SessionState& session, const Status& reason) {
  KIWI_LOG(kDebug, "client closed id={} reason=\"{}\"", session.id(), reason.ToString());
  registry_.Remove(session.id());
  backup_fetches_.Drop(session.id());
  open_clients_.fetch_sub(1);
}

void Server::NoteMemory(uint64_t used) {
  uint64_t seen = memory_peak_.load(std::memory_order_relaxed);
  while (used > seen && !memory_peak_.compare_exchange_weak(seen, used)) {
  }
}

void Server::Cron() {
  executor_->SetAccessSecond(engine_->node().running_clock().WallMs() / 1000);
  stall_watch_.Look(clock_->WallMs() / 1000);
  if (const uint64_t limit = executor_->max_memory(); limit != 0)
    executor_->memory().Measure(limit);
  const int64_t now_ms = clock_->MonotonicNs() / 1'000'000;
  dispatcher_.EndPauseInTime(now_ms);
  if (engine_->CheckLogComplete() && !log_complete_task_.scheduled.exchange(true) &&
      !channel_.TryPush(&log_complete_task_, Priority::kLow, Affinity::kWorkerOnly)) {
    log_complete_task_.scheduled = false;  // the next look tries again
  }
  WatchMembership();
  if (cluster_) cluster_->Maintain();
  if (const auto change = roster_.Maintain()) AnnounceLeader(*change);
  if (min_replicas_ > 0) CountReplicas();
  settings_.Maintain();
  cluster_users_.Maintain();
  backup_fetches_.DropIdle();
  pubsub_.Maintain();
  feed_.Maintain(now_ms);
  if (!draining()) LogWallClock();
  if (!cron_paused_) Housekeeping(now_ms);
}

// The periodic work that a single Redis server has as well. DEBUG PAUSE-CRON pauses it.
void Server::Housekeeping(int64_t now_ms) {
  stats_.Sample(clock_->MonotonicNs());
  if (now_ms - memory_noted_ms_ >= kMemoryMs) {
    memory_noted_ms_ = now_ms;
    NoteMemory(ReadAllocator().allocated);
  }
  tracking_.Maintain();
  if (draining() || dispatcher_.paused()) return;
  if (active_expire_) ExpireCycle();
  EvictCycle();
}

void Server::CountReplicas() {
  const int64_t wanted = min_replicas_.load();
  int64_t there = 0;
  if (wanted > 0) {
    const commands::ClusterState cluster =
        roster_.Describe(cluster_ != nullptr ? &cluster_->transport() : nullptr);
    for (const commands::ClusterNode& node : cluster.nodes) {
      there += node.node != cluster.own && !node.failed;
    }
    there += static_cast<int64_t>(feed_.started());
  }
  executor_->RefuseWrites(request::Executor::kFewReplicas, there < wanted);
}

// Clients in Sentinel mode subscribe on any node, so each one tells its own clients.
void Server::AnnounceLeader(const membership::LeaderChange& change) {
  const auto words = [](const membership::ClientAddress& a) {
    return " " + a.host + " " + std::to_string(a.port);
  };
  pubsub_.channels().Deliver(commands::SubscriptionKind::kChannel, "+switch-master",
                             options_.sentinel_master_name + words(change.from) + words(change.to));
  connection::PushQueue::Wake();
}

// The leader alone: others would choose other keys for the same bytes.
void Server::EvictCycle() {
  const raft::Node& node = engine_->node();
  if (!executor_->evictor().enabled() || !node.ReadAllowed() || node.storage_failed()) return;
  if (executor_->memory().Missing(executor_->max_memory(), 0) == 0) return;
  if (evict_task_.scheduled.exchange(true)) return;
  if (!channel_.TryPush(&evict_task_, Priority::kHigh, Affinity::kWorkerOnly)) {
    evict_task_.scheduled = false;  // the next round tries again
  }
}

void Server::EvictTask::Run() {
  request::Executor& executor = *server_->executor_;
  raft::Node& node = server_->engine_->node();
  const request::Evictor::Victims victims = executor.evictor().Choose(0);
  // The last one that is applied or has failed gives the bytes back.
  const std::shared_ptr<void> freeing(
      nullptr, [&executor, bytes = victims.bytes](void*) { executor.memory().Freed(bytes); });
  std::array<std::string_view, 3> storage;
  for (const request::Removal& removal : victims.keys) {
    const commands::Args args = removal.Args(&storage);
    request::InternalWrite::Propose(node, Priority::kHigh, removal.db, {args.begin(), args.end()},
                                    [&executor, freeing](const std::string& reply) {
                                      if (reply == ":1\r\n")
                                        executor.CountRemoved(/*evicted=*/true);
                                    });
  }
  scheduled.store(false);
  node.Kick(MayBlock::kYes);
}

// While nobody writes, no entry would carry that the leader's wall clock was set: absolute times went
// by the old one, and a restart would count time from it.
void Server::LogWallClock() {
  raft::Node& node = engine_->node();
  if (!node.ReadAllowed() || node.storage_failed() || !node.running_clock().WallClockWasSet())
    return;
  if (wall_clock_under_way_.exchange(true)) return;
  request::InternalWrite::Propose(node, Priority::kHigh, 0, {std::string(request::kExpireCommand)},
                                  [this](const std::string&) { wall_clock_under_way_ = false; });
  node.Kick(request::Executor::ThreadMayBlock());
}

// Opens the gate for clients once this node has its cluster's data, and closes it for good once the node
// was removed. Then clients that wait for the cluster are told at once: nobody would answer them.
void Server::WatchMembership() {
  if (cluster_ == nullptr) return;
  raft::Node& node = engine_->node();
  if (cluster_->removed()) {
    if (!client_gate_.removed()) {
      client_gate_.CloseAsRemoved(ClientAddresses(node.membership(), node.id()),
                                  clock_->MonotonicNs() / 1'000'000);
      dispatcher_.Unpause();
    }
    return node.RefuseClients();
  }
  if (!client_gate_.Has(request::ClientGate::kNoData) || node.GetStatus().membership.voters.empty())
    return;
  client_gate_.Open(request::ClientGate::kNoData);
  KIWI_LOG(kInfo, "received the cluster's data, accepting clients node={}", node.id());
}

// Keys whose time has come are deleted through the log, so that every node agrees.
void Server::ExpireCycle() {
  raft::Node& node = engine_->node();
  if (!node.ReadAllowed() || node.storage_failed()) return executor_->NoneExpiredLeft();
  keyspace::Keyspace& keyspace = engine_->keyspace();
  const int64_t now_ms = node.running_clock().WallMs();  // the entry's stamp decides
  std::vector<keyspace::Keyspace::ExpiredKey> expired;
  std::vector<std::string> abandoned;
  if (node.holds_bulk()) bulk_held_ms_ = now_ms;
  const bool pieces_may_come = now_ms - bulk_held_ms_ > keyspace::Uploads::kPatienceMs;
  bool none = true;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    if (expirations_under_way_.load() >= kMaxExpirationsUnderWay) {
      none = false;
      break;
    }
    expired.clear();
    {
      keyspace::StripeSet one;
      one.AddSlot(static_cast<uint16_t>(stripe * keyspace::kSlotsPerStripe));
      const keyspace::StripeLock lock(keyspace, one, keyspace::LockMode::kShared, MayBlock::kNo);
      if (!lock.held()) {  // the next round finds them
        none = false;
        continue;
      }
      keyspace.CollectExpired(stripe, now_ms, kExpirePerStripe, &expired);
      if (pieces_may_come) keyspace.uploads().FindAbandoned(stripe, now_ms, &abandoned);
      none = none && expired.empty();
    }
    std::unordered_map<int, std::vector<std::string>> by_db;
    size_t bytes = 0;
    for (auto& key : expired) {
      auto& args = by_db[key.db];
      if (args.empty()) args.emplace_back(request::kExpireCommand);
      bytes += key.key.size();
      args.push_back(std::move(key.key));
      if (bytes < kExpireBytes) continue;  // names may be long, and an entry holds only so much
      for (const auto& [db, full] : by_db) ProposeExpiry(db, full);
      by_db.clear();
      bytes = 0;
    }
    for (const auto& [db, args] : by_db) ProposeExpiry(db, args);
  }
  if (none) executor_->NoneExpiredLeft();
  for (const std::string& id : abandoned) request::Upload::Drop(node, id);
  node.Kick(request::Executor::ThreadMayBlock());  // one sync for all
}

void Server::ProposeExpiry(int db, const std::vector<std::string>& args) {
  expirations_under_way_.fetch_add(1);
  request::InternalWrite::Propose(
      engine_->node(), Priority::kLow, db, args, [this](const std::string& reply) {
        int64_t gone = 0;  // ":<n>", or an error
        if (reply.starts_with(':') &&
            ParseInt64(std::string_view(reply).substr(1, reply.size() - 3), &gone))
          expired_keys_.fetch_add(static_cast<uint64_t>(gone));
        expirations_under_way_.fetch_sub(1);
      });
}

void Server::OnSlowCall(const commands::Command& command, const request::SessionState& session,
                        commands::Args args, int64_t elapsed_ns) {
  const int64_t unix_s = clock_->WallMs() / 1000;
  if (latency_.Wants(elapsed_ns)) {
    latency_.Record(command.Is(commands::kFast) ? "fast-command" : "command", elapsed_ns, unix_s);
  }
  if (!slowlog_.Wants(elapsed_ns) || command.Is(commands::kSkipSlowlog)) return;
  const commands::ClientInfo client = session.Describe();
  slowlog_.Record(commands::RedactedArgs(command, args), elapsed_ns, unix_s, client.address,
                  client.name);
}

void Server::UpdateSlowThreshold(int64_t slowlog_us) {
  slowlog_.SetThresholdUs(slowlog_us);
  int64_t ns = slowlog_us < 0 ? std::numeric_limits<int64_t>::max() : slowlog_us * 1000;
  if (const int64_t ms = latency_.threshold_ms(); ms > 0) ns = std::min(ns, ms * 1'000'000);
  executor_->SetSlowThreshold(ns);
}

}  // namespace kiwi::server
