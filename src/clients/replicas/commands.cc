// Implements SYNC, PSYNC and REPLCONF, with which redis-server, redis-cli --replica, redis-cli
// --rdb and change data capture tools replicate from any node. They get an RDB file first, and then
// each change as a command (commands/types/effects.h). A replica that reconnects soon gets only the
// changes that it has missed.
#include <optional>
#include <string>
#include <utility>

#include "base/numbers.h"
#include "clients/replicas/data_file.h"
#include "clients/replicas/feed.h"
#include "commands/core/args.h"
#include "commands/core/client_info.h"
#include "commands/core/cluster_state.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

using replicas::DataFile;
using replicas::ReplicaClient;
using replicas::ReplicaOptions;
using replicas::StreamPosition;

void Fail(Context& ctx, std::string_view why) {
  ctx.reply.Error("ERR Cannot synchronize: " + std::string(why));
  ctx.session->CloseAfterReply();
}

// Refuses a replica that cannot load hash fields with a TTL. Otherwise the replica would delete its
// own data and then fail to load the RDB file. The error code is NOMASTERLINK, which makes a
// replica log the text and retry; any other code would make it fall back to SYNC.
void RefuseOlderReplica(Context& ctx) {
  ctx.reply.Error(
      "NOMASTERLINK A hash field has a time to live, so only Valkey 9 or later can replicate");
  ctx.session->CloseAfterReply();
}

bool HasExpiringFields(Context& ctx) {
  bool found = false;
  for (int index = 0; index < ctx.keyspace.databases() && !found; ++index) {
    ctx.server->keyspace->Read(index, keyspace::StripeSet::All(),
                               [&](keyspace::Db& db) { found = db.expiring_hashes() != 0; });
  }
  return found;
}

// Queues the RDB file as a series of deferred replies, so that each piece is read only when the
// client is ready for it.
void SendFile(Context& ctx, const DataFile& file) {
  constexpr uint64_t kPieceBytes = 1 << 20;
  for (uint64_t at = 0; at < file.bytes; at += kPieceBytes) {
    // Report a size of 0, because a piece holds no memory until it is read.
    ctx.deferred->Add(ctx.reply, 0, [at, read = file.read, session = ctx.session](auto& reply) {
      const Result<std::string> piece = read(at);
      if (piece.ok()) {
        reply.buffer() += *piece;
      } else {
        session->CloseAfterReply();
      }
      return true;
    });
  }
}

void Synchronize(Context& ctx, bool partial_form) {
  // If this node cannot catch up with the cluster, reply with NOMASTERLINK, which makes Redis
  // replicas retry.
  if (!ctx.server->keyspace->CatchUp().ok()) {
    return ctx.reply.Error("NOMASTERLINK Can't SYNC while not connected with my master");
  }
  ReplicaClient& replica = ctx.session->replica();
  ReplicaOptions& options = replica.options();
  // A client that uses SYNC, or wants only the RDB file, is a tool rather than a replica. Like
  // Valkey, assume that it can handle hash fields with a TTL.
  if (!partial_form || options.only_data) options.takes_field_expiry = true;
  // Refuse an old replica before creating the RDB file, because a refused replica retries every
  // second, and each file costs a checkpoint.
  if (!options.takes_field_expiry && HasExpiringFields(ctx)) return RefuseOlderReplica(ctx);
  if (!options.only_data) replica.Follow();
  const Result<DataFile> file = ctx.server->data_files->Make(options);
  if (!file.ok()) return Fail(ctx, file.status().message());
  if (!options.takes_field_expiry && file->has_expiring_fields) return RefuseOlderReplica(ctx);
  // A server that cannot load the file never gets the changes, and a tool only passes them on.
  options.takes_documents = file->has_documents || !partial_form;
  StreamPosition start;
  if (options.only_data) {
    // No changes will follow, so report an id that belongs to no stream and cannot be resumed.
    start.id = ctx.server->describe_cluster().replication_id;
  } else if (std::optional<StreamPosition> started = replica.Start(file->index)) {
    start = *std::move(started);
  } else {
    return Fail(ctx,
                "more has changed meanwhile than client-output-buffer-limit allows, or the "
                "first JSON document was stored");
  }
  std::string& out = ctx.reply.buffer();
  if (partial_form) {
    out += "+FULLRESYNC " + start.id + " " + std::to_string(start.offset) + "\r\n";
  }
  out += "$" + std::to_string(file->bytes) + "\r\n";
  SendFile(ctx, *file);
}

// As in Redis, SYNC from a client that is already a replica is ignored, because a reply would
// corrupt its stream.
void Sync(Context& ctx) {
  if (!ctx.session->replica().follows()) Synchronize(ctx, /*partial_form=*/false);
}

// Implements PSYNC <id> <offset>. The replica asks for stream `id` starting at byte `offset`,
// counting from 1. A new replica sends the id "?".
void Psync(Context& ctx) {
  ReplicaClient& replica = ctx.session->replica();
  int64_t wanted = 0;
  if (replica.follows() || !IntArg(ctx, ctx.args[2], &wanted)) return;
  const StreamPosition position{.id = std::string(ctx.args[1]),
                                .offset = static_cast<uint64_t>(wanted) - 1};
  const bool may_resume = position.id != "?" && !replica.options().only_data;
  if (!may_resume || !replica.Resume(position)) return Synchronize(ctx, /*partial_form=*/true);
  ctx.reply.buffer() +=
      replica.options().names_stream ? "+CONTINUE " + position.id + "\r\n" : "+CONTINUE\r\n";
}

// Parses the value of REPLCONF rdb-filter-only into `options`. On failure, writes an error reply
// and returns false.
bool FilterArg(Context& ctx, std::string_view value, ReplicaOptions* options) {
  options->keys = value.empty();
  options->functions = value.empty() || EqualsIgnoreCase(value, "functions");
  if (options->functions) return true;
  ctx.reply.Error("ERR Unsupported rdb-filter-only option: " + std::string(UpToNul(value)));
  return false;
}

// Parses the value of REPLCONF VERSION, which only Valkey sends.
bool IsValkey9OrLater(std::string_view version) {
  int64_t major = 0;
  return ParseInt64(version.substr(0, version.find('.')), &major) && major >= 9;
}

void ReplConf(Context& ctx) {
  if (ctx.args.size() % 2 == 0) return ctx.reply.Error(kSyntaxError);
  ReplicaOptions& options = ctx.session->replica().options();
  for (size_t i = 1; i < ctx.args.size(); i += 2) {
    const std::string_view value = ctx.args[i + 1];
    int64_t number = 0;
    if (EqualsIgnoreCase(ctx.args[i], "ack")) {  // ACK gets no reply.
      if (ParseInt64(value, &number) && number >= 0) {
        ctx.session->replica().Acknowledge(static_cast<uint64_t>(number));
      }
      return;
    }
    if (EqualsIgnoreCase(ctx.args[i], "rdb-only")) {
      if (!RangeArg(ctx, value, 0, 1, &number)) return;
      options.only_data = number == 1;
    } else if (EqualsIgnoreCase(ctx.args[i], "rdb-filter-only")) {
      if (!FilterArg(ctx, value, &options)) return;
    } else if (EqualsIgnoreCase(ctx.args[i], "listening-port")) {
      if (!RangeArg(ctx, value, 0, UINT16_MAX, &number)) return;
      options.port = static_cast<int>(number);
    } else if (EqualsIgnoreCase(ctx.args[i], "ip-address")) {
      constexpr size_t kHostBytesMax = 255;
      if (value.size() > kHostBytesMax || !ValidClientName(value))
        return ctx.reply.Error("ERR REPLCONF ip-address is not a host name or address");
      options.host = value;
    } else if (EqualsIgnoreCase(ctx.args[i], "capa")) {
      options.names_stream = options.names_stream || EqualsIgnoreCase(value, "psync2");
    } else if (EqualsIgnoreCase(ctx.args[i], "version")) {
      options.takes_field_expiry = IsValkey9OrLater(value);
    } else {
      return ctx.reply.Error("ERR Unrecognized REPLCONF option: " +
                             std::string(UpToNul(ctx.args[i])));
    }
  }
  ctx.reply.Ok();
}

constexpr Flags kReplicates = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti;

constexpr CommandSpec kSyncCommands[] = {
    Spec("psync", Psync, -3, kReplicates, kNoKeys,
         {"replication-id offset", "2.8.0", "O(N) where N is the size of the data",
          "Sends a replica what it has missed, or all data, and then each change."},
         {.special = Special::kSync}),
    Spec("replconf", ReplConf, -1,
         kAdmin | kNoScript | kLoading | kStale | kAllowBusy | kWhileSubscribed, kNoKeys,
         {"[option value]...", "3.0.0", "O(1)",
          "Reports a replica's capabilities and the offset that it has received."},
         {.special = Special::kReplconf}),
    Spec("sync", Sync, 1, kReplicates, kNoKeys,
         {"", "1.0.0", "O(N) where N is the size of the data",
          "Sends all data to a replica, and then each change."},
         {.special = Special::kSync}),
};

}  // namespace

Family SyncCommands() { return {Group::kServer, kSyncCommands}; }

}  // namespace kiwi::commands
