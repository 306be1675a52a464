#include "server/sharding.h"

#include <optional>

#include "server/components.h"
#include "server/shard_vitals.h"

namespace kiwi::server {
namespace {

void CloseDefaultUser(Components& parts) {
  parts.registry.CloseUser(
      std::string(acl::kDefaultUser),
      [](uint64_t, const connection::ClientRecord&) { return false; },
      parts.clock->MonotonicNs() / 1'000'000);
}

shard::LossGuard::Host LossGuardHost(Components* parts, const config::Config& config) {
  const auto refuse_clients = [parts](bool refuse) {
    constexpr auto kReason = request::ClientGate::kNoShardData;
    refuse ? parts->client_gate.Close(kReason) : parts->client_gate.Open(kReason);
  };
  return {.shard_required = config.Get<"shard.required">(),
          .await_shard = [parts](bool on) { parts->redirect.AwaitShard(on); },
          .refuse_clients = refuse_clients};
}

}  // namespace

Sharding::Sharding(Components* parts, const config::Config* config, commands::ServerView* view)
    : parts_(*parts),
      shard_required_(config->Get<"shard.required">()),
      store_(&parts->engine->keyspace().records(), &parts->engine->node()),
      self_(&store_, &parts->engine->node(), [parts] { return parts->cluster->removed(); }),
      bus_(&parts->cluster->transport().calls(), &self_),
      router_(&self_, &bus_, parts->clock),
      waiter_(&parts->engine->node(), parts->clock, &store_, &bus_, &router_),
      directory_(
          local(), view->cluster,
          {.accepts_invitations = [parts] { return parts->cluster->joins().accept_invitations(); },
           .loss_guard = LossGuardHost(parts, *config)}),
      publish_sender_(local(), &self_, &parts->pubsub),
      publish_receiver_(local(), &self_, &parts->pubsub),
      migrator_(local()),
      step_server_(local(), &parts->memory.budget(),
                   [parts](uint64_t bytes) { return parts->evictor.MakeRoom(bytes); }),
      shared_copy_(local(), [parts] { CloseDefaultUser(*parts); }),
      distributor_(local(), &shared_copy_),
      change_forwarder_(local(), &shared_copy_),
      health_cache_(local()),
      balancer_(local(),
                {.membership = view->membership,
                 .migration = &migrator_,
                 .measure_machine = [config] { return MeasureMachine(*config); },
                 .check_invitable = [parts] { return CheckInvitable(*parts); }},
                {.reports = [this] { return directory_.reporter().Reports(); },
                 .policy = [config] { return BalancerPolicyOf(*config); }}) {
  directory_.reporter().SetVitals([this] { return balancer_.vitals(); });
  bus_.Watch([this] { launcher_.Trigger(); });
  store_.Subscribe([this] {
    if (sharded()) launcher_.Trigger();
  });
  parts->sharding = this;
  view->balancer = &balancer_;
  view->shards = &directory_;
  view->shared = &change_forwarder_;
  view->migration = &migrator_;
  parts->redirect.SetOwnerLookup(
      [this](uint16_t slot, bool tls) { return OwnerAddress(slot, tls); });
}

Status Sharding::Start() {
  if (sharded() || shard_required_) return StartServices();
  return launcher_.Start([this] { return StartServices(); });
}

Status Sharding::StartServices() {
  KIWI_RETURN_IF_ERROR(balancer_.Start());
  KIWI_RETURN_IF_ERROR(directory_.Start());
  KIWI_RETURN_IF_ERROR(publish_sender_.Start());
  KIWI_RETURN_IF_ERROR(migrator_.Start());
  KIWI_RETURN_IF_ERROR(step_server_.Start());
  KIWI_RETURN_IF_ERROR(distributor_.Start());
  return {};
}

void Sharding::Stop() {
  waiter_.Interrupt();
  launcher_.Stop();
  publish_sender_.Stop();
  migrator_.Stop();
  step_server_.Stop();
  balancer_.Stop();
  directory_.Stop();
  distributor_.Stop();
}

ShardFigures Sharding::ReadFigures() {
  return {.known = directory_.Describe(),
          .migrations = migrator_.stats(),
          .actions = balancer_.action_counts(),
          .shared_version = shared_copy_.stamp().version,
          .first_shard_silence_ms = directory_.reporter().FirstShardSilenceMs(),
          .score = balancer_.score()};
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
          .waiter = &waiter_};
}

}  // namespace kiwi::server
