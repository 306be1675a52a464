// Times to live: the EXPIRE family, the TTL family, PERSIST, and the server's own expiry.
#include <string>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/expiry_args.h"
#include "commands/types/effects.h"
#include "keyspace/object.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;

void ExpireKey(Context& ctx, ExpireUnit unit, std::string_view name) {
  ExpireConditions conditions;
  const std::string error = conditions.Parse(ctx.args.subspan(3));
  if (!error.empty()) return ctx.reply.Error(error);
  int64_t at_ms = 0;
  if (!ExpireArg(ctx, ctx.args[2], unit, false, name, &at_ms)) return;
  const Object* object = ctx.db.Find(ctx.args[1]);
  const bool applies = object != nullptr && conditions.Allow(object->expire_at_ms(), at_ms);
  if (applies) ctx.db.SetExpiry(ctx.args[1], at_ms);
  ctx.reply.Integer(applies);
}

void Expire(Context& ctx) { ExpireKey(ctx, {.seconds = true, .relative = true}, "expire"); }
void Pexpire(Context& ctx) { ExpireKey(ctx, {.seconds = false, .relative = true}, "pexpire"); }
void Expireat(Context& ctx) { ExpireKey(ctx, {.seconds = true, .relative = false}, "expireat"); }
void Pexpireat(Context& ctx) { ExpireKey(ctx, {.seconds = false, .relative = false}, "pexpireat"); }

void ReplyTime(Context& ctx, ExpireUnit unit) {
  const Object* object = ctx.db.Look(ctx.args[1]);
  if (object == nullptr) return ctx.reply.Integer(-2);
  ReplyExpiry(ctx, object->expire_at_ms(), unit);
}

void Ttl(Context& ctx) { ReplyTime(ctx, {.seconds = true, .relative = true}); }
void Pttl(Context& ctx) { ReplyTime(ctx, {.seconds = false, .relative = true}); }
void Expiretime(Context& ctx) { ReplyTime(ctx, {.seconds = true, .relative = false}); }
void Pexpiretime(Context& ctx) { ReplyTime(ctx, {.seconds = false, .relative = false}); }

void Persist(Context& ctx) { ctx.reply.Integer(ctx.db.ClearExpiry(ctx.args[1])); }

// Proposed for keys that a read or the leader's expiry cycle saw past their time. A key that was set
// again in the meantime stays, as does one whose time the log does not see come. Without keys, proposed
// when the leader's wall clock was set, it brings the time into the log. A key that is being handed over
// stays too, so that only the shard that gets it raises its event.
void RemoveExpired(Context& ctx) {
  int64_t gone = 0;
  for (const std::string_view key : ctx.args.subspan(1)) {
    if (ctx.keyspace.slots().serves(KeySlot(key))) gone += ctx.db.DeleteExpired(key);
  }
  ctx.reply.Integer(gone);
}

// A key stays if it has changed since the log index `since`, or if its slot is not served any more.
void DeleteUnchanged(Context& ctx, std::string_view since, Args keys) {
  uint64_t index = 0;
  if (!ParseUint64(since, &index)) return ctx.reply.Integer(0);
  // All are checked first, because a deletion looks like a change to the keys that share its cell.
  std::vector<std::string_view> unchanged;
  for (const std::string_view key : keys) {
    if (ctx.keyspace.slots().serves(KeySlot(key)) &&
        !ctx.db.ChangedSince(key, index, /*existed=*/true))
      unchanged.push_back(key);
  }
  int64_t gone = 0;
  for (const std::string_view key : unchanged) gone += ctx.db.Delete(key);
  ctx.reply.Integer(gone);
}

void Evict(Context& ctx) { DeleteUnchanged(ctx, ctx.args[1], ctx.args.subspan(2)); }

// The slot may have begun to leave this shard since MIGRATE was admitted.
void RemoveMigrated(Context& ctx) {
  if (!ctx.keyspace.slots().serves(KeySlot(ctx.args[1]))) return ctx.reply.Error(kSlotMovingError);
  DeleteUnchanged(ctx, ctx.args[2], ctx.args.subspan(1, 1));
}

constexpr CommandSpec kExpireCommands[] = {
    {.name = "expire",
     .handler = Expire,
     .arity = -3,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "1.0.0",
     .complexity = "O(1)",
     .summary = "Sets a key's time to live in seconds.",
     .key_flags = kKeyRW | kKeyUpdate,
     .no_op = {WithoutKey<Expire>},
     .events = {'g', "expire", EventRule::kExpires},
     .effect = effects::Expiry},
    {.name = "pexpire",
     .handler = Pexpire,
     .arity = -3,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "2.6.0",
     .complexity = "O(1)",
     .summary = "Sets a key's time to live in milliseconds.",
     .key_flags = kKeyRW | kKeyUpdate,
     .no_op = {WithoutKey<Pexpire>},
     .events = {'g', "expire", EventRule::kExpires},
     .effect = effects::Expiry},
    {.name = "expireat",
     .handler = Expireat,
     .arity = -3,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "1.2.0",
     .complexity = "O(1)",
     .summary = "Sets when a key expires, in seconds of Unix time.",
     .key_flags = kKeyRW | kKeyUpdate,
     .no_op = {WithoutKey<Expireat>},
     .events = {'g', "expire", EventRule::kExpires},
     .effect = effects::Expiry},
    {.name = "pexpireat",
     .handler = Pexpireat,
     .arity = -3,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "2.6.0",
     .complexity = "O(1)",
     .summary = "Sets when a key expires, in milliseconds of Unix time.",
     .key_flags = kKeyRW | kKeyUpdate,
     .no_op = {WithoutKey<Pexpireat>},
     .events = {'g', "expire", EventRule::kExpires},
     .effect = effects::Expiry},
    {.name = "ttl",
     .handler = Ttl,
     .arity = 2,
     .flags = kReadOnly | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "1.0.0",
     .complexity = "O(1)",
     .summary = "Answers a key's time to live in seconds.",
     .key_flags = kKeyRO | kKeyAccess,
     .tips = "nondeterministic_output"},
    {.name = "pttl",
     .handler = Pttl,
     .arity = 2,
     .flags = kReadOnly | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "2.6.0",
     .complexity = "O(1)",
     .summary = "Answers a key's time to live in milliseconds.",
     .key_flags = kKeyRO | kKeyAccess,
     .tips = "nondeterministic_output"},
    {.name = "expiretime",
     .handler = Expiretime,
     .arity = 2,
     .flags = kReadOnly | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "7.0.0",
     .complexity = "O(1)",
     .summary = "Answers when a key expires, in seconds of Unix time.",
     .key_flags = kKeyRO | kKeyAccess},
    {.name = "pexpiretime",
     .handler = Pexpiretime,
     .arity = 2,
     .flags = kReadOnly | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "7.0.0",
     .complexity = "O(1)",
     .summary = "Answers when a key expires, in milliseconds of Unix time.",
     .key_flags = kKeyRO | kKeyAccess},
    {.name = "persist",
     .handler = Persist,
     .arity = 2,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .since = "2.2.0",
     .complexity = "O(1)",
     .summary = "Removes a key's time to live.",
     .key_flags = kKeyRW | kKeyUpdate,
     .events = {'g', "persist"}},
    {.name = kEvictCommand,
     .handler = Evict,
     .arity = -3,
     .flags = kWrite | kInternal,
     .keys = {2, -1, 1},
     .categories = kCatKeyspace,
     .complexity = "O(N) where N is the number of keys",
     .summary = "Deletes those of the keys that have not changed since a log index.",
     .key_flags = kKeyRM | kKeyDelete,
     .events = {'e', "evicted", EventRule::kEvicts}},
    {.name = "_migrated",
     .handler = RemoveMigrated,
     .arity = 3,
     .flags = kWrite | kFast | kInternal,
     .keys = {1, 1, 1},
     .categories = kCatKeyspace,
     .complexity = "O(1)",
     .summary = "Deletes a key that another server has, unless it has changed since a log index.",
     .key_flags = kKeyRM | kKeyDelete,
     .events = {'g', "", EventRule::kStores}},
    {.name = kExpireCommand,
     .handler = RemoveExpired,
     .arity = -1,
     .flags = kWrite | kInternal,
     .keys = {1, -1, 1},
     .categories = kCatKeyspace,
     .complexity = "O(N) where N is the number of keys",
     .summary = "Deletes those of the keys whose time has come.",
     .key_flags = kKeyRM | kKeyDelete},
};

}  // namespace

std::span<const CommandSpec> ExpireCommands() { return kExpireCommands; }

}  // namespace kiwi::commands
