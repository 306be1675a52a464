// Keys of any type: existence, type, deletion, renaming, copying.
#include <algorithm>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "keyspace/object.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::Object;

void Del(Context& ctx) {
  int64_t deleted = 0;
  for (const std::string_view key : ctx.args.subspan(1)) deleted += ctx.db.Delete(key);
  ctx.reply.Integer(deleted);
}

bool DeletesNothing(Context& ctx) {
  const Args keys = ctx.args.subspan(1);
  const auto is_there = [&](std::string_view key) { return ctx.db.FindNoTouch(key) != nullptr; };
  if (std::any_of(keys.begin(), keys.end(), is_there)) return false;
  ctx.reply.Integer(0);
  return true;
}

void Exists(Context& ctx) {
  int64_t found = 0;
  for (const std::string_view key : ctx.args.subspan(1)) {
    found += ctx.db.Look(key) != nullptr;
  }
  ctx.reply.Integer(found);
}

void Touch(Context& ctx) {
  int64_t found = 0;
  for (const std::string_view key : ctx.args.subspan(1)) found += ctx.db.Find(key) != nullptr;
  ctx.reply.Integer(found);
}

void TypeOf(Context& ctx) {
  const Object* object = ctx.db.Look(ctx.args[1]);
  ctx.reply.Simple(object ? TypeName(object->type()) : "none");
}

void RenameKey(Context& ctx, bool only_if_free) {
  const std::string_view from = ctx.args[1];
  const std::string_view to = ctx.args[2];
  if (ctx.db.Find(from) == nullptr) return ctx.reply.Error(kNoSuchKey);
  const bool taken = only_if_free && (from == to || ctx.db.Find(to) != nullptr);
  if (ctx.script != nullptr && to.size() > from.size())
    Spend(ctx.budget, {.growth = static_cast<int64_t>(to.size() - from.size())});
  if (!taken && from != to) ctx.db.Rename(from, ctx.db, to);
  if (only_if_free) return ctx.reply.Integer(!taken);
  ctx.reply.Ok();
}

void Rename(Context& ctx) { RenameKey(ctx, false); }
void Renamenx(Context& ctx) { RenameKey(ctx, true); }

void Copy(Context& ctx) {
  int to_index = ctx.db.index();
  bool replace = false;
  for (size_t i = 3; i < ctx.args.size(); ++i) {
    if (EqualsIgnoreCase(ctx.args[i], "replace")) {
      replace = true;
    } else if (EqualsIgnoreCase(ctx.args[i], "db") && i + 1 < ctx.args.size()) {
      if (!DbArg(ctx, ctx.args[++i], &to_index)) return;
    } else {
      return ctx.reply.Error(kSyntaxError);
    }
  }
  const std::string_view from = ctx.args[1];
  const std::string_view to = ctx.args[2];
  if (to_index == ctx.db.index() && from == to) return ctx.reply.Error(kSameObject);
  Db to_db(ctx.keyspace, to_index, ctx.db.access());
  const bool possible =
      ctx.db.Find(from) != nullptr && (replace || to_db.FindNoTouch(to) == nullptr);
  ctx.reply.Integer(possible && ctx.db.Copy(from, to_db, to));
}

void Move(Context& ctx) {
  int to_index = 0;
  if (!DbArg(ctx, ctx.args[2], &to_index)) return;
  if (to_index == ctx.db.index()) return ctx.reply.Error(kSameObject);
  const std::string_view key = ctx.args[1];
  Db to_db(ctx.keyspace, to_index, ctx.db.access());
  const bool possible = ctx.db.Find(key) != nullptr && to_db.FindNoTouch(key) == nullptr;
  ctx.reply.Integer(possible && ctx.db.Rename(key, to_db, key));
}

void FindCopyDatabases(Args args, std::vector<int>* positions) {
  for (size_t i = 3; i + 1 < args.size(); ++i) {
    if (EqualsIgnoreCase(args[i], "db")) positions->push_back(static_cast<int>(++i));
  }
}

std::string_view CopyInClusterMode(Args args) {
  for (size_t i = 3; i + 1 < args.size(); ++i) {
    int64_t db = 0;
    if (EqualsIgnoreCase(args[i], "db") && ParseInt64(args[i + 1], &db) && db != 0) {
      return kDbOutOfRange;
    }
  }
  return {};
}

std::string_view MoveInClusterMode(Args args) {
  int64_t db = 0;
  return ParseInt64(args[2], &db) && db != 0 ? kDbOutOfRange : "";
}

uint64_t GrowthOfCopy(Args args, const Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  const Object* const object = db->FindNoTouch(args[1]);
  return object == nullptr ? 0 : GrowthOfArgs(args) + object->memory_bytes();
}

constexpr KeySpec kRenameKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1},
    {.flags = kKeyOW | kKeyUpdate, .begin = 2},
};
constexpr KeySpec kRenamenxKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1},
    {.flags = kKeyOW | kKeyInsert, .begin = 2},
};
constexpr KeySpec kCopyKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1},
    {.flags = kKeyOW | kKeyUpdate, .begin = 2},
};

constexpr CommandSpec kGenericCommands[] = {
    Spec("del", Del, -2, kWrite | kCheap, AllKeys(kKeyRM | kKeyDelete),
         {"key...", "1.0.0", "O(N) where N is the number of keys and of the elements in them",
          "Deletes keys."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum",
          .no_op = {DeletesNothing},
          .events = {'g', "", EventRule::kStores}}),
    Spec("unlink", Del, -2, kWrite | kFast, AllKeys(kKeyRM | kKeyDelete),
         {"key...", "4.0.0", "O(1) for each key", "Deletes keys; what they held is freed later."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum",
          .no_op = {DeletesNothing},
          .events = {'g', "", EventRule::kStores}}),
    Spec("exists", Exists, -2, kReadOnly | kFast, AllKeys(kKeyRO),
         {"key...", "1.0.0", "O(N) where N is the number of keys",
          "Answers how many of the keys exist."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum"}),
    Spec(
        "touch", Touch, -2, kReadOnly | kFast, AllKeys(kKeyRO),
        {"key...", "3.2.1", "O(N) where N is the number of keys",
         "Answers how many of the keys exist and notes that they were used."},
        {.tips = "request_policy:multi_shard response_policy:agg_sum", .special = Special::kTouch}),
    Spec("type", TypeOf, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Answers the type of the value under a key."}),
    Spec("rename", Rename, 3, kWrite, {.keys = {1, 2, 1}, .key_specs = kRenameKeys},
         {"key newkey", "1.0.0", "O(1)", "Gives a key another name, whatever that name held."},
         {.events = {'g', "rename_from", EventRule::kMoves, "rename_to"}, .cost = NoCost}),
    Spec("renamenx", Renamenx, 3, kWrite | kFast, {.keys = {1, 2, 1}, .key_specs = kRenamenxKeys},
         {"key newkey", "1.0.0", "O(1)", "Gives a key another name if that name is free."},
         {.events = {'g', "rename_from", EventRule::kMoves, "rename_to"}}),
    Spec("copy", Copy, -3, kWrite | kDenyOom, {.keys = {1, 2, 1}, .key_specs = kCopyKeys},
         {"source destination [DB db] [REPLACE]", "6.2.0", "O(N) where N is the size of the value",
          "Copies the value of a key to another key, in this or another database."},
         {.growth = GrowthOfCopy,
          .events = {'g', "copy_to", EventRule::kStores},
          .cluster_mode_error = CopyInClusterMode,
          .find_databases = FindCopyDatabases}),
    Spec("move", Move, 3, kWrite | kFast, kReadsAndUpdatesKey,
         {"key db", "1.0.0", "O(1)", "Moves a key to another database if it is free there."},
         {.events = {'g', "move_from", EventRule::kMoves, "move_to"},
          .cluster_mode_error = MoveInClusterMode,
          .find_databases = DatabasesAt<2>}),
};

}  // namespace

Family GenericCommands() { return {Group::kGeneric, kGenericCommands}; }

}  // namespace kiwi::commands
