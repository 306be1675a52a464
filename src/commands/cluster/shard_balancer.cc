#include "commands/cluster/shard_balancer.h"

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "commands/cluster/address_arg.h"
#include "commands/cluster/shard.h"
#include "commands/cluster/shard_state.h"
#include "commands/core/args.h"
#include "commands/views/balancer_view.h"
#include "commands/views/server_view.h"
#include "commands/views/shards_view.h"

namespace kiwi::commands {
namespace {

void ReplyRow(Context& ctx, const NodeHealth& node) {
  ctx.reply.Map(7);
  ShardNumber(ctx, "shard", node.shard);
  ShardNumber(ctx, "node", node.node);
  ShardText(ctx, "address", node.address.ToString());
  ShardText(ctx, "host", node.host);
  ShardText(ctx, "zone", node.zone);
  ShardNumber(ctx, "score", static_cast<uint64_t>(node.score));
  ShardText(ctx, "reason", node.reason);
}

void ReplyRow(Context& ctx, const PlanStep& step) {
  const bool migrates = step.source != shard::kNoShard;
  ctx.reply.Map(migrates ? 6 : 2);
  ShardText(ctx, "action", step.action);
  ShardText(ctx, "description", step.description);
  if (!migrates) return;
  ShardNumber(ctx, "source", step.source);
  ShardNumber(ctx, "target", step.target);
  ShardText(ctx, "slots", step.slots.ToString());
  ShardNumber(ctx, "bytes", step.bytes);
}

void ReplyRow(Context& ctx, const SpareStatus& status) {
  const bool reserved = status.spare.shard != shard::kNoShard;
  ctx.reply.Map(7);
  ShardText(ctx, "address", status.spare.address.ToString());
  ShardText(ctx, "host", status.host);
  ShardText(ctx, "zone", status.zone);
  ShardText(ctx, "state", reserved ? "reserved" : status.problem.empty() ? "ready" : "unusable");
  ShardText(ctx, "reason", status.problem);
  ShardNumber(ctx, "shard", status.spare.shard);
  ShardNumber(ctx, "replaces", status.spare.replaces);
}

template <typename Row>
void ReplyRows(Context& ctx, const Result<std::vector<Row>>& rows) {
  if (!rows.ok()) return ReplyShardStatus(ctx.reply, rows.status());
  ctx.reply.Array(rows->size());
  for (const Row& row : *rows) ReplyRow(ctx, row);
}

}  // namespace

void ShardBalancer(Context& ctx) {
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr) return;
  const bool on = EqualsIgnoreCase(ctx.args[2], "on");
  if (!on && !EqualsIgnoreCase(ctx.args[2], "off")) return ctx.reply.Error(kSyntaxError);
  ReplyShardStatus(ctx.reply, shards->SetBalancing(on));
}

void ShardHealth(Context& ctx) {
  if (ShardsOf(ctx) != nullptr) ReplyRows(ctx, ctx.server->balancer->ListHealth());
}

void ShardPlan(Context& ctx) {
  if (ShardsOf(ctx) == nullptr) return;
  if (ctx.args.size() == 2) return ReplyRows(ctx, ctx.server->balancer->Plan());
  if (ctx.args.size() > 3 || !EqualsIgnoreCase(ctx.args[2], "slots")) {
    return ctx.reply.Error(kSyntaxError);
  }
  ReplyRows(ctx, ctx.server->balancer->PlanMigrations());
}

void ShardSpare(Context& ctx) {
  if (ShardsOf(ctx) == nullptr) return;
  BalancerView& balancer = *ctx.server->balancer;
  if (ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "list")) {
    return ReplyRows(ctx, balancer.ListSpares());
  }
  const bool adds = EqualsIgnoreCase(ctx.args[2], "add");
  if (ctx.args.size() != 4 || (!adds && !EqualsIgnoreCase(ctx.args[2], "remove"))) {
    return ctx.reply.Error(kSyntaxError);
  }
  HostPort named;
  if (!AddressArg(ctx, ctx.args[3], &named)) return;
  const shard::Address address{.host = named.host, .port = named.port};
  ReplyShardStatus(ctx.reply, adds ? balancer.AddSpare(address) : balancer.RemoveSpare(address));
}

}  // namespace kiwi::commands
