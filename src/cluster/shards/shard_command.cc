// SHARD: shows and changes the shards of a sharded cluster.

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/fields.h"
#include "cluster/shards/balancer/balancer.h"
#include "cluster/shards/directory/directory_service.h"
#include "cluster/shards/log/shard_state.h"
#include "cluster/shards/migration/migrator.h"
#include "cluster/shards/sharding.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "commands/shared_state.h"
#include "keyspace/event_rules.h"

namespace kiwi::commands {
namespace {

bool ShardIdArg(Context& ctx, std::string_view text, shards::ShardId* id) {
  int64_t value = 0;
  if (!RangeArg(ctx, text, 1, UINT32_MAX, &value)) return false;
  *id = static_cast<shards::ShardId>(value);
  return true;
}

// Parses the arguments `id [word]`: a shard id, optionally followed by the keyword `word`.
bool ShardAndWordArgs(Context& ctx, std::string_view word, shards::ShardId* id, bool* has_word) {
  *has_word = ctx.args.size() > 3;
  if (ctx.args.size() > 4 || (*has_word && !EqualsIgnoreCase(ctx.args[3], word))) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  return ShardIdArg(ctx, ctx.args[2], id);
}

// Returns the directory service. If this node cannot be part of a shard, replies with an error and
// returns null.
shards::DirectoryService* RequireDirectory(Context& ctx) {
  if (ctx.server->sharding != nullptr) return &ctx.server->sharding->directory();
  ctx.reply.Error("ERR This node cannot be part of a shard: set cluster-enabled and raft.port");
  return nullptr;
}

// Sends the operator's request to shard 1, and replies with OK or the error.
void SubmitOrder(Context& ctx, const shards::ShardOrder& order) {
  if (shards::DirectoryService* const shards = RequireDirectory(ctx))
    ReplyShardStatus(ctx.reply, shards->Order(order).status());
}

// --- changes ---

void ShardAdd(Context& ctx) {
  shards::DirectoryService* const shards = RequireDirectory(ctx);
  if (shards == nullptr) return;
  shards::AddShard order;
  for (const std::string_view text : ctx.args.subspan(2)) {
    if (!AddressArg(ctx, text, &order.addresses.emplace_back())) return;
  }
  const Result<shards::ShardId> id = shards->Order(order);
  if (!id.ok()) return ReplyShardStatus(ctx.reply, id.status());
  ctx.reply.Integer(*id);
}

void ShardDrain(Context& ctx) {
  shards::ShardId id = shards::kNoShard;
  bool cancel = false;
  if (ShardAndWordArgs(ctx, "cancel", &id, &cancel))
    SubmitOrder(ctx, shards::DrainShard{.shard = id, .draining = !cancel});
}

void ShardRemove(Context& ctx) {
  shards::RemoveShard order;
  if (ShardAndWordArgs(ctx, "force", &order.shard, &order.force)) SubmitOrder(ctx, order);
}

void ShardHold(Context& ctx) {
  constexpr int64_t kDurationMsMax = 60'000;
  int64_t id = 0;
  int64_t duration_ms = 0;
  if (RequireDirectory(ctx) == nullptr || !RangeArg(ctx, ctx.args[2], 0, INT64_MAX, &id) ||
      !RangeArg(ctx, ctx.args[3], 0, kDurationMsMax, &duration_ms)) {
    return;
  }
  ReplyShardStatus(ctx.reply,
                   ctx.server->sharding->migrator().Hold(static_cast<uint64_t>(id), duration_ms));
}

void ChangeDirectory(Context& ctx) {
  const std::optional change = kiwi::Decode<shards::DirectoryChange>(ctx.args[1]);
  if (!change) return ctx.reply.Error("ERR the change of the directory is malformed");
  ChangeShardState(ctx, [&](shards::ShardState& state) -> Status {
    for (int db = 1; !state.sharded() && db < ctx.keyspace.databases(); ++db) {
      if (keyspace::Db(ctx.keyspace, db, {}).size() == 0) continue;
      return {StatusCode::kInvalidArgument,
              "this cluster has keys outside of database 0, which shards do not serve"};
    }
    if (!state.sharded() && !ctx.keyspace.options().evictable_databases().all()) {
      return {StatusCode::kInvalidArgument, std::string(kShardsEvictEverywhere)};
    }
    if (std::string error = DatabaseLimitsError(ctx.keyspace.options(), /*cluster_mode=*/true);
        !error.empty()) {
      return {StatusCode::kInvalidArgument, std::move(error)};
    }
    for (const keyspace::EventRule& rule : keyspace::ReadEventRules(ctx.keyspace.metadata())) {
      if (state.sharded() || rule.StaysInSlot()) continue;
      return {
          StatusCode::kInvalidArgument,
          "the prefix of a rule of EVENTS lacks the hash tag of its stream, which shards require"};
    }
    return shards::ApplyDirectoryChange(state, *change);
  });
}

void DumpShard(Context& ctx) {
  if (shards::DirectoryService* const shards = RequireDirectory(ctx)) {
    const shards::KnownShards known = shards->Describe();
    ctx.reply.Bulk(kiwi::Encode(shards::ShardDump{known.cluster_id, *known.state}));
  }
}

// --- the balancer ---

void ReplyRow(Context& ctx, const shards::NodeHealth& node) {
  ReplyMap(ctx.reply, {{"shard", node.shard},
                       {"node", node.node},
                       {"address", node.address.ToString()},
                       {"host", node.host},
                       {"zone", node.zone},
                       {"score", node.score},
                       {"reason", node.reason}});
}

void ReplyRow(Context& ctx, const shards::PlanStep& step) {
  if (step.source == shards::kNoShard)
    return ReplyMap(ctx.reply, {{"action", step.action}, {"description", step.description}});
  ReplyMap(ctx.reply, {{"action", step.action},
                       {"description", step.description},
                       {"source", step.source},
                       {"target", step.target},
                       {"slots", step.slots.ToString()},
                       {"bytes", step.bytes}});
}

void ReplyRow(Context& ctx, const shards::SpareStatus& status) {
  const bool reserved = status.spare.shard != shards::kNoShard;
  ReplyMap(ctx.reply, {{"address", status.spare.address.ToString()},
                       {"host", status.host},
                       {"zone", status.zone},
                       {"state", reserved                 ? "reserved"
                                 : status.problem.empty() ? "ready"
                                                          : "unusable"},
                       {"reason", status.problem},
                       {"shard", status.spare.shard},
                       {"replaces", status.spare.replaces}});
}

template <typename Row>
void AskBalancer(Context& ctx, shards::BalancerQuestion question,
                 std::vector<Row> shards::BalancerAnswer::* rows) {
  const Result<shards::BalancerAnswer> answer = ctx.server->sharding->balancer().Ask(question);
  if (!answer.ok()) return ReplyShardStatus(ctx.reply, answer.status());
  ctx.reply.Array((*answer.*rows).size());
  for (const Row& row : *answer.*rows) ReplyRow(ctx, row);
}

void ShardBalancer(Context& ctx) {
  const bool on = EqualsIgnoreCase(ctx.args[2], "on");
  if (!on && !EqualsIgnoreCase(ctx.args[2], "off")) return ctx.reply.Error(kSyntaxError);
  SubmitOrder(ctx, shards::SwitchBalancer{on});
}

void ShardHealth(Context& ctx) {
  if (RequireDirectory(ctx) != nullptr)
    AskBalancer(ctx, shards::BalancerQuestion::kHealth, &shards::BalancerAnswer::nodes);
}

void ShardPlan(Context& ctx) {
  if (RequireDirectory(ctx) == nullptr) return;
  if (ctx.args.size() == 2)
    return AskBalancer(ctx, shards::BalancerQuestion::kPlan, &shards::BalancerAnswer::steps);
  if (ctx.args.size() > 3 || !EqualsIgnoreCase(ctx.args[2], "slots")) {
    return ctx.reply.Error(kSyntaxError);
  }
  AskBalancer(ctx, shards::BalancerQuestion::kMigrations, &shards::BalancerAnswer::steps);
}

void ShardSpare(Context& ctx) {
  if (RequireDirectory(ctx) == nullptr) return;
  if (ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "list")) {
    return AskBalancer(ctx, shards::BalancerQuestion::kSpares, &shards::BalancerAnswer::spares);
  }
  const bool adds = EqualsIgnoreCase(ctx.args[2], "add");
  if (ctx.args.size() != 4 || (!adds && !EqualsIgnoreCase(ctx.args[2], "remove"))) {
    return ctx.reply.Error(kSyntaxError);
  }
  Address address;
  if (!AddressArg(ctx, ctx.args[3], &address)) return;
  SubmitOrder(ctx,
              adds ? shards::ShardOrder(shards::ListSpare{address}) : shards::UnlistSpare{address});
}

// --- SHARD STATUS ---

void ReplyListedNode(Context& ctx, const shards::NodeInfo& node,
                     const shards::ShardSummary& summary) {
  const bool failed =
      std::ranges::count(summary.failed, node.id) > 0 || (!summary.ok && node.id == summary.leader);
  ReplyMap(ctx.reply, {{"id", node.id},
                       {"name", node.name},
                       {"host", node.client_host},
                       {"port", node.client_port},
                       {"tls-port", node.client_tls_port},
                       {"raft-address", node.address.ToString()},
                       {"voter", node.voter},
                       {"failed", failed}});
}

void ReplyListedShard(Context& ctx, const shards::ShardInfo& info, const shards::SlotSet& slots,
                      const shards::ShardSummary& summary) {
  ReplyMap(ctx.reply,
           {{"id", info.id},
            {"name", info.name},
            {"generation", identity::GenerationNumber(info.generation)},
            {"slots", slots.ToString()},
            {"slot-count", slots.size()},
            {"draining", info.draining},
            {"state", summary.ok ? "ok" : "fail"},
            {"leader", summary.ok ? summary.leader : 0},
            {"keys", summary.keys},
            {"bytes", summary.bytes},
            {"migrating", summary.migrating},
            {"archived", summary.archived}},
           /*further=*/1);
  ctx.reply.Bulk("nodes");
  ctx.reply.Array(info.nodes.size());
  for (const shards::NodeInfo& node : info.nodes) ReplyListedNode(ctx, node, summary);
}

void ShardStatus(Context& ctx) {
  const shards::KnownShards known =
      ctx.server->sharding != nullptr
          ? ctx.server->sharding->directory().Describe()
          : shards::KnownShards{std::make_shared<const shards::ShardState>(), {}};
  const shards::Directory& directory = known.state->directory;
  ReplyMap(ctx.reply,
           {{"cluster-id", std::to_string(known.cluster_id)},
            {"version", directory.version},
            {"shard", known.state->id},
            {"balancing", known.state->sharded() && directory.balancing}},
           /*further=*/1);
  ctx.reply.Bulk("shards");
  ctx.reply.Array(directory.shards.size());
  for (size_t i = 0; i < directory.shards.size(); ++i) {
    const shards::ShardInfo& info = directory.shards[i];
    ReplyListedShard(ctx, info, directory.slots.SlotsOf(info.id), known.summaries[i]);
  }
}

constexpr CommandSpec kShardSubcommands[] = {
    Spec("add", ShardAdd, -3, kWithData, kNoKeys,
         {"host:port...", "7.0.0", kReplicated,
          "Bootstraps a shard, without slots, from uninitialized nodes."},
         {.audited = {2, 2, 1}}),
    Spec("balancer", ShardBalancer, 3, kWithData, kNoKeys,
         {"(ON | OFF)", "7.0.0", kReplicated, "Turns the balancer on or off."}),
    Spec("drain", ShardDrain, -3, kWithData, kNoKeys,
         {"id [CANCEL]", "7.0.0", kReplicated,
          "Marks a shard as draining, so that its slots move to other shards."},
         {.audited = {2, 2, 1}}),
    Spec("dump", DumpShard, 2, kWithData, kNoKeys,
         {"", "7.0.0", kReplicated, "Returns the encoded state of this shard."}),
    Spec("health", ShardHealth, 2, kWithData, kNoKeys,
         {"", "7.0.0", "Waits for the first shard's leader",
          "Returns the health score of each node."},
         {.tips = "nondeterministic_output"}),
    Help("7.0.0"),
    Spec("hold", ShardHold, 4, kAdmin | kNoScript | kNoMulti | kStale, kNoKeys,
         {"id milliseconds", "7.0.0", "O(1)",
          "Temporarily prevents this node from handing slots over to other shards."}),
    Spec("plan", ShardPlan, -2, kWithData, kNoKeys,
         {"[SLOTS]", "7.0.0", "Waits for the first shard's leader",
          "Returns what the balancer would do, without doing it."},
         {.tips = "nondeterministic_output"}),
    Spec("remove", ShardRemove, -3, kWithData, kNoKeys,
         {"id [FORCE]", "7.0.0", kReplicated, "Removes a shard that has no slots."},
         {.audited = {2, 2, 1}}),
    Spec("spare", ShardSpare, -3, kWithData, kNoKeys,
         {"(ADD host:port | REMOVE host:port | LIST)", "7.0.0", kReplicated,
          "Adds, removes or lists the nodes that may replace members."}),
    Spec("status", ShardStatus, 2, kAtOnce, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of nodes",
          "Returns the shards with their slots, leaders, sizes and nodes."},
         {.tips = "nondeterministic_output"}),
};

constexpr CommandSpec kShardCommands[] = {
    Container("shard", kShardSubcommands, "7.0.0",
              "Shows and changes the shards of a sharded cluster."),
    Spec(kDirectoryCommand, ChangeDirectory, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of nodes",
          "Changes the directory of shards, or this shard's copy of it."},
         {.group = Group::kCluster}),
};

}  // namespace

Family ShardCommands() { return {Group::kRaft, kShardCommands}; }

}  // namespace kiwi::commands
