// The commands that save a node's data: SAVE and its variants, backups, the archive, and key
// rotation.

#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "backup/backup.h"
#include "base/fields.h"
#include "base/numbers.h"
#include "base/scheduler/worker_pool.h"
#include "cluster/shards/sharding.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "config/config.h"
#include "engine/engine.h"
#include "engine/thread_state.h"
#include "storage/fs/filesystem.h"

namespace kiwi::commands {
namespace {

// --- Redis's files ---

void LastSave(Context& ctx) { ctx.reply.Integer(ctx.server->backups->saver.report().saved_unix_s); }

void ReplySaveError(Context& ctx, const Status& status) {
  ctx.reply.Error("ERR cannot save: " + std::string(status.message()));
}

void Save(Context& ctx) {
  const scheduler::WorkerPool::LongWait wait;
  const Status status = ctx.server->backups->saver.Save();
  if (!status.ok()) return ReplySaveError(ctx, status);
  ctx.reply.Ok();
}

void BgSave(Context& ctx) {
  backup::RdbSaver& saver = ctx.server->backups->saver;
  const std::string_view option = ctx.args.size() == 2 ? ctx.args[1] : "";
  if (EqualsIgnoreCase(option, "cancel")) {
    if (saver.Cancel()) return ctx.reply.Simple("Background saving cancelled");
    return ctx.reply.Error("ERR Background saving is currently not in progress or scheduled");
  }
  // In Redis, SCHEDULE waits for an AOF rewrite. A save waits for a running checkpoint in any case.
  if (ctx.args.size() > 1 && !EqualsIgnoreCase(option, "schedule"))
    return ctx.reply.Error(kSyntaxError);
  const Status status = saver.SaveInBackground();
  if (status.code() == StatusCode::kBusy)
    return ctx.reply.Error("ERR Background save already in progress");
  if (!status.ok()) return ReplySaveError(ctx, status);
  ctx.reply.Simple("Background saving started");
}

// Starts a checkpoint. This is Kiwi's equivalent of an AOF rewrite, because it lets the node
// shorten its log.
void BgRewriteAof(Context& ctx) {
  engine::Engine& engine = ctx.server->backups->engine;
  if (!engine.disk().persistent())
    return ctx.reply.Error("ERR storage.backend is memory, so this node stores nothing on disk");
  // A backup script would go on to copy the AOF that Redis has left, and never notice its age.
  for (const std::string_view option : {"appenddirname", "appendfilename"}) {
    const std::string name = ctx.server->config->GetText(option);
    if (name.empty() || !storage::Exists(engine.disk().path() + "/" + name)) continue;
    return ctx.reply.Error("ERR Kiwi writes no append only file, and never updates the one that " +
                           std::string(option) +
                           " names. For a backup, use BGSAVE or kiwi-ctl backup");
  }
  if (engine.node().GetStatus().checkpoint_running)
    return ctx.reply.Error("ERR Background append only file rewriting already in progress");
  engine.node().applier().RequestCheckpoint(engine::ThreadMayBlock());
  ctx.reply.Simple("Background append only file rewriting started");
}

// --- backups ---

void WriteCheckpoint(Context& ctx) {
  ReplyChange(ctx, ctx.server->backups->engine.node().applier().WaitCheckpoint());
}

// A report ends up in lines of INFO and of the log. Returns false after writing an error.
bool CheckReportText(Context& ctx, std::string_view text) {
  constexpr size_t kTextBytesMax = 4096;
  const auto is_control = [](unsigned char c) { return c < ' '; };
  if (text.size() <= kTextBytesMax && std::ranges::none_of(text, is_control)) return true;
  ctx.reply.Error("ERR a location or a fault must be one line of at most 4096 bytes");
  return false;
}

void ApplyStateChange(Context& ctx) {
  std::optional<backup::StateChange> change = Decode<backup::StateChange>(ctx.args[1]);
  if (!change) return ctx.reply.Error(kSyntaxError);
  keyspace::Metadata& metadata = ctx.keyspace.metadata();
  const keyspace::Metadata::Text text = metadata.Find(backup::kStateItem);
  backup::State state =
      Decode<backup::State>(text != nullptr ? *text : "").value_or(backup::State());
  if (std::exchange(state.generation, change->generation) != change->generation) {
    state.backup = {};
    state.archive = {};
  }
  if (change->backup) state.backup = *std::move(change->backup);
  if (change->archive) state.archive = *std::move(change->archive);
  metadata.Set(backup::kStateItem, Encode(state));
  ctx.reply.Ok();
}

void FetchBackup(Context& ctx) {
  if (ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[1], "stored")) {
    if (!CheckReportText(ctx, ctx.args[2])) return;
    return ReplyChange(ctx, ctx.server->backups->archive.NoteBackup(std::string(ctx.args[2])));
  }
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
  const shards::ShardId own =
      ctx.server->sharding != nullptr ? ctx.server->sharding->id() : shards::kNoShard;
  std::vector<MapEntry> entries = {{"index", piece->index}, {"term", piece->term}};
  if (own != shards::kNoShard) entries.emplace(entries.begin(), "shard", own);
  ReplyMap(ctx.reply, entries, /*further=*/1);
  ctx.reply.Bulk("piece");
  ctx.reply.Bulk(piece->bytes);
}

// --- the archive ---

bool UnsignedArg(Context& ctx, std::string_view text, uint64_t* value) {
  if (ParseUint64(text, value)) return true;
  ctx.reply.Error(kNotInteger);
  return false;
}

// MISMATCH stops the archiver for good, so it is reserved for a different log history. A missing
// master key is no such case: a node does not start without the keys of its log, and keeps them
// until a rotation has rewritten it. A fetch that overlaps the rotation succeeds when repeated.
void ReplyArchiveError(Context& ctx, const Status& error) {
  if (error.code() == StatusCode::kFailedPrecondition)
    return ctx.reply.Error("ERR " + std::string(error.message()));
  const char* const code = error.code() == StatusCode::kMismatch ? "MISMATCH " : "TRYAGAIN ";
  ctx.reply.Error(code + std::string(error.message()));
}

void ArchiveFetch(Context& ctx) {
  uint64_t generation = 0;
  uint64_t index = 0;
  uint64_t goal = 0;
  if (!UnsignedArg(ctx, ctx.args[2], &generation) || !UnsignedArg(ctx, ctx.args[3], &index) ||
      !UnsignedArg(ctx, ctx.args[4], &goal))
    return;
  backup::ArchiveService& archive = ctx.server->backups->archive;
  const Result<backup::ArchivePiece> piece = archive.Fetch(generation, index, goal);
  if (!piece.ok()) return ReplyArchiveError(ctx, piece.status());
  const bool sharded = ctx.server->sharding != nullptr && ctx.server->sharding->sharded();
  ReplyMap(ctx.reply, {{"commit_index", piece->commit_index},
                       {"sharded", sharded},
                       {"leads", piece->leads},
                       {"compacted", piece->compacted},
                       {"complete", piece->complete},
                       {"unix_ms", piece->unix_ms},
                       {"data_bytes", ctx.server->backups->engine.keyspace().memory_bytes()},
                       {"report", Encode(archive.state().archive)},
                       {"stamp", piece->stamp},
                       {"frame", piece->frame}});
}

void ArchiveReport(Context& ctx) {
  uint64_t generation = 0;
  if (!UnsignedArg(ctx, ctx.args[2], &generation)) return;
  std::optional<backup::ArchiveState> report = Decode<backup::ArchiveState>(ctx.args[3]);
  if (!report) return ctx.reply.Error(kSyntaxError);
  if (!CheckReportText(ctx, report->location) || !CheckReportText(ctx, report->fault) ||
      !CheckReportText(ctx, report->drill_fault))
    return;
  const Status recorded = ctx.server->backups->archive.Report(generation, *std::move(report));
  if (!recorded.ok()) return ReplyArchiveError(ctx, recorded);
  ctx.reply.Ok();
}

void ArchiveForget(Context& ctx) { ReplyChange(ctx, ctx.server->backups->archive.Forget()); }

// --- encryption ---

void RotateKey(Context& ctx) {
  const Result<backup::KeyReport> report = ctx.server->backups->key_rotation.Run();
  if (!report.ok()) return ReplyChange(ctx, report.status());
  ReplyMap(ctx.reply, {{"key", report->key}, {"unneeded", report->unneeded}});
}

constexpr Flags kOperator = kAdmin | kNoScript;
constexpr std::string_view kCheckpointCost =
    "O(N) where N is the number of keys changed since the last one";

constexpr CommandSpec kBackupCommands[] = {
    Spec("bgrewriteaof", BgRewriteAof, 1, kOperator | kNoAsyncLoading, kNoKeys,
         {"", "1.0.0", "O(1)",
          "Starts a durable checkpoint, which takes the place of an append-only file."}),
    Spec("bgsave", BgSave, -1, kOperator | kNoAsyncLoading, kNoKeys,
         {"[SCHEDULE | CANCEL]", "1.0.0", "O(1)",
          "Starts to write the RDB file in the background."}),
    Spec("lastsave", LastSave, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "1.0.0", "O(1)", "Returns the Unix time of the RDB file, or 0 if there is none."},
         {.categories = kCatAdmin | kCatDangerous, .tips = "nondeterministic_output"}),
    Spec("save", Save, 1, kOperator | kNoAsyncLoading | kNoMulti, kNoKeys,
         {"", "1.0.0", "O(N) where N is the number of keys",
          "Writes the RDB file, and replies once it is durable."}),
};

constexpr CommandSpec kArchiveSubcommands[] = {
    Spec("fetch", ArchiveFetch, 5, kWithData, kNoKeys,
         {"generation-id index goal", "7.0.0", "O(N) where N is the size of the reply",
          "Returns the committed entries after an index. From the index `goal` on, the archiver's "
          "own reports are sent only along with another write."}),
    Spec("forget", ArchiveForget, 2, kWithData, kNoKeys,
         {"", "7.0.0", kReplicated, "Makes the cluster forget its archive."}),
    Help("7.0.0"),
    Spec("report", ArchiveReport, 4, kWithData, kNoKeys,
         {"generation-id state", "7.0.0", kReplicated,
          "Records how far the archive reaches, and its faults. The state is binary."}),
};

constexpr CommandSpec kRaftBackupCommands[] = {
    Spec(backup::kStateCommand, ApplyStateChange, 2, kWrite | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Records a stored backup, or the state of the archive."}),
    Container("raft.archive", kArchiveSubcommands, "7.0.0", "Serves kiwi-ctl archive."),
    Spec("raft.fetch_backup", FetchBackup, -2, kWithData, kNoKeys,
         {"(offset [STALE] | STORED location)", "7.0.0",
          "O(N) where N is the number of keys, over all pieces",
          "Returns the next piece of a backup, starting at an offset. Offset 0 begins a new backup "
          "of all acknowledged writes, and an empty piece ends it. With STALE, the backup holds "
          "the data that this node has, and the node does not ask the leader. STORED records that "
          "a backup is durable at a location."}),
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
