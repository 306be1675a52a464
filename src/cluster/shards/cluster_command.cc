// CLUSTER and related commands, which present each Raft group as one shard of a Redis Cluster. The
// topology is derived from the Raft memberships and the shard directory. Subcommands that would
// change it therefore fail, with an error that names the Kiwi command to use instead.

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/thresholds.h"
#include "cluster/shards/directory/directory_service.h"
#include "cluster/shards/log/shard_state.h"
#include "cluster/shards/migration/migrator.h"
#include "cluster/shards/sharding.h"
#include "cluster/shards/topology.h"
#include "commands/core/args.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/operator_commands.h"
#include "commands/core/scan_options.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/scripting/script_call.h"
#include "keyspace/slot_states.h"
#include "request/batch/stats.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kClusterDisabled = "ERR This instance has cluster support disabled";

// Returns true if cluster-enabled is set. Otherwise replies with an error and returns false.
bool Enabled(Context& ctx) {
  // A script that is applied from the log has no ctx.server, so use the cluster mode of the node
  // that accepted the script.
  if (ctx.server == nullptr ? ctx.script->admission.cluster_mode : ctx.server->cluster_enabled)
    return true;
  ctx.reply.Error(kClusterDisabled);
  return false;
}

Status BadArgument(std::string text) { return {StatusCode::kInvalidArgument, std::move(text)}; }

Result<uint16_t> ParseSlotNumber(std::string_view text) {
  int64_t slot = 0;
  if (!ParseInt64(text, &slot) || slot < 0 || slot >= kSlotCount)
    return BadArgument("Invalid or out of range slot");
  return static_cast<uint16_t>(slot);
}

// Returns false after writing an error if `text` is not a slot number.
bool HashSlotArg(Context& ctx, std::string_view text, uint16_t* slot) {
  const Result<uint16_t> parsed = ParseSlotNumber(text);
  if (parsed.ok()) {
    *slot = *parsed;
  } else {
    ReplyShardStatus(ctx.reply, parsed.status());
  }
  return parsed.ok();
}

// --- CLUSTERSCAN ---
//
// Without shards, the cursors are those of SCAN. With shards a cursor is
// "<order>-{<tag>}-<position>", as in Valkey. The tag hashes to the slot at which the scan
// continues, so the cursor is routed like a key. Each shard has its own order of keys. If the slot
// has moved, the scan restarts that slot.

constexpr std::string_view kInvalidClusterCursor = "ERR Invalid cursor";
constexpr std::string_view kEndOfWalk = "0";

struct ClusterScanOptions {
  ScanOptions scan;
  // If set, the MATCH pattern can only match keys in this slot.
  std::optional<uint16_t> pattern_slot;
};

struct ClusterCursor {
  uint32_t slot = 0;      // kSlotCount once the scan is complete.
  uint64_t position = 0;  // The cursor of Db::Scan; 0 at the start of the slot.
};

// Returns the lowest number whose decimal text hashes to `slot`.
uint32_t TagOfSlot(uint32_t slot) {
  static const std::vector<uint32_t> tags = [] {
    std::vector<uint32_t> found(kSlotCount);
    for (uint32_t tag = 1, missing = kSlotCount; missing > 0; ++tag) {
      uint32_t& place = found[KeySlot(std::to_string(tag))];
      if (place != 0) continue;
      place = tag;
      --missing;
    }
    return found;
  }();
  return tags[slot];
}

// Returns an id of this keyspace's scan order, which depends on the hash seed. The id does not
// reveal the seed.
std::string NameOfKeyOrder(const keyspace::Keyspace& keyspace) {
  return std::to_string(Hash64("order", keyspace.hash_seed()) >> 32);
}

std::string FormatClusterCursor(const keyspace::Keyspace& keyspace, ClusterCursor cursor) {
  if (cursor.slot >= kSlotCount) return std::string(kEndOfWalk);
  return (cursor.position == 0 ? "0" : NameOfKeyOrder(keyspace)) + "-{" +
         std::to_string(TagOfSlot(cursor.slot)) + "}-" + std::to_string(cursor.position);
}

std::optional<ClusterCursor> ParseClusterCursor(const keyspace::Keyspace& keyspace,
                                                std::string_view text) {
  const size_t open = text.find("-{");
  const size_t close = text.find("}-", open);
  ClusterCursor cursor{.slot = KeySlot(text)};
  if (close == std::string_view::npos || !ParseUint64(text.substr(close + 2), &cursor.position)) {
    return std::nullopt;
  }
  if (text.substr(0, open) != NameOfKeyOrder(keyspace)) cursor.position = 0;
  return cursor;
}

// Returns the slot of all keys that match `pattern`, if its literal prefix determines the slot.
std::optional<uint16_t> SlotOfPattern(std::string_view pattern) {
  const std::string_view literal = pattern.substr(0, pattern.find_first_of("*?[\\"));
  if (literal.size() == pattern.size()) return KeySlot(pattern);
  const size_t open = literal.find('{');
  const size_t close = literal.find('}', open);
  if (close == std::string_view::npos || close == open + 1) return std::nullopt;
  return KeySlot(literal);
}

bool ParseClusterScanOptions(Context& ctx, ClusterScanOptions* options) {
  std::vector<std::string_view> others;
  for (size_t i = 2; i < ctx.args.size(); i += 2) {
    const Args option = ctx.args.subspan(i, std::min<size_t>(2, ctx.args.size() - i));
    if (option.size() == 2 && EqualsIgnoreCase(option[0], "slot")) {
      if (options->scan.slot) {
        ctx.reply.Error("ERR SLOT option can only be specified once");
        return false;
      }
      if (!HashSlotArg(ctx, option[1], &options->scan.slot.emplace())) return false;
      continue;
    }
    if (option.size() == 2 && EqualsIgnoreCase(option[0], "match")) {
      options->pattern_slot = SlotOfPattern(option[1]);
    }
    others.insert(others.end(), option.begin(), option.end());
  }
  Context without_slot = ctx;
  without_slot.args = others;
  return ParseScanOptions(without_slot, 0, Scanned::kKeys, &options->scan);
}

// Collects one page of keys of the requested type, and returns the next cursor. The page never
// extends past `last_slot`, or into a slot that this shard does not own.
ClusterCursor ReadClusterPage(Context& ctx, const ScanOptions& options, ClusterCursor cursor,
                              uint32_t last_slot, std::vector<std::string_view>* keys) {
  const size_t count = std::min(options.count, kMaxStepsAtOnce);
  SpendOnWalk(ctx, count);
  size_t visited = 0;
  uint64_t stored = 0;  // Includes expired keys, which also take time to visit.
  const auto visit = [&](const keyspace::Object& object) {
    ++visited;
    if (!options.type || options.type == object.type()) keys->push_back(object.key());
  };
  for (; cursor.slot <= last_slot; ++cursor.slot) {
    const auto slot = static_cast<uint16_t>(cursor.slot);
    if (visited >= count || stored >= kMaxStepsAtOnce || ctx.keyspace.slots().hides(slot)) {
      return cursor;
    }
    cursor.position = ctx.db.Scan(cursor.position, count - visited, visit, slot);
    if (cursor.position != 0) return cursor;
    stored += ctx.db.CountInSlot(slot);
  }
  return {.slot = kSlotCount};
}

void WriteClusterPage(std::string_view cursor, const std::vector<std::string_view>& keys,
                      resp::ReplyWriter& reply) {
  reply.Array(2);
  reply.Bulk(cursor);
  reply.Array(keys.size());
  for (const std::string_view key : keys) reply.Bulk(key);
}

// Replies with the keys that match `pattern`. If the pattern is slow, matching is deferred until
// the stripe locks are released.
void ReplyMatchingKeys(Context& ctx, const KeyPattern& pattern, std::string cursor,
                       const std::vector<std::string_view>& keys) {
  const auto postponed = [&] { return ctx.deferred != nullptr && pattern.slow(); };
  std::vector<std::string_view> matching;
  for (const std::string_view key : keys) {
    if (!postponed() && pattern.Matches(key)) matching.push_back(key);
  }
  if (!postponed()) return WriteClusterPage(cursor, matching, ctx.reply);
  if (!ctx.deferred->Accepts()) return;
  auto write = [pattern, cursor = std::move(cursor),
                copies =
                    std::vector<std::string>(keys.begin(), keys.end())](resp::ReplyWriter& reply) {
    std::vector<std::string_view> found;
    for (const std::string& key : copies) {
      if (pattern.too_complex()) {
        reply.Error("ERR the pattern is too complex for this many keys; use a lower COUNT");
        return true;
      }
      if (pattern.Matches(key)) found.push_back(key);
    }
    WriteClusterPage(cursor, found, reply);
    return true;
  };
  ctx.deferred->Add(ctx.reply, 0, std::move(write));
}

void ScanShard(Context& ctx, const ClusterScanOptions& options) {
  const std::optional<uint16_t> wanted = options.scan.slot;
  const std::optional<uint16_t> only = wanted ? wanted : options.pattern_slot;
  const auto go_to = [&](uint32_t slot) {
    WriteClusterPage(FormatClusterCursor(ctx.keyspace, {.slot = slot}), {}, ctx.reply);
  };
  if (options.pattern_slot && options.pattern_slot != only) return go_to(kSlotCount);
  // A purely numeric cursor was issued before the cluster had shards, so restart the scan.
  if (uint64_t number = 0; ParseUint64(ctx.args[1], &number)) return go_to(only.value_or(0));

  const std::optional<ClusterCursor> cursor = ParseClusterCursor(ctx.keyspace, ctx.args[1]);
  if (!cursor) return ctx.reply.Error(kInvalidClusterCursor);
  if (only && cursor->slot != *only) {
    return wanted ? ctx.reply.Error("ERR Cursor slot mismatch with SLOT argument") : go_to(*only);
  }
  std::vector<std::string_view> keys;
  const ClusterCursor next =
      ReadClusterPage(ctx, options.scan, *cursor, only.value_or(kSlotCount - 1), &keys);
  ReplyMatchingKeys(ctx, options.scan.match, FormatClusterCursor(ctx.keyspace, next), keys);
}

// The caller must hold every stripe's lock.
void ClusterScan(Context& ctx) {
  ClusterScanOptions options;
  if (!Enabled(ctx) || !ParseClusterScanOptions(ctx, &options)) return;
  if (ctx.keyspace.slots().sharded()) return ScanShard(ctx, options);
  if (!ParseUint64(ctx.args[1], &options.scan.cursor))
    return ctx.reply.Error(kInvalidClusterCursor);
  ScanKeys(ctx, options.scan);
}

// --- CLUSTER SLOT-STATS ---
//
// The command locks one stripe at a time, so its numbers are not a consistent snapshot.

struct SlotUsage {
  uint16_t slot = 0;
  uint64_t keys = 0;
  uint64_t bytes = 0;
  uint64_t cpu_us = 0;
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
};

struct SlotMetric {
  std::string_view name;
  uint64_t SlotUsage::* value;
};

constexpr SlotMetric kSlotMetrics[] = {{"key-count", &SlotUsage::keys},
                                       {"memory-bytes", &SlotUsage::bytes},
                                       {"cpu-usec", &SlotUsage::cpu_us},
                                       {"network-bytes-in", &SlotUsage::bytes_in},
                                       {"network-bytes-out", &SlotUsage::bytes_out}};

using request::SlotTraffic;
// Traffic counters, indexed by slot. Empty if cluster-slot-stats-enabled is off.
using TrafficTable = std::vector<SlotTraffic>;

std::span<const SlotMetric> AvailableMetrics(const TrafficTable& traffic) {
  constexpr size_t kMetricsWithoutTraffic = 2;
  const std::span<const SlotMetric> all = kSlotMetrics;
  return traffic.empty() ? all.first(kMetricsWithoutTraffic) : all;
}

// Returns the usage of each slot from `first` to `last` that this shard owns, in ascending order.
std::vector<SlotUsage> MeasureSlots(Context& ctx, const TrafficTable& traffic, uint16_t first,
                                    uint16_t last) {
  std::vector<SlotUsage> usages;
  for (uint16_t slot = first; slot <= last;) {
    const uint16_t stripe_last = std::min<uint16_t>(last, slot | (keyspace::kSlotsPerStripe - 1));
    ctx.server->keyspace->Read(0, keyspace::StripeSet::OfSlot(slot), [&](keyspace::Db& db) {
      for (uint16_t each = slot; each <= stripe_last; ++each) {
        if (ctx.keyspace.slots().hides(each)) continue;
        const SlotTraffic counted = traffic.empty() ? SlotTraffic() : traffic[each];
        usages.push_back({.slot = each,
                          .keys = db.CountInSlot(each),
                          .bytes = db.BytesInSlot(each),
                          .cpu_us = counted.cpu_ns / 1000,
                          .bytes_in = counted.bytes_in,
                          .bytes_out = counted.bytes_out});
      }
    });
    slot = static_cast<uint16_t>(stripe_last + 1);
  }
  return usages;
}

void WriteSlotUsages(const std::vector<SlotUsage>& usages, std::span<const SlotMetric> metrics,
                     resp::ReplyWriter& reply) {
  reply.Array(usages.size());
  for (const SlotUsage& usage : usages) {
    reply.Array(2);
    reply.Integer(usage.slot);
    reply.Map(metrics.size());
    for (const SlotMetric& metric : metrics) {
      reply.Bulk(metric.name);
      reply.Integer(static_cast<int64_t>(usage.*metric.value));
    }
  }
}

// CLUSTER SLOT-STATS SLOTSRANGE <first> <last>
void ReplyStatsOfRange(Context& ctx) {
  uint16_t first = 0;
  uint16_t last = 0;
  if (!HashSlotArg(ctx, ctx.args[3], &first) || !HashSlotArg(ctx, ctx.args[4], &last)) return;
  if (first > last) {
    return ctx.reply.Error("ERR Start slot number " + std::to_string(first) +
                           " is greater than end slot number " + std::to_string(last));
  }
  const TrafficTable traffic = ctx.server->counters->slots().Read();
  WriteSlotUsages(MeasureSlots(ctx, traffic, first, last), AvailableMetrics(traffic), ctx.reply);
}

// CLUSTER SLOT-STATS ORDERBY <metric> [LIMIT <count>] [ASC|DESC]
void ReplyOrderedStats(Context& ctx) {
  const TrafficTable traffic = ctx.server->counters->slots().Read();
  const std::span<const SlotMetric> metrics = AvailableMetrics(traffic);
  const auto metric = std::ranges::find_if(
      metrics, [&](const SlotMetric& m) { return EqualsIgnoreCase(ctx.args[3], m.name); });
  if (metric == metrics.end()) {
    return ctx.reply.Error("ERR Unrecognized sort metric for ORDERBY.");
  }
  int64_t limit = kSlotCount;
  bool ascending = false;
  int limits = 0;
  int orders = 0;
  ArgParser parser(ctx.args, 4);
  while (parser.More()) {
    if (parser.Eat("limit", 1)) {
      constexpr std::string_view kBadLimit =
          "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
      limit = parser.IntAtLeast(1, kBadLimit);
      parser.Require(limit <= kSlotCount, kBadLimit);
      ++limits;
    } else {
      ascending = parser.Eat("asc");
      parser.Require(ascending || parser.Eat("desc"));
      ++orders;
    }
    parser.Require(limits <= 1 && orders <= 1,
                   "ERR Multiple filters of the same type are disallowed.");
  }
  if (!parser.Check(ctx)) return;
  std::vector<SlotUsage> usages = MeasureSlots(ctx, traffic, 0, kSlotCount - 1);
  std::ranges::stable_sort(
      usages, [ascending](uint64_t a, uint64_t b) { return ascending ? a < b : a > b; },
      metric->value);
  usages.resize(std::min(usages.size(), static_cast<size_t>(limit)));
  WriteSlotUsages(usages, metrics, ctx.reply);
}

void SlotStats(Context& ctx) {
  if (!Enabled(ctx)) return;
  if (EqualsIgnoreCase(ctx.args[2], "orderby")) return ReplyOrderedStats(ctx);
  if (EqualsIgnoreCase(ctx.args[2], "slotsrange") && ctx.args.size() == 5) {
    return ReplyStatsOfRange(ctx);
  }
  ReplySubcommandError(ctx, "CLUSTER");
}

// --- migrations, as in Valkey 9 ---

using shards::Migration;
using shards::Phase;
using shards::SlotSet;

// Returns the migrator. If this node cannot be part of a shard, replies with an error and returns
// null.
shards::Migrator* RequireMigrations(Context& ctx) {
  if (ctx.server->sharding != nullptr) return &ctx.server->sharding->migrator();
  ctx.reply.Error(ctx.server->cluster_enabled ? "ERR This cluster has no shards."
                                              : kClusterDisabled);
  return nullptr;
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
Result<shards::ShardId> TakeTarget(const shards::ShardState& state, Args* args) {
  constexpr size_t kNameBytes = 40;
  if (args->size() < 2) return BadArgument("syntax error");
  const std::string name(UpToNul((*args)[1]).substr(0, 2 * kNameBytes));
  *args = args->subspan(2);
  if (name.size() != kNameBytes) return BadArgument("Invalid node name: " + name);
  for (const shards::ShardInfo& info : state.directory.shards) {
    if (std::ranges::find(info.nodes, name, &shards::NodeInfo::name) == info.nodes.end()) continue;
    if (info.id == state.id) return BadArgument("Target node can not be this node.");
    return info.id;
  }
  return BadArgument("Unknown node name: " + name);
}

// Parses the arguments of CLUSTER MIGRATESLOTS. Validates all requested migrations before queueing
// any of them.
Status BeginMigrations(shards::Migrator& migrations, Args args) {
  const std::shared_ptr<const shards::ShardState> state = migrations.state();
  std::vector<Migration> wanted;
  SlotSet all;
  while (!args.empty()) {
    KIWI_ASSIGN_OR_RETURN(const SlotSet slots, TakeSlotRanges(&args));
    KIWI_ASSIGN_OR_RETURN(const shards::ShardId target, TakeTarget(*state, &args));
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

void WriteMigration(const shards::Migrator& migrations, const shards::ShardState& state,
                    const Migration& migration, resp::ReplyWriter& reply) {
  const std::string identity =
      std::to_string(migration.source) + "/" + std::to_string(migration.number);
  // cow_size and remaining_repl_size are 0, because Kiwi neither forks nor keeps a replication
  // stream for a migration.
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

void MigrateSlots(Context& ctx) {
  if (shards::Migrator* const migrations = RequireMigrations(ctx))
    ReplyShardStatus(ctx.reply, BeginMigrations(*migrations, ctx.args.subspan(2)));
}

void GetSlotMigrations(Context& ctx) {
  if (ctx.server->sharding == nullptr)
    return ctx.server->cluster_enabled ? ctx.reply.Array(0) : ctx.reply.Error(kClusterDisabled);
  const shards::Migrator& migrations = ctx.server->sharding->migrator();
  const std::shared_ptr<const shards::ShardState> state = migrations.state();
  std::vector<Migration> all = state->imports;
  all.insert(all.end(), state->exports.begin(), state->exports.end());
  std::ranges::stable_sort(all, {}, &Migration::begun_index);
  ctx.reply.Array(all.size());
  for (auto it = all.rbegin(); it != all.rend(); ++it)
    WriteMigration(migrations, *state, *it, ctx.reply);
}

void CancelSlotMigrations(Context& ctx) {
  if (shards::Migrator* const migrations = RequireMigrations(ctx))
    ReplyShardStatus(ctx.reply, migrations->Cancel());
}

// --- topology ---

ClusterTopology TopologyFor(Context& ctx, bool tls) {
  const ClusterState own = ctx.server->describe_cluster();
  if (ctx.server->sharding == nullptr) return DescribeTopology(own, nullptr, tls);
  const shards::KnownShards known = ctx.server->sharding->directory().Describe();
  return DescribeTopology(own, &known, tls);
}

ClusterTopology TopologyFor(Context& ctx) { return TopologyFor(ctx, UsesTls(ctx.session)); }

void Slots(Context& ctx) {
  if (Enabled(ctx)) WriteClusterSlots(TopologyFor(ctx), ctx.reply);
}

// CLUSTER SHARDS lists both the plain and the TLS port of each node, so it ignores whether this
// client uses TLS.
void ClusterShards(Context& ctx) {
  if (Enabled(ctx)) WriteClusterShards(TopologyFor(ctx, /*tls=*/false), ctx.reply);
}

void Nodes(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Verbatim(ClusterNodesText(TopologyFor(ctx)));
}

void Info(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Verbatim(ClusterInfoText(TopologyFor(ctx)));
}

void Links(Context& ctx) {
  if (Enabled(ctx)) WriteClusterLinks(TopologyFor(ctx), ctx.reply);
}

void MyId(Context& ctx) {
  if (!Enabled(ctx)) return;
  const ClusterState cluster = ctx.server->describe_cluster().For(UsesTls(ctx.session));
  const ClusterNode* const self = cluster.self();
  if (self == nullptr) return ctx.reply.Error("ERR This node is not a member of the cluster");
  ctx.reply.Bulk(self->id);
}

void MyShardId(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Bulk(ctx.server->describe_cluster().replication_id);
}

// Calls `reply` with the node that the first argument names, or replies with an error.
void WithNamedNode(Context& ctx,
                   FunctionRef<void(const ShardTopology&, const ClusterNode&)> reply) {
  if (!Enabled(ctx)) return;
  const ClusterTopology topology = TopologyFor(ctx);
  for (const ShardTopology& part : topology.shards) {
    for (const ClusterNode& node : part.cluster.nodes) {
      if (node.id == ctx.args[2]) return reply(part, node);
    }
  }
  ctx.reply.Error("ERR Unknown node " + std::string(UpToNul(ctx.args[2])));
}

void Replicas(Context& ctx) {
  WithNamedNode(ctx, [&ctx](const ShardTopology& part, const ClusterNode& master) {
    if (!master.leader) return ctx.reply.Error("ERR The specified node is not a master");
    ctx.reply.Array(part.cluster.nodes.size() - 1);
    for (const ClusterNode& node : part.cluster.nodes) {
      if (!node.leader) ctx.reply.Bulk(ClusterNodeLine(part, node));
    }
  });
}

void CountFailureReports(Context& ctx) {
  WithNamedNode(ctx, [&ctx](const ShardTopology&, const ClusterNode& node) {
    ctx.reply.Integer(node.failed ? 1 : 0);
  });
}

// --- slots ---

void KeySlotOf(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Integer(KeySlot(ctx.args[2]));
}

// Calls `read` with database 0 while holding the slot's stripe lock. Does nothing if this shard
// does not own the slot. A script that is applied from the log (no ctx.server) already holds all
// stripe locks.
void ReadSlot(Context& ctx, uint16_t slot, FunctionRef<void(keyspace::Db&)> read) {
  const auto read_visible = [&](keyspace::Db& db) {
    if (!ctx.keyspace.slots().hides(slot)) read(db);
  };
  if (ctx.server == nullptr) {
    keyspace::Db db(ctx.keyspace, 0, ctx.db.access());
    return read_visible(db);
  }
  ctx.server->keyspace->Read(0, keyspace::StripeSet::OfSlot(slot), read_visible);
}

void CountKeysInSlot(Context& ctx) {
  int64_t slot = 0;
  if (!Enabled(ctx) || !IntArg(ctx, ctx.args[2], &slot)) return;
  if (slot < 0 || slot >= kSlotCount) return ctx.reply.Error("ERR Invalid slot");
  const auto number = static_cast<uint16_t>(slot);
  uint64_t count = 0;
  ReadSlot(ctx, number, [&](keyspace::Db& db) { count = db.CountInSlot(number); });
  ctx.reply.Integer(static_cast<int64_t>(count));
}

void GetKeysInSlot(Context& ctx) {
  int64_t slot = 0;
  int64_t count = 0;
  if (!Enabled(ctx) || !IntArg(ctx, ctx.args[2], &slot) || !IntArg(ctx, ctx.args[3], &count)) {
    return;
  }
  if (slot < 0 || slot >= kSlotCount || count < 0) {
    return ctx.reply.Error("ERR Invalid slot or number of keys");
  }
  std::vector<std::string> keys;
  const auto number = static_cast<uint16_t>(slot);
  ReadSlot(ctx, number, [&](keyspace::Db& db) {
    db.ForEachInSlot(number, [&](const keyspace::Object& object) {
      if (keys.size() >= static_cast<size_t>(count)) return false;
      keys.emplace_back(object.key());
      return true;
    });
  });
  ctx.reply.Array(keys.size());
  for (const std::string& key : keys) ctx.reply.Bulk(key);
}

// --- subcommands that Kiwi replaces ---

void Refuse(Context& ctx, std::string_view instead) {
  if (Enabled(ctx)) ctx.reply.Error("ERR " + std::string(instead));
}

void RefuseSlots(Context& ctx) {
  Refuse(ctx, "To move slots, use CLUSTER MIGRATESLOTS; to add a shard, use SHARD ADD");
}
void RefuseMembers(Context& ctx) {
  Refuse(ctx,
         "To change the members, use RAFT.CLUSTER JOIN and RAFT.NODE REMOVE; to change the "
         "shards, use SHARD ADD and SHARD REMOVE");
}
void RefuseRoles(Context& ctx) { Refuse(ctx, "To change the leader, use RAFT.TRANSFER_LEADER"); }
void RefuseEpochs(Context& ctx) { Refuse(ctx, "Epochs are Raft terms and cannot be set"); }
// There is nothing to save: the membership is in the log and in every checkpoint.
void SaveConfig(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Ok();
}

void ClusterHelp(Context& ctx) {
  if (Enabled(ctx)) ReplySubcommands(ctx);
}

// --- the connection ---

void ReadOnly(Context& ctx) {
  ctx.session->SetReadOnly(true);
  ctx.reply.Ok();
}

void ReadWrite(Context& ctx) {
  ctx.session->SetReadOnly(false);
  ctx.reply.Ok();
}

// ASKING has no effect: slots move atomically, so no client ever gets an ASK redirect.
void Asking(Context& ctx) {
  if (Enabled(ctx)) ctx.reply.Ok();
}

constexpr Flags kChange = kAdmin | kStale | kNoAsyncLoading;
constexpr std::string_view kVaries = "nondeterministic_output";
constexpr std::string_view kPerNode = "O(N) where N is the number of nodes";

constexpr CommandSpec kClusterSubcommands[] = {
    Spec("addslots", RefuseSlots, -3, kChange, kNoKeys,
         {"slot...", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("addslotsrange", RefuseSlots, -4, kChange, kNoKeys,
         {"(start end)...", "7.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("bumpepoch", RefuseEpochs, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Refused: epochs are Raft's terms."}, {.tips = kVaries}),
    Spec("cancelslotmigrations", CancelSlotMigrations, 2, kChange | kNoScript, kNoKeys,
         {"", "9.0.0", "O(N) where N is the number of migrations",
          "Aborts the migrations from this shard that are not committed."}),
    Spec("count-failure-reports", CountFailureReports, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "3.0.0", kPerNode, "Returns 1 if this node considers the given node failed."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("countkeysinslot", CountKeysInSlot, 3, kStale | kReadsKeyspace, kNoKeys,
         {"slot", "3.0.0", "O(1)", "Counts the keys in a slot."},
         {.determinism = Determinism::kAlways}),
    Spec("delslots", RefuseSlots, -3, kChange, kNoKeys,
         {"slot...", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("delslotsrange", RefuseSlots, -4, kChange, kNoKeys,
         {"(start end)...", "7.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("failover", RefuseRoles, -2, kChange, kNoKeys,
         {"[FORCE | TAKEOVER]", "3.0.0", "O(1)",
          "Refused: RAFT.TRANSFER_LEADER moves the leadership."}),
    Spec("flushslots", RefuseSlots, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("forget", RefuseMembers, 3, kChange, kNoKeys,
         {"node-id", "3.0.0", "O(1)", "Refused: RAFT.NODE REMOVE removes a node."}),
    Spec("getkeysinslot", GetKeysInSlot, 4, kStale | kReadsKeyspace, kNoKeys,
         {"slot count", "3.0.0", "O(N) where N is the number of keys asked for",
          "Lists up to a given number of keys in a slot."},
         {.tips = kVaries, .determinism = Determinism::kAlways}),
    Spec("getslotmigrations", GetSlotMigrations, 2, kChange | kNoScript, kNoKeys,
         {"", "9.0.0", "O(N) where N is the number of migrations",
          "Returns the running and the recent migrations of this shard."}),
    Spec("help", ClusterHelp, 2, kLoading | kStale, kNoKeys, {"", "5.0.0", "O(1)", kHelpSummary}),
    Spec("info", Info, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode, "Returns the state of the cluster."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("keyslot", KeySlotOf, 3, kStale, kNoKeys,
         {"name", "3.0.0", "O(N) where N is the length of the key",
          "Returns the slot that a key belongs to."},
         {.determinism = Determinism::kAlways}),
    Spec("links", Links, 2, kStale, kNoKeys,
         {"", "7.0.0", kPerNode, "Lists this node's connections to the other nodes."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("meet", RefuseMembers, -4, kChange, kNoKeys,
         {"ip port [bus-port]", "3.0.0", "O(1)",
          "Refused: RAFT.CLUSTER JOIN adds a node, and SHARD ADD a shard."}),
    Spec("migrateslots", MigrateSlots, -4, kChange | kNoScript, kNoKeys,
         {"(SLOTSRANGE (start end)... NODE node-id)...", "9.0.0",
          "O(N) where N is the number of ranges",
          "Starts to migrate slots of this shard to other shards."}),
    Spec("myid", MyId, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", "O(1)", "Returns this node's id."}),
    Spec("myshardid", MyShardId, 2, kLoading | kStale, kNoKeys,
         {"", "7.2.0", "O(1)", "Returns the id of this node's shard."}, {.tips = kVaries}),
    Spec("nodes", Nodes, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode,
          "Returns this node's view of the cluster, with one line for each node."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("replicas", Replicas, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "5.0.0", kPerNode, "Returns the replicas of a node."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("replicate", RefuseRoles, -3, kChange, kNoKeys,
         {"node-id", "3.0.0", "O(1)", "Refused: RAFT.TRANSFER_LEADER changes the leader."}),
    Spec("reset", RefuseMembers, -2, kAdmin | kStale | kNoScript, kNoKeys,
         {"[HARD | SOFT]", "3.0.0", "O(1)", "Refused: RAFT.NODE REMOVE removes a node."}),
    Spec("saveconfig", SaveConfig, 2, kChange, kNoKeys,
         {"", "3.0.0", "O(1)", "Does nothing, because the membership is always durable."}),
    Spec("set-config-epoch", RefuseEpochs, 3, kChange, kNoKeys,
         {"epoch", "3.0.0", "O(1)", "Refused: epochs are Raft's terms."}),
    Spec("setslot", RefuseSlots, -4, kChange, kNoKeys,
         {"slot (IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE)", "3.0.0", "O(1)",
          "Refused: CLUSTER MIGRATESLOTS moves slots."}),
    Spec("shards", ClusterShards, 2, kLoading | kStale, kNoKeys,
         {"", "7.0.0", kPerNode, "Returns the slot ranges and the nodes of each shard."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("slaves", Replicas, 3, kAdmin | kStale, kNoKeys,
         {"node-id", "3.0.0", kPerNode, "The older name of CLUSTER REPLICAS."},
         {.tips = kVaries, .special = Special::kSlotMap}),
    Spec("slot-stats", SlotStats, -4, kLoading | kStale, kNoKeys,
         {"(SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC])", "8.0.0",
          "O(N) where N is the number of slots, O(N log N) with ORDERBY",
          "Returns the number of keys, the memory and the traffic of this shard's slots."},
         {.tips = "nondeterministic_output request_policy:all_shards"}),
    Spec("slots", Slots, 2, kLoading | kStale, kNoKeys,
         {"", "3.0.0", kPerNode, "Returns each slot range with the addresses of its nodes."},
         {.tips = kVaries, .special = Special::kSlotMap}),
};

constexpr CommandSpec kClusterCommands[] = {
    Spec("cluster", nullptr, -2, 0, kNoKeys,
         {"", "3.0.0", "Depends on the subcommand.", "Inspects the cluster and migrates slots."},
         {.subcommands = kClusterSubcommands}),
    Spec("clusterscan", ClusterScan, -2, kReadOnly | kAllStripes, OneKey(kKeyNotKey),
         {"cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]", "9.1.0",
          "O(1) for every call, O(N) for a walk over N keys",
          "Returns the next keys in a scan of the cluster or of one slot."},
         {.categories = kCatKeyspace,
          .tips = "nondeterministic_output request_policy:special response_policy:special"}),
    Spec("asking", Asking, 1, kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Accepted, but not needed: slots move atomically, without ASK."},
         {.categories = kCatConnection}),
    Spec("readonly", ReadOnly, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Lets replicas answer the connection's reads."},
         {.categories = kCatConnection}),
    Spec("readwrite", ReadWrite, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "3.0.0", "O(1)", "Turns READONLY off for the connection."},
         {.categories = kCatConnection}),
};

}  // namespace

void PauseSlotMigrations(Context& ctx) {
  shards::Migrator* const migrations = RequireMigrations(ctx);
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

Family ClusterCommands() { return {Group::kCluster, kClusterCommands}; }

}  // namespace kiwi::commands
