// BITFIELD: integers of any width, at any bit of a string. The top bit of a field comes first.
#include <algorithm>
#include <optional>
#include <vector>

#include "commands/core/budget.h"
#include "commands/core/short_calls.h"
#include "commands/core/spec.h"
#include "commands/types/bit_args.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using Wide = __int128;  // holds what any two numbers of 64 bits add up to

enum class Action : uint8_t { kGet, kSet, kIncrement };
enum class Overflow : uint8_t { kWrap, kSaturate, kFail };

struct Field {
  bool has_sign = false;
  int bits = 0;        // up to 64 with a sign, 63 without: its numbers are those of int64_t
  int64_t offset = 0;  // of the first bit

  size_t first_byte() const { return static_cast<size_t>(offset / 8); }
  size_t byte_count() const { return static_cast<size_t>((offset % 8 + bits + 7) / 8); }
  Wide min() const { return has_sign ? -(Wide{1} << (bits - 1)) : 0; }
  Wide max() const { return (Wide{1} << (has_sign ? bits - 1 : bits)) - 1; }
};

struct BitfieldOperation {
  Action action;
  Field field;
  int64_t value = 0;  // to set or to add
  Overflow overflow = Overflow::kWrap;
};

// --- arguments ---

bool FieldArg(Context& ctx, std::string_view type, std::string_view offset, Field* field) {
  int64_t bits = 0;
  field->has_sign = type.starts_with('i');
  if ((!field->has_sign && !type.starts_with('u')) || !ParseInt64(type.substr(1), &bits) ||
      bits < 1 || bits > (field->has_sign ? 64 : 63)) {
    ctx.reply.Error(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but "
        "i64 is.");
    return false;
  }
  field->bits = static_cast<int>(bits);
  return BitOffsetArg(ctx, offset, bits, &field->offset);
}

std::optional<Overflow> ParseOverflow(std::string_view text) {
  if (EqualsIgnoreCase(text, "wrap")) return Overflow::kWrap;
  if (EqualsIgnoreCase(text, "sat")) return Overflow::kSaturate;
  if (EqualsIgnoreCase(text, "fail")) return Overflow::kFail;
  return std::nullopt;
}

std::optional<Action> ParseAction(std::string_view text, size_t args_behind) {
  if (EqualsIgnoreCase(text, "get") && args_behind >= 2) return Action::kGet;
  if (EqualsIgnoreCase(text, "set") && args_behind >= 3) return Action::kSet;
  if (EqualsIgnoreCase(text, "incrby") && args_behind >= 3) return Action::kIncrement;
  return std::nullopt;
}

bool OperationArgs(Context& ctx, std::vector<BitfieldOperation>* operations) {
  const Args args = ctx.args;
  Overflow overflow = Overflow::kWrap;
  for (size_t i = 2; i < args.size();) {
    if (EqualsIgnoreCase(args[i], "overflow") && i + 1 < args.size()) {
      const std::optional<Overflow> parsed = ParseOverflow(args[i + 1]);
      if (!parsed) {
        ctx.reply.Error("ERR Invalid OVERFLOW type specified");
        return false;
      }
      overflow = *parsed;
      i += 2;
      continue;
    }
    const std::optional<Action> action = ParseAction(args[i], args.size() - i - 1);
    if (!action) {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
    BitfieldOperation operation{.action = *action, .overflow = overflow};
    if (!FieldArg(ctx, args[i + 1], args[i + 2], &operation.field)) return false;
    if (*action != Action::kGet && !IntArg(ctx, args[i + 3], &operation.value)) return false;
    operations->push_back(operation);
    i += *action == Action::kGet ? 3 : 4;
  }
  return true;
}

// --- fields ---

constexpr size_t kFieldBytesMax = 9;

// Bits of the field's bytes that lie behind it.
int BitsBehind(const Field& field) {
  return static_cast<int>(field.byte_count()) * 8 - static_cast<int>(field.offset % 8) - field.bits;
}

// What lies behind the string is 0.
int64_t ReadBits(std::string_view bytes, const Field& field) {
  unsigned __int128 window = 0;
  for (size_t i = 0; i < field.byte_count(); ++i) {
    const size_t at = field.first_byte() + i;
    window = window << 8 | (at < bytes.size() ? static_cast<uint8_t>(bytes[at]) : 0u);
  }
  const auto raw = static_cast<uint64_t>(window >> BitsBehind(field)) << (64 - field.bits);
  return field.has_sign ? static_cast<int64_t>(raw) >> (64 - field.bits)
                        : static_cast<int64_t>(raw >> (64 - field.bits));
}

// `bytes` are the field's own.
void Write(char* bytes, const Field& field, int64_t value) {
  const unsigned __int128 ones = (static_cast<unsigned __int128>(1) << field.bits) - 1;
  const unsigned __int128 mask = ones << BitsBehind(field);
  const unsigned __int128 wanted = (static_cast<unsigned __int128>(value) & ones)
                                   << BitsBehind(field);
  for (size_t i = 0; i < field.byte_count(); ++i) {
    const size_t shift = 8 * (field.byte_count() - 1 - i);
    const auto kept = static_cast<uint8_t>(bytes[i]) & ~static_cast<uint8_t>(mask >> shift);
    bytes[i] = static_cast<char>(kept | static_cast<uint8_t>(wanted >> shift));
  }
}

// Returns what the field holds when it is to hold `value`; nothing: it stays as it is.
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

std::string_view BytesAt(const Context& ctx, StringScratch& scratch) {
  const Object* const object = ctx.db.FindNoTouch(ctx.args[1]);
  return object == nullptr ? "" : StringBytes(*object, scratch);
}

void Execute(Context& ctx, const BitfieldOperation& operation) {
  StringScratch scratch;
  const Field& field = operation.field;
  const int64_t before = ReadBits(BytesAt(ctx, scratch), field);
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
  }
  ctx.reply.Integer(operation.action == Action::kSet ? before : *value);
}

template <bool kMayWrite>
void Bitfield(Context& ctx) {
  std::vector<BitfieldOperation> operations;
  if (!OperationArgs(ctx, &operations)) return;
  size_t written_bytes = 0;  // the string gets at least as long, whatever comes of the operations
  for (const BitfieldOperation& operation : operations) {
    if (operation.action == Action::kGet) continue;
    const Field& field = operation.field;
    written_bytes = std::max(written_bytes, field.first_byte() + field.byte_count());
  }
  if (written_bytes > 0 && !kMayWrite) {
    return ctx.reply.Error("ERR BITFIELD_RO only supports the GET subcommand");
  }
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (written_bytes > (object == nullptr ? 0 : StringLength(*object))) {
    StringOpen(ctx.db, ctx.args[1], written_bytes - 1, 1);
  }
  ctx.reply.Array(operations.size());
  for (const BitfieldOperation& operation : operations) Execute(ctx, operation);
}

uint64_t EndOfBitfield(Args args) {
  int64_t last = 0;
  for (size_t i = 2; i + 3 < args.size(); ++i) {
    if (!EqualsIgnoreCase(args[i], "set") && !EqualsIgnoreCase(args[i], "incrby")) continue;
    int64_t bits = 0;
    int64_t offset = 0;
    if (args[i + 1].empty() || !ParseInt64(args[i + 1].substr(1), &bits) || bits < 1 || bits > 64 ||
        !ParseBitOffset(args[i + 2], bits, &offset) || offset / 8 >= keyspace::kStringBytesMax) {
      return 0;  // is refused
    }
    last = std::max(last, offset + bits);
  }
  return static_cast<uint64_t>(last + 7) / 8;
}

constexpr KeySpec kBitfieldKeys[] = {{
    .flags = kKeyRW | kKeyAccess | kKeyUpdate | kKeyVariableFlags,
    .begin = 1,
    .notes = "Written only by SET and INCRBY",
}};

constexpr CommandSpec kBitfieldCommands[] = {
    Spec("bitfield", Bitfield<true>, -2, kWrite | kDenyOom | kCheap,
         {.keys = {1, 1, 1}, .key_specs = kBitfieldKeys},
         {"key [GET encoding offset | SET encoding offset value | INCRBY encoding offset increment "
          "| OVERFLOW (WRAP | SAT | FAIL)]...",
          "3.2.0", "O(1) for each operation",
          "Reads, sets and increments integers of any width inside a string."},
         {.growth = GrowthOfExtension<EndOfBitfield>,
          .is_short = GrowsLittle<GrowthOfExtension<EndOfBitfield>>,
          .events = {'$', "setbit"},
          .excess = CostOfExtension<EndOfBitfield>}),
    Spec("bitfield_ro", Bitfield<false>, -2, kReadOnly | kFast, kReadsKey,
         {"key [GET encoding offset]...", "6.0.0", "O(1) for each operation",
          "Reads integers of any width inside a string."}),
};

}  // namespace

Family BitfieldCommands() { return {Group::kBitmap, kBitfieldCommands}; }

}  // namespace kiwi::commands
