#include "server/sharding.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <optional>
#include <string>
#include <system_error>
#include <thread>
#include <tuple>

#include "commands/cluster/shard_state.h"
#include "commands/cluster/shared_state.h"
#include "config/config.h"
#include "server/components.h"
#include "server/stats/system_memory.h"
#include "shard/core/report.h"
#include "shard/plan/snapshot.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

std::string MachineName(const config::Config& config) {
  if (std::string host = config.Get<"shard.host">(); !host.empty()) return host;
  std::array<char, 256> name{};
  (void)gethostname(name.data(), name.size() - 1);
  return name.data();
}

uint64_t MachineLoadPercent() {
  double load = 0;
  if (getloadavg(&load, 1) != 1) return 0;
  return static_cast<uint64_t>(100 * load / std::max(1U, std::thread::hardware_concurrency()));
}

shard::Space MachineMemory() {
  const uint64_t physical = PhysicalBytes();
  const shard::Space machine{physical, AvailableBytes().value_or(physical)};
  const std::optional<uint64_t> limit = CgroupLimitBytes();
  if (!limit) return machine;
  const shard::Space group{*limit, *limit - std::min(*limit, ResidentBytes())};
  return group.free_bytes < machine.free_bytes ? group : machine;
}

shard::Space FullestDisk(const config::Config& config) {
  shard::Space fullest;
  for (const std::string& folder : {config.Get<"dir">(), config.Get<"raft.log-dir">()}) {
    const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
    if (!disk.ok() || (fullest.total_bytes != 0 && fullest.free_bytes <= disk->free_bytes))
      continue;
    fullest = {disk->total_bytes, disk->free_bytes};
  }
  return fullest;
}

shard::Policy BalancerPolicyOf(const config::Config& config) {
  return {.dead_ms = config.Get<"shard.replace-after-ms">(),
          .ill_ms = config.Get<"shard.ill-after-ms">(),
          .rest_ms = config.Get<"shard.rest-ms">(),
          .migration_bytes = static_cast<uint64_t>(config.Get<"shard.migration-bytes">())};
}

// Fills in the host, the zone, the load, the memory, and the disk with the least free space.
shard::Vitals MeasureMachine(const config::Config& config) {
  return {.host = MachineName(config),
          .zone = config.Get<"availability-zone">(),
          .load_percent = MachineLoadPercent(),
          .memory = MachineMemory(),
          .disk = FullestDisk(config)};
}

}  // namespace

Sharding::Sharding(Components* parts, const config::Config* config, commands::ServerView* view)
    : parts_(*parts),
      store_(&parts->engine->keyspace().records(), &parts->engine->node()),
      self_(&store_, &parts->engine->node(), [parts] { return parts->client_gate.barred(); }),
      bus_(&parts->cluster->transport().calls(), &self_),
      router_(&self_, &bus_, parts->clock),
      waiter_(&parts->engine->node(), parts->clock, &store_, &router_),
      directory_(local(), view->cluster),
      publish_sender_(local(), &parts->pubsub),
      publish_receiver_(local(), &parts->pubsub),
      migrator_(local()),
      step_server_(local(), &parts->path.memory.budget(),
                   [parts](uint64_t bytes) {
                     return parts->path.memory.evictor().EvictFor(bytes).bytes != 0;
                   }),
      distributor_(local()),
      change_forwarder_(local()),
      health_cache_(local()),
      agent_(local(), {.membership = view->membership,
                       .migration = &migrator_,
                       .measure_machine = [config] { return MeasureMachine(*config); },
                       .view = [parts] { return parts->identity.View(); }}),
      balancer_(local(), {.reports = [this] { return directory_.reporter().Reports(); },
                          .policy = [config] { return BalancerPolicyOf(*config); }}),
      check_in_(local(),
                {.bar = [parts](const identity::Bar& bar) { (void)parts->identity.Serve(bar); },
                 .on_condition =
                     [this](const identity::Condition& condition) {
                       serving_ = condition.state == identity::State::kServing;
                       parts_.client_gate.Set(request::ClientGate::kShard, condition);
                     },
                 // A thread that cannot start now is tried again at the next call.
                 .on_sharded = [this] { (void)StartServices(); }}) {
  directory_.reporter().SetVitals([this] { return agent_.vitals(); });
  // A recovery must know which slots and users are left on a disk that has lost its log.
  const keyspace::Records& spared = parts->engine->spared_records();
  parts->identity.SetShardView([this, state = commands::LoadShardState(spared),
                                version = commands::SharedVersion(spared)](bool intact) {
    shard::ShardView own = check_in_.View();
    if (!intact) std::tie(own.state, own.users_version) = std::tie(state, version);
    return Encode(own);
  });
  parts->identity.SetWaiveHandler([this] { return check_in_.Waive(); });
  parts->identity.SetSharedReader([this] { return Encode(local().ReadShared()); });
  bus_.WatchWhileBlank([parts](shard::ShardId id) { parts->identity.NoteCalledAs(id); });
  parts->sharding = this;
  view->balancer = &balancer_;
  view->shards = &directory_;
  view->shared = &change_forwarder_;
  view->migration = &migrator_;
  parts->path.redirect.SetOwnerLookup(
      [this](uint16_t slot, bool tls) { return OwnerAddress(slot, tls); });
}

Status Sharding::Start() {
  KIWI_RETURN_IF_ERROR(agent_.Start());  // A blank node needs it, to be a spare.
  KIWI_RETURN_IF_ERROR(directory_.Start());
  if (sharded()) KIWI_RETURN_IF_ERROR(StartServices());
  return check_in_.Start(parts_.identity.View().peers.bootstrap);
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

void Sharding::Stop() {
  waiter_.Interrupt();
  check_in_.Stop();
  publish_sender_.Stop();
  migrator_.Stop();
  step_server_.Stop();
  balancer_.Stop();
  agent_.Stop();
  directory_.Stop();
  distributor_.Stop();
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
  // A redirect to this shard itself would send the client in a circle.
  const std::shared_ptr<const shard::ShardState> state = store_.state();
  if (state->directory.slots.At(slot).owner == state->id) return {};
  const std::optional<shard::NodeInfo> owner = router_.OwnerOf(slot);
  const int port = owner ? owner->ClientPort(tls) : 0;
  return port == 0 ? std::string() : owner->client_host + ":" + std::to_string(port);
}

shard::LocalShard Sharding::local() {
  return {.node = &parts_.engine->node(),
          .keyspace = &parts_.engine->keyspace(),
          .clock = parts_.clock,
          .store = &store_,
          .bus = &bus_,
          .router = &router_,
          .waiter = &waiter_,
          .self = &self_,
          .nodes = &parts_.identity.nodes(),
          .serving = &serving_};
}

}  // namespace kiwi::server
