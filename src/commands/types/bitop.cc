// BITOP: strings combined bit by bit. A string that is shorter than the longest one counts as padded with
// zero bytes.
#include <algorithm>
#include <cstring>
#include <optional>
#include <vector>

#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/growth.h"
#include "commands/core/spec.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;

enum class BitOperation : uint8_t { kAnd, kOr, kXor, kNot };

std::optional<BitOperation> ParseOperation(std::string_view text) {
  if (EqualsIgnoreCase(text, "and")) return BitOperation::kAnd;
  if (EqualsIgnoreCase(text, "or")) return BitOperation::kOr;
  if (EqualsIgnoreCase(text, "xor")) return BitOperation::kXor;
  if (EqualsIgnoreCase(text, "not")) return BitOperation::kNot;
  return std::nullopt;
}

// Replaces each word of `to` by what `combine` makes of it and its counterpart.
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

// `to` has `size` bytes; `from` has no more.
void CombineInto(char* to, size_t size, std::string_view from, BitOperation operation) {
  switch (operation) {
    case BitOperation::kAnd:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a & b; });
      std::memset(to + from.size(), 0, size - from.size());
      break;
    case BitOperation::kOr:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a | b; });
      break;
    case BitOperation::kXor:
      CombineWords(to, from, [](uint64_t a, uint64_t b) { return a ^ b; });
      break;
    case BitOperation::kNot:  // of one string alone, which `to` is a copy of
      CombineWords(to, from, [](uint64_t, uint64_t b) { return ~b; });
      break;
  }
}

// Goes through all strings block by block, so that the result is written to memory once.
void CombineBits(char* to, size_t size, std::span<const std::string_view> sources,
                 BitOperation operation) {
  constexpr size_t kBlockBytes = 16 << 10;
  for (size_t at = 0; at < size; at += kBlockBytes) {
    const size_t block = std::min(kBlockBytes, size - at);
    const auto part = [&](std::string_view source) {
      return source.substr(std::min(at, source.size()), block);
    };
    const std::string_view first = part(sources[0]);
    std::memset(std::copy(first.begin(), first.end(), to + at), 0, block - first.size());
    if (operation == BitOperation::kNot) CombineInto(to + at, block, first, operation);
    // The longest sources come first, so the first one that has ended stands for all the rest.
    for (const std::string_view source : sources.subspan(1)) {
      CombineInto(to + at, block, part(source), operation);
      if (source.size() <= at) break;
    }
  }
}

void Bitop(Context& ctx) {
  const std::optional<BitOperation> operation = ParseOperation(ctx.args[1]);
  if (!operation) return ctx.reply.Error(kSyntaxError);
  const Args keys = ctx.args.subspan(3);
  if (operation == BitOperation::kNot && keys.size() != 1) {
    return ctx.reply.Error("ERR BITOP NOT must be called with a single source key.");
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
  std::ranges::sort(sources, std::greater(), [](std::string_view source) { return source.size(); });
  if (size == 0) {
    ctx.db.Delete(ctx.args[2]);
  } else {
    StringBuild(ctx.db, ctx.args[2], size, kNoExpiry,
                [&](char* to) { CombineBits(to, size, sources, *operation); });
  }
  ctx.reply.Integer(static_cast<int64_t>(size));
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

constexpr CommandSpec kBitopCommands[] = {
    Spec(
        "bitop", Bitop, -4, kWrite | kDenyOom, {.keys = {2, -1, 1}, .key_specs = kBitopKeys},
        {"(AND | OR | XOR | NOT) destination key...", "2.6.0",
         "O(N) where N is the total length of the strings",
         "Stores what AND, OR, XOR or NOT makes of strings, bit by bit."},
        {.growth = GrowthOfBitop, .events = {'$', "set", EventRule::kStores}, .cost = CostOfBitop}),
};

}  // namespace

Family BitopCommands() { return {Group::kBitmap, kBitopCommands}; }

}  // namespace kiwi::commands
