#include "shard/directory/directory_service.h"

#include <optional>
#include <string>

#include "base/log.h"
#include "base/random.h"
#include "commands/cluster/reconnect_log.h"
#include "shard/core/codec.h"
#include "shard/directory/candidate.h"

namespace kiwi::shard {
namespace {

constexpr int64_t kAdminTimeoutMs = 20'000;

}  // namespace

DirectoryService::DirectoryService(const LocalShard& local, commands::ClusterView* cluster)
    : store_(*local.store),
      calls_(local),
      loss_guard_(local, &calls_),
      reporter_(local, cluster, [this] { keeper_.Wake(); }),
      keeper_(local, cluster, &calls_, &reporter_) {}

Status DirectoryService::Start() {
  KIWI_RETURN_IF_ERROR(loss_guard_.Start());
  KIWI_RETURN_IF_ERROR(keeper_.Start());
  return reporter_.Start();
}

void DirectoryService::Stop() {
  calls_.Interrupt();
  loss_guard_.Stop();
  reporter_.Stop();
  keeper_.Stop();
}

commands::KnownShards DirectoryService::Describe() {
  commands::KnownShards known;
  known.state = store_.state();
  known.summaries = reporter_.Summaries(known.state->directory);
  return known;
}

Status DirectoryService::Init() {
  if (store_.state()->sharded()) return {};
  const ShardInfo own = keeper_.OwnShard();
  KIWI_RETURN_IF_ERROR(ExamineFounder(calls_, own));
  // The id fits a signed integer of the protocol.
  const uint64_t deployment = (EntropySeed() >> 1) | 1;
  KIWI_RETURN_IF_ERROR(
      calls_.Log({.kind = DirectoryChange::Kind::kFound, .number = deployment, .members = own}));
  KIWI_LOG(kInfo, "became a shard shard={} deployment={}", store_.state()->id,
           store_.state()->directory.deployment);
  return {};
}

Result<ShardId> DirectoryService::Add(const Address& address) {
  if (!store_.state()->sharded()) {
    // Becoming a shard cannot be undone, so a wrong address must not cause it.
    Directory alone;
    alone.shards = {keeper_.OwnShard()};
    alone.shards.front().id = kFirstShard;
    KIWI_RETURN_IF_ERROR(ExamineCandidate(calls_, address, alone).status());
    KIWI_RETURN_IF_ERROR(Init());
  }
  return AskFirstShard({.kind = AdminRequest::Kind::kAdd, .address = address});
}

Status DirectoryService::SetDraining(ShardId id, bool on) {
  return AskFirstShard({.kind = AdminRequest::Kind::kDrain, .shard = id, .on = on}).status();
}

Status DirectoryService::Remove(ShardId id, bool force) {
  return AskFirstShard({.kind = AdminRequest::Kind::kRemove, .shard = id, .on = force}).status();
}

Status DirectoryService::SetBalancing(bool on) {
  return AskFirstShard({.kind = AdminRequest::Kind::kBalance, .on = on}).status();
}

ShardDump DirectoryService::Dump() {
  return {.state = *store_.state(), .self = keeper_.OwnShard()};
}

Status DirectoryService::Isolate(uint64_t deployment) {
  KIWI_RETURN_IF_ERROR(
      calls_.Execute({std::string(commands::kShardIsolateCommand), std::to_string(deployment)}));
  return calls_.AwaitSynced();
}

Status DirectoryService::Reconnect(const Reconnection& plan) {
  if (store_.state()->directory.deployment != plan.directory.deployment) {
    KIWI_RETURN_IF_ERROR(
        calls_.Execute({std::string(commands::kShardReconnectCommand), Encode(plan)}));
    KIWI_LOG(kInfo, "reconnected shard={} deployment={}", plan.id, plan.directory.deployment);
  }
  return calls_.AwaitSynced();
}

Result<ShardId> DirectoryService::AskFirstShard(const AdminRequest& request) {
  if (store_.state()->detached()) {
    return Status(StatusCode::kInvalidArgument,
                  "this shard is detached: run kiwi-ctl shard reconnect first");
  }
  if (!store_.state()->sharded()) {
    return Status(StatusCode::kInvalidArgument,
                  "this cluster has no shards: run SHARD INIT or SHARD ADD first");
  }
  const Result<std::string> reply =
      calls_.CallLeader(kFirstShard, Method::kAdminister, Encode(request), kAdminTimeoutMs);
  const Status& error = reply.status();
  if (error.code() == StatusCode::kBusy || error.code() == StatusCode::kInvalidArgument)
    return error;
  if (!error.ok()) {
    return Status(StatusCode::kBusy,
                  "the leader of shard 1, which keeps the directory, does not "
                  "answer: " +
                      std::string(error.message()));
  }
  const std::optional<ShardId> id = Decode<ShardId>(*reply);
  if (!id) return Status(StatusCode::kSerialization, "the reply of shard 1 is malformed");
  return *id;
}

}  // namespace kiwi::shard
