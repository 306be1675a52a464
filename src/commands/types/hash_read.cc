// Hashes: the commands that read one.
#include <algorithm>
#include <limits>
#include <memory>
#include <vector>

#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/large_reply.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/types/random_fields.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/live_hash.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::HashCursor;
using keyspace::HashField;
using keyspace::HashImage;
using keyspace::HashReader;
using keyspace::LiveFields;
using keyspace::LiveHash;
using keyspace::Object;
using keyspace::Type;
using protocol::ReplyWriter;

bool FindHash(Context& ctx, const Object** object) {
  return FindOfType(ctx, ctx.args[1], Type::kHash, object);
}

void Hget(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  CopyBudget budget(ctx);
  if (!ReplyField(ctx, *object, ctx.args[2], budget)) return;
}

void Hmget(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ReplyBound bound(ctx);
  CopyBudget budget(ctx);
  ctx.reply.Array(ctx.args.size() - 2);
  for (const std::string_view field : ctx.args.subspan(2)) {
    if (object == nullptr) {
      ctx.reply.Null();
    } else if (!ReplyField(ctx, *object, field, budget)) {
      return;
    }
    if (bound.Exceeded()) return;
  }
}

// As in Valkey and Redis, expired fields count until they are removed.
void Hlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(HashReader(*object).size()) : 0);
}

void Hstrlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  const auto value = object ? LiveHash(ctx.db, *object).Get(ctx.args[2]) : std::nullopt;
  ctx.reply.Integer(value ? static_cast<int64_t>(value->size()) : 0);
}

void Hexists(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ctx.reply.Integer(object && LiveHash(ctx.db, *object).Get(ctx.args[2]));
}

// A transaction or script pays for the expired fields that a read passes over.
void PayForExpired(Context& ctx, const Object& object, size_t count_max = SIZE_MAX) {
  if (ctx.budget == nullptr) return;
  const size_t expired = LiveHash(ctx.db, object).CountExpired(count_max);
  Spend(ctx.budget, {.work = static_cast<int64_t>(expired) * kElementWork});
}

void ReplyAll(Context& ctx, bool fields, bool values) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return fields && values ? ctx.reply.Map(0) : ctx.reply.Array(0);
  const auto write = [fields, values](ReplyWriter& reply, auto& hash) {
    fields&& values ? reply.Map(hash.size()) : reply.Array(hash.size());
    hash.ForEach([&](HashField pair) {
      if (fields) reply.Bulk(pair.field);
      if (values) reply.Bulk(pair.value);
    });
    return true;
  };
  if (IsLargeHash(ctx, *object)) {
    if (!ctx.deferred->Accepts()) return;
    const auto cursor = std::make_shared<HashCursor>(ctx.db, *object);
    return ctx.deferred->Add(ctx.reply, object->memory_bytes(),
                             [cursor, write](ReplyWriter& reply) { return write(reply, *cursor); });
  }
  PayForExpired(ctx, *object);
  const LiveFields hash(ctx.db, *object);
  write(ctx.reply, hash);
}

void Hkeys(Context& ctx) { ReplyAll(ctx, true, false); }
void Hvals(Context& ctx) { ReplyAll(ctx, false, true); }
void Hgetall(Context& ctx) { ReplyAll(ctx, true, true); }

// Calls pick(reply, fields), at once or behind the lock. It makes `count` picks.
template <typename Pick>
void PickFields(Context& ctx, const Object& object, int64_t count, Pick pick) {
  const bool is_slow = AreManyPicks(object, HashReader(object).size(), count) ||
                       LiveHash(ctx.db, object).CountExpired(kMaxStepsAtOnce) == kMaxStepsAtOnce;
  if (ctx.deferred == nullptr || !is_slow) {
    PayForExpired(ctx, object);
    return pick(ctx.reply, LiveFields(ctx.db, object));
  }
  if (!ctx.deferred->Accepts()) return;
  const auto cursor = std::make_shared<HashCursor>(ctx.db, object);
  ctx.deferred->Add(ctx.reply, 0, [cursor, pick](ReplyWriter& reply) {
    pick(reply, HashImage(*cursor));
    return true;
  });
}

void HrandfieldOne(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  PickFields(ctx, *object, -1, [seed = ctx.seed](ReplyWriter& reply, const auto& hash) {
    reply.Bulk(hash.At(Random(seed).Below(hash.size())).field);
  });
}

void Hrandfield(Context& ctx) {
  if (ctx.args.size() == 2) return HrandfieldOne(ctx);
  constexpr int64_t kMax = std::numeric_limits<int64_t>::max();
  int64_t count = 0;
  if (!RangeArg(ctx, ctx.args[2], -kMax, kMax, &count)) return;
  const bool with_values = ctx.args.size() == 4;
  if (ctx.args.size() > 4 || (with_values && !EqualsIgnoreCase(ctx.args[3], "withvalues"))) {
    return ctx.reply.Error(kSyntaxError);
  }
  if (with_values && (count < -kMax / 2 || count > kMax / 2)) {
    return ctx.reply.Error("ERR value is out of range");
  }
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  PickFields(ctx, *object, count, [=, seed = ctx.seed](ReplyWriter& reply, const auto& hash) {
    FieldPicker(reply, hash, seed, with_values).Pick(count);
  });
}

// The positions that HashReader::Scan visits, in steps.
void DeferHscan(Context& ctx, const Object& object, const ScanOptions& options) {
  const size_t size = HashReader(object).size();
  const size_t end = options.cursor == 0 ? size : std::min<size_t>(options.cursor, size);
  const size_t begin = end - std::min(options.count, end);
  const auto cursor = std::make_shared<HashCursor>(ctx.db, object, begin, end);
  const bool with_values = !options.names_only;
  ctx.deferred->Add(ctx.reply, 0, [=, match = options.match](ReplyWriter& reply) {
    ScanReply scan(reply);
    cursor->ForEach([&](HashField pair) {
      if (match.hopeless() || !match.Matches(pair.field)) return;
      scan.Add(pair.field);
      if (with_values) scan.Add(pair.value);
    });
    match.hopeless() ? scan.Fail("ERR the pattern is too complex for this many fields")
                     : scan.End(cursor->begin());
    return true;
  });
}

void Hscan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[2], &options.cursor)) return;
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ReplyScan(ctx, 0, {});
  if (!ParseScanOptions(ctx, 3, Scanned::kHash, &options)) return;
  if (options.count <= kMaxStepsAtOnce || !IsLargeHash(ctx, *object)) {
    std::vector<std::string_view> elements;
    PayForExpired(ctx, *object, options.count);
    const LiveHash hash(ctx.db, *object);
    const uint64_t next = hash.Scan(options.cursor, options.count, [&](HashField pair) {
      if (options.match.slow() && ctx.deferred != nullptr) return;
      if (!options.match.Matches(pair.field)) return;
      elements.push_back(pair.field);
      if (!options.names_only) elements.push_back(pair.value);
    });
    if (!options.match.slow() || ctx.deferred == nullptr) return ReplyScan(ctx, next, elements);
  }
  if (!ctx.deferred->Accepts()) return;
  DeferHscan(ctx, *object, options);
}

constexpr CommandSpec kHashReadCommands[] = {
    Spec("hget", Hget, 3, kReadOnly | kFast, kReadsKey,
         {"key field", "2.0.0", "O(1)", "Answers the value of a field of a hash."}),
    Spec("hmget", Hmget, -3, kReadOnly | kFast, kReadsKey,
         {"key field...", "2.0.0", "O(N) where N is the number of fields",
          "Answers the values of several fields of a hash."}),
    Spec("hlen", Hlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "2.0.0", "O(1)", "Answers how many fields a hash has."}),
    Spec("hstrlen", Hstrlen, 3, kReadOnly | kFast, kInspectsKey,
         {"key field", "3.2.0", "O(1)", "Answers the length of the value of a field."}),
    Spec("hexists", Hexists, 3, kReadOnly | kFast, kInspectsKey,
         {"key field", "2.0.0", "O(1)", "Answers whether a hash has a field."}),
    Spec("hkeys", Hkeys, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields", "Answers all fields of a hash."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hvals", Hvals, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields", "Answers all values of a hash."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hgetall", Hgetall, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields",
          "Answers all fields of a hash with their values."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hrandfield", Hrandfield, -2, kReadOnly, kReadsKey,
         {"key [count [WITHVALUES]]", "6.2.0", "O(N) where N is the number of fields asked for",
          "Answers random fields of a hash, different ones or with repetition."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("hscan", Hscan, -3, kReadOnly, kReadsKey,
         {"key cursor [MATCH pattern] [COUNT count] [NOVALUES]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N fields",
          "Answers the next fields of a walk over a hash, with their values."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
};

}  // namespace

Family HashReadCommands() { return {Group::kHash, kHashReadCommands}; }

}  // namespace kiwi::commands
