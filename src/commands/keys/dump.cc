// DUMP and RESTORE.
#include <algorithm>
#include <limits>
#include <string>
#include <utility>

#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/growth.h"
#include "commands/core/spec.h"
#include "commands/keys/value_transfer.h"
#include "commands/types/effects.h"
#include "rdb/format/encoding.h"
#include "rdb/values/decoder.h"
#include "rdb/values/encoder.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using protocol::ReplyWriter;

void Dump(Context& ctx) {
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr) return ctx.reply.Null();
  if (ctx.deferred == nullptr || !IsSlowToDump(*object)) {
    return ctx.reply.Bulk(rdb::SealPayload(rdb::EncodeValue(*object, ctx.db.access())));
  }
  if (!ctx.deferred->Accepts()) return;
  const size_t bytes = object->memory_bytes();
  ctx.deferred->Add(ctx.reply, bytes, [encode = HoldForDump(ctx.db, *object)](ReplyWriter& reply) {
    reply.Bulk(rdb::SealPayload(encode()));
    return true;
  });
}

struct RestoreOptions {
  bool replace = false;
  bool absolute_ttl = false;
  KeyUsage use;
};

bool ParseRestoreOptions(Context& ctx, RestoreOptions* options) {
  for (size_t i = 4; i < ctx.args.size(); ++i) {
    const std::string_view option = ctx.args[i];
    const bool has_value = i + 1 < ctx.args.size();
    if (EqualsIgnoreCase(option, "replace")) {
      options->replace = true;
    } else if (EqualsIgnoreCase(option, "absttl")) {
      options->absolute_ttl = true;
    } else if (EqualsIgnoreCase(option, "idletime") && has_value && options->use.frequency == -1) {
      if (!IntArg(ctx, ctx.args[++i], &options->use.idle_s)) return false;
      if (options->use.idle_s < 0) {
        ctx.reply.Error("ERR Invalid IDLETIME value, must be >= 0");
        return false;
      }
    } else if (EqualsIgnoreCase(option, "freq") && has_value && options->use.idle_s == -1) {
      if (!IntArg(ctx, ctx.args[++i], &options->use.frequency)) return false;
      if (options->use.frequency < 0 || options->use.frequency > 255) {
        ctx.reply.Error("ERR Invalid FREQ value, must be >= 0 and <= 255");
        return false;
      }
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  return true;
}

// When the key expires by TTL and ABSTTL; 0 is never.
int64_t ExpireTime(Context& ctx, int64_t ttl, bool absolute) {
  if (ttl == 0) return kNoExpiry;
  if (absolute) return ctx.db.access().FromUnixMs(ttl);
  int64_t at_ms = 0;
  const bool overflow = __builtin_add_overflow(ttl, ctx.now_ms(), &at_ms);
  return overflow ? std::numeric_limits<int64_t>::max() : at_ms;
}

// Returns false after writing an error. A payload that is not compressed always fits the budget.
bool DecodeWithinBudget(Context& ctx, std::string_view body, rdb::DecodedValue* value) {
  const int64_t allowance = static_cast<int64_t>(body.size()) * rdb::kUnpackGrowthMax;
  const int64_t bytes_max = BudgetWith(ctx, {.growth = allowance}).growth_left();
  int64_t bytes_left = bytes_max;
  const bool valid = rdb::DecodeValue(body, value, &bytes_left);
  if (bytes_left < 0) {
    RefuseOverBudget(ctx);
    return false;
  }
  const int64_t bytes = bytes_max - bytes_left;
  if (ctx.script == nullptr) {
    Spend(ctx.budget, {.growth = std::max<int64_t>(bytes - allowance, 0)});
  } else {  // A script can repeat one payload, so it pays in full.
    const auto elements =
        static_cast<int64_t>(value->elements.size() + value->fields.size() + value->scores.size());
    Spend(ctx.budget, {.work = elements * kElementWork + static_cast<int64_t>(body.size()) + bytes,
                       .growth = std::max(bytes, elements * kElementGrowth)});
  }
  if (!valid) ctx.reply.Error("ERR Bad data format");
  return valid;
}

void Restore(Context& ctx) {
  RestoreOptions options;
  if (!ParseRestoreOptions(ctx, &options)) return;
  const std::string_view key = ctx.args[1];
  if (!options.replace && ctx.db.Find(key) != nullptr) {
    return ctx.reply.Error("BUSYKEY Target key name already exists.");
  }
  int64_t ttl = 0;
  if (!IntArg(ctx, ctx.args[2], &ttl)) return;
  if (ttl < 0) return ctx.reply.Error("ERR Invalid TTL value, must be >= 0");
  const auto body = rdb::OpenPayload(ctx.args[3]);
  if (!body) {
    return ctx.reply.Error("ERR DUMP payload version or checksum are wrong");
  }
  rdb::DecodedValue value;
  if (!DecodeWithinBudget(ctx, *body, &value)) return;

  RestoreValue(ctx.db, key, value, ExpireTime(ctx, ttl, options.absolute_ttl), options.use);
  ctx.reply.Ok();
}

uint64_t GrowthOfRestore(Args args, const keyspace::Db*) {
  return GrowthOfArgs(args.first(2)) + Allocated(rdb::RestoredBytesMax(args[3]));
}

constexpr CommandSpec kDumpCommands[] = {
    Spec("dump", Dump, 2, kReadOnly, kReadsKey,
         {"key", "2.6.0", "O(N) where N is the size of the value",
          "Answers a value in a form that RESTORE takes."},
         {.tips = "nondeterministic_output"}),
    Spec(
        "restore", Restore, -4, kWrite | kDenyOom, OneKey(kKeyOW | kKeyUpdate),
        {"key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]", "2.6.0",
         "O(N) where N is the size of the value", "Creates a key from what DUMP answered."},
        {.categories = kCatKeyspace | kCatDangerous,
         .growth = GrowthOfRestore,
         .events = {'g', "restore", EventRule::kStores},
         .effect = effects::Restore,
         .cost = NoCost}),
    Spec("restore-asking", Restore, -4, kWrite | kDenyOom | kAsking, OneKey(kKeyOW | kKeyUpdate),
         {"key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
          "3.0.0", "O(N) where N is the size of the value",
          "Creates a key from what DUMP answered, as MIGRATE asks for it."},
         {.categories = kCatKeyspace | kCatDangerous,
          .growth = GrowthOfRestore,
          .events = {'g', "restore", EventRule::kStores},
          .effect = effects::State,
          .cost = NoCost}),
};

}  // namespace

Family DumpCommands() { return {Group::kGeneric, kDumpCommands}; }

}  // namespace kiwi::commands
