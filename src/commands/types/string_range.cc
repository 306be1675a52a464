// Strings by parts: GETRANGE, SETRANGE, APPEND, STRLEN.
#include <algorithm>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/growth.h"
#include "commands/core/large_reply.h"
#include "commands/core/short_calls.h"
#include "commands/core/spec.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::Type;

// `size` bytes are there and `more` come behind them; both are at least 0.
bool CheckLength(Context& ctx, int64_t size, size_t more) {
  const int64_t max = MaxStringBytes(ctx);
  if (size <= max && static_cast<int64_t>(more) <= max - size) return true;
  ctx.reply.Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
  return false;
}

void Getrange(Context& ctx) {
  int64_t start = 0;
  int64_t end = 0;
  if (!IntArg(ctx, ctx.args[2], &start) || !IntArg(ctx, ctx.args[3], &end)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (object == nullptr || (start < 0 && end < 0 && start > end)) return ctx.reply.Bulk("");
  const auto length = static_cast<int64_t>(StringLength(*object));
  // An index before the start counts as the start, for the end too.
  if (start < 0) start = std::max<int64_t>(start + length, 0);
  if (end < 0) end = std::max<int64_t>(end + length, 0);
  end = std::min(end, length - 1);
  if (start > end) return ctx.reply.Bulk("");
  CopyBudget budget(ctx);
  if (!ReplySubstring(ctx, *object, static_cast<size_t>(start),
                      static_cast<size_t>(end - start + 1), budget)) {
    return;
  }
}

void Setrange(Context& ctx) {
  int64_t offset = 0;
  if (!IntArg(ctx, ctx.args[2], &offset)) return;
  if (offset < 0) return ctx.reply.Error("ERR offset is out of range");
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  const std::string_view bytes = ctx.args[3];
  if (bytes.empty()) {  // changes nothing, whatever the offset
    return ctx.reply.Integer(object ? static_cast<int64_t>(StringLength(*object)) : 0);
  }
  if (!CheckLength(ctx, offset, bytes.size())) return;
  const size_t length = StringSetRange(ctx.db, ctx.args[1], static_cast<size_t>(offset), bytes);
  ctx.reply.Integer(static_cast<int64_t>(length));
}

void Append(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  const size_t size = object ? StringLength(*object) : 0;
  if (!CheckLength(ctx, static_cast<int64_t>(size), ctx.args[2].size())) return;
  ctx.reply.Integer(static_cast<int64_t>(StringAppend(ctx.db, ctx.args[1], ctx.args[2])));
}

void Strlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(StringLength(*object)) : 0);
}

// Returns the length that the string has at least afterwards, or 0 if the call changes nothing.
uint64_t EndOfSetrange(Args args) {
  int64_t offset = 0;
  if (!ParseInt64(args[2], &offset) || offset < 0 || args[3].empty()) return 0;
  const uint64_t end = static_cast<uint64_t>(offset) + args[3].size();
  return end > static_cast<uint64_t>(keyspace::kStringBytesMax) ? 0 : end;
}

constexpr CommandSpec kStringRangeCommands[] = {
    Spec("getrange", Getrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start end", "2.4.0", "O(N) where N is the length of the answer",
          "Answers the part of a string between two positions."}),
    Spec("substr", Getrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start end", "1.0.0", "O(N) where N is the length of the answer",
          "The old name of GETRANGE."}),
    Spec("setrange", Setrange, 4, kWrite | kDenyOom | kCheap, kUpdatesKey,
         {"key offset value", "2.2.0", "O(N) where N is the length of the value and of the padding",
          "Overwrites a part of a string, padding it with zero bytes up to the offset."},
         {.growth = GrowthOfExtension<EndOfSetrange>,
          .is_short = GrowsLittle<GrowthOfExtension<EndOfSetrange>>,
          .events = {'$', "setrange"},
          .excess = CostOfExtension<EndOfSetrange>}),
    Spec("append", Append, 3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key value", "2.0.0", "O(1) amortized for short appended values",
          "Appends to a string; a missing key counts as empty."},
         {.events = {'$', "append"}}),
    Spec("strlen", Strlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "2.2.0", "O(1)", "Answers the length of a string in bytes."}),
};

}  // namespace

Family StringRangeCommands() { return {Group::kString, kStringRangeCommands}; }

}  // namespace kiwi::commands
