// RAFT.*: the replicated log and the cluster, as this node sees them; membership changes; backups.
#include <variant>
#include <vector>

#include "base/numbers.h"
#include "base/trace.h"
#include "commands/admin/bans.h"
#include "commands/admin/info_writer.h"
#include "commands/cluster/address_arg.h"
#include "commands/cluster/change_reply.h"
#include "commands/cluster/map_reply.h"
#include "commands/cluster/operator_rows.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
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

std::string ToText(const Address& address) { return address.port == 0 ? "" : address.ToString(); }

// --- RAFT.STATUS ---

using Entries = std::vector<MapEntry>;

Entries EntriesOf(const MemberReport& member) {
  return {{"id", member.id},
          {"address", ToText(member.raft)},
          {"client_address", ToText(member.client)},
          {"role", member.role},
          {"state", member.state},
          {"match", member.match},
          {"lag_entries", member.lag_entries},
          {"lag_ms", member.lag_ms},
          {"last_contact_ms", member.last_contact_ms},
          {"connected", member.connected ? "yes" : "no"}};
}

Entries EntriesOf(const SnapshotReport& snapshot) {
  return {{"peer", snapshot.peer},
          {"direction", snapshot.sending ? "sending" : "receiving"},
          {"bytes_done", snapshot.bytes_done},
          {"bytes_estimated", snapshot.bytes_estimated},
          {"started_unix_ms", snapshot.started_unix_ms}};
}

// The latest last.
void ReplyHistory(Context& ctx) {
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedHistory, &stats);
  ctx.reply.Array(stats.history.size());
  for (const HistorySample& sample : stats.history) {
    std::vector<MapEntry> entries = {{"unix_ms", sample.unix_ms}};
    for (size_t i = 0; i < kHistoryStats.size(); ++i)
      entries.emplace_back(kHistoryStats[i], static_cast<int64_t>(sample.stats[i]));
    ReplyMap(ctx.reply, entries);
  }
}

// For people: one line for each field, member and snapshot, in the manner of INFO.
void ReplyText(Context& ctx, const InfoStats& stats, const ClusterReport& group,
               const Entries& entries) {
  std::string text;
  for (const NamedStat& stat : stats.raft)
    text.append(stat.name).append(":").append(std::visit(StatText{}, stat.value)).append("\r\n");
  for (const MapEntry& entry : entries) text.append(entry.Text(':')).append("\r\n");
  const auto line = [&text](const char* name, uint64_t id, const Entries& fields) {
    text.append(name).append(std::to_string(id));
    for (size_t i = 1; i < fields.size(); ++i)
      text.append(i == 1 ? ":" : ",").append(fields[i].Text('='));
    text.append("\r\n");
  };
  for (const MemberReport& member : group.members) line("member", member.id, EntriesOf(member));
  for (const SnapshotReport& each : group.snapshots) line("snapshot", each.peer, EntriesOf(each));
  ctx.reply.Verbatim(text);
}

void RaftStatus(Context& ctx) {
  if (ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "history")) return ReplyHistory(ctx);
  const bool as_text = ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "text");
  if (ctx.args.size() > 1 && !as_text) return ctx.reply.Error(kSyntaxError);
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedRaft, &stats);
  const ClusterReport group = ctx.server->membership->Report(UsesTls(ctx.session));
  Entries entries = {{"cluster_id", std::to_string(group.cluster_id)},
                     {"shard", group.shard},
                     {"generation", group.generation},
                     {"generation_id", std::to_string(group.generation_id)},
                     {"state", group.state},
                     {"raft_address", ToText(group.raft)},
                     {"part", group.part},
                     {"write_fault", group.write_fault},
                     {"leader_address", ToText(group.leader_client)}};
  // This tells a user who may not run SHARD STATUS that there can be other shards.
  if (ctx.keyspace.slots().sharded()) entries.emplace(entries.begin() + 1, "sharded", "yes");
  if (as_text) return ReplyText(ctx, stats, group, entries);
  ctx.reply.Map(stats.raft.size() + entries.size() + 2);
  for (const NamedStat& stat : stats.raft) {
    ctx.reply.Bulk(stat.name);
    std::visit(ReplyStat{ctx.reply}, stat.value);
  }
  for (const MapEntry& entry : entries) entry.Write(ctx.reply);
  ctx.reply.Bulk("members");
  ctx.reply.Array(group.members.size());
  for (const MemberReport& member : group.members) ReplyMap(ctx.reply, EntriesOf(member));
  ctx.reply.Bulk("snapshots");
  ctx.reply.Array(group.snapshots.size());
  for (const SnapshotReport& each : group.snapshots) ReplyMap(ctx.reply, EntriesOf(each));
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
  Address raft;
  Address client;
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
  Address raft;
  if (!NodeIdArg(ctx, ctx.args[2], &id) || !AddressArg(ctx, ctx.args[3], &raft)) return;
  ReplyChange(ctx, ctx.server->membership->SetAddress(id, raft));
}

void NodeReplace(Context& ctx) {
  uint64_t id = 0;
  Address raft;
  if (ctx.args.size() > 4) return ctx.reply.Error(kSyntaxError);
  if (!NodeIdArg(ctx, ctx.args[2], &id)) return;
  if (ctx.args.size() == 4 && !AddressArg(ctx, ctx.args[3], &raft)) return;
  ReplyChange(ctx, ctx.server->membership->ReplaceNode(id, raft));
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
  const ClusterReport group = ctx.server->membership->Report(UsesTls(ctx.session));
  if (group.cluster_id == 0) return ReplyChange(ctx, ctx.server->membership->Create(others));
  ReplyMap(ctx.reply,
           {{"cluster_id", std::to_string(group.cluster_id)}, {"node_id", group.node_id}},
           /*further=*/1);
  ctx.reply.Bulk("members");
  ctx.reply.Array(group.members.size());
  for (const MemberReport& member : group.members) {
    ctx.reply.Integer(static_cast<int64_t>(member.id));
  }
}

void ClusterJoin(Context& ctx) {
  std::vector<Address> contacts;
  if (!NodeListArgs(ctx, &contacts)) return;
  ReplyChange(ctx, ctx.server->membership->Join(contacts));
}

void IdentityCall(Context& ctx) {
  const Result<std::string> reply = ctx.server->membership->Call(ctx.args[1]);
  reply.ok() ? ctx.reply.Bulk(*reply) : ReplyChange(ctx, reply.status());
}

// --- poison records ---

void VoidRecord(Context& ctx) { ReplyChange(ctx, ctx.server->membership->Void(ctx.args[1])); }

void Unban(Context& ctx) {
  const std::string_view args[] = {kUnbanCommand, ctx.args[1]};
  ctx.reply.buffer() += ctx.server->keyspace->Write(0, args);
}

// --- divergence ---

void DivergenceAccept(Context& ctx) { ReplyChange(ctx, ctx.server->divergence->Accept()); }

void DivergenceRepair(Context& ctx) { ReplyChange(ctx, ctx.server->divergence->Repair()); }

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
  ReplyMap(ctx.reply, {{"path", report->path},
                       {"index", report->index},
                       {"term", report->term},
                       {"bytes", report->bytes}});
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
  std::vector<MapEntry> entries = {{"index", piece->index}, {"term", piece->term}};
  if (own != shard::kNoShard) entries.emplace(entries.begin(), "shard", own);
  ReplyMap(ctx.reply, entries, /*further=*/1);
  ctx.reply.Bulk("piece");
  ctx.reply.Bulk(piece->bytes);
}

// --- the archive ---

bool ArchivePositionArgs(Context& ctx, uint64_t* generation, uint64_t* index) {
  if (ParseUint64(ctx.args[2], generation) && ParseUint64(ctx.args[3], index)) return true;
  ctx.reply.Error(kNotInteger);
  return false;
}

void ReplyArchiveError(Context& ctx, const Status& error) {
  const char* const code = error.code() == StatusCode::kConfig ? "MISMATCH " : "TRYAGAIN ";
  ctx.reply.Error(code + std::string(error.message()));
}

void ArchiveFetch(Context& ctx) {
  uint64_t generation = 0;
  uint64_t index = 0;
  if (!ArchivePositionArgs(ctx, &generation, &index)) return;
  const Result<ArchivePiece> piece = ctx.server->persistence->FetchEntries(generation, index);
  if (!piece.ok()) return ReplyArchiveError(ctx, piece.status());
  ReplyMap(ctx.reply, {{"commit_index", piece->commit_index},
                       {"leads", piece->leads},
                       {"compacted", piece->compacted},
                       {"stamp", piece->stamp},
                       {"frame", piece->frame}});
}

void ArchiveMark(Context& ctx) {
  uint64_t generation = 0;
  uint64_t index = 0;
  if (!ArchivePositionArgs(ctx, &generation, &index)) return;
  const auto marked = ctx.server->persistence->MarkArchived(generation, index);
  if (!marked.ok()) return ReplyArchiveError(ctx, marked);
  ctx.reply.Ok();
}

void ArchiveForget(Context& ctx) { ReplyChange(ctx, ctx.server->persistence->ForgetArchive()); }

// --- encryption ---

void RotateKey(Context& ctx) {
  const Result<KeyReport> report = ctx.server->persistence->RotateKey();
  if (!report.ok()) return ReplyChange(ctx, report.status());
  ReplyMap(ctx.reply, {{"key", report->key}, {"unneeded", report->unneeded}});
}

// --- traced requests ---

void Trace(Context& ctx) {
  const std::vector<TraceLine> lines = FindTrace(ctx.args[1]);
  ctx.reply.Array(lines.size());
  for (const TraceLine& line : lines) {
    ReplyMap(ctx.reply, {{"unix_us", line.unix_us}, {"module", line.module}, {"line", line.text}});
  }
}

constexpr CommandSpec kArchiveSubcommands[] = {
    Spec("fetch", ArchiveFetch, 4, kWithData, kNoKeys,
         {"generation-id index", "7.0.0", "O(N) where N is the size of the reply",
          "Returns the committed entries behind an index."}),
    Spec("forget", ArchiveForget, 2, kWithData, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the reply",
          "Makes this node forget its archiver."}),
    Help("7.0.0"),
    Spec("mark", ArchiveMark, 4, kWithData, kNoKeys,
         {"generation-id index", "7.0.0", "O(N) where N is the size of the reply",
          "Records how far the archive reaches."}),
};

constexpr CommandSpec kRaftClusterSubcommands[] = {
    Help("7.0.0"),
    Spec("init", ClusterInit, -2, kWithData | kLoading, kNoKeys,
         {"[host:port...]", "7.0.0", kReplicated, "Founds a cluster of blank nodes."},
         {.special = Special::kRecovery}),
    Spec("join", ClusterJoin, -3, kWithData | kLoading, kNoKeys,
         {"host:port...", "7.0.0", kReplicated, "Makes this blank node a member of a cluster."},
         {.special = Special::kRecovery}),
};

constexpr CommandSpec kDivergenceSubcommands[] = {
    Spec("accept", DivergenceAccept, 2, kWithData | kLoading, kNoKeys,
         {"", "7.0.0", kReplicated, "Keeps this node's data, and restarts the checksum."},
         {.special = Special::kRecovery}),
    Help("7.0.0"),
    Spec("repair", DivergenceRepair, 2, kWithData | kLoading, kNoKeys,
         {"", "7.0.0", kReplicated, "Replaces this node's data with those of the leader."},
         {.special = Special::kRecovery}),
};

constexpr CommandSpec kNodeSubcommands[] = {
    Spec("add", NodeAdd, -4, kWithData | kLoading, kNoKeys,
         {"id host:port [client-host:port]", "7.0.0", kReplicated, "Adds a node to the cluster."}),
    Spec(
        "address", NodeAddress, 4, kWithData | kLoading, kNoKeys,
        {"id host:port", "7.0.0", kReplicated, "Sets the raft address of a member that has moved."},
        {.special = Special::kRecovery}),
    Help("7.0.0"),
    Spec("promote", NodePromote, -3, kWithData | kLoading, kNoKeys,
         {"id [FORCE]", "7.0.0", kReplicated, "Lets a learner vote."}),
    Spec("remove", NodeRemove, -3, kWithData | kLoading, kNoKeys,
         {"id [FORCE]", "7.0.0", kReplicated, "Removes a node from the cluster permanently."}),
    Spec("replace", NodeReplace, -3, kWithData | kLoading, kNoKeys,
         {"id [host:port]", "7.0.0", kReplicated, "Gives the place of a member to another disk."}),
};

constexpr CommandSpec kRaftCommands[] = {
    Container("raft.archive", kArchiveSubcommands, "7.0.0", "Serves kiwi-ctl archive."),
    Spec("raft.backup", Backup, -2, kWithData, kNoKeys,
         {"file-name [STALE]", "7.0.0", "O(N) where N is the number of keys",
          "Writes a backup of all acknowledged writes into a new file of this node's folder for "
          "backups. With STALE, it saves what the node has, without asking the leader."}),
    Spec("raft.call", IdentityCall, 2, kWithData | kLoading, kNoKeys,
         {"request", "7.0.0", kReplicated,
          "Serves kiwi-ctl create and recover on a node without a raft port."},
         {.special = Special::kRecovery}),
    Container("raft.cluster", kRaftClusterSubcommands, "7.0.0", "Founds or joins a cluster."),
    Container("raft.divergence", kDivergenceSubcommands, "7.0.0", "Ends a divergence alarm."),
    Spec("raft.fetch_backup", FetchBackup, -2, kWithData, kNoKeys,
         {"offset [STALE]", "7.0.0", "O(N) where N is the number of keys, over all pieces",
          "Returns the next piece of a backup, from an offset on. Offset 0 begins a new backup, as "
          "RAFT.BACKUP does, and an empty piece ends it."}),
    Container("raft.node", kNodeSubcommands, "7.0.0", "Changes the members of the cluster."),
    Spec("raft.rotate_key", RotateKey, 1, kWithData, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of keys",
          "Reads this node's encryption keys again, and rewrites its data under the first one. "
          "Answers once the data need no other key."}),
    Spec("raft.snapshot", Snapshot, 1, kWithData, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of keys changed since the last one",
          "Writes a checkpoint, behind which the log is compacted; answers once it is durable."}),
    Spec("raft.status", RaftStatus, -1, kAtOnce, kNoKeys,
         {"[TEXT | HISTORY]", "7.0.0", "O(N) where N is the number of members",
          "Answers role, term, leader, members and the positions of the log, with TEXT as lines "
          "for people; with HISTORY, the last while of key figures."},
         {.tips = "nondeterministic_output"}),
    Spec("raft.trace", Trace, 2, kAtOnce, kNoKeys,
         {"trace-id", "7.0.0", "O(N) where N is the number of lines kept, at most 8192",
          "Returns this node's latest log lines about the requests with a trace id."},
         {.tips = "nondeterministic_output"}),
    Spec("raft.transfer_leader", TransferLeader, -1, kWithData | kLoading, kNoKeys,
         {"[id]", "7.0.0", kReplicated,
          "Hands the leadership to another voter; answers once that has happened."}),
    Spec("raft.unban", Unban, 2, kWithData, kNoKeys,
         {"index:record", "7.0.0", kReplicated, "Allows the call of a voided record again."}),
    Spec("raft.void", VoidRecord, 2, kWithData | kLoading, kNoKeys,
         {"index:record", "7.0.0", kReplicated,
          "Skips the record at which this leader is stuck, although a node may have finished it."},
         {.special = Special::kRecovery}),
};

}  // namespace

Family RaftCommands() { return {Group::kRaft, kRaftCommands}; }

}  // namespace kiwi::commands
