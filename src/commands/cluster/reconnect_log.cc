#include "commands/cluster/reconnect_log.h"

#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/cluster/shard_state.h"
#include "commands/cluster/shared_state.h"
#include "commands/core/args.h"
#include "shard/core/codec.h"
#include "shard/core/reconnect.h"

namespace kiwi::commands {
namespace {

void DetachShard(Context& ctx) {
  uint64_t cluster_id = 0;
  uint64_t deployment = 0;
  if (!ParseUint64(ctx.args[1], &cluster_id) || !ParseUint64(ctx.args[2], &deployment)) {
    return ctx.reply.Error(kSyntaxError);
  }
  ChangeShardState(ctx, [&](shard::ShardState& state) {
    if (deployment == 0 || deployment == state.directory.deployment) Detach(state, cluster_id);
    return Status();
  });
}

void IsolateShard(Context& ctx) {
  uint64_t deployment = 0;
  if (!ParseUint64(ctx.args[1], &deployment) || deployment == 0) {
    return ctx.reply.Error(kSyntaxError);
  }
  ChangeShardState(ctx, [deployment](shard::ShardState& state) -> Status {
    if (!state.sharded()) return {StatusCode::kInvalidArgument, "this cluster has no shards"};
    Isolate(state, deployment);
    return {};
  });
}

void EmptySlot(keyspace::Db& db, uint16_t slot) {
  std::vector<std::string> keys;
  db.ForEachInSlot(slot, [&keys](const keyspace::Object& object) {
    keys.emplace_back(object.key());
    return true;
  });
  for (const std::string& key : keys) db.Delete(key);
}

void ReconnectShard(Context& ctx) {
  const std::optional plan = shard::Decode<shard::Reconnection>(ctx.args[1]);
  if (!plan) return ctx.reply.Error("ERR the plan is malformed");
  ChangeShardState(ctx, [&](shard::ShardState& state) -> Status {
    const shard::SlotSet unserved = plan->emptied - state.owned;
    const bool was_detached = state.detached();
    KIWI_RETURN_IF_ERROR(Reconnect(state, *plan));
    if (was_detached) DistrustSharedCopy(ctx.keyspace.records());
    unserved.ForEach([&ctx](uint16_t slot) { EmptySlot(ctx.db, slot); });
    return {};
  });
}

constexpr CommandSpec ReconnectLogRow(std::string_view name, Handler handler, int arity,
                                      std::string_view summary) {
  return ShardWriteRow(name, handler, arity,
                       "O(N) where N is the number of nodes and of deleted keys", summary);
}

constexpr CommandSpec kReconnectLogCommands[] = {
    ReconnectLogRow(kShardDetachCommand, DetachShard, 3,
                    "Detaches a shard that may have lost a part of its log."),
    ReconnectLogRow(kShardIsolateCommand, IsolateShard, 2, "Cuts a shard off from the others."),
    ReconnectLogRow(kShardReconnectCommand, ReconnectShard, 2,
                    "Gives an isolated shard a new directory and its slots."),
};

}  // namespace

std::span<const CommandSpec> ReconnectLogCommands() { return kReconnectLogCommands; }

}  // namespace kiwi::commands
