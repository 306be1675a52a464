// Strings as bits: SETBIT, GETBIT, BITCOUNT, BITPOS. Bit 0 is the top bit of the first byte.
#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "base/bits.h"
#include "base/function_ref.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/short_calls.h"
#include "commands/core/spec.h"
#include "commands/types/bit_args.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::StringCursor;
using keyspace::StringScratch;
using keyspace::Type;
using protocol::ReplyWriter;

uint8_t ByteAt(std::string_view bytes, size_t at) {
  return at < bytes.size() ? static_cast<uint8_t>(bytes[at]) : 0;
}

uint8_t MaskOf(int64_t offset) { return static_cast<uint8_t>(0x80 >> (offset % 8)); }

void Setbit(Context& ctx) {
  int64_t offset = 0;
  int64_t value = 0;
  if (!BitOffsetArg(ctx, ctx.args[2], 0, &offset)) return;
  if (!ParseInt64(ctx.args[3], &value) || value < 0 || value > 1) {
    return ctx.reply.Error("ERR bit is not an integer or out of range");
  }
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  StringScratch scratch;
  const std::string_view bytes = object == nullptr ? "" : StringBytes(*object, scratch);
  const auto at = static_cast<size_t>(offset / 8);
  const bool before = (ByteAt(bytes, at) & MaskOf(offset)) != 0;
  if (at >= bytes.size() || before != (value != 0)) {
    char& byte = *StringOpen(ctx.db, ctx.args[1], at, 1);
    const int others = static_cast<uint8_t>(byte) & ~MaskOf(offset);
    byte = static_cast<char>(value != 0 ? others | MaskOf(offset) : others);
  }
  ctx.reply.Integer(before);
}

// The bit has this value already.
bool FlipsNothing(Context& ctx) {
  int64_t offset = 0;
  int64_t value = 0;
  if (!ParseBitOffset(ctx.args[2], 0, &offset) || !ParseInt64(ctx.args[3], &value)) return false;
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr || object->type() != Type::kString) return false;
  StringScratch scratch;
  const std::string_view bytes = StringBytes(*object, scratch);
  const auto at = static_cast<size_t>(offset / 8);
  if (at >= bytes.size() || ((ByteAt(bytes, at) & MaskOf(offset)) != 0 ? 1 : 0) != value)
    return false;
  ctx.reply.Integer(value);
  return true;
}

void Getbit(Context& ctx) {
  int64_t offset = 0;
  if (!BitOffsetArg(ctx, ctx.args[2], 0, &offset)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  StringScratch scratch;
  const uint8_t byte = ByteAt(StringBytes(*object, scratch), static_cast<size_t>(offset / 8));
  ctx.reply.Integer((byte & MaskOf(offset)) != 0);
}

// --- reads of a range ---

// Bits [begin, end) of a string.
struct BitRange {
  size_t begin = 0;
  size_t end = 0;

  bool empty() const { return begin >= end; }
  size_t first_byte() const { return begin / 8; }
  size_t byte_count() const { return (end + 7) / 8 - begin / 8; }
};

// Both positions are inclusive; below 0 they count from the end.
BitRange RangeOf(int64_t start, int64_t end, size_t string_bytes, bool in_bits) {
  const auto length = static_cast<int64_t>(in_bits ? string_bytes * 8 : string_bytes);
  if (start < 0) start = std::max<int64_t>(start + length, 0);
  if (end < 0) end = std::max<int64_t>(end + length, 0);
  end = std::min(end, length - 1);
  if (start > end) return {};
  const size_t unit = in_bits ? 1 : 8;
  return {static_cast<size_t>(start) * unit, static_cast<size_t>(end + 1) * unit};
}

bool UnitArg(Context& ctx, std::string_view text, bool* in_bits) {
  *in_bits = EqualsIgnoreCase(text, "bit");
  if (*in_bits || EqualsIgnoreCase(text, "byte")) return true;
  ctx.reply.Error(kSyntaxError);
  return false;
}

// Reads [start [end [BYTE | BIT]]], and leaves alone what is not given.
bool RangeArgs(Context& ctx, Args args, int64_t* start, int64_t* end, bool* in_bits) {
  if (args.size() > 3) {
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  return (args.empty() || IntArg(ctx, args[0], start)) &&
         (args.size() < 3 || UnitArg(ctx, args[2], in_bits)) &&
         (args.size() < 2 || IntArg(ctx, args[1], end));
}

// Gives the bytes of a range in parts; none behind the last.
using NextPart = FunctionRef<std::string_view()>;

// Replies with the integer that `read` makes of the range's bytes: at once, or if they are many behind
// the locks.
template <typename Read>
void ReplyFrom(Context& ctx, const Object& object, const BitRange& range, Read read) {
  StringScratch scratch;
  std::string_view bytes =
      StringBytes(object, scratch).substr(range.first_byte(), range.byte_count());
  if (ctx.deferred != nullptr && bytes.size() > kMaxBytesOnLoop) {
    if (ctx.deferred->dropped() || !ctx.deferred->Accepts()) return;
    if (bytes.size() > kMaxBytesAtOnce) {
      const auto cursor =
          std::make_shared<StringCursor>(ctx.keyspace, object, range.first_byte(), bytes.size());
      return ctx.deferred->Add(ctx.reply, 0, [cursor, read](ReplyWriter& reply) {
        std::string part;
        reply.Integer(read([&]() -> std::string_view {
          part.clear();
          cursor->Next(&part);
          return part;
        }));
        return true;
      });
    }
  }
  ctx.reply.Integer(read([&] { return std::exchange(bytes, {}); }));
}

void Bitcount(Context& ctx) {
  int64_t start = 0;
  int64_t end = -1;
  bool in_bits = false;
  const Object* object = nullptr;
  if (!RangeArgs(ctx, ctx.args.subspan(2), &start, &end, &in_bits)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (object == nullptr || (start < 0 && end < 0 && start > end)) return ctx.reply.Integer(0);
  StringScratch scratch;
  const std::string_view bytes = StringBytes(*object, scratch);
  const BitRange range = RangeOf(start, end, bytes.size(), in_bits);
  if (range.empty()) return ctx.reply.Integer(0);
  // Bits that share the first and the last byte with the range, but lie outside of it.
  const char outside[] = {
      static_cast<char>(ByteAt(bytes, range.first_byte()) & ~(0xff >> (range.begin % 8))),
      static_cast<char>(ByteAt(bytes, range.end / 8) & (0xff >> (range.end % 8)))};
  const bool ends_inside_byte = range.end % 8 != 0;
  const uint64_t excess = CountBits({outside, ends_inside_byte ? size_t{2} : size_t{1}});
  Spend(ctx.budget, {.work = CopyWork(range.byte_count() / 2)});
  ReplyFrom(ctx, *object, range, [excess](NextPart next) {
    uint64_t count = 0;
    for (std::string_view part = next(); !part.empty(); part = next()) count += CountBits(part);
    return static_cast<int64_t>(count - excess);
  });
}

// Returns the position in the string of the first bit of the range that is `set`, or -1.
int64_t FindIn(NextPart next, const BitRange& range, bool set) {
  size_t part_begin = range.first_byte() * 8;
  size_t skipped = range.begin % 8;  // bits of the first byte, before the range
  for (std::string_view part = next(); !part.empty(); part = next()) {
    if (const size_t found = FindBit(part, set, skipped); found != kNoBit) {
      return part_begin + found < range.end ? static_cast<int64_t>(part_begin + found) : -1;
    }
    part_begin += part.size() * 8;
    skipped = 0;
  }
  return -1;
}

void Bitpos(Context& ctx) {
  int64_t bit = 0;
  if (!IntArg(ctx, ctx.args[2], &bit)) return;
  if (bit != 0 && bit != 1) return ctx.reply.Error("ERR The bit argument must be 1 or 0.");
  int64_t start = 0;
  int64_t end = -1;
  bool in_bits = false;
  const Object* object = nullptr;
  if (!RangeArgs(ctx, ctx.args.subspan(3), &start, &end, &in_bits)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(bit == 0 ? 0 : -1);
  const BitRange range = RangeOf(start, end, StringLength(*object), in_bits);
  if (range.empty()) return ctx.reply.Integer(-1);
  // Without an end, clear bits follow the string.
  const int64_t otherwise = bit == 0 && ctx.args.size() <= 4 ? static_cast<int64_t>(range.end) : -1;
  ReplyFrom(ctx, *object, range, [range, bit, otherwise, budget = ctx.budget](NextPart next) {
    const int64_t found = FindIn(next, range, bit != 0);
    const size_t last = found >= 0 ? static_cast<size_t>(found) : range.end;
    Spend(budget, {.work = CopyWork((last - range.begin) / 16)});
    return found >= 0 ? found : otherwise;
  });
}

uint64_t EndOfSetbit(Args args) {
  int64_t offset = 0;
  if (!ParseBitOffset(args[2], 0, &offset) || offset / 8 >= keyspace::kStringBytesMax) return 0;
  return static_cast<uint64_t>(offset / 8) + 1;
}

constexpr CommandSpec kBitmapCommands[] = {
    Spec("setbit", Setbit, 4, kWrite | kDenyOom | kCheap, kReadsAndUpdatesKey,
         {"key offset bit", "2.2.0", "O(1)",
          "Sets or clears a bit of a string and answers what it was."},
         {.growth = GrowthOfExtension<EndOfSetbit>,
          .no_op = {FlipsNothing},
          .is_short = GrowsLittle<GrowthOfExtension<EndOfSetbit>>,
          .events = {'$', "setbit"},
          .excess = CostOfExtension<EndOfSetbit>}),
    Spec("getbit", Getbit, 3, kReadOnly | kFast, kReadsKey,
         {"key offset", "2.2.0", "O(1)", "Answers a bit of a string."}),
    Spec("bitcount", Bitcount, -2, kReadOnly | kCheap, kReadsKey,
         {"key [start [end [BYTE | BIT]]]", "2.6.0", "O(N) where N is the length of the range",
          "Counts the set bits of a string, or of a range of it."}),
    Spec("bitpos", Bitpos, -3, kReadOnly | kCheap, kReadsKey,
         {"key bit [start [end [BYTE | BIT]]]", "2.8.7", "O(N) where N is the length of the range",
          "Finds the first set or clear bit of a string, or of a range of it."}),
};

}  // namespace

Family BitmapCommands() { return {Group::kBitmap, kBitmapCommands}; }

}  // namespace kiwi::commands
