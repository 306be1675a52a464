// Implements RAFT.STATUS, the RAFT commands that change the membership or the leader, and the
// equivalent Redis commands.

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/metrics/history.h"
#include "base/metrics/report.h"
#include "base/numbers.h"
#include "base/runtime/future.h"
#include "base/trace.h"
#include "clients/connection/client_registry.h"
#include "clients/replicas/feed.h"
#include "cluster/membership/services.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "config/config.h"
#include "engine/bans.h"
#include "keyspace/slot_states.h"
#include "raft/node/node.h"

namespace kiwi::commands {
namespace {

using membership::ClusterReport;
using membership::MemberReport;
using membership::SnapshotReport;

std::string ToText(const Address& address) { return address.port == 0 ? "" : address.ToString(); }

// --- RAFT.STATUS ---

using Entries = std::vector<MapEntry>;

const char* YesOrNo(bool yes) { return yes ? "yes" : "no"; }

Entries EntriesOf(const MemberReport& member) {
  const std::optional<membership::MemberHealth>& health = member.health;
  return {{"id", member.id},
          {"address", ToText(member.raft)},
          {"client_address", ToText(member.client)},
          {"role", member.role},
          {"state", member.state},
          {"match", member.match},
          {"lag_entries", member.lag_entries},
          {"lag_ms", member.lag_ms},
          {"last_contact_ms", member.last_contact_ms},
          {"connected", YesOrNo(member.connected)},
          {"applied", health ? static_cast<int64_t>(health->applied) : -1},
          {"ready", health ? YesOrNo(health->ready) : ""},
          {"conditions", health ? health->conditions : ""},
          {"standby", YesOrNo(member.standby)}};
}

Entries EntriesOf(const health::Condition& condition) {
  return {{"name", std::string(condition.kind->name)},
          {"severity", std::string(NameOf(condition.kind->severity))},
          {"since_unix_ms", condition.since_unix_ms},
          {"message", condition.message},
          {"remedy", condition.remedy}};
}

Entries EntriesOf(const SnapshotReport& snapshot) {
  return {{"peer", snapshot.peer},
          {"direction", snapshot.sending ? "sending" : "receiving"},
          {"bytes_done", snapshot.bytes_done},
          {"bytes_estimated", snapshot.bytes_estimated},
          {"started_unix_ms", snapshot.started_unix_ms},
          {"progressed_unix_ms", snapshot.progressed_unix_ms}};
}

Entries EntriesOf(const std::vector<metrics::Field>& fields) {
  Entries entries;
  for (const auto& [name, value] : fields) {
    const bool integer = value.type() == metrics::Value::Type::kInteger;
    entries.push_back(integer ? MapEntry(name, value.integer()) : MapEntry(name, value.ToString()));
  }
  return entries;
}

// Replies to RAFT.STATUS HISTORY with the recent samples of the key metrics, oldest first.
void ReplyHistory(Context& ctx) {
  const auto samples = ctx.server->history->Samples();
  ctx.reply.Array(samples.size());
  for (const metrics::History::Sample& sample : samples) {
    Entries entries;
    for (size_t i = 0; i < sample.size(); ++i)
      entries.emplace_back(metrics::History::kNames[i], sample[i]);
    ReplyMap(ctx.reply, entries);
  }
}

// Replies with one line for each field, member, snapshot and condition, in the format of INFO.
void ReplyText(Context& ctx, const ClusterReport& report, const health::Conditions& conditions,
               const Entries& entries) {
  std::string text;
  for (const MapEntry& entry : entries) text.append(entry.Text(':')).append("\r\n");
  const auto line = [&text](const char* name, uint64_t id, const Entries& fields) {
    text.append(name).append(std::to_string(id));
    for (size_t i = 1; i < fields.size(); ++i)
      text.append(i == 1 ? ":" : ",").append(fields[i].Text('='));
    text.append("\r\n");
  };
  for (const MemberReport& member : report.members) line("member", member.id, EntriesOf(member));
  for (const SnapshotReport& each : report.snapshots) line("snapshot", each.peer, EntriesOf(each));
  for (size_t i = 0; i < conditions.active.size(); ++i)
    text += fmt::format("condition{}:{}\r\n", i, conditions.active[i].ToString());
  ctx.reply.Verbatim(text);
}

bool MayReadOptions(const Context& ctx) {
  const std::string_view args[] = {"config", "get", "*"};
  return ctx.session != nullptr &&
         !ctx.session->user().permissions.Check(*CommandTable::Get().Find(args), args, 0);
}

// Lists the options that kiwi-ctl status compares between the nodes.
void ReplyUniformOptions(Context& ctx) {
  const auto options = ctx.server->config->ListUniform();
  ctx.reply.Bulk("options");
  ctx.reply.Array(options.size());
  for (const auto& [name, value] : options) {
    ReplyMap(ctx.reply, {{"name", name},
                         {"value", value ? *value : ctx.server->config->GetText(name)},
                         {"derived", YesOrNo(!value)}});
  }
}

void RaftStatus(Context& ctx) {
  if (ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "history")) return ReplyHistory(ctx);
  const bool as_text = ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "text");
  if (ctx.args.size() > 1 && !as_text) return ctx.reply.Error(kSyntaxError);
  const health::Conditions conditions = ctx.server->membership->health.Current();
  const ClusterReport report = ctx.server->membership->admin.Report(UsesTls(ctx.session));
  const health::Condition* const outage = conditions.Find(health::Severity::kUnavailable);
  Entries entries = {{"cluster_id", std::to_string(report.cluster_id)},
                     {"shard", report.shard},
                     {"generation", report.generation},
                     {"generation_id", std::to_string(report.generation_id)},
                     {"state", report.state},
                     {"raft_address", ToText(report.raft)},
                     {"part", report.part},
                     {"health", std::string(conditions.summary())},
                     {"ready", YesOrNo(conditions.ready())},
                     {"restartable", YesOrNo(conditions.Find(health::kFailsRestart) == nullptr)},
                     {"forwards_writes", YesOrNo(!ctx.server->describe_cluster().enabled)},
                     {"write_fault", outage != nullptr ? outage->ToString() : ""},
                     {"leader_address", ToText(report.leader_client)}};
  // Add the field `sharded`, so that a user without permission for SHARD STATUS can still tell that
  // there may be other shards.
  if (ctx.keyspace.slots().sharded()) entries.emplace(entries.begin() + 1, "sharded", "yes");
  const metrics::Report stats = ctx.server->statistics->Collect(metrics::kInfoRaft);
  const Entries figures = EntriesOf(stats.fields(metrics::kInfoRaft));
  entries.insert(entries.begin(), figures.begin(), figures.end());
  if (as_text) return ReplyText(ctx, report, conditions, entries);
  const bool shows_options = MayReadOptions(ctx);
  ctx.reply.Map(entries.size() + (shows_options ? 4 : 3));
  for (const MapEntry& entry : entries) entry.Write(ctx.reply);
  if (shows_options) ReplyUniformOptions(ctx);
  ctx.reply.Bulk("members");
  ctx.reply.Array(report.members.size());
  for (const MemberReport& member : report.members) ReplyMap(ctx.reply, EntriesOf(member));
  ctx.reply.Bulk("snapshots");
  ctx.reply.Array(report.snapshots.size());
  for (const SnapshotReport& each : report.snapshots) ReplyMap(ctx.reply, EntriesOf(each));
  ctx.reply.Bulk("conditions");
  ctx.reply.Array(conditions.active.size());
  for (const health::Condition& each : conditions.active) ReplyMap(ctx.reply, EntriesOf(each));
}

// --- membership changes ---

bool NodeIdArg(Context& ctx, std::string_view text, uint64_t* id) {
  int64_t value = 0;
  if (!RangeArg(ctx, text, 1, INT64_MAX, &value)) return false;
  *id = static_cast<uint64_t>(value);
  return true;
}

// Parses an optional FORCE as the last argument.
bool ForceArg(Context& ctx, size_t at, bool* force) {
  *force = ctx.args.size() > at;
  if (!*force || (ctx.args.size() == at + 1 && EqualsIgnoreCase(ctx.args[at], "force"))) {
    return true;
  }
  ctx.reply.Error(kSyntaxError);
  return false;
}

void TransferLeader(Context& ctx) {
  uint64_t id = 0;
  if (ctx.args.size() > 2) return ReplyArityError(ctx, "raft.transfer_leader");
  if (ctx.args.size() == 2 && !NodeIdArg(ctx, ctx.args[1], &id)) return;
  ReplyChange(ctx, ctx.server->membership->admin.TransferLeader(id));
}

void NodeAdd(Context& ctx) {
  uint64_t id = 0;
  Address raft;
  Address client;
  if (ctx.args.size() > 5) return ctx.reply.Error(kSyntaxError);
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !AddressArg(ctx, ctx.args[3], &raft)) return;
  if (ctx.args.size() == 5 && !AddressArg(ctx, ctx.args[4], &client)) return;
  ReplyChange(ctx, ctx.server->membership->admin.AddNode(id, raft, client));
}

void NodePromote(Context& ctx) {
  uint64_t id = 0;
  bool force = false;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !ForceArg(ctx, 3, &force)) return;
  ReplyChange(ctx, ctx.server->membership->admin.PromoteNode(id, force));
}

void NodeRemove(Context& ctx) {
  uint64_t id = 0;
  bool force = false;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !ForceArg(ctx, 3, &force)) return;
  ReplyChange(ctx, ctx.server->membership->admin.RemoveNode(id, force));
}

void NodeAddress(Context& ctx) {
  uint64_t id = 0;
  Address raft;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !AddressArg(ctx, ctx.args[3], &raft)) return;
  ReplyChange(ctx, ctx.server->membership->admin.SetAddress(id, raft));
}

void NodeReplace(Context& ctx) {
  uint64_t id = 0;
  Address raft;
  if (ctx.args.size() > 4) return ctx.reply.Error(kSyntaxError);
  if (!NodeIdArg(ctx, ctx.args[2], &id)) return;
  if (ctx.args.size() == 4 && !AddressArg(ctx, ctx.args[3], &raft)) return;
  ReplyChange(ctx, ctx.server->membership->identity.Replace(id, raft));
}

bool NodeListArgs(Context& ctx, std::vector<Address>* nodes) {
  constexpr size_t kNodesMax = 64;
  if (ctx.args.size() > kNodesMax) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  for (size_t i = 2; i < ctx.args.size(); ++i) {
    if (!AddressArg(ctx, ctx.args[i], &nodes->emplace_back())) return false;
  }
  return true;
}

void ClusterInit(Context& ctx) {
  std::vector<Address> others;
  if (!NodeListArgs(ctx, &others)) return;
  const ClusterReport report = ctx.server->membership->admin.Report(UsesTls(ctx.session));
  if (report.cluster_id == 0)
    return ReplyChange(ctx, ctx.server->membership->identity.Create(others));
  ReplyMap(ctx.reply,
           {{"cluster_id", std::to_string(report.cluster_id)}, {"node_id", report.node_id}},
           /*further=*/1);
  ctx.reply.Bulk("members");
  ctx.reply.Array(report.members.size());
  for (const MemberReport& member : report.members) {
    ctx.reply.Integer(static_cast<int64_t>(member.id));
  }
}

void ClusterJoin(Context& ctx) {
  std::vector<Address> contacts;
  if (!NodeListArgs(ctx, &contacts)) return;
  ReplyChange(ctx, ctx.server->membership->identity.Join(contacts));
}

void IdentityCall(Context& ctx) {
  const Result<std::string> reply = ctx.server->membership->admin.Call(ctx.args[1], ctx.args[2]);
  reply.ok() ? ctx.reply.Bulk(*reply) : ReplyChange(ctx, reply.status());
}

// --- poison records ---

void SkipPoison(Context& ctx) {
  ReplyChange(ctx, ctx.server->membership->admin.SkipPoison(ctx.args[1]));
}

void Unban(Context& ctx) {
  const std::string_view args[] = {kUnbanCommand, ctx.args[1]};
  ctx.reply.buffer() += ctx.server->keyspace->Write(0, args);
}

// --- traced requests ---

void Trace(Context& ctx) {
  const std::vector<TraceLine> lines = FindTrace(ctx.args[1]);
  ctx.reply.Array(lines.size());
  for (const TraceLine& line : lines) {
    ReplyMap(ctx.reply, {{"unix_us", line.unix_us}, {"module", line.module}, {"line", line.text}});
  }
}

constexpr CommandSpec kRaftClusterSubcommands[] = {
    Help("7.0.0"),
    Spec("init", ClusterInit, -2, kWithData | kLoading, kNoKeys,
         {"[host:port...]", "7.0.0", kReplicated, "Bootstraps a cluster from uninitialized nodes."},
         {.for_recovery = true}),
    Spec("join", ClusterJoin, -3, kWithData | kLoading, kNoKeys,
         {"host:port...", "7.0.0", kReplicated,
          "Makes this uninitialized node a member of a cluster."},
         {.for_recovery = true}),
};

constexpr CommandSpec kNodeSubcommands[] = {
    Spec("add", NodeAdd, -4, kWithData | kLoading, kNoKeys,
         {"id host:port [client-host:port]", "7.0.0", kReplicated, "Adds a node to the cluster."},
         {.audited = {2, 2, 1}}),
    Spec(
        "address", NodeAddress, 4, kWithData | kLoading, kNoKeys,
        {"id host:port", "7.0.0", kReplicated, "Sets the raft address of a member that has moved."},
        {.for_recovery = true}),
    Help("7.0.0"),
    Spec("promote", NodePromote, -3, kWithData | kLoading, kNoKeys,
         {"id [FORCE]", "7.0.0", kReplicated, "Promotes a learner to a voter."},
         {.audited = {2, 2, 1}}),
    Spec("remove", NodeRemove, -3, kWithData | kLoading, kNoKeys,
         {"id [FORCE]", "7.0.0", kReplicated, "Removes a node from the cluster permanently."},
         {.audited = {2, 2, 1}}),
    Spec("replace", NodeReplace, -3, kWithData | kLoading, kNoKeys,
         {"id [host:port]", "7.0.0", kReplicated, "Replaces the disk of a member with a new one."}),
};

constexpr CommandSpec kRaftCommands[] = {
    Spec("raft.call", IdentityCall, 3, kWithData | kLoading, kNoKeys,
         {"method request", "7.0.0", kReplicated,
          "Serves kiwi-ctl create and recover on a node without a raft port."},
         {.for_recovery = true}),
    Container("raft.cluster", kRaftClusterSubcommands, "7.0.0", "Bootstraps or joins a cluster."),
    Container("raft.node", kNodeSubcommands, "7.0.0", "Changes the members of the cluster."),
    Spec("raft.status", RaftStatus, -1, kAtOnce | kAllowBusy, kNoKeys,
         {"[TEXT | HISTORY]", "7.0.0", "O(N) where N is the number of members",
          "Returns the role, term, leader, members, log positions and conditions. TEXT formats "
          "them for people "
          "to read. HISTORY returns recent samples of key metrics."},
         {.tips = "nondeterministic_output"}),
    Spec("raft.trace", Trace, 2, kAtOnce, kNoKeys,
         {"trace-id", "7.0.0", "O(N) where N is the number of lines kept, at most 8192",
          "Returns this node's latest log lines about the requests with a trace id."},
         {.tips = "nondeterministic_output"}),
    Spec("raft.transfer_leader", TransferLeader, -1, kWithData | kLoading, kNoKeys,
         {"[id]", "7.0.0", kReplicated,
          "Transfers leadership to another voter. Replies once the transfer is complete."},
         {.audited = {1, 1, 1}}),
    Spec("raft.unban", Unban, 2, kWithData, kNoKeys,
         {"index:record", "7.0.0", kReplicated,
          "Lifts the ban on the call of a skipped poison record."}),
    Spec("raft.skip_poison", SkipPoison, 2, kWithData | kLoading, kNoKeys,
         {"index:record", "7.0.0", kReplicated,
          "Skips the poison record at which this leader is stuck, even if another node has "
          "executed it."},
         {.for_recovery = true}),
};

// --- ROLE, FAILOVER and REPLICAOF ---

void Role(Context& ctx) {
  const ClusterState cluster = ctx.server->describe_cluster().For(UsesTls(ctx.session));
  resp::ReplyWriter& reply = ctx.reply;
  const ClusterNode* const leader = cluster.leader();
  if (ctx.session != nullptr)
    ctx.server->clients->NoteToldRole(ctx.session->id(), cluster.is_primary());
  if (!cluster.is_primary()) {
    reply.Array(5);
    reply.Bulk("slave");
    reply.Bulk(leader != nullptr ? leader->host : "");
    reply.Integer(leader != nullptr ? leader->port : 0);
    reply.Bulk(cluster.ok ? "connected" : "connect");
    reply.Integer(static_cast<int64_t>(cluster.own_offset()));
    return;
  }
  replicas::ReplicationStats feed;
  if (ctx.server->feed != nullptr) feed = ctx.server->feed->GetStats();
  std::vector<ClientInfo> clients;
  if (feed.active()) {
    clients = ctx.server->clients->List({.type = ClientType::kReplica},
                                        ctx.server->clock->MonotonicNs() / 1'000'000);
  }
  const replicas::ReplicaList list = replicas::ListReplicas(cluster, feed, clients);
  reply.Array(3);
  reply.Bulk("master");
  reply.Integer(static_cast<int64_t>(list.offset));
  reply.Array(list.replicas.size());
  for (const replicas::ReplicaList::Replica& replica : list.replicas) {
    reply.Array(3);
    reply.Bulk(replica.host);
    reply.BulkInteger(replica.port);
    reply.BulkInteger(static_cast<int64_t>(replica.offset));
  }
}

struct FailoverTarget {
  std::string_view host;  // Empty if any up-to-date voter may be the target.
  int64_t port = 0;
};

// Returns the voter that a follower proposes as the next leader, or 0 if none is ready. Only the
// leader can compare the logs, so this goes by health. It prefers another node, because the client
// may be about to stop this one.
uint64_t ChooseSuccessor(const ClusterState& cluster, const ClusterReport& report) {
  uint64_t id = 0;
  for (const MemberReport& member : report.members) {
    const auto node = std::ranges::find(cluster.nodes, member.id, &ClusterNode::node);
    const bool fit = node != cluster.nodes.end() && !node->failed && member.connected &&
                     member.role == "voter" && member.health && member.health->ready;
    if (fit && (id == 0 || id == cluster.own)) id = member.id;
  }
  return id;
}

void Failover(Context& ctx) {
  if (ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "abort")) {
    return ctx.reply.Error("ERR No failover in progress.");
  }
  FailoverTarget target;
  ArgParser parser(ctx.args, 1);
  while (parser.More()) {
    if (target.host.empty() && parser.Eat("to", 2)) {
      target.host = parser.Next();
      target.port = parser.Int();
    } else if (parser.Eat("timeout", 1)) {
      parser.Require(parser.Int() > 0, "ERR FAILOVER timeout must be greater than 0");
    } else if (!parser.Eat("force")) {
      parser.Reject();
    }
  }
  if (!parser.Check(ctx)) return;
  const ClusterState cluster = ctx.server->describe_cluster().For(UsesTls(ctx.session));
  if (!cluster.is_primary()) {
    return ctx.reply.Error("ERR FAILOVER is not valid when server is a replica.");
  }
  if (cluster.nodes.size() < 2) {
    return ctx.reply.Error("ERR FAILOVER requires connected replicas.");
  }
  uint64_t id = 0;
  for (const ClusterNode& node : cluster.nodes) {
    // A follower that acts as a primary accepts any member, even itself or the leader.
    if (node.leader && node.node == cluster.own) continue;
    if (!target.host.empty() && node.host == target.host && node.port == target.port)
      id = node.node;
  }
  if (id == 0 && !target.host.empty()) {
    return ctx.reply.Error("ERR FAILOVER target HOST and PORT is not a replica.");
  }
  membership::MembershipAdmin& admin = ctx.server->membership->admin;
  if (id == 0 && !cluster.leads()) id = ChooseSuccessor(cluster, admin.Report(/*tls=*/false));
  ReplyChange(ctx, admin.FailOver(id));
}

// A Sentinel sends REPLICAOF in one transaction with CLIENT KILL, and repeats that every ten
// seconds until the role changes. So a refusal must be known before EXEC (CommandTraits::refusal).
std::string_view ReplicaOfRefusal(const ServerView& server, Args args) {
  if (!EqualsIgnoreCase(args[1], "no") || !EqualsIgnoreCase(args[2], "one")) {
    int64_t port = 0;
    if (!ParseInt64(args[2], &port) || port < 0 || port > UINT16_MAX)
      return "ERR Invalid master port";
    return "ERR Kiwi replicates within its own cluster only: RAFT.CLUSTER JOIN makes this node a "
           "member of another one, and RAFT.TRANSFER_LEADER changes the leader";
  }
  const ClusterState cluster = server.describe_cluster();
  if (cluster.is_primary()) return {};
  if (cluster.hides_members) {
    return "ERR This node refuses writes, and cannot promote itself: RAFT.STATUS names the reason, "
           "and kiwi-ctl recover restores a cluster that has lost its quorum";
  }
  if (cluster.self() == nullptr || !cluster.self()->voter)
    return "ERR This node does not vote, so it cannot become the leader";
  if (cluster.self()->loading)
    return "ERR This node is loading or reaches no quorum, so it cannot become the leader";
  return {};
}

// On a follower, the reply waits for the transfer of the leadership, but the handler does not. So
// the command also works in a transaction.
void ReplicaOf(Context& ctx) {
  if (const std::string_view error = ReplicaOfRefusal(*ctx.server, ctx.args); !error.empty())
    return ctx.reply.Error(error);
  if (ctx.server->describe_cluster().is_primary()) return ctx.reply.Ok();
  if (ctx.deferred == nullptr) return ctx.reply.Error("ERR REPLICAOF cannot wait here");
  const auto outcome = std::make_shared<Status>();
  const runtime::Future<Status> ended;
  ctx.server->membership->cluster_watch.Promote([outcome, end = ended.Completion()](Status status) {
    *outcome = std::move(status);
    end({});
  });
  ctx.session->reply_holds().push_back(ended);
  ctx.deferred->Add(ctx.reply, /*bytes=*/0, [outcome](resp::ReplyWriter& reply) {
    ReplyChange(reply, *outcome);
    return true;
  });
}

constexpr Flags kRoleChange = kAdmin | kNoScript | kNoAsyncLoading;

constexpr CommandSpec kReplicationCommands[] = {
    Spec("role", Role, 1, kNoScript | kLoading | kStale | kFast, kNoKeys,
         {"", "2.8.12", "O(1)", "Returns whether this node is a master or a replica."},
         {.categories = kCatAdmin | kCatDangerous, .keeps_pass = true}),
    Spec("failover", Failover, -1, kAdmin | kNoScript | kStale | kNoMulti, kNoKeys,
         {"[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]", "6.2.0", "O(1)",
          "Transfers leadership to another node. Replies once the transfer is complete."}),
    Spec("replicaof", ReplicaOf, 3, kRoleChange | kStale, kNoKeys,
         {"(host port | NO ONE)", "5.0.0", "O(1)",
          "Accepts only NO ONE. With real roles, it makes a follower the leader."},
         {.special = Special::kReplicaOf, .refusal = ReplicaOfRefusal}),
    Spec("slaveof", ReplicaOf, 3, kRoleChange | kStale, kNoKeys,
         {"(host port | NO ONE)", "1.0.0", "O(1)",
          "Accepts only NO ONE. With real roles, it makes a follower the leader."},
         {.special = Special::kReplicaOf, .refusal = ReplicaOfRefusal}),
};

}  // namespace

Family ReplicationCommands() { return {Group::kServer, kReplicationCommands}; }
Family RaftCommands() { return {Group::kRaft, kRaftCommands}; }

}  // namespace kiwi::commands
