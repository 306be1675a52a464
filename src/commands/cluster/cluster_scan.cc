#include "commands/cluster/cluster_scan.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/scan_options.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kInvalidClusterCursor = "ERR Invalid cursor";
constexpr std::string_view kEndOfWalk = "0";

struct ClusterScanOptions {
  ScanOptions scan;
  std::optional<uint16_t> pattern_slot;  // Only keys of this slot can match.
};

struct ClusterCursor {
  uint32_t slot = 0;      // It is kSlotCount at the end.
  uint64_t position = 0;  // This cursor of Db::Scan is 0 at the start of the slot.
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

// Returns a name for the order of the keys within a slot. It does not reveal the seed.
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

// Returns the slot of all keys that match `pattern`, if its literal beginning decides that.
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

// Collects one page of keys of the wanted type, and returns the next cursor. The page ends before the
// first slot that is hidden here, and behind `last_slot` at the latest.
ClusterCursor ReadClusterPage(Context& ctx, const ScanOptions& options, ClusterCursor cursor,
                              uint32_t last_slot, std::vector<std::string_view>* keys) {
  const size_t count = std::min(options.count, kMaxStepsAtOnce);
  SpendOnWalk(ctx, count);
  size_t visited = 0;
  uint64_t stored = 0;  // This includes expired keys, which take time as well.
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
                      protocol::ReplyWriter& reply) {
  reply.Array(2);
  reply.Bulk(cursor);
  reply.Array(keys.size());
  for (const std::string_view key : keys) reply.Bulk(key);
}

// Replies with the keys that match. A slow pattern is matched after the stripes are released.
void ReplyMatchingKeys(Context& ctx, const KeyPattern& pattern, std::string cursor,
                       const std::vector<std::string_view>& keys) {
  const auto postponed = [&] { return ctx.deferred != nullptr && pattern.slow(); };
  std::vector<std::string_view> matching;
  for (const std::string_view key : keys) {
    if (!postponed() && pattern.Matches(key)) matching.push_back(key);
  }
  if (!postponed()) return WriteClusterPage(cursor, matching, ctx.reply);
  if (!ctx.deferred->Accepts()) return;
  auto write =
      [pattern, cursor = std::move(cursor),
       copies = std::vector<std::string>(keys.begin(), keys.end())](protocol::ReplyWriter& reply) {
        std::vector<std::string_view> found;
        for (const std::string& key : copies) {
          if (pattern.hopeless()) {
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
  // A walk that has begun before the cluster had shards has a number as its cursor. It begins again.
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

}  // namespace

void ReplyClusterScan(Context& ctx) {
  ClusterScanOptions options;
  if (!ParseClusterScanOptions(ctx, &options)) return;
  if (ctx.keyspace.slots().sharded()) return ScanShard(ctx, options);
  if (!ParseUint64(ctx.args[1], &options.scan.cursor))
    return ctx.reply.Error(kInvalidClusterCursor);
  ScanKeys(ctx, options.scan);
}

bool HashSlotArg(Context& ctx, std::string_view text, uint16_t* slot) {
  int64_t number = 0;
  if (!ParseInt64(text, &number) || number < 0 || number >= kSlotCount) {
    ctx.reply.Error("ERR Invalid or out of range slot");
    return false;
  }
  *slot = static_cast<uint16_t>(number);
  return true;
}

}  // namespace kiwi::commands
