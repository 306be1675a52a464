// As in Redis, DEBUG is a single command whose subcommands are not in the command table. It
// therefore declares no keys, and takes its locks through KeyspaceView::Read.

#include "server/debug.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cmath>
#include <string>
#include <string_view>
#include <thread>

#include "base/hash.h"
#include "base/log.h"
#include "base/numbers.h"
#include "cluster/shards/sharding.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/scripting/script_host.h"
#include "engine/engine.h"
#include "engine/thread_state.h"
#include "keyspace/slot_states.h"
#include "keyspace/tier/load_scope.h"
#include "net/resp/reply_check.h"
#include "server/components.h"

namespace kiwi::server {

void DebugPauses::SleepUs(int64_t us) const {
  constexpr int64_t kPieceUs = 10'000;
  const int64_t end_ns = local_.clock->MonotonicNs() + us * 1000;
  while (!local_.draining()) {
    const int64_t left_us = (end_ns - local_.clock->MonotonicNs()) / 1000;
    if (left_us <= 0) return;
    std::this_thread::sleep_for(std::chrono::microseconds(std::min(left_us, kPieceUs)));
  }
}

void DebugPauses::HoldStripes(int64_t us) {
  constexpr int64_t kPieceUs = 1000;
  const int64_t end_ns = local_.clock->MonotonicNs() + us * 1000;
  const uint64_t releases = stripe_releases_.load();
  stripe_holders_.fetch_add(1);
  while (stripe_releases_.load() == releases && local_.clock->MonotonicNs() < end_ns &&
         !local_.draining()) {
    SleepUs(kPieceUs);
  }
  stripe_holders_.fetch_sub(1);
}

void DebugPauses::BeforeDeferredReply() {
  if (!reads_paused_.load(std::memory_order_relaxed)) return;
  constexpr int64_t kPieceUs = 1000;
  paused_reads_.fetch_add(1);
  while (reads_paused_.load() && !local_.draining()) {
    SleepUs(kPieceUs);
    local_.engine->keyspace().BetweenHolds();
  }
  paused_reads_.fetch_sub(1);
}

}  // namespace kiwi::server

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::Keyspace;
using keyspace::Object;
using keyspace::StripeSet;
using resp::ReplyWriter;

void ReplyAttribute(ReplyWriter& reply) {
  if (reply.resp3()) {
    reply.Attribute(1);
    reply.Bulk("key-popularity");
    reply.Array(2);
    reply.Bulk("key:123");
    reply.Integer(90);
  }
  reply.Bulk("Some real reply following the attribute");
}

void ReplyPush(ReplyWriter& reply) {
  if (!reply.resp3()) return reply.Error("ERR RESP2 is not supported by this command");
  reply.Push(2);
  reply.Bulk("server-cpu-usage");
  reply.Integer(42);
  reply.Bulk("Some real reply following the push reply");
}

void ReplySampleMap(ReplyWriter& reply) {
  reply.Map(3);
  for (int i = 0; i < 3; ++i) {
    reply.Integer(i);
    reply.Bool(i == 1);
  }
}

void DebugProtocol(Context& ctx) {
  const std::string_view type = ctx.args[2];
  ReplyWriter& reply = ctx.reply;
  if (EqualsIgnoreCase(type, "string")) {
    reply.Bulk("Hello World");
  } else if (EqualsIgnoreCase(type, "integer")) {
    reply.Integer(12345);
  } else if (EqualsIgnoreCase(type, "double")) {
    reply.Double(3.141);
  } else if (EqualsIgnoreCase(type, "bignum")) {
    reply.BigNumber("1234567999999999999999999999999999999");
  } else if (EqualsIgnoreCase(type, "null")) {
    reply.Null();
  } else if (EqualsIgnoreCase(type, "array")) {
    reply.Array(3);
    for (int i = 0; i < 3; ++i) reply.Integer(i);
  } else if (EqualsIgnoreCase(type, "set")) {
    reply.Set(3);
    for (int i = 0; i < 3; ++i) reply.Integer(i);
  } else if (EqualsIgnoreCase(type, "map")) {
    ReplySampleMap(reply);
  } else if (EqualsIgnoreCase(type, "attrib")) {
    ReplyAttribute(reply);
  } else if (EqualsIgnoreCase(type, "push")) {
    ReplyPush(reply);
  } else if (EqualsIgnoreCase(type, "verbatim")) {
    reply.Verbatim("This is a verbatim\nstring");
  } else if (EqualsIgnoreCase(type, "true")) {
    reply.Bool(true);
  } else if (EqualsIgnoreCase(type, "false")) {
    reply.Bool(false);
  } else {
    reply.Error(
        "ERR Wrong protocol type name. Please use one of the following: "
        "string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false");
  }
}

StripeSet StripesOf(Args keys) {
  StripeSet stripes;
  for (const std::string_view key : keys) stripes.AddKey(key);
  return stripes;
}

std::string Hex(const std::array<uint8_t, 20>& digest) {
  constexpr std::string_view kDigits = "0123456789abcdef";
  std::string hex;
  for (const uint8_t byte : digest) {
    hex += kDigits[byte >> 4];
    hex += kDigits[byte & 15];
  }
  return hex;
}

bool DurationArg(Context& ctx, int64_t* us) {
  double seconds = 0;
  if (!ParseDouble(ctx.args[2], &seconds) || seconds < 0 || seconds > 1e9) {
    ctx.reply.Error(kNotFloat);
    return false;
  }
  *us = std::llround(seconds * 1e6);
  return true;
}

void Sleep(Context& ctx) {
  int64_t us = 0;
  if (!DurationArg(ctx, &us)) return;
  ctx.server->components->debug.SleepUs(us);
  ctx.reply.Ok();
}

void HoldStripes(Context& ctx) {
  int64_t us = 0;
  if (!DurationArg(ctx, &us)) return;
  StripeSet stripes = StripesOf(ctx.args.subspan(3));
  if (stripes.empty()) stripes.AddAll();
  ctx.server->keyspace->Read(0, stripes,
                             [&](Db&) { ctx.server->components->debug.HoldStripes(us); });
  ctx.reply.Ok();
}

void StripeHolders(Context& ctx) {
  ctx.reply.Integer(ctx.server->components->debug.stripe_holders());
}

void ReleaseStripes(Context& ctx) {
  ctx.server->components->debug.ReleaseStripes();
  ctx.reply.Ok();
}

void PauseReads(Context& ctx) {
  int64_t on = 0;
  if (!IntArg(ctx, ctx.args[2], &on)) return;
  ctx.server->components->debug.PauseReads(on != 0);
  ctx.reply.Ok();
}

void PausedReads(Context& ctx) { ctx.reply.Integer(ctx.server->components->debug.paused_reads()); }

void SetActiveExpire(Context& ctx) {
  int64_t on = 0;
  if (!IntArg(ctx, ctx.args[2], &on)) return;
  ctx.server->components->reclaimer.SetActiveExpire(on != 0);
  ctx.reply.Ok();
}

void Diverge(Context& ctx) {
  engine::Engine& engine = *ctx.server->components->engine;
  KIWI_LOG(kWarn, "fault injected node={} kind=divergence", engine.node().id());
  engine.applier().PlantDivergence();
  ctx.reply.Ok();
}

void PauseCron(Context& ctx) {
  int64_t on = 0;
  if (!IntArg(ctx, ctx.args[2], &on)) return;
  ctx.server->components->cron.PauseHousekeeping(on != 0);
  ctx.reply.Ok();
}

void AllowInScripts(Context& ctx) {
  int64_t on = 0;
  if (!IntArg(ctx, ctx.args[2], &on)) return;
  ScriptHost::AllowAll(on != 0);
  ctx.reply.Ok();
}

void DebugLog(Context& ctx) {
  KIWI_LOG(kWarn, "DEBUG LOG: {}", ctx.args[2]);
  ctx.reply.Ok();
}

void Error(Context& ctx) { ctx.reply.Error(ctx.args[2]); }

// Replies to DEBUG OBJECT with the fields of Redis that apply to Kiwi. Keys never share a value, so
// refcount is 1.
void DescribeObject(Context& ctx) {
  std::string text;
  ctx.server->keyspace->Read(ctx.db.index(), StripesOf(ctx.args.subspan(2)), [&](Db& db) {
    const Object* object = db.FindNoTouch(ctx.args[2]);
    if (object == nullptr || ctx.keyspace.slots().hides(KeySlot(ctx.args[2]))) return;
    const uint32_t idle_s =
        object->access().IdleSeconds(static_cast<uint32_t>(db.display_ms() / 1000));
    text = fmt::format("Value at:{} refcount:1 encoding:{} memory:{} lru:{} lru_seconds_idle:{}",
                       static_cast<const void*>(object), object->encoding_name(),
                       object->memory_bytes(), object->access().bits(), idle_s);
  });
  if (text.empty()) return ctx.reply.Error(kNoSuchKey);
  ctx.reply.Simple(text);
}

void Digest(Context& ctx) {
  std::string hex;
  ctx.server->keyspace->Read(ctx.db.index(), StripeSet::All(),
                             [&](Db& db) { hex = Hex(ctx.keyspace.Digest(db.access().now_ms)); });
  ctx.reply.Simple(hex);
}

void DigestValue(Context& ctx) {
  const Args keys = ctx.args.subspan(2);
  ctx.reply.Array(keys.size());
  ctx.server->keyspace->Read(ctx.db.index(), StripesOf(keys), [&](Db& db) {
    for (const std::string_view key : keys) {
      const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kNothing);
      const Object* object = db.FindNoTouch(key);
      ctx.reply.Simple(
          Hex(object == nullptr ? std::array<uint8_t, 20>{} : Keyspace::ValueDigest(*object)));
    }
  });
}

// --- POPULATE ---

struct Population {
  int64_t count = 0;
  std::string_view prefix = "key";
  int64_t value_bytes = -1;  // The size of each value. With -1, the value is just "value:<n>".
};

// Creates the keys numbered [begin, end), skipping those that exist or whose hash slot this node
// does not serve. On failure, replies with an error and returns false.
bool PopulateChunk(Context& ctx, const Population& population, int64_t begin, int64_t end) {
  std::vector<std::string> strings;
  strings.reserve(static_cast<size_t>(end - begin) * 2);
  for (int64_t i = begin; i < end; ++i) {
    strings.push_back(fmt::format("{}:{}", population.prefix, i));
    std::string value = fmt::format("value:{}", i);
    if (population.value_bytes >= 0) {
      value.resize(static_cast<size_t>(population.value_bytes), '\0');
    }
    strings.push_back(std::move(value));
  }
  std::vector<std::string_view> mset = {"MSET"};
  ctx.server->keyspace->Read(ctx.db.index(), StripeSet::All(), [&](Db& db) {
    for (size_t i = 0; i < strings.size(); i += 2) {
      if (!ctx.keyspace.slots().serves(KeySlot(strings[i]))) continue;
      if (db.FindNoTouch(strings[i]) != nullptr) continue;
      mset.push_back(strings[i]);
      mset.push_back(strings[i + 1]);
    }
  });
  if (mset.size() == 1) return true;
  const std::string reply = ctx.server->keyspace->Write(ctx.db.index(), mset);
  if (reply.starts_with('+')) return true;
  if (reply.empty()) {
    ctx.reply.Error("ERR DEBUG POPULATE cannot write inside a transaction");
  } else {
    ctx.reply.Error(resp::ErrorOf(reply));
  }
  return false;
}

void Populate(Context& ctx) {
  Population population;
  if (!RangeArg(ctx, ctx.args[2], 0, int64_t{1} << 40, &population.count)) return;
  if (ctx.args.size() > 3) population.prefix = ctx.args[3];
  if (ctx.args.size() > 4 &&
      !RangeArg(ctx, ctx.args[4], 0, MaxStringBytes(ctx), &population.value_bytes)) {
    return;
  }
  // Each chunk is one write, so this bounds the size of a log entry.
  constexpr int64_t kChunkBytes = 1 << 20;
  const int64_t chunk = std::clamp<int64_t>(
      kChunkBytes / (64 + std::max<int64_t>(0, population.value_bytes)), 1, 4096);
  for (int64_t i = 0; i < population.count; i += chunk) {
    if (!PopulateChunk(ctx, population, i, std::min(i + chunk, population.count))) return;
  }
  ctx.reply.Ok();
}

// DEBUG QUICKLIST-PACKED-THRESHOLD. Kiwi's lists have no such threshold, but Redis's tests set it,
// so the subcommand only validates its argument.
void QuicklistPackedThreshold(Context& ctx) {
  uint64_t bytes = 0;
  if (!ParseMemorySize(ctx.args[2], &bytes) || bytes >= uint64_t{1} << 32) {
    return ctx.reply.Error(
        "ERR argument must be a memory value bigger than 1 and smaller than 4gb");
  }
  ctx.reply.Ok();
}

// Writes a checkpoint and loads it, as a restart would.
Status ReloadCheckpoint(server::Components& parts) {
  if (engine::HoldsStripes()) {
    return {StatusCode::kInvalidArgument, "not allowed inside MULTI"};
  }
  constexpr int kTries = 100;  // Retry, because any concurrent write makes an attempt fail.
  raft::ApplyScheduler& applier = parts.engine->node().applier();
  Status status(StatusCode::kBusy, "the node is applying writes or shutting down");
  for (int i = 0; i < kTries && !parts.dispatcher.draining(); ++i) {
    KIWI_RETURN_IF_ERROR(applier.WaitCheckpoint());
    applier.TryBetweenEntries([&] { status = parts.engine->checkpointer().Reload(/*threads=*/1); });
    if (status.code() != StatusCode::kBusy) break;
  }
  return status;
}

// Implements both RELOAD and LOADAOF, because Kiwi has no append-only file.
void Reload(Context& ctx) {
  const Status status = ReloadCheckpoint(*ctx.server->components);
  if (!status.ok()) return ctx.reply.Error("ERR cannot reload: " + std::string(status.message()));
  ctx.reply.Ok();
}

void DebugHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "DIGEST",
      "    A digest of all data: equal data has an equal digest.",
      "DIGEST-VALUE <key> [<key> ...]",
      "    A digest of each of these values.",
      "DIVERGE",
      "    Make this node alone set a key with one of the next writes, so that its data differ.",
      "ERROR <text>",
      "    Answer with this error.",
      "HOLD-STRIPES <seconds> [<key> ...]",
      "    Lock the stripes of these keys for this time, as a slow read would. Default: all.",
      "LOADAOF",
      "    The same as RELOAD.",
      "LOG <message>",
      "    Write the message to the server's log.",
      "OBJECT <key>",
      "    Show how a key and its value are stored.",
      "PAUSE-CRON <0|1>",
      "    Pause this node's periodic work (expiry, eviction, statistics), but not Raft.",
      "PAUSE-READS <0|1>",
      "    Make long reads wait, without a lock, before their next step.",
      "PAUSED-READS",
      "    Return the number of waiting long reads.",
      "POPULATE <count> [<prefix>] [<size>]",
      "    Create the missing string keys among <prefix>:<n> (default: key:<n>).",
      "PROTOCOL <type>",
      "    Answer with an example of that type: string, integer, double, bignum, null, array,",
      "    set, map, attrib, push, verbatim, true or false.",
      "QUICKLIST-PACKED-THRESHOLD <size>",
      "    Has no effect; accepted for Redis's tests.",
      "RELEASE-STRIPES",
      "    End every running HOLD-STRIPES.",
      "RELOAD",
      "    Write a checkpoint and load it, as a restart would.",
      "SET-ACTIVE-EXPIRE <0|1>",
      "    Turn the removal of expired keys in the background on or off.",
      "SET-DISABLE-DENY-SCRIPTS <0|1>",
      "    Allow or refuse commands in scripts that are not allowed there.",
      "SLOTMIGRATION <PAUSE COPYING|PAUSE FROZEN|RESUME>",
      "    Hold the migrations from this shard in a phase, or let them continue.",
      "STRIPE-HOLDERS",
      "    Return the number of running HOLD-STRIPES.",
      "SLEEP <seconds>",
      "    Occupy a worker for this time. Decimals are allowed.",
  };
  ReplyHelp(ctx.reply, "DEBUG", kLines);
}

struct DebugCommand {
  std::string_view name;
  int args_min;  // Includes "DEBUG" and the subcommand name.
  int args_max;  // -1 for no limit.
  Handler handler;
};

constexpr DebugCommand kDebugSubcommands[] = {
    {"digest", 2, 2, Digest},
    {"digest-value", 2, -1, DigestValue},
    {"diverge", 2, 2, Diverge},
    {"error", 3, 3, Error},
    {"help", 2, 2, DebugHelp},
    {"hold-stripes", 3, -1, HoldStripes},
    {"loadaof", 2, 2, Reload},
    {"log", 3, 3, DebugLog},
    {"object", 3, 3, DescribeObject},
    {"pause-cron", 3, 3, PauseCron},
    {"pause-reads", 3, 3, PauseReads},
    {"paused-reads", 2, 2, PausedReads},
    {"populate", 3, 5, Populate},
    {"protocol", 3, 3, DebugProtocol},
    {"quicklist-packed-threshold", 3, 3, QuicklistPackedThreshold},
    {"release-stripes", 2, 2, ReleaseStripes},
    {"reload", 2, 2, Reload},
    {"set-active-expire", 3, 3, SetActiveExpire},
    {"set-disable-deny-scripts", 3, 3, AllowInScripts},
    {"stripe-holders", 2, 2, StripeHolders},
    {"sleep", 3, 3, Sleep},
    {"slotmigration", 3, 4, PauseSlotMigrations},
};

void Debug(Context& ctx) {
  const auto argc = static_cast<int>(ctx.args.size());
  for (const DebugCommand& command : kDebugSubcommands) {
    if (EqualsIgnoreCase(ctx.args[1], command.name) && argc >= command.args_min &&
        (command.args_max < 0 || argc <= command.args_max)) {
      return command.handler(ctx);
    }
  }
  ReplySubcommandError(ctx, "DEBUG");
}

constexpr CommandSpec kDebugCommands[] = {
    Spec("debug", Debug, -2, kAdmin | kNoScript | kLoading | kStale | kProtected, kNoKeys,
         {"subcommand [arg...]", "1.0.0", "Depends on subcommand.",
          "Helps to test the server and client libraries."},
         {.special = Special::kDebug, .for_recovery = true}),
};

}  // namespace

Family DebugCommands() { return {Group::kServer, kDebugCommands}; }

}  // namespace kiwi::commands
