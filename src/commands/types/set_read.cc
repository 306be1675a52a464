// Sets: the commands that read one.
#include <limits>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/large_reply.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/types/random_fields.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::HashCursor;
using keyspace::HashField;
using keyspace::HashImage;
using keyspace::HashReader;
using keyspace::MembersAsFields;
using keyspace::Object;
using keyspace::SetReader;
using keyspace::Type;
using protocol::ReplyWriter;

bool FindSet(Context& ctx, const Object** object) {
  return FindOfType(ctx, ctx.args[1], Type::kSet, object);
}

// True: a read of the whole set goes in steps, as that of a hash.
bool IsLargeSet(const Context& ctx, const Object& object) {
  return SetReader(object).has_fields() && IsLargeHash(ctx, object);
}

void Scard(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(SetReader(*object).size()) : 0);
}

void Sismember(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Integer(object != nullptr && SetReader(*object).Contains(ctx.args[2]));
}

void Smismember(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Array(ctx.args.size() - 2);
  for (const std::string_view member : ctx.args.subspan(2)) {
    ctx.reply.Integer(object != nullptr && SetReader(*object).Contains(member));
  }
}

void Smembers(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Set(0);
  if (IsLargeSet(ctx, *object)) {
    if (!ctx.deferred->Accepts()) return;
    const auto cursor = std::make_shared<HashCursor>(ctx.keyspace, *object);
    return ctx.deferred->Add(ctx.reply, object->memory_bytes(), [cursor](ReplyWriter& reply) {
      reply.Set(cursor->size());
      cursor->ForEach([&](HashField pair) { reply.Bulk(pair.field); });
      return true;
    });
  }
  const SetReader set(*object);
  ctx.reply.Set(set.size());
  set.ForEach([&](std::string_view member) { ctx.reply.Bulk(member); });
}

// Members for picks behind the locks: integers are few, but may be picked a hundred million times.
struct CopiedMembers {
  std::vector<std::string> members;

  size_t size() const { return members.size(); }
  HashField At(size_t i) const { return {members[i], {}}; }
  void ForEach(FunctionRef<void(HashField)> visit) const {
    for (const std::string& member : members) visit({member, {}});
  }
};

void Srandmember(Context& ctx) {
  constexpr int64_t kMax = std::numeric_limits<int64_t>::max();
  if (ctx.args.size() > 3) return ctx.reply.Error(kSyntaxError);
  const bool many = ctx.args.size() == 3;
  int64_t count = 0;
  if (many && !RangeArg(ctx, ctx.args[2], -kMax, kMax, &count)) return;
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (!many) {
    if (object == nullptr) return ctx.reply.Null();
    const SetReader set(*object);
    return ctx.reply.Bulk(set.At(Random(ctx.seed).Below(set.size())));
  }
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  const SetReader set(*object);
  if (ctx.deferred != nullptr && AreManyPicks(*object, set.size(), count)) {
    if (!ctx.deferred->Accepts()) return;
    if (!set.has_fields()) {
      CopiedMembers copied;
      set.ForEach([&](std::string_view member) { copied.members.emplace_back(member); });
      return ctx.deferred->Add(
          ctx.reply, 0, [copied = std::move(copied), count, seed = ctx.seed](ReplyWriter& reply) {
            FieldPicker(reply, copied, seed, /*with_values=*/false).Pick(count);
            return true;
          });
    }
    const auto cursor = std::make_shared<HashCursor>(ctx.keyspace, *object);
    return ctx.deferred->Add(ctx.reply, 0, [cursor, count, seed = ctx.seed](ReplyWriter& reply) {
      const HashImage image(*cursor);
      FieldPicker(reply, image, seed, /*with_values=*/false).Pick(count);
      return true;
    });
  }
  const MembersAsFields members{set};
  FieldPicker(ctx.reply, members, ctx.seed, /*with_values=*/false).Pick(count);
}

// The positions that SetReader::Scan visits, in steps.
void DeferSscan(Context& ctx, const Object& object, const ScanOptions& options) {
  const size_t size = HashReader(object).size();
  const size_t end = options.cursor == 0 ? size : std::min<size_t>(options.cursor, size);
  const size_t begin = end - std::min(options.count, end);
  const auto cursor = std::make_shared<HashCursor>(ctx.keyspace, object, begin, end);
  ctx.deferred->Add(ctx.reply, 0, [cursor, match = options.match](ReplyWriter& reply) {
    ScanReply scan(reply);
    cursor->ForEach([&](HashField pair) {
      if (!match.hopeless() && match.Matches(pair.field)) scan.Add(pair.field);
    });
    match.hopeless() ? scan.Fail("ERR the pattern is too complex for this many members")
                     : scan.End(cursor->begin());
    return true;
  });
}

void Sscan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[2], &options.cursor)) return;
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (object == nullptr) return ReplyScan(ctx, 0, {});
  if (!ParseScanOptions(ctx, 3, Scanned::kSet, &options)) return;
  const SetReader set(*object);
  const bool in_steps = ctx.deferred != nullptr && set.has_fields();
  if (options.count <= kMaxStepsAtOnce || !IsLargeSet(ctx, *object)) {
    ScanReply scan(ctx.reply);
    const uint64_t next = set.Scan(options.cursor, options.count, [&](std::string_view member) {
      if (options.match.slow() && in_steps) return;
      if (options.match.Matches(member)) scan.Add(member);
    });
    if (!options.match.slow() || !in_steps) return scan.End(next);
    scan.TakeBack();
  }
  if (!ctx.deferred->Accepts()) return;
  DeferSscan(ctx, *object, options);
}

constexpr CommandSpec kSetReadCommands[] = {
    Spec("scard", Scard, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Returns the number of members of a set."}),
    Spec("sismember", Sismember, 3, kReadOnly | kFast, kInspectsKey,
         {"key member", "1.0.0", "O(1)", "Tells whether a set has a member."}),
    Spec("smismember", Smismember, -3, kReadOnly | kFast, kReadsKey,
         {"key member...", "6.2.0", "O(N) where N is the number of members to look up",
          "Tells for each of several members whether a set has it."}),
    Spec("smembers", Smembers, 2, kReadOnly, kReadsKey,
         {"key", "1.0.0", "O(N) where N is the number of members", "Returns all members of a set."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("srandmember", Srandmember, -2, kReadOnly, kReadsKey,
         {"key [count]", "1.0.0", "O(N) where N is the number of members to return",
          "Returns random members of a set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("sscan", Sscan, -3, kReadOnly, kReadsKey,
         {"key cursor [MATCH pattern] [COUNT count]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N members",
          "Returns the next members of a walk over a set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
};

}  // namespace

Family SetReadCommands() { return {Group::kSet, kSetReadCommands}; }

}  // namespace kiwi::commands
