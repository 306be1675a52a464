// The commands that save a node's data: SAVE and its variants, backups, the archive, and key
// rotation.

#include <string>
#include <vector>

#include "backup/backup.h"
#include "base/metrics/report.h"
#include "base/numbers.h"
#include "cluster/shards/sharding.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "request/engine.h"
#include "request/thread_state.h"

namespace kiwi::commands {
namespace {

// --- checkpoints ---

// Blocks until a new checkpoint is durable.
Status WaitCheckpoint(Context& ctx) {
  return ctx.server->backups->engine.node().applier().WaitCheckpoint();
}

// Returns kBusy if a checkpoint is being written already.
Status StartCheckpoint(Context& ctx) {
  raft::Node& node = ctx.server->backups->engine.node();
  if (node.GetStatus().checkpoint_running)
    return {StatusCode::kBusy, "a checkpoint is being written"};
  node.applier().RequestCheckpoint(request::ThreadMayBlock());
  return {};
}

void LastSave(Context& ctx) {
  const metrics::Report report = ctx.server->statistics->Collect(metrics::kInfoPersistence);
  ctx.reply.Integer(report.Get(metrics::kInfoPersistence, "rdb_last_save_time").integer());
}

void ReplyCheckpointError(Context& ctx, const Status& status) {
  if (status.code() == StatusCode::kBusy) {
    ctx.reply.Error("ERR Background save already in progress");
  } else {
    ctx.reply.Error("ERR checkpoint failed: " + std::string(status.message()));
  }
}

// Waits until this node has applied all acknowledged writes. SAVE and BGSAVE need this, because
// operators copy the resulting checkpoint as a backup. On failure, writes an error reply and
// returns false.
bool CatchUpToSave(Context& ctx) {
  const Status status = ctx.server->keyspace->CatchUp();
  if (!status.ok()) ctx.reply.Error("ERR cannot save: " + std::string(status.message()));
  return status.ok();
}

void Save(Context& ctx) {
  if (!CatchUpToSave(ctx)) return;
  const Status status = WaitCheckpoint(ctx);
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Ok();
}

void BgSave(Context& ctx) {
  const bool schedule = ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "schedule");
  if (ctx.args.size() > 1 && !schedule) return ctx.reply.Error(kSyntaxError);
  if (!CatchUpToSave(ctx)) return;
  const Status status = StartCheckpoint(ctx);
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Simple("Background saving started");
}

// Starts a checkpoint. This is Kiwi's equivalent of an AOF rewrite, because it lets the node
// shorten its log.
void BgRewriteAof(Context& ctx) {
  const Status status = StartCheckpoint(ctx);
  if (status.code() == StatusCode::kBusy) {
    return ctx.reply.Error("ERR Background append only file rewriting already in progress");
  }
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Simple("Background append only file rewriting started");
}

// --- backups ---

void WriteCheckpoint(Context& ctx) { ReplyChange(ctx, WaitCheckpoint(ctx)); }

void FetchBackup(Context& ctx) {
  int64_t position = 0;
  if (!RangeArg(ctx, ctx.args[1], 0, INT64_MAX, &position)) return;
  const bool stale = ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "stale");
  if (ctx.args.size() > 2 && !stale) return ctx.reply.Error(kSyntaxError);
  if (position == 0 && !stale) {
    // A new backup must contain all acknowledged writes.
    const Status current = ctx.server->keyspace->CatchUp();
    if (!current.ok()) return ReplyChange(ctx, current);
  }
  const Result<backup::BackupPiece> piece =
      ctx.server->backups->fetches.Read(ctx.session->id(), static_cast<uint64_t>(position));
  if (piece.status().code() == StatusCode::kBusy) return ReplyChange(ctx, piece.status());
  if (!piece.ok()) {
    return ctx.reply.Error("ERR backup failed: " + std::string(piece.status().message()));
  }
  if (piece->bytes.empty()) ctx.server->backups->archive.NoteBackup();
  const shards::ShardId own =
      ctx.server->sharding != nullptr ? ctx.server->sharding->id() : shards::kNoShard;
  std::vector<MapEntry> entries = {{"index", piece->index}, {"term", piece->term}};
  if (own != shards::kNoShard) entries.emplace(entries.begin(), "shard", own);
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
  const char* const code = error.code() == StatusCode::kMismatch ? "MISMATCH " : "TRYAGAIN ";
  ctx.reply.Error(code + std::string(error.message()));
}

void ArchiveFetch(Context& ctx) {
  uint64_t generation = 0;
  uint64_t index = 0;
  if (!ArchivePositionArgs(ctx, &generation, &index)) return;
  const Result<backup::ArchivePiece> piece = ctx.server->backups->archive.Fetch(generation, index);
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
  const auto marked = ctx.server->backups->archive.Mark(generation, index);
  if (!marked.ok()) return ReplyArchiveError(ctx, marked);
  ctx.reply.Ok();
}

void ArchiveForget(Context& ctx) { ReplyChange(ctx, ctx.server->backups->archive.Forget()); }

// --- encryption ---

void RotateKey(Context& ctx) {
  const Result<backup::KeyReport> report = ctx.server->backups->key_rotation.Run();
  if (!report.ok()) return ReplyChange(ctx, report.status());
  ReplyMap(ctx.reply, {{"key", report->key}, {"unneeded", report->unneeded}});
}

constexpr uint32_t kOperator = kAdmin | kNoScript;
constexpr std::string_view kCheckpointCost =
    "O(N) where N is the number of keys changed since the last one";

constexpr CommandSpec kBackupCommands[] = {
    Spec("bgrewriteaof", BgRewriteAof, 1, kOperator | kNoAsyncLoading, kNoKeys,
         {"", "1.0.0", "O(1)",
          "Starts a durable checkpoint, which takes the place of an append-only file."}),
    Spec("bgsave", BgSave, -1, kOperator | kNoAsyncLoading, kNoKeys,
         {"[SCHEDULE]", "1.0.0", "O(1)", "Starts a durable checkpoint of the keyspace."}),
    Spec("lastsave", LastSave, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "1.0.0", "O(1)", "Returns when the last checkpoint became durable, in Unix seconds."},
         {.categories = kCatAdmin | kCatDangerous, .tips = "nondeterministic_output"}),
    Spec("save", Save, 1, kOperator | kNoAsyncLoading | kNoMulti, kNoKeys,
         {"", "1.0.0", kCheckpointCost,
          "Writes a checkpoint of the keyspace, and replies once it is durable."}),
};

constexpr CommandSpec kArchiveSubcommands[] = {
    Spec("fetch", ArchiveFetch, 4, kWithData, kNoKeys,
         {"generation-id index", "7.0.0", "O(N) where N is the size of the reply",
          "Returns the committed entries after an index."}),
    Spec("forget", ArchiveForget, 2, kWithData, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the reply",
          "Makes this node forget its archiver."}),
    Help("7.0.0"),
    Spec("mark", ArchiveMark, 4, kWithData, kNoKeys,
         {"generation-id index", "7.0.0", "O(N) where N is the size of the reply",
          "Records the last log index that the archive holds."}),
};

constexpr CommandSpec kRaftBackupCommands[] = {
    Container("raft.archive", kArchiveSubcommands, "7.0.0", "Serves kiwi-ctl archive."),
    Spec("raft.fetch_backup", FetchBackup, -2, kWithData, kNoKeys,
         {"offset [STALE]", "7.0.0", "O(N) where N is the number of keys, over all pieces",
          "Returns the next piece of a backup, starting at an offset. Offset 0 begins a new backup "
          "of all acknowledged writes, and an empty piece ends it. With STALE, the backup holds "
          "the data that this node has, and the node does not ask the leader."}),
    Spec("raft.rotate_key", RotateKey, 1, kWithData, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of keys",
          "Reads this node's encryption keys again, and rewrites its data under the first one. "
          "Replies once no other key is needed."}),
    Spec("raft.checkpoint", WriteCheckpoint, 1, kWithData, kNoKeys,
         {"", "7.0.0", kCheckpointCost,
          "Writes a checkpoint and compacts the log up to it. Replies once the checkpoint is "
          "durable."}),
};

}  // namespace

Family BackupCommands() { return {Group::kServer, kBackupCommands}; }
Family RaftBackupCommands() { return {Group::kRaft, kRaftBackupCommands}; }

}  // namespace kiwi::commands
