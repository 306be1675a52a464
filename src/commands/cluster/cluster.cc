// CLUSTER and related commands: each Raft cluster looks like one shard of a Redis Cluster. The shape follows from the
// Raft memberships and the directory of shards, so commands that would change it name the right way instead.
#include "commands/cluster/cluster.h"

#include <algorithm>
#include <string>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/cluster/cluster_scan.h"
#include "commands/cluster/cluster_topology.h"
#include "commands/cluster/migration.h"
#include "commands/cluster/slot_stats.h"
#include "commands/core/args.h"
#include "commands/core/help.h"
#include "commands/scripting/script_call.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"
#include "commands/views/shards_view.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

// Returns false, with the error written, unless cluster-enabled is set.
bool Enabled(Context& ctx) {
  // A script that is applied has no server to ask, and follows the node that admitted it.
  if (ctx.server == nullptr ? ctx.script->admission.cluster_mode : ctx.server->cluster->enabled())
    return true;
  ctx.reply.Error(kClusterDisabled);
  return false;
}

// --- the shape ---

ClusterTopology TopologyFor(Context& ctx, bool tls) {
  const ClusterState own = ctx.server->cluster->Describe();
  if (ctx.server->shards == nullptr) return DescribeTopology(own, nullptr, tls);
  const KnownShards known = ctx.server->shards->Describe();
  return DescribeTopology(own, &known, tls);
}

ClusterTopology TopologyFor(Context& ctx) { return TopologyFor(ctx, UsesTls(ctx.session)); }

void Slots(Context& ctx) {
  if (Enabled(ctx)) WriteClusterSlots(TopologyFor(ctx), ctx.reply);
}

// The reply names both ports of each node.
void ClusterShards(Context& ctx) {
  if (Enabled(ctx)) WriteClusterShards(TopologyFor(ctx, /*tls=*/false), ctx.reply);
}

void Nodes(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Verbatim(ClusterNodesText(TopologyFor(ctx)));
}

void Info(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Verbatim(ClusterInfoText(TopologyFor(ctx)));
}

void Links(Context& ctx) {
  if (Enabled(ctx)) WriteClusterLinks(TopologyFor(ctx), ctx.reply);
}

void MyId(Context& ctx) {
  if (!Enabled(ctx)) return;
  const ClusterState cluster = ctx.server->cluster->Describe().For(UsesTls(ctx.session));
  const ClusterNode* const self = cluster.self();
  if (self == nullptr) return ctx.reply.Error("ERR This node is not a member of the cluster");
  ctx.reply.Bulk(self->id);
}

void MyShardId(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Bulk(ctx.server->cluster->Describe().replication_id);
}

// Calls `reply` with the node that the first argument names, or replies with an error.
void WithNamedNode(Context& ctx,
                   FunctionRef<void(const ShardTopology&, const ClusterNode&)> reply) {
  if (!Enabled(ctx)) return;
  const ClusterTopology topology = TopologyFor(ctx);
  for (const ShardTopology& part : topology.shards) {
    for (const ClusterNode& node : part.cluster.nodes) {
      if (node.id == ctx.args[2]) return reply(part, node);
    }
  }
  ctx.reply.Error("ERR Unknown node " + std::string(UpToNul(ctx.args[2])));
}

void Replicas(Context& ctx) {
  WithNamedNode(ctx, [&ctx](const ShardTopology& part, const ClusterNode& master) {
    if (!master.leader) return ctx.reply.Error("ERR The specified node is not a master");
    ctx.reply.Array(part.cluster.nodes.size() - 1);
    for (const ClusterNode& node : part.cluster.nodes) {
      if (!node.leader) ctx.reply.Bulk(ClusterNodeLine(part, node));
    }
  });
}

void CountFailureReports(Context& ctx) {
  WithNamedNode(ctx, [&ctx](const ShardTopology&, const ClusterNode& node) {
    ctx.reply.Integer(node.failed ? 1 : 0);
  });
}

// --- slots ---

void KeySlotOf(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Integer(KeySlot(ctx.args[2]));
}

// Calls `read` with database 0 while the stripe of the slot is held, unless the slot is hidden. An applied
// script holds all stripes.
void ReadSlot(Context& ctx, uint16_t slot, FunctionRef<void(keyspace::Db&)> read) {
  const auto read_visible = [&](keyspace::Db& db) {
    if (!ctx.keyspace.slots().hides(slot)) read(db);
  };
  if (ctx.server == nullptr) {
    keyspace::Db db(ctx.keyspace, 0, ctx.db.access());
    return read_visible(db);
  }
  ctx.server->keyspace->Read(0, keyspace::StripeSet::OfSlot(slot), read_visible);
}

void CountKeysInSlot(Context& ctx) {
  int64_t slot = 0;
  if (!Enabled(ctx) || !IntArg(ctx, ctx.args[2], &slot)) return;
  if (slot < 0 || slot >= kSlotCount) return ctx.reply.Error("ERR Invalid slot");
  const auto number = static_cast<uint16_t>(slot);
  uint64_t count = 0;
  ReadSlot(ctx, number, [&](keyspace::Db& db) { count = db.CountInSlot(number); });
  ctx.reply.Integer(static_cast<int64_t>(count));
}

void GetKeysInSlot(Context& ctx) {
  int64_t slot = 0;
  int64_t count = 0;
  if (!Enabled(ctx) || !IntArg(ctx, ctx.args[2], &slot) || !IntArg(ctx, ctx.args[3], &count)) {
    return;
  }
  if (slot < 0 || slot >= kSlotCount || count < 0) {
    return ctx.reply.Error("ERR Invalid slot or number of keys");
  }
  std::vector<std::string> keys;
  const auto number = static_cast<uint16_t>(slot);
  ReadSlot(ctx, number, [&](keyspace::Db& db) {
    db.ForEachInSlot(number, [&](const keyspace::Object& object) {
      if (keys.size() >= static_cast<size_t>(count)) return false;
      keys.emplace_back(object.key());
      return true;
    });
  });
  ctx.reply.Array(keys.size());
  for (const std::string& key : keys) ctx.reply.Bulk(key);
}

void SlotStats(Context& ctx) {
  if (Enabled(ctx)) ReplySlotStats(ctx);
}

void ClusterScan(Context& ctx) {
  if (Enabled(ctx)) ReplyClusterScan(ctx);
}

// --- what an operator does by other commands ---

void Refuse(Context& ctx, std::string_view instead) {
  if (Enabled(ctx)) ctx.reply.Error("ERR " + std::string(instead));
}

void RefuseSlots(Context& ctx) {
  Refuse(ctx, "To move slots, use CLUSTER MIGRATESLOTS; to add a shard, use SHARD ADD");
}
void RefuseMembers(Context& ctx) {
  Refuse(ctx,
         "To change the members, use RAFT.CLUSTER JOIN and RAFT.NODE REMOVE; to change the "
         "shards, use SHARD ADD and SHARD REMOVE");
}
void RefuseRoles(Context& ctx) { Refuse(ctx, "To change the leader, use RAFT.TRANSFER_LEADER"); }
void RefuseEpochs(Context& ctx) { Refuse(ctx, "Epochs are Raft terms and cannot be set"); }
// The membership is in the log and in every checkpoint.
void SaveConfig(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Ok();
}

constexpr std::string_view kHelp[] = {
    "CANCELSLOTMIGRATIONS",
    "    Abort the migrations from this shard that are not committed.",
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Return 1 if this node considers <node-id> failed.",
    "COUNTKEYSINSLOT <slot>",
    "    Answers the number of keys in <slot>.",
    "GETKEYSINSLOT <slot> <count>",
    "    Answers at most <count> keys of <slot>.",
    "GETSLOTMIGRATIONS",
    "    Return the running and the recent migrations of this shard.",
    "INFO",
    "    Answers the state of the cluster.",
    "KEYSLOT <key>",
    "    Answers the hash slot of <key>.",
    "LINKS",
    "    Answers this node's links to the others.",
    "MIGRATESLOTS SLOTSRANGE <start> <end> [<start> <end> ...] NODE <node-id> [SLOTSRANGE ...]",
    "    Start to migrate the slots to the shard of <node-id>.",
    "MYID",
    "    Answers the node's id.",
    "MYSHARDID",
    "    Answers the id of this node's shard.",
    "NODES",
    "    Answers the cluster as this node sees it, a line a node:",
    "    <id> <ip:port@bus-port> <flags> <master> <ping> <pong> <epoch> <link> <slot> ...",
    "REPLICAS <node-id>",
    "    Answers the replicas of <node-id>.",
    "SHARDS",
    "    Answers the ranges of slots with their nodes.",
    "SLOT-STATS SLOTSRANGE <first> <last> | ORDERBY <metric> [LIMIT <count>] [ASC|DESC]",
    "    Return the key-count and memory-bytes of this shard's slots. With the option",
    "    cluster-slot-stats-enabled, add cpu-usec, network-bytes-in and network-bytes-out.",
    "SLOTS",
    "    Answers the ranges of slots with addresses and ids of master and replicas.",
};

void ClusterHelp(Context& ctx) {
  if (Enabled(ctx)) ReplyHelp(ctx, "CLUSTER", kHelp);
}

// --- the connection ---

void ReadOnly(Context& ctx) {
  ctx.session->SetReadOnly(true);
  ctx.reply.Ok();
}

void ReadWrite(Context& ctx) {
  ctx.session->SetReadOnly(false);
  ctx.reply.Ok();
}

// Slots move atomically, so no client is ever told to ask.
void Asking(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Ok();
}

constexpr uint32_t kChange = kAdmin | kStale | kNoAsyncLoading;
constexpr std::string_view kVaries = "nondeterministic_output";
constexpr std::string_view kPerNode = "O(N) where N is the number of nodes";
constexpr std::string_view kConstant = "O(1)";

constexpr CommandSpec RefusedChange(std::string_view name, Handler handler, int arity,
                                    std::string_view since, std::string_view summary) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = kChange,
          .group = Group::kCluster,
          .since = since,
          .complexity = kConstant,
          .summary = summary};
}

constexpr CommandSpec RefusedSlotChange(std::string_view name, int arity, std::string_view since) {
  return RefusedChange(name, RefuseSlots, arity, since,
                       "Refused: CLUSTER MIGRATESLOTS moves slots.");
}

// Returns the row of a subcommand that shows the nodes as this one sees them.
constexpr CommandSpec NodesView(std::string_view name, Handler handler, int arity, uint32_t flags,
                                std::string_view since, std::string_view summary) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = flags,
          .group = Group::kCluster,
          .since = since,
          .complexity = kPerNode,
          .summary = summary,
          .tips = kVaries,
          .special = Special::kSlotMap};
}

constexpr CommandSpec kClusterSubcommands[] = {
    RefusedSlotChange("addslots", -3, "3.0.0"),
    RefusedSlotChange("addslotsrange", -4, "7.0.0"),
    {.name = "bumpepoch",
     .handler = RefuseEpochs,
     .arity = 2,
     .flags = kChange,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Refused: epochs are Raft's terms.",
     .tips = kVaries},
    {.name = "cancelslotmigrations",
     .handler = CancelSlotMigrations,
     .arity = 2,
     .flags = kChange | kNoScript,
     .group = Group::kCluster,
     .since = "9.0.0",
     .complexity = "O(N) where N is the number of migrations",
     .summary = "Aborts the migrations from this shard that are not committed."},
    NodesView("count-failure-reports", CountFailureReports, 3, kAdmin | kStale, "3.0.0",
              "Answers 1 if this node takes a node for failed."),
    {.name = "countkeysinslot",
     .handler = CountKeysInSlot,
     .arity = 3,
     .flags = kStale | kReadsKeyspace,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Answers the number of keys in a slot."},
    RefusedSlotChange("delslots", -3, "3.0.0"),
    RefusedSlotChange("delslotsrange", -4, "7.0.0"),
    RefusedChange("failover", RefuseRoles, -2, "3.0.0",
                  "Refused: RAFT.TRANSFER_LEADER moves the leadership."),
    RefusedSlotChange("flushslots", 2, "3.0.0"),
    RefusedChange("forget", RefuseMembers, 3, "3.0.0", "Refused: RAFT.NODE REMOVE removes a node."),
    {.name = "getkeysinslot",
     .handler = GetKeysInSlot,
     .arity = 4,
     .flags = kStale | kReadsKeyspace,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = "O(N) where N is the number of keys asked for",
     .summary = "Answers keys of a slot.",
     .tips = kVaries},
    {.name = "getslotmigrations",
     .handler = GetSlotMigrations,
     .arity = 2,
     .flags = kChange | kNoScript,
     .group = Group::kCluster,
     .since = "9.0.0",
     .complexity = "O(N) where N is the number of migrations",
     .summary = "Returns the running and the recent migrations of this shard."},
    {.name = "help",
     .handler = ClusterHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kCluster,
     .since = "5.0.0",
     .complexity = kConstant,
     .summary = kHelpSummary},
    NodesView("info", Info, 2, kLoading | kStale, "3.0.0", "Answers the state of the cluster."),
    {.name = "keyslot",
     .handler = KeySlotOf,
     .arity = 3,
     .flags = kStale,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = "O(N) where N is the length of the key",
     .summary = "Answers the slot of a key."},
    NodesView("links", Links, 2, kStale, "7.0.0", "Answers this node's links to the others."),
    RefusedChange("meet", RefuseMembers, -4, "3.0.0",
                  "Refused: RAFT.CLUSTER JOIN adds a node, and SHARD ADD a shard."),
    {.name = "migrateslots",
     .handler = MigrateSlots,
     .arity = -4,
     .flags = kChange | kNoScript,
     .group = Group::kCluster,
     .since = "9.0.0",
     .complexity = "O(N) where N is the number of ranges",
     .summary = "Starts to migrate slots of this shard to other shards."},
    {.name = "myid",
     .handler = MyId,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Answers the node's id."},
    {.name = "myshardid",
     .handler = MyShardId,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kCluster,
     .since = "7.2.0",
     .complexity = kConstant,
     .summary = "Returns the id of this node's shard.",
     .tips = kVaries},
    NodesView("nodes", Nodes, 2, kLoading | kStale, "3.0.0",
              "Answers the cluster as this node sees it, a line a node."),
    NodesView("replicas", Replicas, 3, kAdmin | kStale, "5.0.0", "Answers the replicas of a node."),
    RefusedChange("replicate", RefuseRoles, -3, "3.0.0",
                  "Refused: RAFT.TRANSFER_LEADER changes the leader."),
    {.name = "reset",
     .handler = RefuseMembers,
     .arity = -2,
     .flags = kAdmin | kStale | kNoScript,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Refused: RAFT.NODE REMOVE removes a node."},
    {.name = "saveconfig",
     .handler = SaveConfig,
     .arity = 2,
     .flags = kChange,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Answers OK: the membership is always durable."},
    RefusedChange("set-config-epoch", RefuseEpochs, 3, "3.0.0",
                  "Refused: epochs are Raft's terms."),
    RefusedSlotChange("setslot", -4, "3.0.0"),
    NodesView("shards", ClusterShards, 2, kLoading | kStale, "7.0.0",
              "Answers the ranges of slots with their nodes."),
    NodesView("slaves", Replicas, 3, kAdmin | kStale, "3.0.0",
              "The older name of CLUSTER REPLICAS."),
    {.name = "slot-stats",
     .handler = SlotStats,
     .arity = -4,
     .flags = kLoading | kStale,
     .group = Group::kCluster,
     .since = "8.0.0",
     .complexity = "O(N) where N is the number of slots, O(N log N) with ORDERBY",
     .summary = "Returns the number of keys, the memory and the traffic of this shard's slots.",
     .tips = "nondeterministic_output request_policy:all_shards"},
    NodesView("slots", Slots, 2, kLoading | kStale, "3.0.0",
              "Answers the ranges of slots with the addresses of their nodes."),
};

constexpr CommandSpec kClusterCommands[] = {
    {.name = "cluster",
     .arity = -2,
     .group = Group::kCluster,
     .since = "3.0.0",
     .complexity = "Depends on the subcommand.",
     .summary = "The cluster as its clients see it.",
     .subcommands = kClusterSubcommands},
    {.name = "clusterscan",
     .handler = ClusterScan,
     .arity = -2,
     .flags = kReadOnly | kAllStripes,
     .keys = {1, 1, 1},
     .group = Group::kCluster,
     .categories = kCatKeyspace,
     .since = "9.1.0",
     .complexity = "O(1) for every call, O(N) for a walk over N keys",
     .summary = "Returns the next keys of a walk over the cluster or one slot.",
     .key_flags = kKeyNotKey,
     .tips = "nondeterministic_output request_policy:special response_policy:special"},
    {.name = "asking",
     .handler = Asking,
     .arity = 1,
     .flags = kFast,
     .group = Group::kCluster,
     .categories = kCatConnection,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Accepted: slots move atomically, without ASK."},
    {.name = "readonly",
     .handler = ReadOnly,
     .arity = 1,
     .flags = kLoading | kStale | kFast,
     .group = Group::kCluster,
     .categories = kCatConnection,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Lets replicas answer the connection's reads."},
    {.name = "readwrite",
     .handler = ReadWrite,
     .arity = 1,
     .flags = kLoading | kStale | kFast,
     .group = Group::kCluster,
     .categories = kCatConnection,
     .since = "3.0.0",
     .complexity = kConstant,
     .summary = "Ends what READONLY began."},
};

}  // namespace

std::span<const CommandSpec> ClusterCommands() { return kClusterCommands; }

}  // namespace kiwi::commands
