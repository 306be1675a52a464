// The HyperLogLog commands.
//
// In Kiwi, PFCOUNT is a read and stores nothing, whereas Redis caches its result in the value. So
// bytes 8 to 15 of a value can differ from those in Redis.
#include <algorithm>
#include <cmath>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/types/hll.h"
#include "keyspace/blob.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using resp::ReplyWriter;

constexpr std::string_view kMalformed = "INVALIDOBJ Corrupted HLL object detected";

// Looks up the HyperLogLog at `key`, and sets *value to its bytes. Sets *object to null if the key
// is missing. Returns false after replying with an error.
bool FindHll(Context& ctx, std::string_view key, const Object** object, std::string_view* value) {
  if (!FindOfType(ctx, key, Type::kString, object)) return false;
  *value = {};
  if (*object == nullptr) return true;
  // *value may safely outlive `scratch`: it points into `scratch` only for an integer-encoded
  // string, and IsHll rejects those.
  StringScratch scratch;
  *value = StringBytes(**object, scratch);
  if (IsHll(*value) && value->size() <= kHllBytesMax) return true;
  ctx.reply.Error(IsHll(*value) ? kMalformed
                                : "WRONGTYPE Key is not a valid HyperLogLog string value.");
  return false;
}

HllWriter WriterOf(const Context& ctx, std::string_view value) {
  return {value, ctx.keyspace.options().hll_sparse_max_bytes};
}

// Stores the bytes of `hll` at `key`, preserving the key's TTL.
void Store(Context& ctx, std::string_view key, const Object* old, const HllWriter& hll) {
  const std::string_view bytes = hll.bytes();
  StringBuild(ctx.db, key, bytes.size(), old == nullptr ? kNoExpiry : old->expire_at_ms(),
              [&](char* to) { std::copy(bytes.begin(), bytes.end(), to); });
}

// Adds the elements to a dense value in place. Returns true if any register was raised.
bool AddToDense(Context& ctx, std::string_view value) {
  char* opened = nullptr;
  for (const std::string_view element : ctx.args.subspan(2)) {
    const HllRegister wanted = HllRegisterOf(element);
    if (opened == nullptr) {
      if (!WouldRaiseDenseHll(value, wanted)) continue;
      opened = StringOpen(ctx.db, ctx.args[1], 0, kHllDenseBytes);
    }
    RaiseDenseHll(opened, wanted);
  }
  return opened != nullptr;
}

void Pfadd(Context& ctx) {
  const Object* object = nullptr;
  std::string_view value;
  if (!FindHll(ctx, ctx.args[1], &object, &value)) return;
  if (IsDenseHll(value)) return ctx.reply.Integer(AddToDense(ctx, value));
  // Charge scripts for the linear search of the sparse value that each element needs.
  if (ctx.script != nullptr)
    Spend(ctx.budget, {.work = static_cast<int64_t>(ctx.args.size() * value.size() / 8)});
  HllWriter hll = WriterOf(ctx, value);
  bool changed = object == nullptr;
  for (const std::string_view element : ctx.args.subspan(2)) {
    const HllWriter::Result result = hll.Raise(HllRegisterOf(element));
    if (result == HllWriter::Result::kMalformed) return ctx.reply.Error(kMalformed);
    changed = changed || result == HllWriter::Result::kRaised;
  }
  if (changed) Store(ctx, ctx.args[1], object, hll);
  ctx.reply.Integer(changed);
}

bool RaisesNothing(Context& ctx) {
  const Object* object = nullptr;
  std::string_view value;
  if (!FindHll(ctx, ctx.args[1], &object, &value)) return true;
  if (object == nullptr) return false;
  const Args elements = ctx.args.subspan(2);
  const bool raises = std::any_of(elements.begin(), elements.end(), [&](std::string_view element) {
    return WouldRaiseHll(value, HllRegisterOf(element));
  });
  if (raises) return false;
  ctx.reply.Integer(0);
  return true;
}

// --- PFCOUNT ---

void CountOne(Context& ctx) {
  const Object* object = nullptr;
  std::string_view value;
  if (!FindHll(ctx, ctx.args[1], &object, &value)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  const auto count_of = [](std::string_view bytes) { return CountHll(bytes); };
  const auto* const blob = static_cast<const keyspace::Blob*>(object->body());
  const std::optional<int64_t> count = blob != nullptr ? blob->Memoize(count_of) : count_of(value);
  count ? ctx.reply.Integer(*count) : ctx.reply.Error(kMalformed);
}

void CountLater(Context& ctx) {
  std::vector<const Object*> objects;
  for (const std::string_view key : ctx.args.subspan(1)) {
    const Object* object = nullptr;
    std::string_view value;
    if (!FindHll(ctx, key, &object, &value)) return;
    if (object != nullptr) objects.push_back(object);
  }
  // Remove duplicates, so that a key that is named many times is retained only once.
  std::sort(objects.begin(), objects.end());
  objects.erase(std::unique(objects.begin(), objects.end()), objects.end());
  size_t kept_bytes = 0;
  for (const Object* object : objects)
    kept_bytes += std::min(object->memory_bytes(), kNotWorthCursor);
  if (!MayDefer(ctx, kept_bytes)) return;
  const auto values = std::make_shared<std::vector<HeldString>>();
  values->reserve(objects.size());
  for (const Object* object : objects) {
    StringScratch scratch;
    values->emplace_back(ctx.keyspace, object, StringBytes(*object, scratch));
  }
  ctx.deferred->Add(ctx.reply, 0, [values](ReplyWriter& reply) {
    HllRegisters registers{};
    for (HeldString& held : *values) {
      HeldString value = std::move(held);  // Moved out, so that each value is freed once merged.
      if (!MergeHll(value.Bytes(), &registers)) {
        reply.Error(kMalformed);
        return true;
      }
    }
    reply.Integer(CountHll(registers));
    return true;
  });
}

void Pfcount(Context& ctx) {
  if (ctx.args.size() == 2) return CountOne(ctx);
  if (ctx.deferred != nullptr && ctx.args.size() > kMaxKeysAtOnce) {
    if (!ctx.deferred->dropped() && ctx.deferred->Accepts()) CountLater(ctx);
    return;
  }
  HllRegisters registers{};
  for (const std::string_view key : ctx.args.subspan(1)) {
    const Object* object = nullptr;
    std::string_view value;
    if (!FindHll(ctx, key, &object, &value)) return;
    if (object != nullptr && !MergeHll(value, &registers)) return ctx.reply.Error(kMalformed);
  }
  ctx.reply.Integer(CountHll(registers));
}

// --- PFMERGE ---

void Pfmerge(Context& ctx) {
  HllRegisters registers{};
  bool dense = false;
  for (const std::string_view key : ctx.args.subspan(1)) {
    const Object* object = nullptr;
    std::string_view value;
    if (!FindHll(ctx, key, &object, &value)) return;
    if (object == nullptr) continue;
    if (!MergeHll(value, &registers)) return ctx.reply.Error(kMalformed);
    dense = dense || IsDenseHll(value);
  }
  const Object* object = nullptr;
  std::string_view value;
  if (!FindHll(ctx, ctx.args[1], &object, &value)) return;
  HllWriter hll = WriterOf(ctx, value);
  if (dense) {
    hll.ReplaceByDense(registers);
  } else {
    for (int i = 0; i < kHllRegisterCount; ++i) {
      const uint8_t wanted = registers[static_cast<size_t>(i)];
      Spend(ctx.budget, {.work = wanted > 0 ? 2 * kElementWork : 1});
      if (wanted > 0 && hll.Raise({i, wanted}) == HllWriter::Result::kMalformed) {
        return ctx.reply.Error(kMalformed);
      }
    }
  }
  hll.MarkOutdated();
  Store(ctx, ctx.args[1], object, hll);
  ctx.reply.Ok();
}

// --- for tests ---

// Converts the value at args[2] to the dense encoding. Returns false after replying with an error.
bool MakeDense(Context& ctx, const Object* object, std::string_view value, HllWriter* hll) {
  if (!hll->MakeDense()) {
    ctx.reply.Error(kMalformed);
    return false;
  }
  if (!IsDenseHll(value)) Store(ctx, ctx.args[2], object, *hll);
  return true;
}

void Pfdebug(Context& ctx) {
  const Object* object = nullptr;
  std::string_view value;
  if (!FindHll(ctx, ctx.args[2], &object, &value)) return;
  if (object == nullptr) return ctx.reply.Error("ERR The specified key does not exist");
  const std::string_view what = ctx.args[1];
  const bool was_dense = IsDenseHll(value);
  HllWriter hll = WriterOf(ctx, value);
  if (EqualsIgnoreCase(what, "getreg")) {
    if (!MakeDense(ctx, object, value, &hll)) return;
    HllRegisters registers{};
    if (!MergeHll(hll.bytes(), &registers)) return ctx.reply.Error(kMalformed);
    ctx.reply.Array(registers.size());
    for (const uint8_t count : registers) ctx.reply.Integer(count);
  } else if (EqualsIgnoreCase(what, "decode")) {
    if (was_dense) return ctx.reply.Error("ERR HLL encoding is not sparse");
    ctx.reply.Bulk(DescribeHllRuns(value));
  } else if (EqualsIgnoreCase(what, "encoding")) {
    ctx.reply.Simple(was_dense ? "dense" : "sparse");
  } else if (EqualsIgnoreCase(what, "todense")) {
    if (MakeDense(ctx, object, value, &hll)) ctx.reply.Integer(!was_dense);
  } else {
    ctx.reply.Error("ERR Unknown PFDEBUG subcommand '" + std::string(UpToNul(what)) + "'");
  }
}

// Checks that both encodings give the same estimate, and that it is as accurate as 16384 registers
// allow.
void Pfselftest(Context& ctx) {
  constexpr int kElements = 100'000;
  constexpr double kErrorMax = 4 * 0.0081;  // Four times the standard error.
  HllWriter sparse({}, int64_t{1} << 20);
  HllWriter dense({}, 0);
  if (!dense.MakeDense()) return ctx.reply.Error("TESTFAILED no dense value can be made");
  Random random(1);
  for (int i = 1; i <= kElements; ++i) {
    const uint64_t element = random.Next();
    const HllRegister wanted =
        HllRegisterOf({reinterpret_cast<const char*>(&element), sizeof(element)});
    dense.Raise(wanted);
    if (i <= kElements / 100) sparse.Raise(wanted);
    if (i != kElements / 100 && i != kElements) continue;
    const int64_t count = CountHll(dense.bytes()).value_or(-1);
    if (i < kElements && CountHll(sparse.bytes()) != count) {
      return ctx.reply.Error("TESTFAILED the two encodings count differently");
    }
    if (std::abs(static_cast<double>(count - i)) > i * kErrorMax) {
      return ctx.reply.Error("TESTFAILED " + std::to_string(i) + " elements are counted as " +
                             std::to_string(count));
    }
  }
  ctx.reply.Ok();
}

// Estimates the memory growth as the size of the dense encoding, because any PFADD or PFMERGE may
// convert a sparse value to dense.
uint64_t GrowthOfPfadd(Args args, const keyspace::Db* db) {
  return GrowthOfStringTo(kHllDenseBytes, args, db);
}

constexpr KeySpec kPfcountKeys[] = {{
    .flags = kKeyRW | kKeyAccess,
    .begin = 1,
    .last = -1,
    .notes = "RW as in Redis, which stores the answer; here it is only read",
}};
constexpr KeySpec kPfmergeKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyInsert, .begin = 1},
    {.flags = kKeyRO | kKeyAccess, .begin = 2, .last = -1},
};

constexpr CommandSpec kHyperloglogCommands[] = {
    Spec("pfadd", Pfadd, -2, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key [element...]", "2.8.9", "O(1) for each element", "Adds elements to a HyperLogLog."},
         {.growth = GrowthOfPfadd, .no_op = {RaisesNothing}, .events = {'$', "pfadd"}}),
    Spec("pfcount", Pfcount, -2, kReadOnly | kMayReplicate,
         {.keys = {1, -1, 1}, .key_specs = kPfcountKeys},
         {"key...", "2.8.9", "O(N) where N is the number of keys, with a large constant",
          "Estimates how many distinct elements were added to HyperLogLogs."}),
    Spec("pfmerge", Pfmerge, -2, kWrite | kDenyOom, {.keys = {1, -1, 1}, .key_specs = kPfmergeKeys},
         {"destination [source...]", "2.8.9",
          "O(N) where N is the number of keys, with a large constant",
          "Adds the elements of HyperLogLogs to the first of them."},
         {.growth = GrowthOfPfadd, .events = {'$', "pfadd"}}),
    Spec("pfdebug", Pfdebug, 3, kWrite | kDenyOom | kAdmin, SubcommandKey(kKeyRW | kKeyAccess),
         {"subcommand key", "2.8.9", "N/A",
          "Shows the internal representation of a HyperLogLog. For tests."}),
    Spec("pfselftest", Pfselftest, 1, kAdmin, kNoKeys,
         {"", "2.8.9", "N/A", "Tests the estimates of HyperLogLogs. For tests."}),
};

}  // namespace

Family HyperloglogCommands() { return {Group::kHyperloglog, kHyperloglogCommands}; }

}  // namespace kiwi::commands
