// The commands that address the bits of a string. Bit 0 is the top bit of the first byte.
#include <algorithm>
#include <cstdint>
#include <cstring>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/bits.h"
#include "base/function_ref.h"
#include "base/numbers.h"
#include "base/text.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/effects.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::StringCursor;
using keyspace::StringScratch;
using keyspace::Type;
using resp::ReplyWriter;

// Parses a bit offset "n". If `width` is positive, also accepts "#n", which means n times `width`
// bits.
bool ParseBitOffset(std::string_view text, int64_t width, int64_t* offset) {
  const bool counts_fields = width > 0 && text.starts_with('#');
  return ParseInt64(text.substr(counts_fields), offset) && *offset >= 0 &&
         !(counts_fields && __builtin_mul_overflow(*offset, width, offset));
}

// Parses a bit offset, which must lie within the first `bytes_max` bytes.
int64_t NextBitOffset(ArgParser& parser, int64_t width, int64_t bytes_max) {
  int64_t offset = 0;
  parser.Require(ParseBitOffset(parser.Next(), width, &offset) && offset / 8 < bytes_max,
                 "ERR bit offset is not an integer or out of range");
  return offset;
}

// --- SETBIT, GETBIT, BITCOUNT, BITPOS ---

uint8_t ByteAt(std::string_view bytes, size_t at) {
  return at < bytes.size() ? static_cast<uint8_t>(bytes[at]) : 0;
}

uint8_t MaskOf(int64_t offset) { return static_cast<uint8_t>(0x80 >> (offset % 8)); }

void Setbit(Context& ctx) {
  constexpr std::string_view kNotBit = "ERR bit is not an integer or out of range";
  ArgParser parser(ctx.args, 2);
  const int64_t offset = NextBitOffset(parser, 0, MaxStringBytes(ctx));
  const int64_t value = parser.IntAtLeast(0, kNotBit);
  parser.Require(value <= 1, kNotBit);
  if (!parser.Check(ctx)) return;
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

// SETBIT is a no-op if the bit already has the value.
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
  ArgParser parser(ctx.args, 2);
  const int64_t offset = NextBitOffset(parser, 0, MaxStringBytes(ctx));
  if (!parser.Check(ctx)) return;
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

// Converts the inclusive positions `start` and `end` to a range of bits. Negative positions count
// from the end.
BitRange RangeOf(int64_t start, int64_t end, size_t string_bytes, bool in_bits) {
  const auto length = static_cast<int64_t>(in_bits ? string_bytes * 8 : string_bytes);
  if (start < 0) start = std::max<int64_t>(start + length, 0);
  if (end < 0) end = std::max<int64_t>(end + length, 0);
  end = std::min(end, length - 1);
  if (start > end) return {};
  const size_t unit = in_bits ? 1 : 8;
  return {static_cast<size_t>(start) * unit, static_cast<size_t>(end + 1) * unit};
}

// Parses [start [end [BYTE | BIT]]]. The output for a missing argument is left unchanged.
bool RangeArgs(Context& ctx, Args args, int64_t* start, int64_t* end, bool* in_bits) {
  static constexpr Keyword<bool> kUnits[] = {{"byte", false}, {"bit", true}};
  ArgParser parser(args, 0);
  parser.Require(args.size() <= 3);
  if (parser.More()) *start = parser.Int();
  if (args.size() == 3) {  // Redis validates BYTE/BIT before the `end` argument.
    const std::optional<bool> unit = FindKeyword(args[2], kUnits);
    parser.Require(unit.has_value());
    *in_bits = unit.value_or(false);
  }
  if (parser.More()) *end = parser.Int();
  return parser.Check(ctx);
}

// Returns the next part of a range's bytes, or an empty view after the last one.
using NextPart = FunctionRef<std::string_view()>;

// Calls `read` on the bytes of the range, and replies with the integer that it returns. For a long
// range, this is deferred until the stripe locks are released.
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
  // Whole bytes are counted below, so collect the bits of the first and last byte that lie outside
  // the range, in order to subtract them.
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

// Finds the first bit in `range` that equals `set`. Returns its position from the start of the
// string, or -1 if there is none.
int64_t FindIn(NextPart next, const BitRange& range, bool set) {
  size_t part_begin = range.first_byte() * 8;
  size_t skipped = range.begin % 8;  // Bits of the first byte before the range.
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
  // Without an `end` argument, the string is treated as padded with zeros. If a search for 0 finds
  // no such bit, it therefore returns the first position past the end.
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

// --- BITOP ---
//
// A string that is shorter than the longest one counts as padded with zero bytes.

enum class BitOperation : uint8_t {
  kAnd,
  kOr,
  kXor,
  kNot,
  kOne,    // Bits that are set in exactly one source.
  kDiff,   // Bits set in the first source but in no other.
  kDiff1,  // Bits set in another source but not in the first.
  kAndor,  // Bits set in the first source and in at least one other.
};

constexpr Keyword<BitOperation> kBitOperations[] = {
    {"and", BitOperation::kAnd},     {"or", BitOperation::kOr},      {"xor", BitOperation::kXor},
    {"not", BitOperation::kNot},     {"one", BitOperation::kOne},    {"diff", BitOperation::kDiff},
    {"diff1", BitOperation::kDiff1}, {"andor", BitOperation::kAndor}};

// Returns true if the operation combines the first source with the union of the others.
bool SinglesOutFirst(BitOperation operation) { return operation >= BitOperation::kDiff; }

// Sets each word of `to` to combine(word, the corresponding word of `from`).
template <typename CombineBits>
void CombineWords(char* to, std::string_view from, CombineBits combine) {
  size_t i = 0;
  for (; i + sizeof(uint64_t) <= from.size(); i += sizeof(uint64_t)) {
    uint64_t a;
    uint64_t b;
    std::memcpy(&a, to + i, sizeof(a));
    std::memcpy(&b, from.data() + i, sizeof(b));
    a = combine(a, b);
    std::memcpy(to + i, &a, sizeof(a));
  }
  for (; i < from.size(); ++i) {
    to[i] = static_cast<char>(combine(static_cast<uint8_t>(to[i]), static_cast<uint8_t>(from[i])));
  }
}

// Combines one block of `from` into `to`. `to` has `size` bytes and `from` at most as many. For
// DIFF, DIFF1 and ANDOR, `from` is the first source and `to` is the union of the others.
void CombineInto(char* to, size_t size, std::string_view from, BitOperation operation) {
  switch (operation) {
    case BitOperation::kAnd:
    case BitOperation::kAndor:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a & b; });
      std::memset(to + from.size(), 0, size - from.size());
      break;
    case BitOperation::kOr:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a | b; });
      break;
    case BitOperation::kXor:
    case BitOperation::kOne:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a ^ b; });
      break;
    case BitOperation::kNot:  // NOT has one source, so the old bytes of `to` are ignored.
      CombineWords(to, from, [](uint64_t, uint64_t b) { return ~b; });
      break;
    case BitOperation::kDiff:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return b & ~a; });
      std::memset(to + from.size(), 0, size - from.size());
      break;
    case BitOperation::kDiff1:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a & ~b; });
      break;
  }
}

// For BITOP ONE: marks in `repeated` the bits that are set both in `from` and in `parity`, the XOR
// of the earlier sources.
void NoteRepeatedBits(char* repeated, const char* parity, std::string_view from) {
  for (size_t i = 0; i < from.size(); ++i) {
    repeated[i] = static_cast<char>(repeated[i] | (parity[i] & from[i]));
  }
}

// Writes the result of BITOP to `to`. Works block by block, so that a block stays in the cache for
// all sources.
void CombineBits(char* to, size_t size, std::span<std::string_view> sources,
                 BitOperation operation) {
  constexpr size_t kBlockBytes = 16 << 10;
  const bool singles_out = SinglesOutFirst(operation);
  const std::span<std::string_view> folded = sources.subspan(singles_out ? 1 : 0);
  // Sort the sources by descending length, so that the loop for a block can stop at the first
  // source that is too short to reach the block.
  std::ranges::sort(folded, std::greater(), [](std::string_view source) { return source.size(); });
  std::string repeated;
  for (size_t at = 0; at < size; at += kBlockBytes) {
    const size_t block = std::min(kBlockBytes, size - at);
    const auto part = [&](std::string_view source) {
      return source.substr(std::min(at, source.size()), block);
    };
    const std::string_view first = part(folded[0]);
    std::memset(std::copy(first.begin(), first.end(), to + at), 0, block - first.size());
    if (operation == BitOperation::kNot) CombineInto(to + at, block, first, operation);
    if (operation == BitOperation::kOne) repeated.assign(block, 0);
    for (const std::string_view source : folded.subspan(1)) {
      if (operation == BitOperation::kOne) NoteRepeatedBits(repeated.data(), to + at, part(source));
      CombineInto(to + at, block, part(source), singles_out ? BitOperation::kOr : operation);
      if (source.size() <= at) break;
    }
    if (singles_out) CombineInto(to + at, block, part(sources[0]), operation);
    if (operation == BitOperation::kOne)
      CombineInto(to + at, block, repeated, BitOperation::kDiff1);
  }
}

void Bitop(Context& ctx) {
  const std::optional<BitOperation> operation = FindKeyword(ctx.args[1], kBitOperations);
  if (!operation) return ctx.reply.Error(kSyntaxError);
  const Args keys = ctx.args.subspan(3);
  if (operation == BitOperation::kNot && keys.size() != 1) {
    return ctx.reply.Error("ERR BITOP NOT must be called with a single source key.");
  }
  if (SinglesOutFirst(*operation) && keys.size() < 2) {
    return ctx.reply.Error("ERR BITOP " + AsciiUpper(ctx.args[1]) +
                           " must be called with at least two source keys.");
  }
  std::vector<StringScratch> scratch(keys.size());
  std::vector<std::string_view> sources(keys.size());
  size_t size = 0;
  for (size_t i = 0; i < keys.size(); ++i) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, keys[i], Type::kString, &object)) return;
    if (object != nullptr) sources[i] = StringBytes(*object, scratch[i]);
    size = std::max(size, sources[i].size());
  }
  if (size == 0) {
    ctx.db.Delete(ctx.args[2]);
  } else {
    StringBuild(ctx.db, ctx.args[2], size, kNoExpiry,
                [&](char* to) { CombineBits(to, size, sources, *operation); });
  }
  ctx.reply.Integer(static_cast<int64_t>(size));
}

// For ONE, DIFF, DIFF1 and ANDOR, sends replicas the resulting string, because Redis 7.0 lacks
// these operations.
void EffectOfBitop(const AppliedCommand& done, EffectWriter& out) {
  const bool is_new = FindKeyword(done.args()[1], kBitOperations) > BitOperation::kNot;
  is_new ? effects::Strings(done, out) : effects::AsSent(done, out);
}

// Returns the length of the longest string among the keys, which is the length of the result.
size_t LongestString(Args keys, const keyspace::Db& db) {
  size_t size = 0;
  for (const std::string_view key : keys) {
    const Object* const object = db.FindNoTouch(key);
    if (object != nullptr && object->type() == Type::kString) {
      size = std::max(size, StringLength(*object));
    }
  }
  return size;
}

uint64_t GrowthOfBitop(Args args, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  return GrowthOfArgs(args.first(3)) + Allocated(LongestString(args.subspan(3), *db));
}

Cost CostOfBitop(const Command& command, Args args, const keyspace::Db& db) {
  const size_t size = LongestString(args.subspan(3), db);
  const size_t replaced = LongestString(args.subspan(2, 1), db);
  return {.work = CostOfKeys(command, args, db).work / 4,
          .growth = static_cast<int64_t>(size - std::min(size, replaced)),
          .target = args[2]};
}

constexpr KeySpec kBitopKeys[] = {
    {.flags = kKeyOW | kKeyUpdate, .begin = 2},
    {.flags = kKeyRO | kKeyAccess, .begin = 3, .last = -1},
};

// --- BITFIELD ---
//
// Integers of any width at any bit offset of a string, with the most significant bit first.

using Wide = __int128;  // Holds the sum of any two 64-bit numbers.

enum class Action : uint8_t { kGet, kSet, kIncrement };
enum class Overflow : uint8_t { kWrap, kSaturate, kFail };

struct Field {
  bool has_sign = false;
  int bits = 0;        // At most 64 if signed and 63 if unsigned, so values fit int64_t.
  int64_t offset = 0;  // In bits.

  size_t first_byte() const { return static_cast<size_t>(offset / 8); }
  size_t byte_count() const { return static_cast<size_t>((offset % 8 + bits + 7) / 8); }
  Wide min() const { return has_sign ? -(Wide{1} << (bits - 1)) : 0; }
  Wide max() const { return (Wide{1} << (has_sign ? bits - 1 : bits)) - 1; }
};

struct BitfieldOperation {
  Action action;
  Field field;
  int64_t value = 0;  // For kSet and kIncrement.
  Overflow overflow = Overflow::kWrap;
};

// --- arguments ---

struct BitfieldCall {
  std::vector<BitfieldOperation> operations;
  bool reads_only = true;  // True if there are only GET and OVERFLOW, even malformed ones.
  // The length to which the string is extended, even if operations overflow.
  size_t written_bytes = 0;
};

Field NextField(ArgParser& parser, int64_t bytes_max) {
  const std::string_view type = parser.Next();
  const bool has_sign = type.starts_with('i');
  int64_t bits = 0;
  if ((!has_sign && !type.starts_with('u')) || !ParseInt64(type.substr(1), &bits) || bits < 1 ||
      bits > (has_sign ? 64 : 63)) {
    parser.Fail(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but "
        "i64 is.");
    bits = 1;
  }
  return {has_sign, static_cast<int>(bits), NextBitOffset(parser, bits, bytes_max)};
}

BitfieldCall ParseBitfield(ArgParser& parser, int64_t bytes_max = keyspace::kStringBytesMax) {
  static constexpr Keyword<Overflow> kOverflows[] = {
      {"wrap", Overflow::kWrap}, {"sat", Overflow::kSaturate}, {"fail", Overflow::kFail}};
  static constexpr Keyword<Action> kWrites[] = {{"set", Action::kSet},
                                                {"incrby", Action::kIncrement}};
  BitfieldCall call;
  Overflow overflow = Overflow::kWrap;
  // Continue after an error, because ACL needs `reads_only` even for a malformed call.
  while (!parser.done()) {
    if (parser.Eat("overflow", 1)) {
      overflow = parser.Choose(kOverflows, "ERR Invalid OVERFLOW type specified");
    } else if (parser.Eat("get", 2)) {
      call.operations.push_back({Action::kGet, NextField(parser, bytes_max)});
    } else if (const std::optional<Action> action = parser.Eat(kWrites, 3)) {
      const Field field = NextField(parser, bytes_max);
      call.operations.push_back({*action, field, parser.Int(), overflow});
      call.reads_only = false;
      call.written_bytes = std::max(call.written_bytes, field.first_byte() + field.byte_count());
    } else {
      call.reads_only = false;
      parser.Reject();
    }
  }
  return call;
}

// --- fields ---

constexpr size_t kFieldBytesMax = 9;

// Returns the number of bits that follow the field in its last byte.
int TrailingBits(const Field& field) {
  return static_cast<int>(field.byte_count()) * 8 - static_cast<int>(field.offset % 8) - field.bits;
}

// Bits beyond the end of the string read as 0.
int64_t ReadBits(std::string_view bytes, const Field& field) {
  unsigned __int128 window = 0;
  for (size_t i = 0; i < field.byte_count(); ++i) {
    const size_t at = field.first_byte() + i;
    window = window << 8 | (at < bytes.size() ? static_cast<uint8_t>(bytes[at]) : 0u);
  }
  const auto raw = static_cast<uint64_t>(window >> TrailingBits(field)) << (64 - field.bits);
  return field.has_sign ? static_cast<int64_t>(raw) >> (64 - field.bits)
                        : static_cast<int64_t>(raw >> (64 - field.bits));
}

// Stores the low bits of `value` in the field. `bytes` points to the field's first byte.
void Write(char* bytes, const Field& field, int64_t value) {
  const unsigned __int128 ones = (static_cast<unsigned __int128>(1) << field.bits) - 1;
  const unsigned __int128 mask = ones << TrailingBits(field);
  const unsigned __int128 wanted = (static_cast<unsigned __int128>(value) & ones)
                                   << TrailingBits(field);
  for (size_t i = 0; i < field.byte_count(); ++i) {
    const size_t shift = 8 * (field.byte_count() - 1 - i);
    const auto kept = static_cast<uint8_t>(bytes[i]) & ~static_cast<uint8_t>(mask >> shift);
    bytes[i] = static_cast<char>(kept | static_cast<uint8_t>(wanted >> shift));
  }
}

// Applies the overflow rule to `value`. Returns nullopt if the field must stay unchanged.
std::optional<int64_t> Fit(const BitfieldOperation& operation, Wide value) {
  const Field& field = operation.field;
  if (value >= field.min() && value <= field.max()) return static_cast<int64_t>(value);
  if (operation.overflow == Overflow::kFail) return std::nullopt;
  if (operation.overflow == Overflow::kSaturate) {
    return static_cast<int64_t>(value < field.min() ? field.min() : field.max());
  }
  char bytes[kFieldBytesMax] = {};
  const Field alone{.has_sign = field.has_sign, .bits = field.bits};
  Write(bytes, alone, static_cast<int64_t>(value));
  return ReadBits({bytes, sizeof(bytes)}, alone);
}

// --- commands ---

// `object` is the value at args[1], or null. It is updated after a write, which may move it.
void Execute(Context& ctx, const BitfieldOperation& operation, const Object*& object) {
  StringScratch scratch;
  const Field& field = operation.field;
  const int64_t before = ReadBits(object == nullptr ? "" : StringBytes(*object, scratch), field);
  if (operation.action == Action::kGet) return ctx.reply.Integer(before);
  Wide wanted = operation.value;
  if (operation.action == Action::kIncrement) {
    wanted += before;
  } else if (!field.has_sign) {
    wanted = static_cast<uint64_t>(operation.value);
  }
  const std::optional<int64_t> value = Fit(operation, wanted);
  if (!value) return ctx.reply.Null();
  if (*value != before) {
    Write(StringOpen(ctx.db, ctx.args[1], field.first_byte(), field.byte_count()), field, *value);
    object = ctx.db.FindNoTouch(ctx.args[1]);
  }
  ctx.reply.Integer(operation.action == Action::kSet ? before : *value);
}

template <bool kMayWrite>
void Bitfield(Context& ctx) {
  WorkingMemory memory(ctx);
  if (!memory.AddOrReply(ctx.args.size() * sizeof(BitfieldOperation), ctx.reply)) return;
  ArgParser parser(ctx.args, 2);
  const BitfieldCall call = ParseBitfield(parser, MaxStringBytes(ctx));
  parser.Require(kMayWrite || call.reads_only, "ERR BITFIELD_RO only supports the GET subcommand");
  const Object* object = nullptr;
  if (!parser.Check(ctx) || !FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (call.written_bytes > (object == nullptr ? 0 : StringLength(*object))) {
    StringOpen(ctx.db, ctx.args[1], call.written_bytes - 1, 1);
    object = ctx.db.FindNoTouch(ctx.args[1]);
  }
  ctx.reply.Array(call.operations.size());
  for (const BitfieldOperation& operation : call.operations) Execute(ctx, operation, object);
}

uint64_t EndOfBitfield(Args args) {
  ArgParser parser(args, 2);
  const size_t end = ParseBitfield(parser).written_bytes;
  return parser.ok() ? end : 0;
}

// Each write after the first looks up the key again, which matters if the key is long.
Cost ExcessOfBitfield(const Command& command, Args args, const keyspace::Db& db) {
  constexpr size_t kArgsPerWrite = 4;
  Cost cost = CostOfExtension<EndOfBitfield>(command, args, db);
  if (Follows(db, keyspace::old::kCheapLookups)) return cost;
  const auto writes_max = static_cast<int64_t>((args.size() - 2) / kArgsPerWrite);
  cost.work += std::max<int64_t>(writes_max - 1, 0) * CopyWork(args[1].size());
  return cost;
}

uint16_t KeyFlagsOfBitfield(Args args) {
  ArgParser parser(args, 2);
  return ParseBitfield(parser).reads_only ? kKeyRO | kKeyAccess : kKeyRW | kKeyAccess | kKeyUpdate;
}

constexpr KeySpec kBitfieldKeys[] = {{
    .flags = kKeyRW | kKeyAccess | kKeyUpdate | kKeyVariableFlags,
    .begin = 1,
    .notes = "Written only by SET and INCRBY",
}};

constexpr CommandSpec kBitmapCommands[] = {
    Spec("setbit", Setbit, 4, kWrite | kDenyOom | kCheap, kReadsAndUpdatesKey,
         {"key offset bit", "2.2.0", "O(1)",
          "Sets or clears a bit of a string, and returns its previous value."},
         {.growth = GrowthOfExtension<EndOfSetbit>,
          .no_op = {FlipsNothing},
          .is_short = IsShortExtension<EndOfSetbit>,
          .events = {'$', "setbit"},
          .excess = CostOfExtension<EndOfSetbit>}),
    Spec("getbit", Getbit, 3, kReadOnly | kFast, kReadsKey,
         {"key offset", "2.2.0", "O(1)", "Returns a bit of a string."}),
    Spec("bitcount", Bitcount, -2, kReadOnly | kCheap, kReadsKey,
         {"key [start [end [BYTE | BIT]]]", "2.6.0", "O(N) where N is the length of the range",
          "Counts the set bits of a string, or of a range of it."}),
    Spec("bitpos", Bitpos, -3, kReadOnly | kCheap, kReadsKey,
         {"key bit [start [end [BYTE | BIT]]]", "2.8.7", "O(N) where N is the length of the range",
          "Finds the first set or clear bit of a string, or of a range of it."}),
    Spec("bitop", Bitop, -4, kWrite | kDenyOom, {.keys = {2, -1, 1}, .key_specs = kBitopKeys},
         {"(AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE) destination key...", "2.6.0",
          "O(N) where N is the total length of the strings",
          "Combines strings bit by bit, and stores the result."},
         {.growth = GrowthOfBitop,
          .events = {'$', "set", EventRule::kStores},
          .effect = EffectOfBitop,
          .cost = CostOfBitop}),
    Spec("bitfield", Bitfield<true>, -2, kWrite | kDenyOom | kCheap,
         {.keys = {1, 1, 1}, .key_specs = kBitfieldKeys, .key_flags_of = KeyFlagsOfBitfield},
         {"key [GET encoding offset | SET encoding offset value | INCRBY encoding offset increment "
          "| OVERFLOW (WRAP | SAT | FAIL)]...",
          "3.2.0", "O(1) for each operation",
          "Reads, sets and increments integers of any width inside a string."},
         {.growth = GrowthOfExtension<EndOfBitfield>,
          .is_short = IsShortExtension<EndOfBitfield>,
          .events = {'$', "setbit"},
          .excess = ExcessOfBitfield}),
    Spec("bitfield_ro", Bitfield<false>, -2, kReadOnly | kFast, kReadsKey,
         {"key [GET encoding offset]...", "6.0.0", "O(1) for each operation",
          "Reads integers of any width inside a string."}),
};

}  // namespace

Family BitmapCommands() { return {Group::kBitmap, kBitmapCommands}; }

}  // namespace kiwi::commands
