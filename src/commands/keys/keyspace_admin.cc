// Commands for whole databases: DBSIZE, FLUSHDB, FLUSHALL and SWAPDB.
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/shared_state.h"
#include "commands/types/effects.h"
#include "keyspace/metadata.h"
#include "keyspace/slot_states.h"
#include "keyspace/yielding_read.h"

namespace kiwi::commands {
namespace {

void DbSize(Context& ctx) {
  const keyspace::YieldingRead* const read = ctx.db.access().yielding;
  ctx.reply.Integer(static_cast<int64_t>(ctx.db.size()) -
                    (read != nullptr ? read->KeysAdded(ctx.db.index()) : 0));
}

// As in Redis, a flush of database 0 drops the search indexes. A shard keeps them, because they
// belong to all shards.
void DropIndexes(keyspace::Keyspace& keyspace) {
  if (keyspace.slots().sharded()) return;
  std::vector<std::string> names;
  keyspace.metadata().ForEach(
      kIndexItems, [&](std::string_view name, const auto& /*text*/) { names.emplace_back(name); });
  for (const std::string& name : names) keyspace.metadata().Remove(name);
}

// ASYNC and SYNC mean the same: the database is emptied at the command's position in the log, and
// its memory is freed in the background.
void FlushDb(Context& ctx) {
  if (!IsFlushMode(ctx.args, 1)) return ctx.reply.Error(kSyntaxError);
  if (ctx.db.index() == 0) DropIndexes(ctx.keyspace);
  ctx.db.Clear();
  ctx.reply.Ok();
}

void FlushAll(Context& ctx) {
  if (!IsFlushMode(ctx.args, 1)) return ctx.reply.Error(kSyntaxError);
  DropIndexes(ctx.keyspace);
  for (int i = 0; i < ctx.keyspace.databases(); ++i) {
    keyspace::Db(ctx.keyspace, i, ctx.db.access()).Clear();
  }
  ctx.reply.Ok();
}

std::string_view SwapDbInClusterMode(Args) { return "ERR SWAPDB is not allowed in cluster mode"; }

void SwapDb(Context& ctx) {
  int64_t first = 0;
  int64_t second = 0;
  if (!ParseInt64(ctx.args[1], &first)) return ctx.reply.Error("ERR invalid first DB index");
  if (!ParseInt64(ctx.args[2], &second)) return ctx.reply.Error("ERR invalid second DB index");
  const int64_t count = ctx.keyspace.databases();
  if (first < 0 || first >= count || second < 0 || second >= count) {
    return ctx.reply.Error(kDbOutOfRange);
  }
  if (first != second) {
    ctx.keyspace.SwapDatabases(static_cast<int>(first), static_cast<int>(second), ctx.db.access());
  }
  ctx.reply.Ok();
}

constexpr std::string_view kAllSucceeded =
    "request_policy:all_shards response_policy:all_succeeded";

constexpr CommandSpec kKeyspaceAdminCommands[] = {
    Spec("dbsize", DbSize, 1, kReadOnly | kFast | kAllStripes, kNoKeys,
         {"", "1.0.0", "O(1)", "Returns how many keys the database holds."},
         {.categories = kCatKeyspace, .tips = "request_policy:all_shards response_policy:agg_sum"}),
    Spec("flushall", FlushAll, -1, kWrite | kAllStripes, kNoKeys,
         {"[ASYNC | SYNC]", "1.0.0", "O(N) where N is the total number of keys in all databases",
          "Removes all keys of all databases."},
         {.categories = kCatKeyspace | kCatDangerous,
          .tips = kAllSucceeded,
          .effect = effects::AsSent,
          .cost = CostOfDatabases,
          .find_databases = DatabasesAt<kUnnamedKeys>}),
    Spec("flushdb", FlushDb, -1, kWrite | kAllStripes, kNoKeys,
         {"[ASYNC | SYNC]", "1.0.0", "O(N) where N is the number of keys in the selected database",
          "Removes all keys of the database."},
         {.categories = kCatKeyspace | kCatDangerous,
          .tips = kAllSucceeded,
          .effect = effects::AsSent,
          .cost = CostOfDatabases}),
    Spec("swapdb", SwapDb, 3, kWrite | kFast | kAllStripes, kNoKeys,
         {"db1 db2", "4.0.0",
          "O(N) where N is the count of clients watching keys from both databases.",
          "Exchanges two databases."},
         {.categories = kCatKeyspace | kCatDangerous,
          .effect = effects::AsSent,
          .cluster_mode_error = SwapDbInClusterMode,
          .cost = CostOfDatabases,
          .find_databases = DatabasesAt<1, 2>}),
};

}  // namespace

Family KeyspaceAdminCommands() { return {Group::kServer, kKeyspaceAdminCommands}; }

}  // namespace kiwi::commands
