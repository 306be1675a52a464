// Commands for keys of any type: existence, deletion, renaming, copying, and OBJECT.
#include <algorithm>
#include <vector>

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

struct CopyOptions {
  bool replace = false;
  // The argument index of n in each "DB n" option. The last option wins.
  std::vector<int> databases;
};

CopyOptions ParseCopyOptions(ArgParser& parser) {
  CopyOptions options;
  while (parser.More()) {
    if (parser.Eat("db", 1)) {
      options.databases.push_back(static_cast<int>(parser.position()));
      parser.Next();
    } else {
      parser.Require(parser.EatFlag("replace", &options.replace));
    }
  }
  return options;
}

void Copy(Context& ctx) {
  ArgParser parser(ctx.args, 3);
  const auto [replace, databases] = ParseCopyOptions(parser);
  int to_index = ctx.db.index();
  for (const int at : databases) {
    if (!DbArg(ctx, ctx.args[static_cast<size_t>(at)], &to_index)) return;
  }
  if (!parser.Check(ctx)) return;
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
  ArgParser parser(args, 3);
  for (const int at : ParseCopyOptions(parser).databases) positions->push_back(at);
}

// Returns an error message if `text` names a database other than 0, the only one in cluster mode.
std::string_view DatabaseInClusterMode(std::string_view text) {
  int64_t db = 0;
  return ParseInt64(text, &db) && db != 0 ? kDbOutOfRange : "";
}

std::string_view CopyInClusterMode(Args args) {
  ArgParser parser(args, 3);
  for (const int at : ParseCopyOptions(parser).databases) {
    const std::string_view error = DatabaseInClusterMode(args[static_cast<size_t>(at)]);
    if (!error.empty()) return error;
  }
  return {};
}

std::string_view MoveInClusterMode(Args args) { return DatabaseInClusterMode(args[2]); }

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

// --- OBJECT ---

// Looks up the key in args[2] without updating its LRU/LFU data. If the key is missing, writes a
// null reply and returns null.
const Object* Find(Context& ctx) {
  const Object* object = ctx.db.FindNoTouch(ctx.args[2]);
  if (object == nullptr) ctx.reply.Null();
  return object;
}

void Encoding(Context& ctx) {
  if (const Object* object = Find(ctx)) ctx.reply.Bulk(object->encoding_name());
}

uint32_t NowSeconds(const Context& ctx) { return static_cast<uint32_t>(ctx.display_ms() / 1000); }

void Freq(Context& ctx) {
  const Object* object = Find(ctx);
  if (object == nullptr) return;
  const keyspace::KeyspaceOptions& options = ctx.keyspace.options();
  if (!CountsAccesses(options.eviction_policy())) {
    return ctx.reply.Error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
        "that when switching between policies at runtime LRU and LFU data will take some time to "
        "adjust.");
  }
  ctx.reply.Integer(object->access().Frequency(NowSeconds(ctx), options.frequency_scale()));
}

void Idletime(Context& ctx) {
  const Object* object = Find(ctx);
  if (object == nullptr) return;
  if (CountsAccesses(ctx.keyspace.options().eviction_policy())) {
    return ctx.reply.Error(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when "
        "switching between policies at runtime LRU and LFU data will take some time to adjust.");
  }
  ctx.reply.Integer(object->access().IdleSeconds(NowSeconds(ctx)));
}

// Always replies 1, as Valkey does, because no two keys share a value.
void Refcount(Context& ctx) {
  if (Find(ctx) != nullptr) ctx.reply.Integer(1);
}

constexpr CommandSpec kObjectSubcommands[] = {
    Spec("encoding", Encoding, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Returns the in-memory encoding of a value."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("freq", Freq, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "4.0.0", "O(1)", "Returns how often a key has been accessed recently."},
         {.tips = "nondeterministic_output",
          .special = Special::kAccessTime,
          .determinism = Determinism::kNever,
          .cost = NoCost}),
    Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
         {"", "6.2.0", "O(1)", "Lists the subcommands."}),
    Spec("idletime", Idletime, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Returns the number of seconds since a key was last accessed."},
         {.tips = "nondeterministic_output",
          .special = Special::kAccessTime,
          .determinism = Determinism::kNever,
          .cost = NoCost}),
    Spec("refcount", Refcount, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Returns the number of references to a value."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
};

constexpr CommandSpec kGenericCommands[] = {
    Spec("del", Del, -2, kWrite | kCheap, AllKeys(kKeyRM | kKeyDelete),
         {"key...", "1.0.0", "O(N) where N is the number of keys and of the elements in them",
          "Deletes keys."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum",
          .no_op = {DeletesNothing},
          .ignores_value = Always,
          .events = {'g', "", EventRule::kStores}}),
    Spec("unlink", Del, -2, kWrite | kFast, AllKeys(kKeyRM | kKeyDelete),
         {"key...", "4.0.0", "O(1) for each key", "Deletes keys, and frees their memory later."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum",
          .no_op = {DeletesNothing},
          .ignores_value = Always,
          .events = {'g', "", EventRule::kStores}}),
    Spec("exists", Exists, -2, kReadOnly | kFast, AllKeys(kKeyRO),
         {"key...", "1.0.0", "O(N) where N is the number of keys",
          "Returns how many of the keys exist."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum", .ignores_value = Always}),
    Spec("touch", Touch, -2, kReadOnly | kFast, AllKeys(kKeyRO),
         {"key...", "3.2.1", "O(N) where N is the number of keys",
          "Marks keys as accessed, and returns how many of them exist."},
         {.tips = "request_policy:multi_shard response_policy:agg_sum",
          .special = Special::kTouch,
          .ignores_value = Always}),
    Spec("type", TypeOf, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Returns the type of the value under a key."},
         {.ignores_value = Always}),
    Spec("rename", Rename, 3, kWrite, {.keys = {1, 2, 1}, .key_specs = kRenameKeys},
         {"key newkey", "1.0.0", "O(1)", "Renames a key, replacing any key that has the new name."},
         {.events = {'g', "rename_from", EventRule::kMoves, "rename_to"}, .cost = NoCost}),
    Spec("renamenx", Renamenx, 3, kWrite | kFast, {.keys = {1, 2, 1}, .key_specs = kRenamenxKeys},
         {"key newkey", "1.0.0", "O(1)", "Renames a key, unless a key with the new name exists."},
         {.events = {'g', "rename_from", EventRule::kMoves, "rename_to"}}),
    Spec("copy", Copy, -3, kWrite | kDenyOom, {.keys = {1, 2, 1}, .key_specs = kCopyKeys},
         {"source destination [DB db] [REPLACE]", "6.2.0", "O(N) where N is the size of the value",
          "Copies the value of a key to another key, in this or another database."},
         {.growth = GrowthOfCopy,
          .events = {'g', "copy_to", EventRule::kStores},
          .cluster_mode_error = CopyInClusterMode,
          .find_databases = FindCopyDatabases}),
    Spec("move", Move, 3, kWrite | kFast, kReadsAndUpdatesKey,
         {"key db", "1.0.0", "O(1)",
          "Moves a key to another database, unless it already exists there."},
         {.events = {'g', "move_from", EventRule::kMoves, "move_to"},
          .cluster_mode_error = MoveInClusterMode,
          .find_databases = DatabasesAt<2>}),
    Spec("object", nullptr, -2, 0, kNoKeys,
         {"", "2.2.3", "Depends on the subcommand", "Inspects the metadata of a key's value."},
         {.subcommands = kObjectSubcommands}),
};

}  // namespace

Family GenericCommands() { return {Group::kGeneric, kGenericCommands}; }

}  // namespace kiwi::commands
