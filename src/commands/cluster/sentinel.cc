// SENTINEL: clients in Sentinel mode find the leader here and follow it after a failover. Every node
// answers for the whole cluster, from its own view of the membership.
#include <string>
#include <utility>
#include <vector>

#include "commands/core/help.h"
#include "commands/views/server_view.h"

namespace kiwi::commands {
namespace {

using protocol::ReplyWriter;

// Clients read this as the time after which a silent master counts as down.
constexpr int64_t kDownAfterMs = 1000;
constexpr std::string_view kNoSuchMaster = "ERR No such master with that name";

// One instance as Sentinel describes it: names and values, all of them strings.
class Fields {
 public:
  void Add(std::string_view name, std::string value) {
    fields_.emplace_back(name, std::move(value));
  }
  void Add(std::string_view name, int64_t value) { Add(name, std::to_string(value)); }
  void Write(ReplyWriter& reply) const {
    reply.Map(fields_.size());
    for (const auto& [name, value] : fields_) {
      reply.Bulk(name);
      reply.Bulk(value);
    }
  }

 private:
  std::vector<std::pair<std::string_view, std::string>> fields_;
};

std::string Flags(std::string_view role, const ClusterNode& node) {
  std::string flags(role);
  if (node.failed) flags += node.leader ? ",s_down,o_down" : ",s_down";
  if (!node.linked && !node.failed) flags += ",disconnected";
  return flags;
}

void AddInstance(const ClusterNode& node, std::string name, std::string flags, Fields* fields) {
  const int64_t silent_ms = node.lag_s * 1000;
  fields->Add("name", std::move(name));
  fields->Add("ip", node.host);
  fields->Add("port", node.port);
  fields->Add("runid", node.id);
  fields->Add("flags", std::move(flags));
  fields->Add("link-pending-commands", 0);
  fields->Add("link-refcount", 1);
  fields->Add("last-ping-sent", 0);
  fields->Add("last-ok-ping-reply", silent_ms);
  fields->Add("last-ping-reply", silent_ms);
  if (node.failed) fields->Add("s-down-time", silent_ms);
  fields->Add("down-after-milliseconds", kDownAfterMs);
}

std::string AddressOf(const ClusterNode& node) {
  return node.host + ":" + std::to_string(node.port);
}

size_t Quorum(const ClusterState& cluster) { return cluster.nodes.size() / 2 + 1; }

void WriteMaster(const ClusterState& cluster, const ClusterNode& leader, ReplyWriter& reply) {
  const auto others = static_cast<int64_t>(cluster.nodes.size()) - 1;
  Fields fields;
  AddInstance(leader, cluster.sentinel_name, Flags("master", leader), &fields);
  fields.Add("info-refresh", 0);
  fields.Add("role-reported", "master");
  fields.Add("role-reported-time", 0);
  fields.Add("config-epoch", static_cast<int64_t>(cluster.term));
  fields.Add("num-slaves", others);
  fields.Add("num-other-sentinels", others);
  fields.Add("quorum", static_cast<int64_t>(Quorum(cluster)));
  fields.Add("failover-timeout", kDownAfterMs);
  fields.Add("parallel-syncs", 1);
  fields.Write(reply);
}

void WriteReplica(const ClusterState& cluster, const ClusterNode& node, ReplyWriter& reply) {
  const ClusterNode* const leader = cluster.leader();
  Fields fields;
  AddInstance(node, AddressOf(node), Flags("slave", node), &fields);
  fields.Add("info-refresh", 0);
  fields.Add("role-reported", "slave");
  fields.Add("role-reported-time", 0);
  fields.Add("master-link-down-time", 0);
  fields.Add("master-link-status", cluster.ok && !node.failed && !node.loading ? "ok" : "err");
  fields.Add("master-host", leader != nullptr ? leader->host : "?");
  fields.Add("master-port", leader != nullptr ? leader->port : 0);
  fields.Add("slave-priority", 100);
  fields.Add("slave-repl-offset", static_cast<int64_t>(node.offset));
  fields.Add("replica-announced", 1);
  fields.Write(reply);
}

void WriteSentinel(const ClusterState& cluster, const ClusterNode& node, ReplyWriter& reply) {
  const ClusterNode* const leader = cluster.leader();
  Fields fields;
  AddInstance(node, node.id, Flags("sentinel", node), &fields);
  fields.Add("last-hello-message", node.lag_s * 1000);
  fields.Add("voted-leader", cluster.ok && leader != nullptr ? leader->id : "?");
  fields.Add("voted-leader-epoch", static_cast<int64_t>(cluster.term));
  fields.Write(reply);
}

// Returns false, after an error reply, if the argument does not name this cluster.
bool IsNamed(Context& ctx, const ClusterState& cluster) {
  if (ctx.args[2] == cluster.sentinel_name) return true;
  ctx.reply.Error(kNoSuchMaster);
  return false;
}

// A node that knows no leader answers no address: clients then ask another node.
void GetMasterAddrByName(Context& ctx) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  const ClusterNode* const leader = cluster.leader();
  if (ctx.args[2] != cluster.sentinel_name || !cluster.ok || leader == nullptr ||
      !leader->reachable()) {
    return ctx.reply.NullArray();
  }
  ctx.reply.Array(2);
  ctx.reply.Bulk(leader->host);
  ctx.reply.BulkInteger(leader->port);
}

void Masters(Context& ctx) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  const ClusterNode* const leader = cluster.leader();
  const bool known = leader != nullptr && leader->reachable();
  ctx.reply.Array(known ? 1 : 0);
  if (known) WriteMaster(cluster, *leader, ctx.reply);
}

void Master(Context& ctx) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  if (!IsNamed(ctx, cluster)) return;
  const ClusterNode* const leader = cluster.leader();
  if (leader == nullptr || !leader->reachable()) {
    return ctx.reply.Error("ERR This node knows no leader yet");
  }
  WriteMaster(cluster, *leader, ctx.reply);
}

// Writes the nodes for which `shown` returns true, each by `write`.
template <typename Shown, typename Write>
void WriteNodes(Context& ctx, Shown shown, Write write) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  if (!IsNamed(ctx, cluster)) return;
  std::vector<const ClusterNode*> nodes;
  for (const ClusterNode& node : cluster.nodes) {
    if (node.reachable() && shown(cluster, node)) nodes.push_back(&node);
  }
  ctx.reply.Array(nodes.size());
  for (const ClusterNode* node : nodes) write(cluster, *node, ctx.reply);
}

void SentinelReplicas(Context& ctx) {
  WriteNodes(
      ctx, [](const ClusterState&, const ClusterNode& node) { return !node.leader; }, WriteReplica);
}

// Each node is a sentinel, too. Redis leaves out the one that answers.
void Sentinels(Context& ctx) {
  WriteNodes(
      ctx,
      [](const ClusterState& cluster, const ClusterNode& node) { return node.node != cluster.own; },
      WriteSentinel);
}

void CheckQuorum(Context& ctx) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  if (!IsNamed(ctx, cluster)) return;
  size_t usable = 0;
  for (const ClusterNode& node : cluster.nodes) usable += node.failed ? 0 : 1;
  const std::string count = std::to_string(usable) + " usable Sentinels. ";
  if (cluster.ok && usable >= Quorum(cluster)) {
    return ctx.reply.Simple("OK " + count + "Quorum and failover authorization can be reached");
  }
  ctx.reply.Error("NOQUORUM " + count +
                  "Not enough available Sentinels to reach the majority and authorize a failover");
}

void SentinelMyId(Context& ctx) {
  const ClusterState cluster = ctx.server->cluster->Describe();
  const ClusterNode* const self = cluster.self();
  ctx.reply.Bulk(self != nullptr ? self->id : "");
}

constexpr std::string_view kSentinelHelp[] = {
    "CKQUORUM <master-name>",
    "    Checks if enough nodes are reachable to elect a leader.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Returns the leader's address for clients.",
    "MASTER <master-name>",
    "    Returns the state of the leader.",
    "MASTERS",
    "    Returns the same as a list of one.",
    "MYID",
    "    Returns the id of this node.",
    "REPLICAS <master-name>",
    "    Returns the other nodes and their state.",
    "SENTINELS <master-name>",
    "    Returns the nodes that answer SENTINEL, besides this one.",
};

void SentinelHelp(Context& ctx) { ReplyHelp(ctx, "SENTINEL", kSentinelHelp); }

constexpr uint32_t kFlags = kLoading | kStale | kSentinel;
constexpr std::string_view kSentinelCost = "O(N) where N is the number of nodes";

constexpr CommandSpec kSentinelSubcommands[] = {
    {.name = "ckquorum",
     .handler = CheckQuorum,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = kSentinelCost,
     .summary = "Checks if enough nodes are reachable to elect a leader."},
    {.name = "get-master-addr-by-name",
     .handler = GetMasterAddrByName,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = kSentinelCost,
     .summary = "Returns the leader's address for clients."},
    {.name = "help",
     .handler = SentinelHelp,
     .arity = 2,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "6.2.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "master",
     .handler = Master,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = kSentinelCost,
     .summary = "Returns the state of the leader."},
    {.name = "masters",
     .handler = Masters,
     .arity = 2,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = kSentinelCost,
     .summary = "Returns the state of the leader as a list of one."},
    {.name = "myid",
     .handler = SentinelMyId,
     .arity = 2,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "6.2.0",
     .complexity = kSentinelCost,
     .summary = "Returns the id of this node."},
    {.name = "replicas",
     .handler = SentinelReplicas,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "5.0.0",
     .complexity = kSentinelCost,
     .summary = "Returns the state of the other nodes."},
    {.name = "sentinels",
     .handler = Sentinels,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = kSentinelCost,
     .summary = "Returns the nodes that answer SENTINEL, besides this one."},
    {.name = "slaves",
     .handler = SentinelReplicas,
     .arity = 3,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.0",
     .complexity = kSentinelCost,
     .summary = "Returns the state of the other nodes."},
};

constexpr CommandSpec kSentinelCommands[] = {
    {.name = "sentinel",
     .arity = -2,
     .flags = kFlags,
     .group = Group::kServer,
     .since = "2.8.4",
     .complexity = "Depends on subcommand.",
     .summary = "Shows the cluster to clients in Sentinel mode.",
     .subcommands = kSentinelSubcommands},
};

}  // namespace

std::span<const CommandSpec> SentinelCommands() { return kSentinelCommands; }

}  // namespace kiwi::commands
