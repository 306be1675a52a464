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
#include "commands/core/spec.h"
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

void ClusterHelp(Context& ctx) {
  if (Enabled(ctx)) ReplySubcommands(ctx);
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

constexpr CommandSpec kClusterSubcommands[] = {
    Spec("addslots", RefuseSlots, -3, kChange, kNoKeys,
         {"slot...", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("addslotsrange", RefuseSlots, -4, kChange, kNoKeys,
         {"(start end)...", "7.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("bumpepoch", RefuseEpochs, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Refused: epochs are Raft's terms."}, {.tips = kVaries}),
    Spec("cancelslotmigrations", CancelSlotMigrations, 2, kChange | kNoScript, kNoKeys,
         {"", "9.0.0", "O(N) where N is the number of migrations",
          "Aborts the migrations from this shard that are not committed."}),
    Spec("count-failure-reports", CountFailureReports, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "3.0.0", kPerNode, "Answers 1 if this node takes a node for failed."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("countkeysinslot", CountKeysInSlot, 3, kStale | kReadsKeyspace, kNoKeys,
         {"slot", "3.0.0", "O(1)", "Answers the number of keys in a slot."}),
    Spec("delslots", RefuseSlots, -3, kChange, kNoKeys,
         {"slot...", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("delslotsrange", RefuseSlots, -4, kChange, kNoKeys,
         {"(start end)...", "7.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("failover", RefuseRoles, -2, kChange, kNoKeys,
         {"[FORCE | TAKEOVER]", "3.0.0", "O(1)",
          "Refused: RAFT.TRANSFER_LEADER moves the leadership."}),
    Spec("flushslots", RefuseSlots, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("forget", RefuseMembers, 3, kChange, kNoKeys,
         {"node-id", "3.0.0", "O(1)", "Refused: RAFT.NODE REMOVE removes a node."}),
    Spec("getkeysinslot", GetKeysInSlot, 4, kStale | kReadsKeyspace, kNoKeys,
         {"slot count", "3.0.0", "O(N) where N is the number of keys asked for",
          "Answers keys of a slot."},
         {.tips = kVaries}),
    Spec("getslotmigrations", GetSlotMigrations, 2, kChange | kNoScript, kNoKeys,
         {"", "9.0.0", "O(N) where N is the number of migrations",
          "Returns the running and the recent migrations of this shard."}),
    Spec("help", ClusterHelp, 2, kLoading | kStale, kNoKeys, {"", "5.0.0", "O(1)", kHelpSummary}),
    Spec("info", Info, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode, "Answers the state of the cluster."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("keyslot", KeySlotOf, 3, kStale, kNoKeys,
         {"name", "3.0.0", "O(N) where N is the length of the key", "Answers the slot of a key."}),
    Spec("links", Links, 2, kStale, kNoKeys,
         {"", "7.0.0", kPerNode, "Answers this node's links to the others."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("meet", RefuseMembers, -4, kChange, kNoKeys,
         {"ip port [bus-port]", "3.0.0", "O(1)",
          "Refused: RAFT.CLUSTER JOIN adds a node, and SHARD ADD a shard."}),
    Spec("migrateslots", MigrateSlots, -4, kChange | kNoScript, kNoKeys,
         {"(SLOTSRANGE (start end)... NODE node-id)...", "9.0.0",
          "O(N) where N is the number of ranges",
          "Starts to migrate slots of this shard to other shards."}),
    Spec("myid", MyId, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", "O(1)", "Answers the node's id."}),
    Spec("myshardid", MyShardId, 2, kLoading | kStale, kNoKeys,
         {"", "7.2.0", "O(1)", "Returns the id of this node's shard."}, {.tips = kVaries}),
    Spec("nodes", Nodes, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode, "Answers the cluster as this node sees it, a line a node."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("replicas", Replicas, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "5.0.0", kPerNode, "Answers the replicas of a node."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("replicate", RefuseRoles, -3, kChange, kNoKeys,
         {"node-id", "3.0.0", "O(1)", "Refused: RAFT.TRANSFER_LEADER changes the leader."}),
    Spec("reset", RefuseMembers, -2, kAdmin | kStale | kNoScript, kNoKeys,
         {"[HARD | SOFT]", "3.0.0", "O(1)", "Refused: RAFT.NODE REMOVE removes a node."}),
    Spec("saveconfig", SaveConfig, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Answers OK: the membership is always durable."}),
    Spec("set-config-epoch", RefuseEpochs, 3, kChange, kNoKeys,
         {"epoch", "3.0.0", "O(1)", "Refused: epochs are Raft's terms."}),
    Spec("setslot", RefuseSlots, -4, kChange, kNoKeys,
         {"slot (IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE)", "3.0.0", "O(1)",
          "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("shards", ClusterShards, 2, kLoading | kStale, kNoKeys,
         {"", "7.0.0", kPerNode, "Answers the ranges of slots with their nodes."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("slaves", Replicas, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "3.0.0", kPerNode, "The older name of CLUSTER REPLICAS."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("slot-stats", SlotStats, -4, kLoading | kStale, kNoKeys,
         {"(SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC])", "8.0.0",
          "O(N) where N is the number of slots, O(N log N) with ORDERBY",
          "Returns the number of keys, the memory and the traffic of this shard's slots."},
         {.tips = "nondeterministic_output request_policy:all_shards"}),
    Spec("slots", Slots, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode, "Answers the ranges of slots with the addresses of their nodes."},
         {.tips = kVaries, .special = Special::kSlotMap}),
};

constexpr CommandSpec kClusterCommands[] = {
    Spec("cluster", nullptr, -2, 0, kNoKeys,
         {"", "3.0.0", "Depends on the subcommand.", "The cluster as its clients see it."},
         {.subcommands = kClusterSubcommands}),
    Spec("clusterscan", ClusterScan, -2, kReadOnly | kAllStripes, OneKey(kKeyNotKey),
         {"cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]", "9.1.0",
          "O(1) for every call, O(N) for a walk over N keys",
          "Returns the next keys of a walk over the cluster or one slot."},
         {.categories = kCatKeyspace,
          .tips = "nondeterministic_output request_policy:special response_policy:special"}),
    Spec("asking", Asking, 1, kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Accepted: slots move atomically, without ASK."},
         {.categories = kCatConnection}),
    Spec("readonly", ReadOnly, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Lets replicas answer the connection's reads."},
         {.categories = kCatConnection}),
    Spec("readwrite", ReadWrite, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Ends what READONLY began."}, {.categories = kCatConnection}),
};

}  // namespace

Family ClusterCommands() { return {Group::kCluster, kClusterCommands}; }

}  // namespace kiwi::commands
