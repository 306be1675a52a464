// RAFT.*: the replicated log and the cluster, as this node sees them; membership changes; backups.
#include <variant>

#include "base/numbers.h"
#include "base/trace.h"
#include "commands/admin/bans.h"
#include "commands/admin/info_writer.h"
#include "commands/cluster/address_arg.h"
#include "commands/cluster/change_reply.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/views/divergence_view.h"
#include "commands/views/membership_view.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"
#include "commands/views/shards_view.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

struct ReplyStat {
  protocol::ReplyWriter& reply;
  void operator()(int64_t value) const { reply.Integer(value); }
  void operator()(double value) const { reply.Double(value); }
  void operator()(const std::string& value) const { reply.Bulk(value); }
};

struct StatText {
  std::string operator()(int64_t value) const { return std::to_string(value); }
  std::string operator()(double value) const { return FormatDecimal(value, 3); }
  std::string operator()(const std::string& value) const { return value; }
};

// One pair of a map.
struct Pairs {
  protocol::ReplyWriter& reply;
  void Text(std::string_view name, std::string_view value) const {
    reply.Bulk(name);
    reply.Bulk(value);
  }
  void Number(std::string_view name, int64_t value) const {
    reply.Bulk(name);
    reply.Integer(value);
  }
};

std::string ToText(const HostPort& address) {
  return address.port == 0 ? "" : address.host + ":" + std::to_string(address.port);
}

// --- RAFT.STATUS ---

void ReplyMember(Context& ctx, const MemberReport& member) {
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(10);
  pairs.Number("id", static_cast<int64_t>(member.id));
  pairs.Text("address", ToText(member.raft));
  pairs.Text("client_address", ToText(member.client));
  pairs.Text("role", member.role);
  pairs.Text("state", member.state);
  pairs.Number("match", member.match);
  pairs.Number("lag_entries", member.lag_entries);
  pairs.Number("lag_ms", member.lag_ms);
  pairs.Number("last_contact_ms", member.last_contact_ms);
  pairs.Text("connected", member.connected ? "yes" : "no");
}

void ReplySnapshot(Context& ctx, const SnapshotReport& snapshot) {
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(5);
  pairs.Number("peer", static_cast<int64_t>(snapshot.peer));
  pairs.Text("direction", snapshot.sending ? "sending" : "receiving");
  pairs.Number("bytes_done", static_cast<int64_t>(snapshot.bytes_done));
  pairs.Number("bytes_estimated", static_cast<int64_t>(snapshot.bytes_estimated));
  pairs.Number("started_unix_ms", snapshot.started_unix_ms);
}

// The latest last.
void ReplyHistory(Context& ctx) {
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedHistory, &stats);
  ctx.reply.Array(stats.history.size());
  const Pairs pairs{ctx.reply};
  for (const HistorySample& sample : stats.history) {
    ctx.reply.Map(kHistoryStats.size() + 1);
    pairs.Number("unix_ms", sample.unix_ms);
    for (size_t i = 0; i < kHistoryStats.size(); ++i) {
      pairs.Number(kHistoryStats[i], static_cast<int64_t>(sample.stats[i]));
    }
  }
}

// For people: one line for each field, member and snapshot, in the manner of INFO.
void ReplyText(Context& ctx) {
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedRaft, &stats);
  const ClusterReport group = ctx.server->membership->Report(UsesTls(ctx.session));
  std::string text;
  const auto line = [&text](std::string_view name, std::string_view value) {
    text.append(name).append(":").append(value).append("\r\n");
  };
  for (const NamedStat& stat : stats.raft) {
    line(stat.name, std::visit(StatText{}, stat.value));
  }
  line("cluster_id", std::to_string(group.cluster_id));
  line("part", group.part);
  line("write_fault", group.write_fault);
  line("leader_address", ToText(group.leader_client));
  for (const MemberReport& m : group.members) {
    line("member" + std::to_string(m.id),
         "role=" + m.role + ",address=" + ToText(m.raft) + ",client_address=" + ToText(m.client) +
             ",state=" + m.state + ",match=" + std::to_string(m.match) + ",lag_entries=" +
             std::to_string(m.lag_entries) + ",lag_ms=" + std::to_string(m.lag_ms) +
             ",last_contact_ms=" + std::to_string(m.last_contact_ms) +
             ",connected=" + (m.connected ? "yes" : "no"));
  }
  for (const SnapshotReport& snapshot : group.snapshots) {
    line("snapshot" + std::to_string(snapshot.peer),
         std::string("direction=") + (snapshot.sending ? "sending" : "receiving") +
             ",bytes_done=" + std::to_string(snapshot.bytes_done) +
             ",bytes_estimated=" + std::to_string(snapshot.bytes_estimated));
  }
  ctx.reply.Verbatim(text);
}

void RaftStatus(Context& ctx) {
  if (ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "history")) return ReplyHistory(ctx);
  if (ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "text")) return ReplyText(ctx);
  if (ctx.args.size() > 1) return ctx.reply.Error(kSyntaxError);
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedRaft, &stats);
  const ClusterReport group = ctx.server->membership->Report(UsesTls(ctx.session));
  const bool sharded = ctx.keyspace.slots().sharded();
  ctx.reply.Map(stats.raft.size() + (sharded ? 7 : 6));
  for (const NamedStat& stat : stats.raft) {
    ctx.reply.Bulk(stat.name);
    std::visit(ReplyStat{ctx.reply}, stat.value);
  }
  const Pairs pairs{ctx.reply};
  pairs.Text("cluster_id", std::to_string(group.cluster_id));
  // This tells a user who may not run SHARD STATUS that there can be other shards.
  if (sharded) pairs.Text("sharded", "yes");
  pairs.Text("part", group.part);
  pairs.Text("write_fault", group.write_fault);
  pairs.Text("leader_address", ToText(group.leader_client));
  ctx.reply.Bulk("members");
  ctx.reply.Array(group.members.size());
  for (const MemberReport& member : group.members) ReplyMember(ctx, member);
  ctx.reply.Bulk("snapshots");
  ctx.reply.Array(group.snapshots.size());
  for (const SnapshotReport& snapshot : group.snapshots) ReplySnapshot(ctx, snapshot);
}

// --- membership changes ---

bool NodeIdArg(Context& ctx, std::string_view text, uint64_t* id) {
  int64_t value = 0;
  if (!RangeArg(ctx, text, 1, INT64_MAX, &value)) return false;
  *id = static_cast<uint64_t>(value);
  return true;
}

// An optional last argument FORCE.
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
  ReplyChange(ctx, ctx.server->membership->TransferLeader(id));
}

void NodeAdd(Context& ctx) {
  uint64_t id = 0;
  HostPort raft;
  HostPort client;
  if (ctx.args.size() > 5) return ctx.reply.Error(kSyntaxError);
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !AddressArg(ctx, ctx.args[3], &raft)) return;
  if (ctx.args.size() == 5 && !AddressArg(ctx, ctx.args[4], &client)) return;
  ReplyChange(ctx, ctx.server->membership->AddNode(id, raft, client));
}

void NodePromote(Context& ctx) {
  uint64_t id = 0;
  bool force = false;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !ForceArg(ctx, 3, &force)) return;
  ReplyChange(ctx, ctx.server->membership->PromoteNode(id, force));
}

void NodeRemove(Context& ctx) {
  uint64_t id = 0;
  bool force = false;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !ForceArg(ctx, 3, &force)) return;
  ReplyChange(ctx, ctx.server->membership->RemoveNode(id, force));
}

void NodeAddress(Context& ctx) {
  uint64_t id = 0;
  HostPort raft;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !AddressArg(ctx, ctx.args[3], &raft)) return;
  ReplyChange(ctx, ctx.server->membership->SetAddress(id, raft));
}

void NodeHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "ADD <id> <host:port> [<client-host:port>]",
      "    Add a node by its raft address. It starts as a learner and votes once it has caught up.",
      "    A node that is alone and has taken no writes joins by itself. On any other node, run",
      "    RAFT.CLUSTER JOIN as well.",
      "ADDRESS <id> <host:port>",
      "    Set the raft address of a member that has moved and is down, or reaches no other node.",
      "    Connected members report theirs themselves. Without a leader, only this node uses it.",
      "PROMOTE <id> [FORCE]",
      "    Make a learner a voter now.",
      "REMOVE <id> [FORCE]",
      "    Remove a node permanently. Its id is never used again.",
  };
  ReplyHelp(ctx, "RAFT.NODE", kLines);
}

void ClusterInit(Context& ctx) {
  const ClusterReport group = ctx.server->membership->Report(UsesTls(ctx.session));
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(3);
  pairs.Text("cluster_id", std::to_string(group.cluster_id));
  pairs.Number("node_id", static_cast<int64_t>(group.node_id));
  ctx.reply.Bulk("members");
  ctx.reply.Array(group.members.size());
  for (const MemberReport& member : group.members) {
    ctx.reply.Integer(static_cast<int64_t>(member.id));
  }
}

void ClusterJoin(Context& ctx) {
  constexpr size_t kContactsMax = 64;
  if (ctx.args.size() > kContactsMax) return ctx.reply.Error(kSyntaxError);
  std::vector<HostPort> contacts(ctx.args.size() - 2);
  for (size_t i = 0; i < contacts.size(); ++i) {
    if (!AddressArg(ctx, ctx.args[i + 2], &contacts[i])) return;
  }
  ReplyChange(ctx, ctx.server->membership->Join(contacts));
}

void RaftClusterHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "INIT",
      "    Show the cluster of this node. A new node is a cluster of one.",
      "JOIN <host:port> [<host:port> ...]",
      "    Join the cluster of any of these nodes, by their raft ports. This node must be alone",
      "    and hold no keys. It restarts as a member.",
  };
  ReplyHelp(ctx, "RAFT.CLUSTER", kLines);
}

void AcceptLoss(Context& ctx) { ReplyChange(ctx, ctx.server->membership->AcceptLoss()); }

// --- poison records ---

void VoidRecord(Context& ctx) { ReplyChange(ctx, ctx.server->membership->Void(ctx.args[1])); }

void Unban(Context& ctx) {
  const std::string_view args[] = {kUnbanCommand, ctx.args[1]};
  ctx.reply.buffer() += ctx.server->keyspace->Write(0, args);
}

// --- divergence ---

void DivergenceAccept(Context& ctx) { ReplyChange(ctx, ctx.server->divergence->Accept()); }

void DivergenceRepair(Context& ctx) { ReplyChange(ctx, ctx.server->divergence->Repair()); }

void DivergenceHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "ACCEPT",
      "    Keep this node's data, and restart the checksum on all nodes. Differences stay, and are",
      "    no longer reported. Use it on a single node.",
      "REPAIR",
      "    Replace this node's data with those of the leader. If no majority agrees, run it on all",
      "    nodes but the one whose data you keep.",
  };
  ReplyHelp(ctx, "RAFT.DIVERGENCE", kLines);
}

// --- snapshots and backups ---

void Snapshot(Context& ctx) { ReplyChange(ctx, ctx.server->persistence->Checkpoint(true)); }

// Waits until a backup would hold all acknowledged writes, unless the option STALE follows the first
// argument. Returns false after writing an error.
bool PrepareBackup(Context& ctx, bool begins) {
  const bool stale = ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "stale");
  if (ctx.args.size() > 2 && !stale) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  if (!begins || stale) return true;
  if (ctx.server->shards != nullptr && ctx.server->shards->Describe().may_be_wiped()) {
    ctx.reply.Error(
        "ERR this cluster is empty and not yet a shard, although shard.required is set");
    return false;
  }
  const auto current = ctx.server->persistence->CatchUp();
  if (!current.ok()) ReplyChange(ctx, current);
  return current.ok();
}

void Backup(Context& ctx) {
  if (!PrepareBackup(ctx, /*begins=*/true)) return;
  const Result<BackupReport> report = ctx.server->persistence->Backup(ctx.args[1]);
  if (!report.ok()) {
    return ctx.reply.Error("ERR backup failed: " + std::string(report.status().message()));
  }
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(4);
  pairs.Text("path", report->path);
  pairs.Number("index", static_cast<int64_t>(report->index));
  pairs.Number("term", static_cast<int64_t>(report->term));
  pairs.Number("bytes", static_cast<int64_t>(report->bytes));
}

void FetchBackup(Context& ctx) {
  int64_t position = 0;
  if (!RangeArg(ctx, ctx.args[1], 0, INT64_MAX, &position)) return;
  if (!PrepareBackup(ctx, /*begins=*/position == 0)) return;
  const Result<BackupPiece> piece =
      ctx.server->persistence->FetchBackup(ctx.session->id(), static_cast<uint64_t>(position));
  if (piece.status().code() == StatusCode::kBusy) return ReplyChange(ctx, piece.status());
  if (!piece.ok()) {
    return ctx.reply.Error("ERR backup failed: " + std::string(piece.status().message()));
  }
  const shard::ShardId own =
      ctx.server->shards != nullptr ? ctx.server->shards->Describe().state->id : shard::kNoShard;
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(own == shard::kNoShard ? 3 : 4);
  if (own != shard::kNoShard) pairs.Number("shard", own);
  pairs.Number("index", static_cast<int64_t>(piece->index));
  pairs.Number("term", static_cast<int64_t>(piece->term));
  pairs.Text("piece", piece->bytes);
}

// --- the archive ---

bool ArchivePositionArgs(Context& ctx, uint64_t* cluster_id, uint64_t* index) {
  if (ParseUint64(ctx.args[2], cluster_id) && ParseUint64(ctx.args[3], index)) return true;
  ctx.reply.Error(kNotInteger);
  return false;
}

void ReplyArchiveError(Context& ctx, const Status& error) {
  const char* const code = error.code() == StatusCode::kConfig ? "MISMATCH " : "TRYAGAIN ";
  ctx.reply.Error(code + std::string(error.message()));
}

void ArchiveFetch(Context& ctx) {
  uint64_t cluster_id = 0;
  uint64_t index = 0;
  if (!ArchivePositionArgs(ctx, &cluster_id, &index)) return;
  const Result<ArchivePiece> piece = ctx.server->persistence->FetchEntries(cluster_id, index);
  if (!piece.ok()) return ReplyArchiveError(ctx, piece.status());
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(5);
  pairs.Number("commit_index", static_cast<int64_t>(piece->commit_index));
  pairs.Number("leads", piece->leads ? 1 : 0);
  pairs.Number("compacted", piece->compacted ? 1 : 0);
  pairs.Text("stamp", piece->stamp);
  pairs.Text("frame", piece->frame);
}

void ArchiveMark(Context& ctx) {
  uint64_t cluster_id = 0;
  uint64_t index = 0;
  if (!ArchivePositionArgs(ctx, &cluster_id, &index)) return;
  const auto marked = ctx.server->persistence->MarkArchived(cluster_id, index);
  if (!marked.ok()) return ReplyArchiveError(ctx, marked);
  ctx.reply.Ok();
}

void ArchiveForget(Context& ctx) { ReplyChange(ctx, ctx.server->persistence->ForgetArchive()); }

void ArchiveHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "FETCH <cluster-id> <index>",
      "    Record that the archive reaches this entry, and return the next committed ones,",
      "    encrypted with this node's key. kiwi-ctl archive calls it.",
      "FORGET",
      "    Stop keeping entries for the archiver and reporting its lag. Run it on each node after",
      "    you have retired the archiver.",
      "MARK <cluster-id> <index>",
      "    Record that the archive reaches at least this entry. kiwi-ctl archive calls it.",
  };
  ReplyHelp(ctx, "RAFT.ARCHIVE", kLines);
}

// --- encryption ---

void RotateKey(Context& ctx) {
  const Result<KeyReport> report = ctx.server->persistence->RotateKey();
  if (!report.ok()) return ReplyChange(ctx, report.status());
  const Pairs pairs{ctx.reply};
  ctx.reply.Map(2);
  pairs.Text("key", report->key);
  pairs.Text("unneeded", report->unneeded);
}

// --- traced requests ---

void Trace(Context& ctx) {
  const std::vector<TraceLine> lines = FindTrace(ctx.args[1]);
  const Pairs pairs{ctx.reply};
  ctx.reply.Array(lines.size());
  for (const TraceLine& line : lines) {
    ctx.reply.Map(3);
    pairs.Number("unix_us", line.unix_us);
    pairs.Text("module", line.module);
    pairs.Text("line", line.text);
  }
}

// All of them may wait, and so run on workers. They need no data, and work on a node that has none.
constexpr uint32_t kOperator = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kLoading | kStale;
// These need data, which a node that was removed still has.
constexpr uint32_t kWithData = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kStale;
constexpr uint32_t kCategories = kCatAdmin | kCatDangerous;

constexpr CommandSpec Operator(std::string_view name, Handler handler, int arity,
                               std::string_view summary, Special special = Special::kNone) {
  return {.name = name,
          .handler = handler,
          .arity = arity,
          .flags = kOperator,
          .group = Group::kRaft,
          .categories = kCategories,
          .since = "7.0.0",
          .complexity = "Waits until the change is replicated",
          .summary = summary,
          .special = special};
}

constexpr CommandSpec RaftHelp(Handler handler) {
  return {.name = "help",
          .handler = handler,
          .arity = 2,
          .flags = kLoading | kStale,
          .group = Group::kRaft,
          .categories = kCategories,
          .since = "7.0.0",
          .complexity = "O(1)",
          .summary = kHelpSummary};
}

constexpr CommandSpec UnbanCommand() {
  CommandSpec spec = Operator("raft.unban", Unban, 2, "Allows the call of a voided record again.");
  spec.flags = kWithData;
  return spec;
}

constexpr CommandSpec ArchiveCommand(std::string_view name, Handler handler, int arity,
                                     std::string_view summary) {
  CommandSpec spec = Operator(name, handler, arity, summary);
  spec.flags = kWithData;
  spec.complexity = "O(N) where N is the size of the reply";
  return spec;
}

constexpr CommandSpec kArchiveSubcommands[] = {
    ArchiveCommand("fetch", ArchiveFetch, 4, "Returns the committed entries behind an index."),
    ArchiveCommand("forget", ArchiveForget, 2, "Makes this node forget its archiver."),
    RaftHelp(ArchiveHelp),
    ArchiveCommand("mark", ArchiveMark, 4, "Records how far the archive reaches."),
};

constexpr CommandSpec kRaftClusterSubcommands[] = {
    RaftHelp(RaftClusterHelp),
    Operator("init", ClusterInit, 2, "Shows the cluster of this node.", Special::kRecovery),
    Operator("join", ClusterJoin, -3, "Makes this node, alone and empty, a member of a cluster.",
             Special::kRecovery),
};

constexpr CommandSpec kDivergenceSubcommands[] = {
    Operator("accept", DivergenceAccept, 2, "Keeps this node's data, and restarts the checksum.",
             Special::kRecovery),
    RaftHelp(DivergenceHelp),
    Operator("repair", DivergenceRepair, 2, "Replaces this node's data with those of the leader.",
             Special::kRecovery),
};

constexpr CommandSpec kNodeSubcommands[] = {
    Operator("add", NodeAdd, -4, "Adds a node to the cluster."),
    Operator("address", NodeAddress, 4, "Sets the raft address of a member that has moved.",
             Special::kRecovery),
    RaftHelp(NodeHelp),
    Operator("promote", NodePromote, -3, "Lets a learner vote."),
    Operator("remove", NodeRemove, -3, "Removes a node from the cluster permanently."),
};

constexpr CommandSpec Container(std::string_view name, std::span<const CommandSpec> subcommands,
                                std::string_view summary) {
  return {.name = name,
          .arity = -2,
          .group = Group::kRaft,
          .categories = kCategories,
          .since = "7.0.0",
          .complexity = "Depends on subcommand.",
          .summary = summary,
          .subcommands = subcommands};
}

constexpr CommandSpec kRaftCommands[] = {
    Operator("raft.accept_loss", AcceptLoss, 1,
             "Accepts that acknowledged writes are lost, so that this node takes part again.",
             Special::kRecovery),
    Container("raft.archive", kArchiveSubcommands, "Serves kiwi-ctl archive."),
    {.name = "raft.backup",
     .handler = Backup,
     .arity = -2,
     .flags = kWithData,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary =
         "Writes a backup of all acknowledged writes into a new file of this node's folder for "
         "backups. With STALE, it saves what the node has, without asking the leader."},
    Container("raft.cluster", kRaftClusterSubcommands, "Shows or joins a cluster."),
    Container("raft.divergence", kDivergenceSubcommands, "Ends a divergence alarm."),
    {.name = "raft.fetch_backup",
     .handler = FetchBackup,
     .arity = -2,
     .flags = kWithData,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of keys, over all pieces",
     .summary = "Returns the next piece of a backup, from an offset on. Offset 0 begins a new "
                "backup, as RAFT.BACKUP does, and an empty piece ends it."},
    Container("raft.node", kNodeSubcommands, "Changes the members of the cluster."),
    {.name = "raft.rotate_key",
     .handler = RotateKey,
     .arity = 1,
     .flags = kWithData,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Reads this node's encryption keys again, and rewrites its data under the first "
                "one. Answers once the data need no other key."},
    {.name = "raft.snapshot",
     .handler = Snapshot,
     .arity = 1,
     .flags = kWithData,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of keys changed since the last one",
     .summary = "Writes a checkpoint, behind which the log is compacted; answers once it is "
                "durable."},
    {.name = "raft.status",
     .handler = RaftStatus,
     .arity = -1,
     .flags = kLoading | kStale | kNoScript,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of members",
     .summary =
         "Answers role, term, leader, members and the positions of the log, with TEXT as lines "
         "for people; with HISTORY, the last while of key figures.",
     .tips = "nondeterministic_output"},
    {.name = "raft.trace",
     .handler = Trace,
     .arity = 2,
     .flags = kLoading | kStale | kNoScript,
     .group = Group::kRaft,
     .categories = kCategories,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of lines kept, at most 8192",
     .summary = "Returns this node's latest log lines about the requests with a trace id.",
     .tips = "nondeterministic_output"},
    Operator("raft.transfer_leader", TransferLeader, -1,
             "Hands the leadership to another voter; answers once that has happened."),
    UnbanCommand(),
    Operator(
        "raft.void", VoidRecord, 2,
        "Skips the record at which this leader is stuck, although a node may have finished it.",
        Special::kRecovery),
};

}  // namespace

std::span<const CommandSpec> RaftCommands() { return kRaftCommands; }

}  // namespace kiwi::commands
