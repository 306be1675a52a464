#include "commands/cluster/migration.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/cluster/cluster.h"
#include "commands/cluster/map_reply.h"
#include "commands/cluster/shard_state.h"
#include "commands/core/args.h"
#include "commands/views/migration_view.h"
#include "commands/views/server_view.h"

namespace kiwi::commands {
namespace {

using shard::Migration;
using shard::Phase;
using shard::SlotSet;

Status BadArgument(std::string text) { return {StatusCode::kInvalidArgument, std::move(text)}; }

// Returns null, after writing an error, if this node cannot be part of a shard.
MigrationView* RequireMigrations(Context& ctx) {
  if (ctx.server->migration != nullptr) return ctx.server->migration;
  ctx.reply.Error(ctx.server->cluster->enabled() ? "ERR This cluster has no shards."
                                                 : kClusterDisabled);
  return nullptr;
}

Result<uint16_t> ParseSlotNumber(std::string_view text) {
  int64_t slot = 0;
  if (!ParseInt64(text, &slot) || slot < 0 || slot >= kSlotCount)
    return BadArgument("Invalid or out of range slot");
  return static_cast<uint16_t>(slot);
}

// Takes `SLOTSRANGE first last [first last ...]` from the start of `*args`.
Result<SlotSet> TakeSlotRanges(Args* args) {
  // valkey-cli 9.1 sends the keyword with its terminating NUL.
  if (!EqualsIgnoreCase(UpToNul(args->front()), "slotsrange")) return BadArgument("syntax error");
  SlotSet slots;
  for (*args = args->subspan(1); !args->empty() && !EqualsIgnoreCase(args->front(), "node");
       *args = args->subspan(2)) {
    KIWI_ASSIGN_OR_RETURN(const uint16_t first, ParseSlotNumber(args->front()));
    if (args->size() < 2) return BadArgument("No end slot for final slot range");
    KIWI_ASSIGN_OR_RETURN(const uint16_t last, ParseSlotNumber((*args)[1]));
    if (first > last) {
      return BadArgument("Start slot number " + std::to_string(first) +
                         " is greater than end slot number " + std::to_string(last) + ".");
    }
    const SlotSet range({first, last});
    if (slots.Overlaps(range))
      return BadArgument("Slot range " + range.ToString() + " overlaps with a previous range.");
    slots = slots | range;
  }
  if (slots.empty()) return BadArgument("No slot ranges specified");
  return slots;
}

// Takes `NODE name` from the start of `*args`, and returns the shard of that node.
Result<shard::ShardId> TakeTarget(const shard::ShardState& state, Args* args) {
  constexpr size_t kNameBytes = 40;
  if (args->size() < 2) return BadArgument("syntax error");
  const std::string name(UpToNul((*args)[1]).substr(0, 2 * kNameBytes));
  *args = args->subspan(2);
  if (name.size() != kNameBytes) return BadArgument("Invalid node name: " + name);
  for (const shard::ShardInfo& info : state.directory.shards) {
    if (std::ranges::find(info.nodes, name, &shard::NodeInfo::name) == info.nodes.end()) continue;
    if (info.id == state.id) return BadArgument("Target node can not be this node.");
    return info.id;
  }
  return BadArgument("Unknown node name: " + name);
}

// Checks all requests before it queues the first one.
Status BeginMigrations(MigrationView& migrations, Args args) {
  const std::shared_ptr<const shard::ShardState> state = migrations.state();
  std::vector<Migration> wanted;
  SlotSet all;
  while (!args.empty()) {
    KIWI_ASSIGN_OR_RETURN(const SlotSet slots, TakeSlotRanges(&args));
    KIWI_ASSIGN_OR_RETURN(const shard::ShardId target, TakeTarget(*state, &args));
    if (!state->owned.Overlaps(slots)) return BadArgument("Slots are not served by this node.");
    if (!state->owned.Contains(slots)) return BadArgument("Requested slots span multiple shards");
    if (all.Overlaps(slots)) return BadArgument("Slot ranges in migrations overlap");
    all = all | slots;
    wanted.push_back({.target = target, .slots = slots});
  }
  for (const Migration& other : state->exports) {
    if (other.phase <= Phase::kFrozen && other.slots.Overlaps(all))
      return BadArgument("I am already migrating slots " + other.slots.ToString() + ".");
  }
  for (const Migration& migration : wanted) {
    KIWI_RETURN_IF_ERROR(migrations.Begin(migration.target, migration.slots));
  }
  return {};
}

std::string_view StateName(const Migration& migration) {
  constexpr std::string_view kNames[] = {"queued",   "copying", "frozen",  "committed",
                                         "aborting", "ready",   "success", "failed"};
  if (migration.cancelled && migration.ended()) return "cancelled";
  return kNames[std::min(static_cast<size_t>(migration.phase), std::size(kNames) - 1)];
}

void WriteMigration(const MigrationView& migrations, const shard::ShardState& state,
                    const Migration& migration, protocol::ReplyWriter& reply) {
  const std::string identity =
      std::to_string(migration.source) + "/" + std::to_string(migration.number);
  // The last two figures are 0, because Kiwi neither forks nor streams commands.
  ReplyMap(reply, {{"name", Sha1Hex(identity)},
                   {"operation", migration.source == state.id ? "EXPORT" : "IMPORT"},
                   {"slot_ranges", migration.slots.ToString()},
                   {"target_node", migrations.LeaderName(migration.target)},
                   {"source_node", migrations.LeaderName(migration.source)},
                   {"create_time", migration.created_unix_ms / 1000},
                   {"last_update_time", migration.updated_unix_ms / 1000},
                   {"last_ack_time", migration.updated_unix_ms / 1000},
                   {"state", StateName(migration)},
                   {"message", migration.error},
                   {"cow_size", 0},
                   {"remaining_repl_size", 0}});
}

}  // namespace

void MigrateSlots(Context& ctx) {
  if (MigrationView* const migrations = RequireMigrations(ctx))
    ReplyShardStatus(ctx.reply, BeginMigrations(*migrations, ctx.args.subspan(2)));
}

void GetSlotMigrations(Context& ctx) {
  const MigrationView* const migrations = ctx.server->migration;
  if (migrations == nullptr)
    return ctx.server->cluster->enabled() ? ctx.reply.Array(0) : ctx.reply.Error(kClusterDisabled);
  const std::shared_ptr<const shard::ShardState> state = migrations->state();
  std::vector<Migration> all = state->imports;
  all.insert(all.end(), state->exports.begin(), state->exports.end());
  std::ranges::stable_sort(all, {}, &Migration::begun_index);
  ctx.reply.Array(all.size());
  for (auto it = all.rbegin(); it != all.rend(); ++it)
    WriteMigration(*migrations, *state, *it, ctx.reply);
}

void CancelSlotMigrations(Context& ctx) {
  if (MigrationView* const migrations = RequireMigrations(ctx))
    ReplyShardStatus(ctx.reply, migrations->Cancel());
}

void PauseSlotMigrations(Context& ctx) {
  MigrationView* const migrations = RequireMigrations(ctx);
  if (migrations == nullptr) return;
  const bool pauses = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[2], "pause");
  if (pauses && EqualsIgnoreCase(ctx.args[3], "copying")) {
    migrations->Pause(Phase::kCopying);
  } else if (pauses && EqualsIgnoreCase(ctx.args[3], "frozen")) {
    migrations->Pause(Phase::kFrozen);
  } else if (ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "resume")) {
    migrations->Pause(std::nullopt);
  } else {
    return ctx.reply.Error(kSyntaxError);
  }
  ctx.reply.Ok();
}

}  // namespace kiwi::commands
