#include "cluster/shards/log/shard_state.h"

#include <algorithm>
#include <string>

#include "base/fields.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kGenerationCommand = "_shard-generation";

void BeginGeneration(Context& ctx) {
  const std::optional start = kiwi::Decode<shards::GenerationStart>(ctx.args[1]);
  if (!start) return ctx.reply.Error(kSyntaxError);
  ChangeShardState(ctx, [&start](shards::ShardState& state) {
    shards::BeginGeneration(state, *start);
    return Status();
  });
  if (start->id != shards::kFirstShard) return;
  // Raise the ACL users version above any version from before the recovery. If a lost shard comes
  // back later, it then adopts the recovered users.
  keyspace::Metadata& metadata = ctx.keyspace.metadata();
  const uint64_t generation = start->directory.Find(start->id)->generation;
  metadata.Set(kSharedVersionItem,
               std::to_string(shards::NextNumber(SharedVersion(metadata), generation)));
}

constexpr CommandSpec kGenerationCommands[] = {
    Spec(kGenerationCommand, BeginGeneration, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of nodes",
          "Gives a new or recovered shard its directory and its slots."}),
};

}  // namespace

shards::ShardState LoadShardState(const keyspace::Metadata& metadata) {
  const keyspace::Metadata::Text text = metadata.Find(kShardItem);
  if (text == nullptr) return {};
  return kiwi::Decode<shards::ShardState>(*text).value_or(shards::ShardState());
}

void StoreShardState(keyspace::Keyspace& keyspace, const shards::ShardState& state,
                     uint64_t log_index) {
  using keyspace::SlotState;
  if (!state.sharded()) return;
  // Store the metadata item before updating the slot states. That update wakes waiting commands,
  // and they must see the new directory.
  keyspace.metadata().Set(kShardItem, kiwi::Encode(state));
  keyspace::SlotStates::Table table;
  table.fill(SlotState::kForeign);
  const auto mark = [&table](const shards::SlotSet& slots, SlotState as) {
    for (const auto [first, last] : slots.ranges()) std::fill(&table[first], &table[last] + 1, as);
  };
  mark(state.Arriving(), SlotState::kArriving);
  mark(state.owned, SlotState::kServed);
  mark(state.Frozen(), SlotState::kFrozen);
  keyspace.slots().Set(table, log_index);
}

void ChangeShardState(Context& ctx, FunctionRef<Status(shards::ShardState&)> change) {
  shards::ShardState state = LoadShardState(ctx.keyspace.metadata());
  const Status status = change(state);
  if (status.ok()) StoreShardState(ctx.keyspace, state, ctx.db.access().log_index);
  ReplyShardStatus(ctx.reply, status);
}

std::vector<std::string> MakeGenerationCommand(const shards::GenerationStart& start) {
  return {std::string(kGenerationCommand), kiwi::Encode(start)};
}

Family GenerationCommands() { return {Group::kCluster, kGenerationCommands}; }

}  // namespace kiwi::commands
