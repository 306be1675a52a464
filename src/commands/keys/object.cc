// OBJECT: what is known of a value besides the value.
#include "keyspace/object.h"

#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;

// Null, with the reply written, when the key is missing. Not an access.
const Object* Find(Context& ctx) {
  const Object* object = ctx.db.FindNoTouch(ctx.args[2]);
  if (object == nullptr) ctx.reply.Null();
  return object;
}

void Encoding(Context& ctx) {
  if (const Object* object = Find(ctx)) ctx.reply.Bulk(object->encoding_name());
}

uint32_t NowSeconds(const Context& ctx) { return static_cast<uint32_t>(ctx.display_ms() / 1000); }

void Freq(Context& ctx) {
  const Object* object = Find(ctx);
  if (object == nullptr) return;
  const keyspace::KeyspaceOptions& options = ctx.keyspace.options();
  if (!CountsAccesses(options.eviction_policy())) {
    return ctx.reply.Error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
        "that when switching between policies at runtime LRU and LFU data will take some time to "
        "adjust.");
  }
  ctx.reply.Integer(object->access().Frequency(NowSeconds(ctx), options.frequency_scale()));
}

void Idletime(Context& ctx) {
  const Object* object = Find(ctx);
  if (object == nullptr) return;
  if (CountsAccesses(ctx.keyspace.options().eviction_policy())) {
    return ctx.reply.Error(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when "
        "switching between policies at runtime LRU and LFU data will take some time to adjust.");
  }
  ctx.reply.Integer(object->access().IdleSeconds(NowSeconds(ctx)));
}

// No two keys share a value, as in Valkey.
void Refcount(Context& ctx) {
  if (Find(ctx) != nullptr) ctx.reply.Integer(1);
}

constexpr CommandSpec kObjectSubcommands[] = {
    Spec("encoding", Encoding, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Answers how a value is kept in memory."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("freq", Freq, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "4.0.0", "O(1)", "Answers how often a key was used lately."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
         {"", "6.2.0", "O(1)", "Answers a list of the subcommands."}),
    Spec("idletime", Idletime, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Answers how long a key has not been used, in seconds."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("refcount", Refcount, 3, kReadOnly, SubcommandKey(kKeyRO),
         {"key", "2.2.3", "O(1)", "Answers how many references to a value there are."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
};

constexpr CommandSpec kObjectCommands[] = {
    Spec("object", nullptr, -2, 0, kNoKeys,
         {"", "2.2.3", "Depends on the subcommand",
          "Answers what is known of a value besides the value."},
         {.subcommands = kObjectSubcommands}),
};

}  // namespace

Family ObjectCommands() { return {Group::kGeneric, kObjectCommands}; }

}  // namespace kiwi::commands
