// OBJECT: what is known of a value besides the value.
#include "keyspace/object.h"

#include "commands/core/args.h"
#include "commands/core/budget.h"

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

void Help(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
      "ENCODING <key>",
      "    Return the encoding of the value of <key>.",
      "FREQ <key>",
      "    Return the access frequency of <key>, on a logarithmic scale. Needs an LFU policy.",
      "IDLETIME <key>",
      "    Return the approximate number of seconds since <key> was last used.",
      "REFCOUNT <key>",
      "    Return the number of references to the value of <key>.",
      "HELP",
      "    This text.",
  };
  ctx.reply.Array(std::size(kLines));
  for (const std::string_view line : kLines) ctx.reply.Simple(line);
}

constexpr CommandSpec kObjectSubcommands[] = {
    {.name = "encoding",
     .handler = Encoding,
     .arity = 3,
     .flags = kReadOnly,
     .keys = {2, 2, 1},
     .categories = kCatKeyspace,
     .since = "2.2.3",
     .complexity = "O(1)",
     .summary = "Answers how a value is kept in memory.",
     .key_flags = kKeyRO,
     .tips = "nondeterministic_output",
     .cost = NoCost},
    {.name = "freq",
     .handler = Freq,
     .arity = 3,
     .flags = kReadOnly,
     .keys = {2, 2, 1},
     .categories = kCatKeyspace,
     .since = "4.0.0",
     .complexity = "O(1)",
     .summary = "Answers how often a key was used lately.",
     .key_flags = kKeyRO,
     .tips = "nondeterministic_output",
     .cost = NoCost},
    {.name = "help",
     .handler = Help,
     .arity = 2,
     .flags = kLoading | kStale,
     .categories = kCatKeyspace,
     .since = "6.2.0",
     .complexity = "O(1)",
     .summary = "Answers a list of the subcommands."},
    {.name = "idletime",
     .handler = Idletime,
     .arity = 3,
     .flags = kReadOnly,
     .keys = {2, 2, 1},
     .categories = kCatKeyspace,
     .since = "2.2.3",
     .complexity = "O(1)",
     .summary = "Answers how long a key has not been used, in seconds.",
     .key_flags = kKeyRO,
     .tips = "nondeterministic_output",
     .cost = NoCost},
    {.name = "refcount",
     .handler = Refcount,
     .arity = 3,
     .flags = kReadOnly,
     .keys = {2, 2, 1},
     .categories = kCatKeyspace,
     .since = "2.2.3",
     .complexity = "O(1)",
     .summary = "Answers how many references to a value there are.",
     .key_flags = kKeyRO,
     .tips = "nondeterministic_output",
     .cost = NoCost},
};

constexpr CommandSpec kObjectCommands[] = {
    {.name = "object",
     .arity = -2,
     .since = "2.2.3",
     .complexity = "Depends on the subcommand",
     .summary = "Answers what is known of a value besides the value.",
     .subcommands = kObjectSubcommands},
};

}  // namespace

std::span<const CommandSpec> ObjectCommands() { return kObjectCommands; }

}  // namespace kiwi::commands
