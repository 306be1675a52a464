// Implements the SENTINEL command, which Sentinel-aware clients use to find the leader and to
// follow it after a failover. Every node answers for the whole cluster, from its own view of the
// membership.
#include "clients/sentinel/commands.h"

#include <string>
#include <utility>
#include <vector>

#include "commands/core/args.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

using resp::ReplyWriter;

// Reported to clients as the time after which an unresponsive master is considered down.
constexpr int64_t kDownAfterMs = 1000;
constexpr std::string_view kNoSuchMaster = "ERR No such master with that name";

// Describes one instance in Sentinel's format: a list of field names and values, all of them
// strings.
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
  if (node.failed || node.loading) flags += node.leader ? ",s_down,o_down" : ",s_down";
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
  if (node.failed || node.loading) fields->Add("s-down-time", silent_ms);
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
  fields.Add("slave-priority", node.priority());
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

struct SentinelCall {
  Args args;
  const ClusterState& cluster;
  int port_offset;
  ReplyWriter& reply;
};

// Checks that the master name in the command is this cluster's. If not, writes an error reply and
// returns false.
bool IsNamed(const SentinelCall& call) {
  if (call.args[2] == call.cluster.sentinel_name) return true;
  call.reply.Error(kNoSuchMaster);
  return false;
}

// A node that knows no leader replies with null, so that clients ask another node.
void GetMasterAddrByName(const SentinelCall& call) {
  const ClusterState& cluster = call.cluster;
  const ClusterNode* const leader = cluster.leader();
  if (call.args[2] != cluster.sentinel_name || !cluster.ok || leader == nullptr ||
      !leader->reachable()) {
    return call.reply.NullArray();
  }
  call.reply.Array(2);
  call.reply.Bulk(leader->host);
  call.reply.BulkInteger(leader->port);
}

void Masters(const SentinelCall& call) {
  const ClusterState& cluster = call.cluster;
  const ClusterNode* const leader = cluster.leader();
  const bool known = leader != nullptr && leader->reachable();
  call.reply.Array(known ? 1 : 0);
  if (known) WriteMaster(cluster, *leader, call.reply);
}

void Master(const SentinelCall& call) {
  const ClusterState& cluster = call.cluster;
  if (!IsNamed(call)) return;
  const ClusterNode* const leader = cluster.leader();
  if (leader == nullptr || !leader->reachable()) {
    return call.reply.Error("ERR This node knows no leader yet");
  }
  WriteMaster(cluster, *leader, call.reply);
}

// Writes the nodes for which `shown` returns true, using `write` for each.
template <typename Shown, typename Write>
void WriteNodes(const SentinelCall& call, Shown shown, Write write) {
  const ClusterState& cluster = call.cluster;
  if (!IsNamed(call)) return;
  std::vector<const ClusterNode*> nodes;
  for (const ClusterNode& node : cluster.nodes) {
    if (node.reachable() && shown(cluster, node)) nodes.push_back(&node);
  }
  call.reply.Array(nodes.size());
  for (const ClusterNode* node : nodes) write(cluster, *node, call.reply);
}

void SentinelReplicas(const SentinelCall& call) {
  WriteNodes(
      call, [](const ClusterState&, const ClusterNode& node) { return !node.leader; },
      WriteReplica);
}

// Every node acts as a Sentinel. As in Redis, the list leaves out the node that answers.
void Sentinels(const SentinelCall& call) {
  WriteNodes(
      call,
      [](const ClusterState& cluster, const ClusterNode& node) { return node.node != cluster.own; },
      [&call](const ClusterState& cluster, ClusterNode node, ReplyWriter& reply) {
        node.port += call.port_offset;
        WriteSentinel(cluster, node, reply);
      });
}

void CheckQuorum(const SentinelCall& call) {
  const ClusterState& cluster = call.cluster;
  if (!IsNamed(call)) return;
  size_t usable = 0;
  for (const ClusterNode& node : cluster.nodes) usable += node.failed ? 0 : 1;
  const std::string count = std::to_string(usable) + " usable Sentinels. ";
  if (cluster.ok && usable >= Quorum(cluster)) {
    return call.reply.Simple("OK " + count + "Quorum and failover authorization can be reached");
  }
  call.reply.Error("NOQUORUM " + count +
                   "Not enough available Sentinels to reach the majority and authorize a failover");
}

void SentinelMyId(const SentinelCall& call) {
  const ClusterState& cluster = call.cluster;
  const ClusterNode* const self = cluster.self();
  call.reply.Bulk(self != nullptr ? self->id : "");
}

void SentinelHelp(const SentinelCall& call) { ReplySubcommandsOf("sentinel", call.reply); }

constexpr std::pair<std::string_view, void (*)(const SentinelCall&)> kSentinelAnswers[] = {
    {"ckquorum", CheckQuorum},      {"get-master-addr-by-name", GetMasterAddrByName},
    {"help", SentinelHelp},         {"master", Master},
    {"masters", Masters},           {"myid", SentinelMyId},
    {"replicas", SentinelReplicas}, {"sentinels", Sentinels},
    {"slaves", SentinelReplicas},
};

void SentinelOnDataPort(Context& ctx) {
  AnswerSentinel(ctx.args, ctx.server->describe_cluster().For(UsesTls(ctx.session)),
                 /*port_offset=*/0, ctx.reply);
}

constexpr commands::Flags kFlags = kLoading | kStale | kSentinel;

constexpr CommandSpec kSentinelSubcommands[] = {
    Spec("ckquorum", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "2.8.4", "O(N) where N is the number of nodes",
          "Checks if enough nodes are reachable to elect a leader."}),
    Spec("get-master-addr-by-name", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "2.8.4", "O(N) where N is the number of nodes",
          "Returns the leader's address for clients."}),
    Spec("help", SentinelOnDataPort, 2, kFlags, kNoKeys, {"", "6.2.0", "O(1)", kHelpSummary}),
    Spec("master", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "2.8.4", "O(N) where N is the number of nodes",
          "Returns the state of the leader."}),
    Spec("masters", SentinelOnDataPort, 2, kFlags, kNoKeys,
         {"", "2.8.4", "O(N) where N is the number of nodes",
          "Returns the state of the leader as a list of one."}),
    Spec("myid", SentinelOnDataPort, 2, kFlags, kNoKeys,
         {"", "6.2.0", "O(N) where N is the number of nodes", "Returns the id of this node."}),
    Spec("replicas", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "5.0.0", "O(N) where N is the number of nodes",
          "Returns the state of the other nodes."}),
    Spec("sentinels", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "2.8.4", "O(N) where N is the number of nodes",
          "Returns the nodes that answer SENTINEL, besides this one."}),
    Spec("slaves", SentinelOnDataPort, 3, kFlags, kNoKeys,
         {"master-name", "2.8.0", "O(N) where N is the number of nodes",
          "Returns the state of the other nodes."}),
};

constexpr CommandSpec kSentinelCommands[] = {
    Spec("sentinel", nullptr, -2, kFlags, kNoKeys,
         {"", "2.8.4", "Depends on subcommand.", "Shows the cluster to clients in Sentinel mode."},
         {.subcommands = kSentinelSubcommands}),
};

}  // namespace

void AnswerSentinel(Args args, const ClusterState& cluster, int port_offset, ReplyWriter& reply) {
  for (const auto& [name, answer] : kSentinelAnswers) {
    if (!EqualsIgnoreCase(args[1], name)) continue;
    return answer({.args = args, .cluster = cluster, .port_offset = port_offset, .reply = reply});
  }
  reply.Error(CommandTable::UnknownCommandError(args));
}

Family SentinelCommands() { return {Group::kServer, kSentinelCommands}; }

}  // namespace kiwi::commands
