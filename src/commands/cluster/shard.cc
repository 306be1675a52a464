// SHARD: shows and changes the shards of a sharded cluster.
#include "commands/cluster/shard.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "commands/cluster/address_arg.h"
#include "commands/cluster/shard_balancer.h"
#include "commands/cluster/shard_state.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/views/migration_view.h"
#include "commands/views/server_view.h"
#include "commands/views/shards_view.h"
#include "shard/core/codec.h"

namespace kiwi::commands {
namespace {

bool ShardIdArg(Context& ctx, std::string_view text, shard::ShardId* id) {
  int64_t value = 0;
  if (!RangeArg(ctx, text, 1, UINT32_MAX, &value)) return false;
  *id = static_cast<shard::ShardId>(value);
  return true;
}

// Reads the arguments `id [word]`.
bool ShardAndWordArgs(Context& ctx, std::string_view word, shard::ShardId* id, bool* has_word) {
  *has_word = ctx.args.size() > 3;
  if (ctx.args.size() > 4 || (*has_word && !EqualsIgnoreCase(ctx.args[3], word))) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  return ShardIdArg(ctx, ctx.args[2], id);
}

// --- changes ---

void ShardInit(Context& ctx) {
  if (ShardsView* const shards = ShardsOf(ctx)) ReplyShardStatus(ctx.reply, shards->Init());
}

void ShardAdd(Context& ctx) {
  HostPort address;
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr || !AddressArg(ctx, ctx.args[2], &address)) return;
  const Result<shard::ShardId> id = shards->Add({.host = address.host, .port = address.port});
  if (!id.ok()) return ReplyShardStatus(ctx.reply, id.status());
  ctx.reply.Integer(*id);
}

void ShardDrain(Context& ctx) {
  shard::ShardId id = shard::kNoShard;
  bool cancel = false;
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr || !ShardAndWordArgs(ctx, "cancel", &id, &cancel)) return;
  ReplyShardStatus(ctx.reply, shards->SetDraining(id, !cancel));
}

void ShardRemove(Context& ctx) {
  shard::ShardId id = shard::kNoShard;
  bool force = false;
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr || !ShardAndWordArgs(ctx, "force", &id, &force)) return;
  ReplyShardStatus(ctx.reply, shards->Remove(id, force));
}

void ShardHold(Context& ctx) {
  constexpr int64_t kDurationMsMax = 60'000;
  int64_t id = 0;
  int64_t duration_ms = 0;
  if (ShardsOf(ctx) == nullptr || !RangeArg(ctx, ctx.args[2], 0, INT64_MAX, &id) ||
      !RangeArg(ctx, ctx.args[3], 0, kDurationMsMax, &duration_ms)) {
    return;
  }
  ReplyShardStatus(ctx.reply, ctx.server->migration->Hold(static_cast<uint64_t>(id), duration_ms));
}

void ChangeDirectory(Context& ctx) {
  const std::optional change = shard::Decode<shard::DirectoryChange>(ctx.args[1]);
  if (!change) return ctx.reply.Error("ERR the change of the directory is malformed");
  ChangeShardState(ctx, [&](shard::ShardState& state) {
    const shard::StoredKeys keys =
        state.sharded() ? shard::StoredKeys() : FindStoredKeys(ctx.keyspace);
    return shard::ApplyDirectoryChange(state, *change, keys);
  });
}

// --- the steps of kiwi-ctl shard reconnect ---

void DumpShard(Context& ctx) {
  if (ShardsView* const shards = ShardsOf(ctx)) ctx.reply.Bulk(shard::Encode(shards->Dump()));
}

void ShardIsolate(Context& ctx) {
  int64_t deployment = 0;
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr || !RangeArg(ctx, ctx.args[2], 1, INT64_MAX, &deployment)) return;
  ReplyShardStatus(ctx.reply, shards->Isolate(static_cast<uint64_t>(deployment)));
}

void ShardReconnect(Context& ctx) {
  ShardsView* const shards = ShardsOf(ctx);
  if (shards == nullptr) return;
  const std::optional plan = shard::Decode<shard::Reconnection>(ctx.args[2]);
  if (!plan || plan->directory.deployment == 0) return ctx.reply.Error("ERR the plan is malformed");
  ReplyShardStatus(ctx.reply, shards->Reconnect(*plan));
}

// --- SHARD STATUS ---

void ReplyListedNode(Context& ctx, const shard::NodeInfo& node,
                     const shard::ShardSummary& summary) {
  const bool failed =
      std::ranges::count(summary.failed, node.id) > 0 || (!summary.ok && node.id == summary.leader);
  ctx.reply.Map(8);
  ShardNumber(ctx, "id", node.id);
  ShardText(ctx, "name", node.name);
  ShardText(ctx, "host", node.client_host);
  ShardNumber(ctx, "port", static_cast<uint64_t>(node.client_port));
  ShardNumber(ctx, "tls-port", static_cast<uint64_t>(node.client_tls_port));
  ShardText(ctx, "raft-address", node.address.ToString());
  ShardNumber(ctx, "voter", node.voter);
  ShardNumber(ctx, "failed", failed);
}

void ReplyListedShard(Context& ctx, const shard::ShardInfo& info, const shard::SlotSet& slots,
                      const shard::ShardSummary& summary) {
  ctx.reply.Map(11);
  ShardNumber(ctx, "id", info.id);
  ShardText(ctx, "name", info.name);
  ShardText(ctx, "slots", slots.ToString());
  ShardNumber(ctx, "slot-count", slots.size());
  ShardNumber(ctx, "draining", info.draining);
  ShardText(ctx, "state", summary.ok ? "ok" : "fail");
  ShardNumber(ctx, "leader", summary.ok ? summary.leader : 0);
  ShardNumber(ctx, "keys", summary.keys);
  ShardNumber(ctx, "bytes", summary.bytes);
  ShardNumber(ctx, "migrating", summary.migrating);
  ctx.reply.Bulk("nodes");
  ctx.reply.Array(info.nodes.size());
  for (const shard::NodeInfo& node : info.nodes) ReplyListedNode(ctx, node, summary);
}

void ShardStatus(Context& ctx) {
  const KnownShards known = ctx.server->shards != nullptr
                                ? ctx.server->shards->Describe()
                                : KnownShards{std::make_shared<const shard::ShardState>(), {}};
  const shard::Directory& directory = known.state->directory;
  ctx.reply.Map(6);
  ShardText(ctx, "sharded-cluster", std::to_string(directory.deployment));
  ShardNumber(ctx, "version", directory.version);
  ShardNumber(ctx, "shard", known.state->id);
  ShardNumber(ctx, "balancing", known.state->sharded() && directory.balancing);
  ShardNumber(ctx, "detached", known.state->detached());
  ctx.reply.Bulk("shards");
  ctx.reply.Array(directory.shards.size());
  for (size_t i = 0; i < directory.shards.size(); ++i) {
    const shard::ShardInfo& info = directory.shards[i];
    ReplyListedShard(ctx, info, directory.slots.SlotsOf(info.id), known.summaries[i]);
  }
}

void ShardHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "ADD <host:port>",
      "    Add the empty cluster of the node with this raft address as a shard without slots, and",
      "    return its number. A cluster without shards becomes shard 1 first.",
      "BALANCER <ON|OFF>",
      "    Let the balancer carry out its plans, or keep it from beginning further actions.",
      "DRAIN <id> [CANCEL]",
      "    Mark a shard that is to give up its slots, or remove the mark.",
      "DUMP",
      "    Return the encoded state of this shard, for `kiwi-ctl shard reconnect`.",
      "HEALTH",
      "    Show the health score of each node, from 0 to 100, with its reason.",
      "HOLD <id> <milliseconds>",
      "    Keep this node from giving slots away for up to a minute; 0 ends the hold <id>. The",
      "    reply is TRYAGAIN until an earlier handover has ended. `kiwi-ctl backup` calls it.",
      "INIT",
      "    Make this cluster shard 1, with all slots and its data in place.",
      "ISOLATE <id>",
      "    Begin to reconnect this shard. Use `kiwi-ctl shard reconnect` instead.",
      "PLAN [SLOTS]",
      "    Show the balancer's next action, or all migrations that would even out the data.",
      "RECONNECT <plan>",
      "    Finish reconnecting this shard. Use `kiwi-ctl shard reconnect` instead.",
      "REMOVE <id> [FORCE]",
      "    Remove a shard that has no slots. With FORCE it may be dead, if all others answer.",
      "SPARE <ADD <host:port>|REMOVE <host:port>|LIST>",
      "    Manage the running, empty nodes that may replace members, by their raft addresses.",
      "STATUS",
      "    Show the shards, their slots and their nodes, as this node knows them.",
  };
  ReplyHelp(ctx, "SHARD", kLines);
}

// These subcommands wait for the first shard's leader, and so run on workers.
constexpr CommandSpec ShardOperation(std::string_view name, Handler handler, int arity,
                                     std::string_view summary) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kStale,
          .group = Group::kRaft,
          .categories = kCatAdmin | kCatDangerous,
          .since = "7.0.0",
          .complexity = "Waits until the change is replicated",
          .summary = summary};
}

constexpr CommandSpec ShardQuestion(std::string_view name, Handler handler, int arity,
                                    std::string_view summary) {
  CommandSpec spec = ShardOperation(name, handler, arity, summary);
  spec.complexity = "Waits for the first shard's leader";
  spec.tips = "nondeterministic_output";
  return spec;
}

constexpr CommandSpec kShardSubcommands[] = {
    ShardOperation("add", ShardAdd, 3, "Adds an empty cluster as a shard without slots."),
    ShardOperation("balancer", ShardBalancer, 3, "Turns the balancer on or off."),
    ShardOperation("drain", ShardDrain, -3, "Marks a shard that is to give up its slots."),
    ShardOperation("dump", DumpShard, 2, "Returns the encoded state of this shard."),
    ShardQuestion("health", ShardHealth, 2, "Returns the health score of each node."),
    {.name = "help",
     .handler = ShardHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kRaft,
     .categories = kCatAdmin | kCatDangerous,
     .since = "7.0.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "hold",
     .handler = ShardHold,
     .arity = 4,
     .flags = kAdmin | kNoScript | kNoMulti | kStale,
     .group = Group::kRaft,
     .categories = kCatAdmin | kCatDangerous,
     .since = "7.0.0",
     .complexity = "O(1)",
     .summary = "Keeps this node from giving slots away for a while."},
    ShardOperation("init", ShardInit, 2, "Makes this cluster the first shard."),
    ShardOperation("isolate", ShardIsolate, 3, "Cuts this shard off, to reconnect it."),
    ShardQuestion("plan", ShardPlan, -2, "Returns what the balancer would do, without doing it."),
    ShardOperation("reconnect", ShardReconnect, 3, "Gives an isolated shard a new directory."),
    ShardOperation("remove", ShardRemove, -3, "Removes a shard that has no slots."),
    ShardOperation("spare", ShardSpare, -3,
                   "Adds, removes or lists the nodes that may replace members."),
    {.name = "status",
     .handler = ShardStatus,
     .arity = 2,
     .flags = kLoading | kStale | kNoScript,
     .group = Group::kRaft,
     .categories = kCatAdmin | kCatDangerous,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of nodes",
     .summary = "Returns the shards with their slots, leaders, sizes and nodes.",
     .tips = "nondeterministic_output"},
};

constexpr CommandSpec kShardCommands[] = {
    {.name = "shard",
     .arity = -2,
     .group = Group::kRaft,
     .categories = kCatAdmin | kCatDangerous,
     .since = "7.0.0",
     .complexity = "Depends on subcommand.",
     .summary = "Shows and changes the shards of a sharded cluster.",
     .subcommands = kShardSubcommands},
    ShardWriteRow(kDirectoryCommand, ChangeDirectory, 2, "O(N) where N is the number of nodes",
                  "Changes the directory of shards, or this shard's copy of it."),
};

}  // namespace

ShardsView* ShardsOf(Context& ctx) {
  if (ctx.server->shards == nullptr)
    ctx.reply.Error("ERR This node cannot be part of a shard: set cluster-enabled and raft.port");
  return ctx.server->shards;
}

void ShardText(Context& ctx, std::string_view name, std::string_view value) {
  ctx.reply.Bulk(name);
  ctx.reply.Bulk(value);
}

void ShardNumber(Context& ctx, std::string_view name, uint64_t value) {
  ctx.reply.Bulk(name);
  ctx.reply.Integer(static_cast<int64_t>(value));
}

shard::StoredKeys FindStoredKeys(keyspace::Keyspace& keyspace) {
  shard::StoredKeys keys;
  for (int index = 0; index < keyspace.databases(); ++index) {
    if (keyspace::Db(keyspace, index, {}).size() == 0) continue;
    (index == 0 ? keys.in_first_database : keys.in_other_databases) = true;
  }
  return keys;
}

std::span<const CommandSpec> ShardCommands() { return kShardCommands; }

}  // namespace kiwi::commands
