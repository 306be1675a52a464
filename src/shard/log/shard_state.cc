#include "shard/log/shard_state.h"

#include <algorithm>
#include <string>

#include "base/fields.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {

shard::ShardState LoadShardState(const keyspace::Records& records) {
  const keyspace::Records::Text text = records.Find(kShardRecord);
  if (text == nullptr) return {};
  return kiwi::Decode<shard::ShardState>(*text).value_or(shard::ShardState());
}

void StoreShardState(keyspace::Keyspace& keyspace, const shard::ShardState& state,
                     uint64_t log_index) {
  using keyspace::SlotState;
  if (!state.sharded()) return;
  // Store the record first: new slot states wake waiting commands, which must then see the new directory.
  keyspace.records().Set(kShardRecord, kiwi::Encode(state));
  keyspace::SlotStates::Table table;
  table.fill(SlotState::kForeign);
  const auto mark = [&table](const shard::SlotSet& slots, SlotState as) {
    for (const auto [first, last] : slots.ranges()) std::fill(&table[first], &table[last] + 1, as);
  };
  mark(state.Arriving(), SlotState::kArriving);
  mark(state.owned, SlotState::kServed);
  mark(state.Frozen(), SlotState::kFrozen);
  keyspace.slots().Set(table, log_index);
}

void ChangeShardState(Context& ctx, FunctionRef<Status(shard::ShardState&)> change) {
  shard::ShardState state = LoadShardState(ctx.keyspace.records());
  const Status status = change(state);
  if (status.ok()) StoreShardState(ctx.keyspace, state, ctx.db.access().log_index);
  ReplyShardStatus(ctx.reply, status);
}

void ReplyShardStatus(protocol::ReplyWriter& reply, const Status& status) {
  if (status.ok()) return reply.Ok();
  const bool busy = status.code() == StatusCode::kBusy;
  reply.Error((busy ? "TRYAGAIN " : "ERR ") + std::string(status.message()));
}

}  // namespace kiwi::commands
