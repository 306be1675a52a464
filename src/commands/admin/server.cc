// The server as a whole: its clock, its role, making data durable at once, and shutting down.
#include <string>

#include "base/build.h"
#include "base/numbers.h"
#include "commands/cluster/cluster_topology.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"

namespace kiwi::commands {
namespace {

void Time(Context& ctx) {
  const int64_t now_us = ctx.server->cluster->UnixUs();
  ctx.reply.Array(2);
  ctx.reply.BulkInteger(now_us / 1'000'000);
  ctx.reply.BulkInteger(now_us % 1'000'000);
}

void Role(Context& ctx) {
  WriteRole(ctx.server->cluster->Describe().For(UsesTls(ctx.session)), ctx.reply);
}

bool WaitTimeoutArg(Context& ctx, std::string_view text) {
  int64_t timeout_ms = 0;
  if (!ParseInt64(text, &timeout_ms)) {
    ctx.reply.Error("ERR timeout is not an integer or out of range");
  } else if (timeout_ms < 0) {
    ctx.reply.Error("ERR timeout is negative");
  } else {
    return true;
  }
  return false;
}

// Counts the other nodes that have the connection's last write in their logs. The write was acknowledged, so these
// and the leader are a majority. The batch runner has waited before, if the client asked for it.
void Wait(Context& ctx) {
  int64_t replicas = 0;
  if (!IntArg(ctx, ctx.args[1], &replicas) || !WaitTimeoutArg(ctx, ctx.args[2])) return;
  // A script must get the same answer on all nodes, so it counts none.
  if (ctx.script != nullptr) return ctx.reply.Integer(0);
  ctx.reply.Integer(
      static_cast<int64_t>(ctx.server->cluster->ReplicasWith(ctx.session->last_write())));
}

// Like WAIT, but counts only logs that are on a disk, and this node's own as well.
void WaitAof(Context& ctx) {
  int64_t own = 0;
  int64_t replicas = 0;
  if (!RangeArg(ctx, ctx.args[1], 0, 1, &own) || !CountArg(ctx, ctx.args[2], &replicas) ||
      !WaitTimeoutArg(ctx, ctx.args[3])) {
    return;
  }
  const bool in_script = ctx.script != nullptr;
  const SyncedNodes synced =
      in_script ? SyncedNodes() : ctx.server->cluster->SyncedWith(ctx.session->last_write());
  if (own > 0 && !synced.keeps_log && !in_script) {
    return ctx.reply.Error(
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");
  }
  ctx.reply.Array(2);
  ctx.reply.Integer(synced.own ? 1 : 0);
  ctx.reply.Integer(static_cast<int64_t>(synced.others));
}

void Lolwut(Context& ctx) {
  ctx.reply.Verbatim(
      "A kiwi lays an egg of a fifth of its own weight, and it hatches.\n"
      "Redis ver. " +
      std::string(kRedisVersion) + "\n");
}

// --- durability ---

void LastSave(Context& ctx) {
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedBasics, &stats);
  ctx.reply.Integer(stats.persistence.last_checkpoint_unix_s);
}

void ReplyCheckpointError(Context& ctx, const Status& status) {
  if (status.code() == StatusCode::kBusy) {
    ctx.reply.Error("ERR Background save already in progress");
  } else {
    ctx.reply.Error("ERR checkpoint failed: " + std::string(status.message()));
  }
}

// Operators copy the checkpoint after SAVE or BGSAVE, so it must hold all acknowledged writes, as a
// backup does. Returns false after writing an error.
bool CatchUpToSave(Context& ctx) {
  const Status status = ctx.server->persistence->CatchUp();
  if (!status.ok()) ctx.reply.Error("ERR cannot save: " + std::string(status.message()));
  return status.ok();
}

void Save(Context& ctx) {
  if (!CatchUpToSave(ctx)) return;
  const Status status = ctx.server->persistence->Checkpoint(true);
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Ok();
}

void BgSave(Context& ctx) {
  const bool schedule = ctx.args.size() == 2 && EqualsIgnoreCase(ctx.args[1], "schedule");
  if (ctx.args.size() > 1 && !schedule) return ctx.reply.Error(kSyntaxError);
  if (!CatchUpToSave(ctx)) return;
  const Status status = ctx.server->persistence->Checkpoint(false);
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Simple("Background saving started");
}

// A checkpoint is what bounds the log here, as the rewritten file does in Redis.
void BgRewriteAof(Context& ctx) {
  const Status status = ctx.server->persistence->Checkpoint(false);
  if (status.code() == StatusCode::kBusy) {
    return ctx.reply.Error("ERR Background append only file rewriting already in progress");
  }
  if (!status.ok()) return ReplyCheckpointError(ctx, status);
  ctx.reply.Simple("Background append only file rewriting started");
}

// --- the end ---

void Shutdown(Context& ctx) {
  ShutdownRequest request;
  bool abort = false;
  for (const std::string_view arg : ctx.args.subspan(1)) {
    if (EqualsIgnoreCase(arg, "nosave") && request.save != ShutdownRequest::Save::kYes) {
      request.save = ShutdownRequest::Save::kNo;
    } else if (EqualsIgnoreCase(arg, "save") && request.save != ShutdownRequest::Save::kNo) {
      request.save = ShutdownRequest::Save::kYes;
    } else if (EqualsIgnoreCase(arg, "now")) {
      request.now = true;
    } else if (EqualsIgnoreCase(arg, "force")) {
      request.force = true;
    } else if (EqualsIgnoreCase(arg, "abort")) {
      abort = true;
    } else {
      return ctx.reply.Error(kSyntaxError);
    }
  }
  if (abort) {
    if (ctx.args.size() != 2) return ctx.reply.Error(kSyntaxError);
    // A shutdown never waits for replicas, so there is never one to abort.
    return ctx.reply.Error("ERR No shutdown in progress.");
  }
  const Status status = ctx.server->persistence->RequestShutdown(request);
  if (!status.ok()) {
    return ctx.reply.Error("ERR Errors trying to SHUTDOWN. Check logs. " +
                           std::string(status.message()));
  }
  ctx.session->CloseAfterReply();  // the closed connection is the answer
}

constexpr uint32_t kOperator = kAdmin | kNoScript;
constexpr std::string_view kCheckpointCost =
    "O(N) where N is the number of keys changed since the last one";

constexpr CommandSpec kServerCommands[] = {
    Spec("bgrewriteaof", BgRewriteAof, 1, kOperator | kNoAsyncLoading, kNoKeys,
         {"", "1.0.0", "O(1)",
          "Starts a durable checkpoint, which takes the place of an append-only file."}),
    Spec("bgsave", BgSave, -1, kOperator | kNoAsyncLoading, kNoKeys,
         {"[SCHEDULE]", "1.0.0", "O(1)", "Starts a durable checkpoint of the keyspace."}),
    Spec("lastsave", LastSave, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "1.0.0", "O(1)", "Answers when the last checkpoint became durable, in Unix seconds."},
         {.categories = kCatAdmin | kCatDangerous, .tips = "nondeterministic_output"}),
    Spec("lolwut", Lolwut, -1, kFast, kNoKeys,
         {"[VERSION version]", "5.0.0", "O(1)", "Shows the version, and something about birds."},
         {.categories = kCatRead}),
    Spec("role", Role, 1, kNoScript | kLoading | kStale | kFast, kNoKeys,
         {"", "2.8.12", "O(1)", "Answers the replication role."},
         {.categories = kCatAdmin | kCatDangerous}),
    Spec("save", Save, 1, kOperator | kNoAsyncLoading | kNoMulti, kNoKeys,
         {"", "1.0.0", kCheckpointCost,
          "Makes a checkpoint of the keyspace and answers when it is durable."}),
    Spec("shutdown", Shutdown, -1, kOperator | kLoading | kStale | kNoMulti | kAllowBusy, kNoKeys,
         {"[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]", "1.0.0",
          "O(N) where N is the number of keys changed since the last checkpoint",
          "Ends the server."},
         {.special = Special::kRecovery}),
    Spec("time", Time, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "2.6.0", "O(1)", "Answers the server's clock: Unix seconds and microseconds."},
         {.tips = "nondeterministic_output", .special = Special::kTime}),
    Spec("wait", Wait, 3, kAwaitsReplicas, kNoKeys,
         {"numreplicas timeout-ms", "3.0.0", "O(1)",
          "Waits until other nodes have the connection's writes; answers how many have."},
         {.group = Group::kGeneric,
          .categories = kCatConnection,
          .tips = "request_policy:all_shards response_policy:agg_min"}),
    Spec("waitaof", WaitAof, 4, kAwaitsReplicas, kNoKeys,
         {"numlocal numreplicas timeout-ms", "7.2.0", "O(1)",
          "Waits until the connection's writes are on the disks of this node and others; answers "
          "of how many."},
         {.group = Group::kGeneric,
          .categories = kCatConnection,
          .tips = "request_policy:all_shards response_policy:agg_min"}),
};

}  // namespace

Family ServerCommands() { return {Group::kServer, kServerCommands}; }

}  // namespace kiwi::commands
