#include "sharding/sharding.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <optional>
#include <string>
#include <thread>
#include <tuple>

#include "config/config.h"
#include "memory/usage.h"
#include "shard/core/report.h"
#include "shard/log/shard_state.h"
#include "shard/log/shared_state.h"
#include "shard/plan/snapshot.h"
#include "storage/fs/filesystem.h"

namespace kiwi::shard {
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
  for (const std::string& folder : {config.Get<"dir">(), config.Get<"raft.log-dir">()}) {
    const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(folder);
    if (!disk.ok() || (fullest.total_bytes != 0 && fullest.free_bytes <= disk->free_bytes))
      continue;
    fullest = {disk->total_bytes, disk->free_bytes};
  }
  return fullest;
}

Policy BalancerPolicyOf(const config::Config& config) {
  return {.dead_ms = config.Get<"shard.replace-after-ms">(),
          .ill_ms = config.Get<"shard.ill-after-ms">(),
          .rest_ms = config.Get<"shard.rest-ms">(),
          .migration_bytes = static_cast<uint64_t>(config.Get<"shard.migration-bytes">())};
}

// Fills in the host, the zone, the load, the memory, and the disk with the least free space.
Vitals MeasureMachine(const config::Config& config) {
  return {.host = MachineName(config),
          .zone = config.Get<"availability-zone">(),
          .load_percent = MachineLoadPercent(),
          .memory = MachineMemory(),
          .disk = FullestDisk(config)};
}

}  // namespace

Sharding::Sharding(const membership::LocalNode& node, commands::ServerView* server)
    : node_(node),
      identity_(server->membership->identity),
      store_(&node.engine->keyspace().records(), &node.node()),
      self_(&store_, &node.node(), [this] { return node_.gate->barred(); }),
      bus_(&node.cluster->transport().calls(), &self_),
      router_(&self_, &bus_, node.clock),
      waiter_(&node.node(), node.clock, &store_, &router_),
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
                          .policy = [server] { return BalancerPolicyOf(*server->config); }}),
      check_in_(local(), {.bar = [this](const identity::Bar& bar) { (void)identity_.Serve(bar); },
                          .on_condition =
                              [this](const identity::Condition& condition) {
                                serving_ = condition.state == identity::State::kServing;
                                node_.gate->Set(request::ClientGate::kShard, condition);
                              },
                          // A thread that cannot start now is tried again at the next call.
                          .on_sharded = [this] { (void)StartServices(); }}) {
  directory_.reporter().SetVitals([this] { return agent_.vitals(); });
  // A recovery must know which slots and users are left on a disk that has lost its log.
  const keyspace::Records& spared = node.engine->spared_records();
  identity_.SetShardView([this, state = commands::LoadShardState(spared),
                          version = commands::SharedVersion(spared)](bool intact) {
    ShardView own = check_in_.View();
    if (!intact) std::tie(own.state, own.users_version) = std::tie(state, version);
    return Encode(own);
  });
  identity_.SetWaiveHandler([this] { return check_in_.Waive(); });
  identity_.SetSharedReader([this] { return Encode(local().ReadShared()); });
  bus_.WatchWhileBlank([this](ShardId id) { identity_.NoteCalledAs(id); });
  server->sharding = this;
  server->shared = &change_forwarder_;
  server->path->redirect.SetOwnerLookup(
      [this](uint16_t slot, bool tls) { return OwnerAddress(slot, tls); });
}

Status Sharding::Start() {
  KIWI_RETURN_IF_ERROR(agent_.Start());  // A blank node needs it, to be a spare.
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
  const std::shared_ptr<const ShardState> state = store_.state();
  if (state->directory.slots.At(slot).owner == state->id) return {};
  const std::optional<NodeInfo> owner = router_.OwnerOf(slot);
  const int port = owner ? owner->ClientPort(tls) : 0;
  return port == 0 ? std::string() : owner->client_host + ":" + std::to_string(port);
}

LocalShard Sharding::local() {
  return {.node = &node_.engine->node(),
          .keyspace = &node_.engine->keyspace(),
          .clock = node_.clock,
          .store = &store_,
          .bus = &bus_,
          .router = &router_,
          .waiter = &waiter_,
          .self = &self_,
          .nodes = &identity_.nodes(),
          .serving = &serving_};
}

}  // namespace kiwi::shard
