// EXPIRE, TTL, PERSIST and their variants, and the internal writes that remove expired, evicted and
// migrated keys.
#include <string>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/expiry_args.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "keyspace/first_reads.h"
#include "keyspace/modified_cells.h"
#include "keyspace/object.h"
#include "keyspace/old_rules.h"
#include "keyspace/prefetch.h"
#include "keyspace/slot_states.h"
#include "keyspace/watch.h"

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

// Implements kExpireCommand: deletes keys that were found to be expired by a read or by the
// leader's expiry cycle. A key is kept if it has since been set again, or has not yet expired at
// this entry's timestamp. A key is also kept while its slot is moving to another shard, so that
// only the receiving shard raises the "expired" event. Without keys, the command only advances the
// replicated clock, which is needed after the leader's wall clock has been adjusted.
void RemoveExpired(Context& ctx) {
  int64_t gone = 0;
  for (const std::string_view key : ctx.args.subspan(1)) {
    if (ctx.keyspace.slots().serves(KeySlot(key))) gone += ctx.db.DeleteExpired(key);
  }
  ctx.reply.Integer(gone);
}

// Deletes `keys`. Skips a key if it has changed since log index `since`, or if this shard no longer
// serves its slot.
void DeleteUnchanged(Context& ctx, std::string_view since, Args keys) {
  uint64_t index = 0;
  if (!ParseUint64(since, &index)) return ctx.reply.Integer(0);
  std::vector<keyspace::CheckedKey> served;
  served.reserve(keys.size());
  keyspace::Prefetch prefetch(ctx.keyspace);
  for (const std::string_view text : keys) {
    const auto key = keyspace::HashedKey::Of(text, ctx.keyspace.hash_seed());
    if (!ctx.keyspace.slots().serves(key.slot)) continue;
    served.push_back({.db = ctx.db.index(), .key = key});
    if (prefetch.full()) prefetch.Run();
    prefetch.Add(ctx.db.index(), key.slot, {.key = key.hash, .element = 0});
  }
  prefetch.Run();
  if (Follows(ctx.db, keyspace::old::kChangesByCell)) {
    for (keyspace::CheckedKey& each : served)
      each.changed = keyspace::CellHasChanged(ctx.db, each.key, index, /*existed=*/true);
  } else {
    keyspace::FindChanged(ctx.keyspace, index, served);
  }
  int64_t gone = 0;
  for (const auto& [db, key, changed] : served) {
    keyspace::AccessContext access = ctx.db.access();
    access.hashed_key = &key;
    if (!changed) gone += keyspace::Db(ctx.keyspace, db, access).Delete(key.text);
  }
  ctx.reply.Integer(gone);
}

void Evict(Context& ctx) {
  // A node may have chosen the keys before it applied the start of the import, or the setting that
  // protects this database.
  if (ctx.keyspace.import_id() != 0 ||
      !ctx.keyspace.options().evictable_databases().Contains(ctx.db.index()))
    return ctx.reply.Integer(0);
  if (const keyspace::Object* const victim = ctx.db.FindNoTouch(ctx.args.back())) {
    ctx.keyspace.first_reads().NoteVictim(
        victim->access().IdleSeconds(static_cast<uint32_t>(ctx.db.access().now_ms / 1000)));
  }
  DeleteUnchanged(ctx, ctx.args[1], ctx.args.subspan(2));
}

// Implements _migrated: deletes a key that MIGRATE has sent, unless the key has changed since the
// log index in args[2]. Fails if the key's slot has begun to move to another shard in the meantime.
void RemoveMigrated(Context& ctx) {
  if (!ctx.keyspace.slots().serves(KeySlot(ctx.args[1]))) return ctx.reply.Error(kSlotMovingError);
  DeleteUnchanged(ctx, ctx.args[2], ctx.args.subspan(1, 1));
}

constexpr CommandSpec kExpireCommands[] = {
    Spec("expire", Expire, -3, kWrite | kFast, kUpdatesKey,
         {"key seconds [NX | XX | GT | LT]", "1.0.0", "O(1)",
          "Sets a key's time to live in seconds."},
         {.no_op = {WithoutKey<Expire>},
          .events = {'g', "expire", EventRule::kExpires},
          .effect = effects::Expiry}),
    Spec("pexpire", Pexpire, -3, kWrite | kFast, kUpdatesKey,
         {"key milliseconds [NX | XX | GT | LT]", "2.6.0", "O(1)",
          "Sets a key's time to live in milliseconds."},
         {.no_op = {WithoutKey<Pexpire>},
          .events = {'g', "expire", EventRule::kExpires},
          .effect = effects::Expiry}),
    Spec("expireat", Expireat, -3, kWrite | kFast, kUpdatesKey,
         {"key unix-time-seconds [NX | XX | GT | LT]", "1.2.0", "O(1)",
          "Sets when a key expires, in seconds of Unix time."},
         {.no_op = {WithoutKey<Expireat>},
          .events = {'g', "expire", EventRule::kExpires},
          .effect = effects::Expiry}),
    Spec("pexpireat", Pexpireat, -3, kWrite | kFast, kUpdatesKey,
         {"key unix-time-milliseconds [NX | XX | GT | LT]", "2.6.0", "O(1)",
          "Sets when a key expires, in milliseconds of Unix time."},
         {.no_op = {WithoutKey<Pexpireat>},
          .events = {'g', "expire", EventRule::kExpires},
          .effect = effects::Expiry}),
    Spec("ttl", Ttl, 2, kReadOnly | kFast, kReadsKey,
         {"key", "1.0.0", "O(1)", "Returns a key's time to live in seconds."},
         {.tips = "nondeterministic_output", .ignores_value = Always}),
    Spec("pttl", Pttl, 2, kReadOnly | kFast, kReadsKey,
         {"key", "2.6.0", "O(1)", "Returns a key's time to live in milliseconds."},
         {.tips = "nondeterministic_output", .ignores_value = Always}),
    Spec("expiretime", Expiretime, 2, kReadOnly | kFast, kReadsKey,
         {"key", "7.0.0", "O(1)", "Returns when a key expires, in seconds of Unix time."},
         {.ignores_value = Always}),
    Spec("pexpiretime", Pexpiretime, 2, kReadOnly | kFast, kReadsKey,
         {"key", "7.0.0", "O(1)", "Returns when a key expires, in milliseconds of Unix time."},
         {.ignores_value = Always}),
    Spec("persist", Persist, 2, kWrite | kFast, kUpdatesKey,
         {"key", "2.2.0", "O(1)", "Removes a key's time to live."}, {.events = {'g', "persist"}}),
    Spec(kEvictCommand, Evict, -3, kWrite | kInternal,
         {.keys = {2, -1, 1}, .key_flags = kKeyRM | kKeyDelete},
         {"", "", "O(N) where N is the number of keys",
          "Deletes those of the keys that have not changed since a log index."},
         {.ignores_value = Always, .events = {'e', "evicted", EventRule::kRemoves}}),
    Spec("_migrated", RemoveMigrated, 3, kWrite | kFast | kInternal, OneKey(kKeyRM | kKeyDelete),
         {"", "", "O(1)",
          "Deletes a key that another server has, unless it has changed since a log index."},
         {.events = {'g', "", EventRule::kStores}}),
    Spec(kExpireCommand, RemoveExpired, -1, kWrite | kInternal, AllKeys(kKeyRM | kKeyDelete),
         {"", "", "O(N) where N is the number of keys",
          "Deletes those of the keys whose time has come."},
         {.ignores_value = Always}),
};

}  // namespace

Family ExpireCommands() { return {Group::kGeneric, kExpireCommands}; }

}  // namespace kiwi::commands
