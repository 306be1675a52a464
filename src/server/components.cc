#include "server/components.h"

#include <string>
#include <utility>

#include "request/execute/internal_write.h"
#include "request/execute/upload.h"
#include "request/execute/urgent.h"
#include "server/settings/cluster_settings.h"

namespace kiwi::server {

namespace {

net::LoopOptions Named(net::LoopOptions options, std::string name) {
  options.name = std::move(name);
  return options;
}

std::unique_ptr<membership::Cluster> MakeCluster(const ServerOptions& options,
                                                 request::Engine& engine,
                                                 membership::HealthCheck* health,
                                                 pubsub::Pubsub* pubsub, Clock* clock) {
  if (!options.cluster) return nullptr;
  membership::ClusterOptions cluster = *options.cluster;
  cluster.transport.tls = options.tls.get();
  cluster.remembered = engine.remembered_membership();
  return std::make_unique<membership::Cluster>(cluster, &engine.node(), &engine.log(),
                                               &engine.applier(), health, pubsub, clock);
}

}  // namespace

Components::Components(ServerOptions server_options, std::unique_ptr<request::Engine> open_engine,
                       Clock* node_clock, commands::ServerView* view)
    : options(std::move(server_options)),
      clock(node_clock),
      server_view(view),
      engine(std::move(open_engine)),
      cluster(MakeCluster(options, *engine, &health, &pubsub, clock)),
      backup_fetches(engine.get(), clock),
      archive(engine.get(), clock),
      roster(&engine->node(), options.client_address, options.cluster_enabled, clock),
      settings(engine.get(), options.settings),
      audit(options.audit, clock),
      cluster_users(engine.get(), &users),
      redirect(&engine->node(), &engine->keyspace().slots()),
      stats(commands::CommandTable::Get().id_count()),
      stages(commands::CommandTable::Get().id_count()),
      stall_watch(&engine->node(), &latency, request::PlaceOf(options.engine).log_path,
                  options.cluster.has_value()),
      channel(options.channel),
      workers(&channel, "kiwi-worker"),
      recorder(&stats, &monitors, &users.log(), &audit, clock,
               [this](const auto&... call) { slow_calls.Record(call...); }),
      memory(
          &engine->keyspace(), &engine->node(), &stats,
          [this](int db, const auto& args, request::Evictor::OnReply done) {
            request::InternalWrite::Propose(engine->node(), runtime::Priority::kHigh, db, args,
                                            std::move(done));
          },
          [this] { reclaimer.Wake(); }),
      authorizer(&engine->node(), &engine->keyspace(), &users, &client_gate, &recorder),
      admission(&engine->node(), &authorizer, &client_gate, &engine->keyspace().slots(),
                options.cluster_enabled ? &redirect : nullptr, &breaker, &memory, &recorder),
      reads(&engine->keyspace(), &engine->node(), view, &dispatcher, &keyspace_events, &recorder),
      writes(&admission, &memory, &reads, &recorder),
      scripts(&engine->keyspace(), &pubsub, &admission, &memory, &reads, &recorder),
      once(&admission, &memory, &scripts, &recorder),
      transactions(&engine->keyspace(), &engine->node(), &admission, &memory, &reads, &scripts,
                   &recorder, SettingsWriteOf),
      blocking(&engine->keyspace(), &blocked_clients, &replica_waits, &dispatcher, &reads,
               &recorder, &engine->node().running_clock()),
      runner({.node = &engine->node(),
              .server = view,
              .dispatcher = &dispatcher,
              .gate = &client_gate,
              .admission = &admission,
              .authorizer = &authorizer,
              .memory = &memory,
              .recorder = &recorder,
              .reads = &reads,
              .writes = &writes,
              .scripts = &scripts,
              .once = &once,
              .transactions = &transactions,
              .blocking = &blocking,
              .slot_waits = &slot_waits,
              .upload =
                  [this](request::Batch& batch) {
                    request::Upload::Begin(engine->node(), memory.budget(), dispatcher, batch);
                  },
              .drop_uploads =
                  [this](const request::LargeArgs& args) {
                    request::Upload::DropAll(engine->node(), args);
                  }}),
      slow_calls(&recorder, &command_logs, &latency, clock),
      replica_waits(&engine->node(), clock, [this](request::Batch& b) { dispatcher.Resume(b); }),
      slot_waits(&engine->keyspace().slots(), clock,
                 [this](request::Batch& b) { dispatcher.Resume(b); }),
      blocked_clients(clock, [this](request::Batch& b) { dispatcher.Resume(b); }),
      pubsub(/*counts_all_nodes=*/!options.cluster_enabled, clock,
             [this] { return engine->node().applied_index(); }),
      tracking(&registry, &blocked_clients),
      feed(&engine->keyspace(), &client_settings),
      keyspace_events(&engine->keyspace(), &pubsub, &feed, &tracking),
      monitors(clock),
      breaker(options.breaker),
      dispatcher(&channel, &breaker, &loops),
      client_settings(options.debug_access),
      sentinel(options.ports[PortKind::kSentinel], options.ports[PortKind::kSentinelTls],
               options.sentinel_password, &audit, [view] { return view->cluster->Describe(); }),
      acceptor(&registry, &backup_fetches, &sentinel, options.tls.get(), clock,
               {.runner = &runner,
                .dispatcher = &dispatcher,
                .settings = &client_settings,
                .users = &users,
                .audit = &audit,
                .users_are_current = [this] { return authorizer.UsersAreCurrent(); },
                .keyspace = &engine->keyspace(),
                .blocked = &blocked_clients,
                .pubsub = &pubsub,
                .monitors = &monitors,
                .tracking = &tracking,
                .feed = &feed,
                .gate = &client_gate,
                .breaker = &breaker,
                .backpressure = &backpressure,
                .loops = &loops,
                .stats = &stats,
                .stages = &stages}),
      loop_driver(engine.get(), &channel, &backpressure, &breaker, &pubsub, clock),
      loops(Named(options.loop, "kiwi-net"), [this](net::Loop& loop) { loop_driver.SetUp(loop); }),
      autoscaler(options.autoscaler),
      data_files(&engine->node(), &engine->snapshots()),
      health(local_node()),
      identity(local_node(), options.engine.self, options.peers, &audit),
      span_exporter(options.tracing, &Spans()),
      metrics(options.metrics, this, clock),
      apply_dispatcher(&engine->node(), &dispatcher, &loops, &channel),
      cluster_watch(&roster, &dispatcher, &admission, &pubsub, &sentinel, &feed, &identity,
                    local_node(), options.sentinel_master_name),
      isolation_watch(&engine->node(), &registry, &breaker, clock),
      divergence_watch(local_node(), &admission, &registry, &channel),
      key_watch(engine.get()),
      reclaimer(engine.get(), &reads, &memory.evictor(), &channel,
                [this] {
                  return dispatcher.draining() || dispatcher.paused() || cron.housekeeping_paused();
                }),
      defragmenter(engine.get(), &channel, clock),
      client_evictor(&registry, &client_settings, &memory, &stats),
      cron(engine.get(), &reads, &memory, &dispatcher, clock, &channel,
           {.stall_watch = &stall_watch,
            .cluster_watch = &cluster_watch,
            .isolation_watch = &isolation_watch,
            .divergence_watch = &divergence_watch,
            .settings = &settings,
            .cluster_users = &cluster_users,
            .backup_fetches = &backup_fetches,
            .pubsub = &pubsub,
            .feed = &feed,
            .stats = &stats,
            .memory_peak = &memory_peak,
            .tracking = &tracking,
            .client_evictor = &client_evictor,
            .admission = &admission,
            .blocked = &blocked_clients,
            .slot_waits = &slot_waits,
            .reclaimer = &reclaimer,
            .defragmenter = &defragmenter}) {
  if (cluster) pubsub.SetWire(&cluster->router());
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
  engine->keyspace().SetBetweenHolds([this] { request::RunMoreUrgent(channel); });
  engine->keyspace().slots().Subscribe([this](const keyspace::SlotStates::Table& before) {
    blocked_clients.OnSlotsChanged(before, engine->keyspace().slots());
  });
  engine->applier().Connect({.runner = &runner,
                             .reads = &reads,
                             .scripts = &scripts,
                             .transactions = &transactions,
                             .blocking = &blocking,
                             .blocked = &blocked_clients,
                             .memory = &memory,
                             .recorder = &recorder,
                             .pubsub = &pubsub,
                             .on_void = [this](raft::RecordPosition position, std::string_view name,
                                               std::string_view bytes) {
                               audit.AddVoid(position.ToString(), name);
                               engine->KeepVoided(bytes);
                             }});
}

membership::LocalNode Components::local_node() {
  return {.engine = engine.get(),
          .cluster = cluster.get(),
          .gate = &client_gate,
          .dispatcher = &dispatcher,
          .clock = clock};
}

}  // namespace kiwi::server
