#include "shard/directory/directory_service.h"

#include <string>
#include <utility>
#include <variant>

#include "base/log.h"
#include "base/random.h"
#include "commands/cluster/reconnect_log.h"
#include "shard/core/codec.h"
#include "shard/core/reconnect.h"
#include "shard/directory/candidate.h"
#include "shard/directory/log_change.h"
#include "shard/directory/own_shard.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kAdminTimeoutMs = 20'000;

}  // namespace

DirectoryService::DirectoryService(const LocalShard& local, commands::ClusterView* cluster,
                                   Host host)
    : store_(*local.store),
      waiter_(*local.waiter),
      loss_guard_(local, std::move(host.loss_guard)),
      reporter_(local, cluster, [this] { keeper_.Wake(); }),
      keeper_(local, cluster, &reporter_, std::move(host.accepts_invitations)) {}

Status DirectoryService::Start() {
  KIWI_RETURN_IF_ERROR(loss_guard_.Start());
  KIWI_RETURN_IF_ERROR(keeper_.Start());
  return reporter_.Start();
}

void DirectoryService::Stop() {
  loss_guard_.Stop();
  reporter_.Stop();
  keeper_.Stop();
}

commands::KnownShards DirectoryService::Describe() {
  commands::KnownShards known;
  known.state = store_.state();
  known.summaries = reporter_.Summaries(known.state->directory);
  known.awaits_shard = loss_guard_.awaits_shard();
  return known;
}

Status DirectoryService::Init() {
  if (store_.state()->sharded()) return {};
  const ShardInfo own = keeper_.OwnShard();
  KIWI_RETURN_IF_ERROR(ExamineFounder(waiter_, own));
  const uint64_t deployment = DeploymentIdFrom(EntropySeed());
  KIWI_RETURN_IF_ERROR(
      LogChange(waiter_, FoundDeployment{.deployment = deployment, .founder = own}));
  KIWI_LOG(kInfo, "became a shard shard={} sharded_cluster={}", store_.state()->id,
           store_.state()->directory.deployment);
  return {};
}

Result<ShardId> DirectoryService::Add(const Address& address) {
  if (!store_.state()->sharded()) {
    // Becoming a shard cannot be undone, so a wrong address must not cause it.
    Directory alone;
    alone.shards = {keeper_.OwnShard()};
    alone.shards.front().id = kFirstShard;
    KIWI_RETURN_IF_ERROR(ExamineCandidate(waiter_, address, alone).status());
    KIWI_RETURN_IF_ERROR(Init());
  }
  return DecodeMessage<ShardId>(AskFirstShard(AddShard{address}));
}

Status DirectoryService::SetDraining(ShardId id, bool on) {
  return AskFirstShard(DrainShard{.shard = id, .draining = on}).status();
}

Status DirectoryService::Remove(ShardId id, bool force) {
  return AskFirstShard(RemoveShard{.shard = id, .force = force}).status();
}

Status DirectoryService::SetBalancing(bool on) {
  return AskFirstShard(SwitchBalancer{.balancing = on}).status();
}

ShardDump DirectoryService::Dump() {
  return {.state = *store_.state(), .self = keeper_.OwnShard()};
}

Status DirectoryService::Isolate(uint64_t deployment) {
  KIWI_RETURN_IF_ERROR(CheckListed(Undetached(*store_.state())));
  KIWI_RETURN_IF_ERROR(LogCommand(
      waiter_, {std::string(commands::kShardIsolateCommand), std::to_string(deployment)}));
  return SyncChanges(waiter_);
}

Status DirectoryService::Reconnect(const Reconnection& plan) {
  KIWI_RETURN_IF_ERROR(CheckListed(Undetached(*store_.state())));
  if (store_.state()->directory.deployment != plan.directory.deployment) {
    KIWI_RETURN_IF_ERROR(
        LogCommand(waiter_, {std::string(commands::kShardReconnectCommand), Encode(plan)}));
    KIWI_LOG(kInfo, "reconnected shard={} sharded_cluster={}", plan.id, plan.directory.deployment);
  }
  return SyncChanges(waiter_);
}

Result<std::string> DirectoryService::AskFirstShard(const AdminRequest& request) {
  if (store_.state()->detached()) {
    return Status(StatusCode::kInvalidArgument,
                  "this shard is detached: run kiwi-ctl shard reconnect first");
  }
  if (!store_.state()->sharded()) {
    return Status(StatusCode::kInvalidArgument,
                  "this cluster has no shards: run SHARD INIT or SHARD ADD first");
  }
  // A removal may be repeated through the shard that it removes.
  const auto* const removal = std::get_if<RemoveShard>(&request);
  if (removal == nullptr || removal->shard != store_.state()->id)
    KIWI_RETURN_IF_ERROR(CheckListed(*store_.state()));
  Result<std::string> reply =
      waiter_.CallLeader(kFirstShard, Method::kAdminister, Encode(request), kAdminTimeoutMs);
  const Status& error = reply.status();
  if (error.code() == StatusCode::kBusy || error.code() == StatusCode::kInvalidArgument)
    return error;
  if (!error.ok()) {
    return Status(StatusCode::kBusy,
                  "the leader of shard 1, which keeps the directory, does not "
                  "answer: " +
                      std::string(error.message()));
  }
  return reply;
}

}  // namespace kiwi::shard
