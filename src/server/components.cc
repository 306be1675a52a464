#include "server/components.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/memory_usage.h"
#include "engine/engine.h"
#include "engine/thread_state.h"
#include "request/peer_answers.h"
#include "server/derived_defaults.h"
#include "storage/fs/files.h"

namespace kiwi::server {

namespace {

net::LoopOptions Named(net::LoopOptions options, std::string name) {
  options.name = std::move(name);
  return options;
}

membership::Presentation PresentationOf(const ServerOptions& options) {
  using membership::Presentation;
  if (options.cluster_enabled) return Presentation::kCluster;
  const bool has_sentinel = options.sentinel.port != 0 || options.sentinel.tls_port != 0;
  const std::string& real_roles = options.member.real_roles;
  return real_roles == "yes" || (real_roles == "auto" && has_sentinel) ? Presentation::kRealRoles
                                                                       : Presentation::kOneServer;
}

// Returns the capacity for upkeep::PressureControl. A configured maxmemory is trusted to fit.
uint64_t CacheCapacity(const ServerOptions& options, const config::Config& config) {
  if (!options.cluster || !options.engine.cache_mode()) return 0;
  const uint64_t limit = memory::LimitBytes();
  if (limit == memory::PhysicalBytes()) return UINT64_MAX;
  return std::max(CacheMaxmemory(limit, storage::ScratchTakesMemory(options.engine.dir)),
                  static_cast<uint64_t>(config.GetNumber("maxmemory")));
}

std::unique_ptr<membership::Cluster> MakeCluster(const ServerOptions& options,
                                                 engine::Engine& engine, peers::PeerCalls* calls,
                                                 Clock* clock) {
  if (!options.cluster) return nullptr;
  membership::ClusterOptions cluster = *options.cluster;
  cluster.transport.tls = options.tls.get();
  cluster.remembered = engine.disk().remembered_membership();
  return std::make_unique<membership::Cluster>(cluster, &engine.node(), &engine.disk().log(),
                                               &engine.applier(), calls, clock);
}

request::Breaker::Log LogOfBreaker(raft::Node& node) {
  const raft::ProgressWatch& progress = node.progress();
  return {.has_leader =
              [&node, &progress](int64_t now_ns) {
                return node.driver().HearsLeader(now_ns) && !progress.WasPaused(now_ns / kNsPerMs);
              },
          .stalled = [&progress] { return progress.writes_stalled() || progress.behind_disk(); },
          .failed = [&node] { return node.storage_failed(); },
          .shed = [&node](scheduler::Priority highest) { node.proposer().Shed(highest); }};
}

}  // namespace

Components::Components(ServerOptions server_options, std::unique_ptr<engine::Engine> open_engine,
                       config::Config* config, Clock* node_clock, ProcessHooks process)
    : options(std::move(server_options)),
      clock(node_clock),
      hooks(std::move(process)),
      engine(std::move(open_engine)),
      peer_calls(engine->node().id(), /*acts_as_one=*/!options.cluster_enabled,
                 &engine->node().runtime()),
      cluster(MakeCluster(options, *engine, &peer_calls, clock)),
      backups(engine.get(), config, clock),
      audit(options.audit, clock),
      cluster_users(&users, config, options.users),
      cluster_config(engine.get(), cluster ? &cluster->settings() : nullptr, config, &users,
                     &cluster_users),
      stats(commands::CommandTable::Get().id_count()),
      stages(commands::CommandTable::Get().id_count()),
      registry(engine->node().id(), connection::ClientRegistry::RandomFirstId()),
      client_settings(options.debug_access),
      invalidations(&registry, &peer_calls, clock),
      pubsub(/*counts_all_nodes=*/!options.cluster_enabled, &peer_calls),
      monitors(clock),
      feed(&engine->keyspace(), &client_settings),
      channel(options.channel),
      workers(&channel, "kiwi-worker"),
      breaker(options.breaker, LogOfBreaker(engine->node())),
      loop_driver(engine.get(), &dispatcher, &backpressure, &breaker, &pubsub, clock),
      loops(Named(options.acceptor.loop, "kiwi-net"),
            [this](net::Loop& loop) { loop_driver.SetUp(loop); }),
      dispatcher(&channel, &breaker, &backpressure, &loops),
      blocked(&engine->keyspace(), &engine->node().runtime(), &dispatcher),
      tracking(&invalidations, &blocked),
      keyspace_events(&engine->keyspace(), &pubsub, &feed, &tracking),
      pressure(memory::Pressure::ContainerSampler(), clock),
      path({.keyspace = &engine->keyspace(),
            .node = &engine->node(),
            .clock = clock,
            .server = &view,
            .users = &users,
            .audit = &audit,
            .clients = &registry,
            .peers = &peer_calls,
            .pubsub = &pubsub,
            .monitors = &monitors,
            .events = &keyspace_events,
            .gate = &client_gate,
            .breaker = &breaker,
            .dispatcher = &dispatcher,
            .blocked = &blocked,
            .backpressure = &backpressure,
            .pressure = &pressure,
            .stats = &stats,
            .cluster_enabled = options.cluster_enabled,
            .on_slow = [this](const auto&... call) { monitoring.slow_calls.Record(call...); },
            .near_memory_limit = [this] { reclaimer.Wake(); },
            .settings_write_of = membership::SettingsWriteOf}),
      batch_applier({engine->applier(), engine->keyspace(), engine->node().runtime(), pubsub,
                     request::BatchRunner(&path), blocked, path.blocking, path.memory, path.reads,
                     path.scripts, path.transactions, path.recorder, path.shares, client_gate}),
      sentinel(options.sentinel.port, options.sentinel.tls_port, options.sentinel.password, &audit,
               [this] { return membership.roster.Describe(); }),
      acceptor(&registry, &backups.fetches, &sentinel, options.tls.get(), clock,
               {.path = &path,
                .settings = &client_settings,
                .users = &users,
                .audit = &audit,
                .users_are_current = [this] { return path.authorizer.UsersAreCurrent(); },
                .pubsub = &pubsub,
                .monitors = &monitors,
                .tracking = &tracking,
                .feed = &feed,
                .loops = &loops,
                .stats = &stats,
                .stages = &stages,
                .accounts = &path.accounts}),
      autoscaler(options.autoscaler, {.loops = &loops,
                                      .workers = &workers,
                                      .channel = &channel,
                                      .stats = &stats,
                                      .backpressure = &backpressure,
                                      .dispatcher = &dispatcher,
                                      .node = &engine->node(),
                                      .clock = clock}),
      data_files(&engine->node(), &engine->snapshots()),
      membership(
          {.local = local_node(),
           .path = &path,
           .clients = &registry,
           .channel = &channel,
           .audit = &audit,
           .sentinel = &sentinel,
           .feed = &feed,
           .self = options.engine.self,
           .peers = options.peers,
           .client_address = options.client_address,
           .presentation = PresentationOf(options),
           .sentinel_name = options.sentinel.master_name,
           .request_restart = hooks.request_restart,
           .check_conditions = [this](health::ConditionList& out) { conditions.Check(out); }}),
      recovery_job(local_node(), &membership.identity,
                   [this] { return backups.archive.state().archive.location; }),
      span_exporter(options.tracing, &Spans()),
      monitoring(options.metrics,
                 {.local = local_node(),
                  .health = &membership.health,
                  .tls = options.tls.get(),
                  .stats = &stats,
                  .backpressure = &backpressure,
                  .clients = &registry,
                  .users = &users,
                  .accounts = &path.accounts,
                  .audit = &audit,
                  .channel = &channel,
                  .loops = &loops,
                  .workers = &workers},
                 &path.recorder, &peer_calls, datadir::PlaceOf(options.engine).log_path,
                 [this](metrics::Report& out) { AddStats(out); }),
      apply_dispatcher(&engine->node(), &loops, &loop_driver.first_channel(), &channel),
      search(&engine->keyspace(), &path.access, &path.admission, &peer_calls,
             &engine->node().runtime(), engine->disk().path()),
      fault_calls(hooks.faults, &peer_calls, &engine->node(), &users),
      debug(local_node()),
      reclaimer(engine.get(), &path.reads, &path.memory.evictor(), &channel,
                [this] {
                  return dispatcher.draining() || dispatcher.paused() || cron.housekeeping_paused();
                }),
      event_trimmer(engine.get(), &channel),
      access_reporter(&engine->keyspace(), &path.reads, &path.memory.evictor(), &peer_calls),
      defragmenter(engine.get(), &channel, clock),
      pressure_control(&pressure, engine.get(), &path.memory, &defragmenter, &peer_calls,
                       CacheCapacity(options, *config)),
      tier_control(engine.get(), &pressure),
      client_evictor(&registry, &client_settings, &path.memory, &stats),
      cron(this) {
  if (cluster) {
    cluster->router().SetSnapshotGate(
        [this](raft::NodeId peer) { return pressure_control.OldestFittingIndex(peer); });
  }
  view = {.clock = clock,
          .cluster_enabled = options.cluster_enabled,
          .config = config,
          .tls = options.tls.get(),
          .users = &users,
          .configured_users = &cluster_users,
          .audit = &audit,
          .clients = &registry,
          .peers = &peer_calls,
          .invalidations = &invalidations,
          .data_files = &data_files,
          .feed = &feed,
          .path = &path,
          .membership = &membership,
          .backups = &backups,
          .search = &search,
          .faults = hooks.faults,
          .components = this,
          .counters = &stats,
          .statistics = &monitoring.registry,
          .history = &monitoring.metrics.history(),
          .monitoring = &monitoring,
          .keyspace = &path.access,
          .pubsub = &pubsub,
          .describe_cluster = [this] { return membership.roster.Describe(); },
          .is_loading =
              [this] {
                return client_gate.loading() ||
                       !(client_gate.open() || client_gate.needs_operator());
              },
          .feature_level = [this] { return engine->node().feature_level(); },
          .before_deferred_reply = [this] { debug.BeforeDeferredReply(); }};
  request::ServePeers(view);
  pubsub.SetFeed(&feed);
  pubsub.channels().FollowSlots(&engine->keyspace().slots());
  engine->keyspace().slots().Subscribe([this](const keyspace::SlotStates::Table& before) {
    keyspace_events.OnSlotsChanged(before);
  });
  engine->keyspace().slots().Subscribe([this](const keyspace::SlotStates::Table& before) {
    for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
      if (IsHidden(before[slot]) != engine->keyspace().slots().hides(slot))
        stats.slots().Reset(slot);
    }
  });
  engine->keyspace().SetBetweenHolds([this] { engine::RunMoreUrgent(channel); });
  engine->keyspace().slots().Subscribe([this](const keyspace::SlotStates::Table& before) {
    path.blocked.OnSlotsChanged(before, engine->keyspace().slots());
  });
  engine->applier().Connect(&batch_applier, [this](raft::RecordPosition position,
                                                   std::string_view name, std::string_view bytes) {
    audit.AddPoisonSkip(position.ToString(), name);
    engine->disk().SavePoisonRecord(bytes);
  });
}

membership::LocalNode Components::local_node() {
  return {.engine = engine.get(),
          .cluster = cluster.get(),
          .gate = &client_gate,
          .clock = clock,
          .configured_users = &cluster_users};
}

}  // namespace kiwi::server
