// MIGRATE: moves keys to another server, Kiwi or Redis.
//
// The network transfer cannot run in the applier, so unlike in Redis, other clients may change a
// key while it is in transit. The handler watches the key, dumps it and sends it. It then logs
// `_migrated`, which deletes the key only if it has not changed (keyspace/watch.h). If the key has
// changed, the handler sends it again, so the concurrent write is not lost.
#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/redact.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/keys/dump.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/slot_states.h"
#include "keyspace/watch.h"
#include "net/client/client.h"
#include "net/tls/store.h"

namespace kiwi::commands {
namespace {

// The maximum number of attempts to send a key. MIGRATE retries if the key changes in transit.
constexpr int kTries = 16;

struct Migration {
  Address target;
  int64_t db = 0;
  int64_t timeout_ms = 0;
  bool copy = false;
  bool replace = false;
  std::vector<std::string> login;  // The AUTH command, or empty.
  std::vector<std::string> keys;
};

// Parses the options and appends the positions of the keys. Continues after an error, because Redis
// reports the keys of a malformed call too.
void ParseMigrateOptions(ArgParser& parser, Args args, Migration* migration,
                         std::vector<int>* positions) {
  static constexpr Keyword<size_t> kLogins[] = {{"auth", 1}, {"auth2", 2}};
  while (!parser.done()) {
    if (const std::optional<size_t> values = parser.Eat(kLogins)) {
      const Args credentials = parser.Take(*values);
      migration->login = {"AUTH"};
      migration->login.insert(migration->login.end(), credentials.begin(), credentials.end());
    } else if (parser.Eat("keys")) {
      parser.Require(
          args[3].empty(),
          "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string");
      for (size_t i = parser.position(); i < args.size() && args[3].empty(); ++i) {
        positions->push_back(static_cast<int>(i));
      }
      return;
    } else if (!parser.EatFlag("copy", &migration->copy) &&
               !parser.EatFlag("replace", &migration->replace)) {
      parser.Reject();
    }
  }
  positions->push_back(3);
}

// Returns false after replying with an error.
bool ParseMigration(Context& ctx, Migration* migration) {
  constexpr int64_t kDefaultTimeoutMs = 1000;
  std::vector<int> positions;
  ArgParser parser(ctx.args, 6);
  ParseMigrateOptions(parser, ctx.args, migration, &positions);
  if (!parser.Check(ctx)) return false;
  for (const int i : positions) migration->keys.emplace_back(ctx.args[static_cast<size_t>(i)]);
  int64_t port = 0;
  if (!IntArg(ctx, ctx.args[5], &migration->timeout_ms) ||
      !IntArg(ctx, ctx.args[4], &migration->db) || !IntArg(ctx, ctx.args[2], &port)) {
    return false;
  }
  // As in Redis, a bad port is reported as a failure to connect.
  if (!std::in_range<uint16_t>(port)) port = 0;
  if (migration->timeout_ms <= 0) migration->timeout_ms = kDefaultTimeoutMs;
  migration->target = {.host = std::string(ctx.args[1]), .port = static_cast<int>(port)};
  return true;
}

struct DumpedKey {
  std::string key;
  keyspace::KeyWatch watch;
  std::string ttl_ms;   // "0" if the key does not expire.
  std::string payload;  // Empty if the key is missing.
};

// The result is incomplete if `memory` is refused.
std::vector<DumpedKey> DumpKeys(Context& ctx, const std::vector<std::string>& keys,
                                WorkingMemory& memory) {
  std::vector<DumpedKey> dumped;
  keyspace::StripeSet stripes;
  for (const std::string& key : keys) stripes.AddKey(key);
  ctx.server->keyspace->Read(ctx.db.index(), stripes, [&](keyspace::Db& db) {
    for (const std::string& key : keys) {
      const keyspace::Object* const object = db.Find(key);
      // Sending a payload copies it about as often as encoding it does.
      const uint64_t value_bytes = object != nullptr ? BytesToDump(*object) : 0;
      if (!memory.Add(2 * (sizeof(DumpedKey) + key.size() + value_bytes))) return;
      if (object == nullptr || object->ExpiredAt(db.display_ms())) {
        dumped.push_back({.key = key, .watch = {db, key}, .ttl_ms = {}, .payload = {}});
        continue;
      }
      const int64_t left_ms =
          object->has_expiry() ? std::max<int64_t>(1, object->expire_at_ms() - db.display_ms()) : 0;
      dumped.push_back({.key = key,
                        .watch = {db, key},
                        .ttl_ms = std::to_string(left_ms),
                        .payload = rdb::DumpKey(db, key)});
    }
  });
  return dumped;
}

// Connects, logs in and selects the database. Returns null after replying with an error.
std::unique_ptr<client::Client> Connect(Context& ctx, const Migration& migration) {
  client::ConnectOptions options;
  if (ctx.server->tls != nullptr) {
    const std::shared_ptr<const tls::Setup> setup = ctx.server->tls->current();
    if (setup->policy.migrate) options.tls = setup->context;
  }
  Result<std::unique_ptr<client::Client>> connected =
      client::Client::Connect(migration.target, options, migration.timeout_ms);
  if (!connected.ok()) {
    ctx.reply.Error("IOERR error or timeout connecting to the client");
    return nullptr;
  }
  for (const auto& command :
       {migration.login, std::vector<std::string>{"SELECT", std::to_string(migration.db)}}) {
    if (command.empty()) continue;
    const Result<client::Value> reply = (*connected)->Command(command);
    if (reply.ok() && !reply->error) continue;
    ctx.reply.Error(reply.ok() ? "ERR Target instance replied with error: " + reply->text
                               : "IOERR error or timeout reading to target instance");
    return nullptr;
  }
  return std::move(*connected);
}

// Stores or deletes the key at the target. Returns false after replying with an error.
bool Send(Context& ctx, const DumpedKey& key, bool replace, client::Client& target) {
  std::vector<std::string> command = {"DEL", key.key};
  if (!key.payload.empty()) command = {"RESTORE", key.key, key.ttl_ms, key.payload};
  if (!key.payload.empty() && replace) command.emplace_back("REPLACE");
  const Result<client::Value> reply = target.Command(command);
  if (reply.ok() && !reply->error) return true;
  ctx.reply.Error(reply.ok() ? "ERR Target instance replied with error: " + reply->text
                             : "IOERR error or timeout reading to target instance");
  return false;
}

// Deletes the local key unless it has changed since it was dumped. Sets *changed to true if the key
// was not deleted. Returns false after replying with an error.
bool Remove(Context& ctx, const DumpedKey& key, bool* changed) {
  const std::string since = std::to_string(ctx.server->keyspace->AppliedIndex());
  *changed = key.watch.changed();
  if (*changed) return true;
  const std::string_view args[] = {"_migrated", key.key, since};
  const std::string reply = ctx.server->keyspace->Write(ctx.db.index(), args);
  *changed = reply != ":1\r\n";
  if (!reply.starts_with('-')) return true;
  ctx.reply.buffer() += reply;
  return false;
}

void Migrate(Context& ctx) {
  if (ctx.server == nullptr || ctx.session == nullptr) {
    return ctx.reply.Error("ERR MIGRATE cannot run inside a transaction or a script");
  }
  Migration migration;
  if (!ParseMigration(ctx, &migration)) return;
  std::unique_ptr<client::Client> target;
  for (int tries = 0; tries < kTries; ++tries) {
    WorkingMemory memory(ctx);
    std::vector<DumpedKey> keys = DumpKeys(ctx, migration.keys, memory);
    if (!memory.Check(ctx.reply)) return;
    // Check the slot again, because it may have started moving to another shard since the command
    // was admitted.
    if (!keys.empty() && !ctx.keyspace.slots().serves(KeySlot(keys.front().key)))
      return ctx.reply.Error(kSlotMovingError);
    // Skip missing keys only on the first try. On a retry, a missing key is one that was deleted
    // after it was sent, so the target must delete it too.
    if (tries == 0) std::erase_if(keys, [](const DumpedKey& key) { return key.payload.empty(); });
    if (keys.empty()) return ctx.reply.Simple("NOKEY");
    if (target == nullptr) target = Connect(ctx, migration);
    if (target == nullptr) return;
    migration.keys.clear();
    for (const DumpedKey& key : keys) {
      if (!Send(ctx, key, migration.replace || tries > 0, *target)) return;
      if (migration.copy || key.payload.empty()) continue;
      bool changed = false;
      if (!Remove(ctx, key, &changed)) return;
      if (changed) migration.keys.push_back(key.key);
    }
    if (migration.keys.empty()) return ctx.reply.Ok();
  }
  ctx.reply.Error("ERR These keys change too often to be moved: " + migration.keys.front());
}

bool FindMigratedKeys(Args args, std::vector<int>* positions) {
  Migration unused;
  ArgParser parser(args, 6);
  ParseMigrateOptions(parser, args, &unused, positions);  // The handler reports errors.
  return true;
}

constexpr uint16_t kMoved = kKeyRW | kKeyAccess | kKeyDelete;
constexpr KeySpec kKeys[] = {
    {.flags = kMoved, .begin = 3},
    {.flags = kMoved | kKeyIncomplete, .begin = -2, .last = -1, .keyword = "KEYS"},
};

constexpr CommandSpec kMigrateCommands[] = {
    Spec("migrate", Migrate, -6, kWrite | kMovableKeys,
         {.keys = {3, 3, 1}, .key_specs = kKeys, .find_keys = FindMigratedKeys},
         {"host port key db timeout-ms [COPY] [REPLACE] [AUTH password | AUTH2 username password] "
          "[KEYS key...]",
          "2.6.0", "O(N) where N is the size of the values", "Moves keys to another server."},
         {.categories = kCatKeyspace | kCatDangerous,
          .tips = "nondeterministic_output",
          .special = Special::kMigrate,
          .redact = redact::Migrate,
          .cost = NoCost}),
};

}  // namespace

Family MigrateCommands() { return {Group::kGeneric, kMigrateCommands}; }

}  // namespace kiwi::commands
