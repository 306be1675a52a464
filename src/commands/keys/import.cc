// IMPORT, with which kiwi-ctl import begins and ends import mode (keyspace/import_mode.h). BEGIN
// and END are idempotent, because the importer repeats them after a failover.
#include <cstdint>
#include <string>

#include "base/numbers.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/keys/dump.h"
#include "commands/types/effects.h"
#include "keyspace/import_mode.h"

namespace kiwi::commands {
namespace {

using keyspace::ImportItem;
using ImportState = ImportItem::State;

// Replies with an error and returns false unless args[2] is a valid id.
bool ImportIdArg(Context& ctx, uint64_t* id) {
  if (ParseUint64(ctx.args[2], id) && *id != 0) return true;
  ctx.reply.Error("ERR The id of an import must be a positive integer");
  return false;
}

void ImportAttach(Context& ctx) {
  uint64_t id = 0;
  if (!ImportIdArg(ctx, &id)) return;
  ctx.session->SetImportId(id);
  ctx.reply.Ok();
}

void ImportBegin(Context& ctx) {
  uint64_t id = 0;
  if (!ImportIdArg(ctx, &id)) return;
  // A late duplicate must not bring back an import that has ended.
  if (ImportItem::Read(ctx.keyspace.metadata()).id != id) {
    ImportItem{id, ImportState::kRunning}.Write(ctx.keyspace.metadata());
  }
  ctx.reply.Ok();
}

void ImportEnd(Context& ctx) {
  const bool migrated = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "migrated");
  if (ctx.args.size() > 3 && !migrated) return ctx.reply.Error(kSyntaxError);
  uint64_t id = 0;
  if (!ImportIdArg(ctx, &id)) return;
  const ImportItem latest = ImportItem::Read(ctx.keyspace.metadata());
  const ImportItem ended = {id, migrated ? ImportState::kMigrated : ImportState::kEnded};
  if (latest.id != id || (latest.state != ImportState::kRunning && latest.state != ended.state)) {
    return ctx.reply.Error("ERR The import with this id is not running");
  }
  ended.Write(ctx.keyspace.metadata());
  ctx.reply.Ok();
}

void ImportStatus(Context& ctx) {
  const ImportItem latest = ImportItem::Read(ctx.keyspace.metadata());
  ctx.reply.Map(2);
  ctx.reply.Bulk("state");
  ctx.reply.Bulk(latest.state == ImportState::kRunning    ? "running"
                 : latest.state == ImportState::kEnded    ? "ended"
                 : latest.state == ImportState::kMigrated ? "migrated"
                                                          : "none");
  ctx.reply.Bulk("id");
  ctx.reply.Bulk(std::to_string(latest.id));
}

void ImportAppend(Context& ctx) {
  if (ctx.keyspace.import_id() == 0) return ctx.reply.Error("ERR Server is not in import mode");
  if (ctx.db.FindNoTouch(ctx.args[2]) == nullptr) return ctx.reply.Error("ERR no such key");
  rdb::DecodedValue piece;
  if (!PayloadArg(ctx, ctx.args[3], &piece)) return;
  if (!ExtendValue(ctx.db, ctx.args[2], piece, keyspace::kNoExpiry, {})) {
    return ctx.reply.Error("ERR The piece does not continue the key's value");
  }
  ctx.reply.Ok();
}

uint64_t GrowthOfImportAppend(Args args, const keyspace::Db*) {
  return GrowthOfPayload(args.first(3), args[3]);
}

constexpr Flags kImportFlags = kAdmin | kNoScript | kNoMulti;

constexpr CommandSpec kImportSubcommands[] = {
    Spec("append", ImportAppend, 4, kImportFlags | kWrite | kDenyOom,
         SubcommandKey(kKeyRW | kKeyInsert),
         {"key serialized-value", "7.0.0", "O(N) where N is the size of the piece",
          "Adds the next piece, a DUMP payload, to a large value that is being imported."},
         {.growth = GrowthOfImportAppend, .effect = effects::State, .cost = NoCost}),
    Spec("attach", ImportAttach, 3, kNoScript | kNoMulti | kLoading | kStale, kNoKeys,
         {"id", "7.0.0", "O(1)",
          "Lets the connection write while the import with this id runs, and at no other time."},
         {.categories = kCatConnection}),
    Spec("begin", ImportBegin, 3, kImportFlags | kLogged | kAllStripes, kNoKeys,
         {"id", "7.0.0", "O(1)",
          "Enters import mode, in which nothing expires or is evicted, and only attached "
          "connections write."},
         {.ends_batch = true}),
    Spec("end", ImportEnd, -3, kImportFlags | kLogged | kAllStripes, kNoKeys,
         {"id [MIGRATED]", "7.0.0", "O(1)",
          "Leaves import mode. MIGRATED records that the source's clients move here."},
         {.ends_batch = true}),
    Help("7.0.0"),
    Spec("status", ImportStatus, 2, kImportFlags | kReadOnly | kAllStripes, kNoKeys,
         {"", "7.0.0", "O(1)", "Returns the state and the id of the latest import."}),
};

constexpr CommandSpec kImportCommands[] = {
    Spec("import", nullptr, -2, 0, kNoKeys,
         {"", "7.0.0", "Depends on subcommand.", "Controls import mode, for kiwi-ctl import."},
         {.subcommands = kImportSubcommands}),
};

}  // namespace

Family ImportCommands() { return {Group::kServer, kImportCommands}; }

}  // namespace kiwi::commands
