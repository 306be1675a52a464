#include "cluster/shards/sharding.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <optional>
#include <string>
#include <thread>
#include <tuple>

#include "base/memory_usage.h"
#include "cluster/shards/core/report.h"
#include "cluster/shards/log/shard_state.h"
#include "cluster/shards/plan/snapshot.h"
#include "commands/shared_state.h"
#include "config/config.h"
#include "datadir/options.h"
#include "engine/engine.h"
#include "request/request_path.h"
#include "storage/fs/filesystem.h"

namespace kiwi::shards {
namespace {

std::string MachineName(const config::Config& config) {
  if (std::string host = config.Read(ShardRows).host; !host.empty()) return host;
  std::array<char, 256> name{};
  (void)gethostname(name.data(), name.size() - 1);
  return name.data();
}

uint64_t MachineLoadPercent() {
  double load = 0;
  if (getloadavg(&load, 1) != 1) return 0;
  return static_cast<uint64_t>(100 * load / std::max(1U, std::thread::hardware_concurrency()));
}

Space MachineMemory() {
  const uint64_t physical = memory::PhysicalBytes();
  const Space machine{physical, memory::AvailableBytes().value_or(physical)};
  const std::optional<uint64_t> limit = memory::CgroupLimitBytes();
  if (!limit) return machine;
  const Space group{*limit, *limit - std::min(*limit, memory::ResidentBytes())};
  return group.free_bytes < machine.free_bytes ? group : machine;
}

Space FullestDisk(const config::Config& config) {
  Space fullest;
  if (config.Read(datadir::DataDirRows).cache_mode()) return fullest;
  for (const std::string& folder : {config.GetText("dir"), config.GetText("raft.log-dir")}) {
    const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
    if (!disk.ok() || (fullest.total_bytes != 0 && fullest.free_bytes <= disk->free_bytes))
      continue;
    fullest = {disk->total_bytes, disk->free_bytes};
  }
  return fullest;
}

// Measures this machine: its host name, zone, load, memory and disk space. Of several disks,
// reports the one with the least free space.
Vitals MeasureMachine(const config::Config& config) {
  return {.host = MachineName(config),
          .zone = config.GetText("availability-zone"),
          .load_percent = MachineLoadPercent(),
          .memory = MachineMemory(),
          .disk = FullestDisk(config)};
}

}  // namespace

Sharding::Sharding(const membership::LocalNode& node, commands::ServerView* server)
    : node_(node),
      identity_(server->membership->identity),
      store_(&node.engine->keyspace().metadata(), &node.node()),
      self_(&store_, &node.node(), [this] { return node_.gate->fenced(); }),
      bus_(&node.cluster->transport().calls(), &self_, [this] { return local().CheckServes(); }),
      router_(&self_, &bus_, node.clock),
      directory_(local(), &server->membership->roster),
      publish_sender_(local(), &server->path->pubsub),
      publish_receiver_(local(), &server->path->pubsub),
      migrator_(local()),
      step_server_(local(), &server->path->memory.budget(),
                   [server](uint64_t bytes) {
                     return server->path->memory.evictor().EvictFor(bytes).bytes != 0;
                   }),
      distributor_(local()),
      change_forwarder_(local()),
      health_cache_(local()),
      agent_(local(), {.membership = &server->membership->admin,
                       .migration = &migrator_,
                       .measure_machine = [server] { return MeasureMachine(*server->config); },
                       .view = [this] { return identity_.View(); }}),
      balancer_(local(), {.reports = [this] { return directory_.reporter().Reports(); },
                          .policy = [server] { return server->config->Read(ShardRows).policy; }}),
      check_in_(
          local(),
          {.fence =
               [this](const identity::Fence& fence) {
                 (void)identity_.nodes().Ask(identity::AddressOf(identity_.self()),
                                             identity::kFence, fence);
               },
           .on_condition =
               [this](const identity::Condition& condition) {
                 serving_ = condition.state == identity::State::kServing;
                 node_.gate->Set(engine::ClientGate::kShard, condition);
               },
           // Ignore errors: the next call of on_sharded retries the threads that failed to start.
           .on_sharded = [this] { (void)StartServices(); }}) {
  directory_.reporter().SetVitals([this] { return agent_.vitals(); });
  // If this node has lost its log, report the slots and ACL users that survive on its disk, because
  // a recovery needs them.
  const keyspace::Metadata& surviving = node.engine->disk().surviving_metadata();
  identity_.SetShardView([this, state = commands::LoadShardState(surviving),
                          version = commands::SharedVersion(surviving)](bool intact) {
    ShardView own = check_in_.View();
    if (!intact) std::tie(own.state, own.users_version) = std::tie(state, version);
    return Encode(own);
  });
  identity_.ServeAudited(identity::kWaive, "waive", [this] { return check_in_.Waive(); });
  identity_.ServeAudited(kReadShared, "read-users", [this] { return local().ReadShared(); });
  bus_.WatchStrangers([this](ShardId id) { identity_.NoteCalledAs(id); });
  identity_.SetIntroductionHandler([this](auto nodes) { router_.NoteWhereabouts(nodes); });
  server->sharding = this;
  server->shared = &change_forwarder_;
  server->path->redirect.SetOwnerLookup(
      [this](uint16_t slot, bool tls) { return OwnerAddress(slot, tls); });
}

Status Sharding::Start() {
  // Even an uninitialized node runs the agent, because it may serve as a spare.
  KIWI_RETURN_IF_ERROR(agent_.Start());
  KIWI_RETURN_IF_ERROR(directory_.Start());
  if (sharded()) KIWI_RETURN_IF_ERROR(StartServices());
  return check_in_.Start(identity_.View().peers.bootstrap);
}

Status Sharding::StartServices() {
  KIWI_RETURN_IF_ERROR(balancer_.Start());
  KIWI_RETURN_IF_ERROR(directory_.reporter().Start());
  KIWI_RETURN_IF_ERROR(publish_sender_.Start());
  KIWI_RETURN_IF_ERROR(migrator_.Start());
  KIWI_RETURN_IF_ERROR(step_server_.Start());
  KIWI_RETURN_IF_ERROR(distributor_.Start());
  return {};
}

bool Sharding::MissesShard() {
  if (!node_.node().is_leader()) return false;
  const KnownShards known = directory_.Describe();
  bool missing = false;
  for (const ShardSummary& summary : known.summaries) {
    if (summary.ok && summary.id < known.state->id) return false;
    missing = missing || (!summary.ok && summary.id != known.state->id);
  }
  return missing;
}

ShardFigures Sharding::ReadFigures() {
  return {.known = directory_.Describe(),
          .migrations = migrator_.stats(),
          .actions = balancer_.action_counts(),
          .shared_version = store_.users_version(),
          .first_shard_silence_ms = directory_.reporter().FirstShardSilenceMs(),
          .score = agent_.score()};
}

std::string Sharding::OwnerAddress(uint16_t slot, bool tls) const {
  // If the directory names this shard as the slot's owner, return no address, because the redirect
  // would send the client in a circle.
  const std::shared_ptr<const ShardState> state = store_.state();
  if (state->directory.slots.At(slot).owner == state->id) return {};
  const std::optional<NodeInfo> owner = router_.OwnerOf(slot);
  const int port = owner ? owner->ClientPort(tls) : 0;
  return port == 0 ? std::string() : owner->client_host + ":" + std::to_string(port);
}

bool Sharding::LeadsWithoutArchiver() const {
  return self_.leader() == self_.id() && node_.node().persister().archived() == 0;
}

LocalShard Sharding::local() {
  return {.node = &node_.engine->node(),
          .keyspace = &node_.engine->keyspace(),
          .clock = node_.clock,
          .store = &store_,
          .bus = &bus_,
          .router = &router_,
          .self = &self_,
          .nodes = &identity_.nodes(),
          .serving = &serving_};
}

config::Rows ShardRows(ShardOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("shard.host", &o.host, "", kMutable,
           "Name of the machine that this node runs on; empty: its host name. The balancer spreads "
           "replicas and leaders over machines, and replicas over each node's availability-zone."),
      Int("shard.replace-after-ms", &o.policy.dead_ms, kFromField, 1000, 2592000000, kMutable,
          "Milliseconds for which a member must be dead before the balancer replaces it with a "
          "spare. Only the value on the first shard's leader counts."),
      Int("shard.ill-after-ms", &o.policy.ill_ms, kFromField, 100, 86400000, kMutable | kTestOnly,
          "Milliseconds for which a leader's health score must be below 50 before the balancer "
          "moves its leadership. Only the value on the first shard's leader counts."),
      Int("shard.rest-ms", &o.policy.rest_ms, kFromField, 100, 86400000, kMutable | kTestOnly,
          "Milliseconds for which the balancer leaves a shard alone after an action. Each failure "
          "doubles it, up to 64 times. Only the value on the first shard's leader counts."),
      Bytes("shard.migration-bytes", &o.policy.migration_bytes, kFromField, 64 * kKiB, kUnbounded,
            kMutable | kTestOnly,
            "Maximum size of a migration that the balancer plans, unless it has only one slot. "
            "Only the value on the first shard's leader counts."),
  };
}

// --- statistics ---

namespace {

constexpr std::pair<Phase, std::string_view> kRunningPhases[] = {
    {Phase::kQueued, "queued"}, {Phase::kCopying, "copying"},     {Phase::kFrozen, "frozen"},
    {Phase::kReady, "ready"},   {Phase::kCommitted, "committed"}, {Phase::kAborting, "aborting"},
};

// Returns the summary of this node's shard, or an empty one if the shard was removed.
ShardSummary OwnSummary(const KnownShards& known) {
  const auto own = std::ranges::find(known.summaries, known.state->id, &ShardSummary::id);
  return own == known.summaries.end() ? ShardSummary() : *own;
}

std::vector<const Migration*> MigrationsIn(const ShardState& state, Phase phase) {
  std::vector<const Migration*> found;
  for (const auto* list : {&state.exports, &state.imports}) {
    for (const Migration& migration : *list) {
      if (migration.phase == phase) found.push_back(&migration);
    }
  }
  return found;
}

void AddMigrationStats(const ShardFigures& figures, const metrics::Rows& rows) {
  size_t running = 0;
  for (const auto& [phase, name] : kRunningPhases) {
    const size_t count = MigrationsIn(*figures.known.state, phase).size();
    running += count;
    rows.With("phase", name)
        .Gauge({"kiwi_shard_migrations_running",
                "Migrations from or to the shard that are queued, copying, frozen, ready, "
                "committed or aborting."},
               count);
  }
  rows.Field("migrations_running", running);
  const MigrationStats& totals = figures.migrations;
  constexpr metrics::Metric kEnded = {
      "kiwi_shard_migrations_total",
      "Migrations that this node has committed or aborted as the source's leader."};
  rows.With("result", "committed").Counter("migrations_committed", kEnded, totals.committed);
  rows.With("result", "aborted").Counter("migrations_aborted", kEnded, totals.aborted);
  rows.Counter("migration_keys",
               {"kiwi_shard_migration_keys_total",
                "Keys that this node has sent to other shards, including repeats."},
               totals.keys_sent);
  rows.Counter("migration_bytes",
               {"kiwi_shard_migration_bytes_total",
                "Bytes of keys and values that this node has sent to other shards."},
               totals.bytes_sent);
  rows.Gauge("migration_wait_us",
             {"kiwi_shard_migration_wait_seconds",
              "Time for which this node's last migration held the commands for its slots.",
              metrics::kFromUs},
             totals.last_wait_us);
}

void AddOwnShardStats(const ShardFigures& figures, const metrics::Rows& unlabelled) {
  const KnownShards& known = figures.known;
  const ShardState& state = *known.state;
  const ShardSummary own = OwnSummary(known);
  const metrics::Rows rows = unlabelled.With("sharded_cluster", std::to_string(known.cluster_id))
                                 .With("shard", state.id, "shard_");
  rows.Field("id", state.id);
  rows.Gauge(
      {"kiwi_shard_info", "Always 1; the labels name the sharded cluster and this node's shard."},
      1);
  rows.Gauge("slots", {"kiwi_shard_slots", "Slots that the shard owns."}, state.owned.size());
  rows.Gauge("garbage_slots",
             {"kiwi_shard_garbage_slots",
              "Slots that the shard does not own, and whose keys it is deleting."},
             state.garbage.size());
  rows.Gauge({"kiwi_shard_keys", "Keys of the shard, as its leader last reported them."}, own.keys);
  rows.Gauge(
      {"kiwi_shard_bytes", "Memory of the shard's keyspace, as its leader last reported it."},
      own.bytes);
  rows.Gauge("health_score",
             {"kiwi_shard_health_score",
              "Health of this node, from 0 to 100; SHARD HEALTH gives the reason."},
             figures.score);
  rows.Gauge("known_shards",
             {"kiwi_shard_known_shards", "Shards in this node's copy of the directory."},
             known.summaries.size());
  rows.Gauge("failed_shards",
             {"kiwi_shard_failed_shards",
              "Shards whose leader this node has not heard from for several seconds."},
             std::ranges::count(known.summaries, false, &ShardSummary::ok));
  rows.Gauge("directory_version",
             {"kiwi_shard_directory_version", "Version of this node's copy of the directory."},
             state.directory.version);
  rows.Gauge("directory_silence_ms",
             {"kiwi_shard_directory_silence_seconds",
              "Time since the leader of shard 1 last answered this node.", metrics::kFromMs},
             figures.first_shard_silence_ms);
  rows.Gauge("shared_version",
             {"kiwi_shard_shared_version",
              "Version of the users, functions and settings on this node; shard 1 has the newest."},
             figures.shared_version);
  AddMigrationStats(figures, rows);
  rows.Gauge("balancer_enabled",
             {"kiwi_shard_balancer_enabled", "1 while the balancer carries out its plans."},
             state.directory.balancing);
  rows.Counters({"kiwi_shard_balancer_actions_total",
                 "Actions of the balancer that succeeded or failed while this node led shard 1."},
                [&](metrics::Samples& samples) {
                  for (const ActionCount& count : figures.actions) {
                    samples.Add({{"action", count.action}, {"result", "succeeded"}},
                                count.succeeded);
                    samples.Add({{"action", count.action}, {"result", "failed"}}, count.failed);
                  }
                });
}

void AddShardOverview(const ShardInfo& info, const ShardSummary& summary, const SlotSet& slots,
                      const metrics::Rows& rows) {
  const std::string_view state = !summary.ok ? "failed" : info.draining ? "draining" : "ok";
  rows.With("state", state)
      .With("ranges", slots.ToString())
      .Gauge({"kiwi_overview_slots", "Slots of each shard."}, slots.size());
  rows.Gauge({"kiwi_overview_keys", "Keys of each shard."}, summary.keys);
  rows.Gauge({"kiwi_overview_bytes", "Memory of each shard's keyspace."}, summary.bytes);
  rows.Gauge({"kiwi_overview_migrating", "1 while a shard takes part in a migration."},
             summary.migrating);
  rows.Gauges({"kiwi_overview_node", "Always 1 for each node."}, [&](metrics::Samples& samples) {
    for (const NodeInfo& member : info.nodes) {
      std::string_view role = member.voter ? "voter" : "learner";
      if (summary.ok && summary.leader == member.id) role = "leader";
      if (std::ranges::count(summary.failed, member.id) != 0) role = "failed";
      samples.Add({{"node", std::to_string(member.id)},
                   {"role", role},
                   {"address", member.address.ToString()}},
                  1);
    }
  });
}

// Describes all shards and their nodes, for the status page. These samples are not exported to
// Prometheus, because the cluster-wide sample count would grow with the square of the number of
// nodes.
void AddOverview(const KnownShards& known, const std::vector<NodeHealth>& healths,
                 const metrics::Rows& rows) {
  AddShardOverview({}, {}, {}, rows.If(false));  // Declares the metric families.
  const Directory& directory = known.state->directory;
  for (size_t i = 0; i < directory.shards.size(); ++i) {
    const ShardInfo& info = directory.shards[i];
    AddShardOverview(info, known.summaries[i], directory.slots.SlotsOf(info.id),
                     rows.With("shard", info.id));
  }
  rows.Gauges({"kiwi_overview_migration_slots",
               "Slots of each running migration from or to this node's shard."},
              [&](metrics::Samples& samples) {
                for (const auto& [phase, name] : kRunningPhases) {
                  for (const Migration* migration : MigrationsIn(*known.state, phase)) {
                    samples.Add({{"source", std::to_string(migration->source)},
                                 {"number", std::to_string(migration->number)},
                                 {"target", std::to_string(migration->target)},
                                 {"phase", name}},
                                migration->slots.size());
                  }
                }
              });
  rows.Gauges(
      {"kiwi_overview_health_score", "Health of each node, while the leader of shard 1 answers."},
      [&](metrics::Samples& samples) {
        for (const NodeHealth& health : healths) {
          samples.Add({{"shard", std::to_string(health.shard)},
                       {"node", std::to_string(health.node)},
                       {"reason", health.reason}},
                      health.score);
        }
      });
}

}  // namespace

void CheckShardConditions(Sharding* sharding, health::ConditionList& out) {
  // The node still serves its own slots, so it must stay in the load balancer.
  static constexpr health::Kind kShardDown = {
      "shard-down", health::Severity::kDegraded, health::kNoEffect,
      "start the members of that shard, or repair the network between the shards"};
  static constexpr health::Kind kMigrationStuck = {
      "migration-stuck", health::Severity::kDegraded, health::kNoEffect,
      "make sure that both shards have leaders, and that these reach each other"};
  static constexpr health::Kind kShardNotArchived = {
      "shard-not-archived", health::Severity::kDegraded, health::kNoEffect,
      "run kiwi-ctl archive for the whole cluster, or RAFT.ARCHIVE FORGET on a node of the "
      "other shards"};
  std::vector<std::string> down;
  std::string unarchived;
  std::string stuck;
  if (sharding != nullptr && sharding->sharded()) {
    const KnownShards known = sharding->directory().Describe();
    for (const ShardSummary& summary : known.summaries) {
      if (!summary.ok && summary.id != known.state->id)
        down.push_back(
            fmt::format("shard {} has no leader, or is cut off from this node", summary.id));
      if (summary.archived && summary.id != known.state->id && sharding->LeadsWithoutArchiver())
        unarchived = fmt::format("shard {} is archived, but no archiver follows shard {}",
                                 summary.id, known.state->id);
    }
    for (const Phase phase : {Phase::kReady, Phase::kCommitted}) {
      for (const Migration* migration : MigrationsIn(*known.state, phase)) {
        stuck = fmt::format("the slots that shard {} hands over to shard {} are not served",
                            migration->source, migration->target);
      }
    }
  }
  // A node that has just started has not heard from the other shards yet.
  out.Check(kShardDown, fmt::format("{}", fmt::join(down, "; ")), {.after_ms = 3000});
  out.Check(kMigrationStuck, std::move(stuck), {.after_ms = 10'000});
  // A running archiver finds a new or recovered shard within a few seconds.
  out.Check(kShardNotArchived, std::move(unarchived), {.after_ms = 5000});
}

void AddShardStats(Sharding* sharding, metrics::Report& out) {
  const bool sharded = sharding != nullptr && sharding->sharded();
  const metrics::Rows rows =
      metrics::Rows(out, metrics::kInfoRaft | metrics::kPageShard).If(sharded);
  const metrics::Rows overview(out, metrics::kPageOverview);
  // A node without shards still declares the metric families, but reports no INFO fields and no
  // samples.
  if (!overview && !(sharded ? static_cast<bool>(rows) : rows.in_metrics())) return;
  ShardFigures figures = sharded ? sharding->ReadFigures() : ShardFigures();
  if (!sharded) figures.known.state = std::make_shared<ShardState>();
  AddOwnShardStats(figures, rows);
  if (overview)
    AddOverview(figures.known, sharded ? sharding->RecentHealth() : std::vector<NodeHealth>(),
                overview);
}

}  // namespace kiwi::shards
