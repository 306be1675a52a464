#include "commands/types/effects.h"

#include <string>
#include <utility>
#include <vector>

#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;

// Tells replicas to delete any expired keys among the command's keys, before they run the command.
// A replica never expires a key by itself, so it would otherwise read a source key that Kiwi
// treated as missing.
void DeleteExpiredKeys(const Command& command, const AppliedCommand& done, EffectWriter& out) {
  std::vector<int> positions;
  if (!CommandTable::KeyPositions(command, done.args(), &positions)) return;
  for (const int position : positions) {
    const std::string_view key = done.args()[static_cast<size_t>(position)];
    if (done.db.HoldsExpired(key)) out.Add({"unlink", key});
  }
}

}  // namespace

namespace effects {

void AsSent(const AppliedCommand& done, EffectWriter& out) { out.Add(done.args()); }

void AsNoted(const AppliedCommand& done, EffectWriter& out) {
  for (const std::vector<std::string>& command : *done.cause.effects) {
    out.Add(std::vector<std::string_view>(command.begin(), command.end()));
  }
}

void Delete(const AppliedCommand& done, EffectWriter& out) { out.Add({"del", done.key()}); }

void Expiry(const AppliedCommand& done, EffectWriter& out) {
  const Object* const object = done.object();
  if (object == nullptr) return State(done, out);
  if (!object->has_expiry()) return out.Add({"persist", done.key()});
  out.Add({"pexpireat", done.key(), done.ExpiryOf(*object)});
}

void Strings(const AppliedCommand& done, EffectWriter& out) {
  for (const ChangedKey& change : done.changes) {
    const Object* const object = done.db.FindNoTouch(change.key);
    keyspace::StringScratch scratch;
    if (object == nullptr) {
      out.Add({"unlink", change.key});
    } else if (object->has_expiry()) {
      out.Add({"set", change.key, StringBytes(*object, scratch), "PXAT", done.ExpiryOf(*object)});
    } else {
      out.Add({"set", change.key, StringBytes(*object, scratch)});
    }
  }
}

void Functions(const AppliedCommand& done, EffectWriter& out) {
  out.Add({"function", "restore", rdb::DumpFunctions(done.db.keyspace()), "flush"});
}

void State(const AppliedCommand& done, EffectWriter& out) {
  for (const ChangedKey& change : done.changes) {
    const Object* const object = done.db.FindNoTouch(change.key);
    if (object == nullptr) {
      out.Add({"unlink", change.key});
      continue;
    }
    const std::string expiry = object->has_expiry() ? done.ExpiryOf(*object) : "0";
    const std::string payload =
        rdb::SealPayload(rdb::EncodeValue(*object, done.db.access(), rdb::Audience::kReplica));
    out.Add({"restore", change.key, expiry, payload, "REPLACE", "ABSTTL"});
  }
}

}  // namespace effects

void AppendEffect(const keyspace::Cause& cause, std::vector<std::string> command) {
  cause.effects_dropped = cause.effect_bytes > cause.effect_bytes_max;
  if (cause.effects_dropped) return;
  // Count less than the encoded size, so that no effects are dropped that a replica could take.
  for (const std::string& word : command) cause.effect_bytes += word.size();
  cause.effects->push_back(std::move(command));
}

void AppendCommand(std::span<const std::string_view> args, std::string* out) {
  resp::ReplyWriter writer(out, /*resp_version=*/2);
  writer.Array(args.size());
  for (const std::string_view arg : args) writer.Bulk(arg);
}

void EffectList::Add(int db, std::span<const std::string_view> args) {
  if (size_ == 0) {
    first_db_ = db;
  } else if (db != last_db_) {
    AppendCommand({"select", std::to_string(db)}, &bytes_);
  }
  last_db_ = db;
  AppendCommand(args, &bytes_);
  ++size_;
}

std::string EffectList::Encode() const {
  if (size_ <= 1) return bytes_;
  std::string all;
  AppendCommand({"multi"}, &all);
  all += bytes_;
  AppendCommand({"exec"}, &all);
  return all;
}

void AddEffects(const keyspace::Db& db, std::span<const ChangedKey> changes, EffectList* list) {
  const keyspace::Cause& cause = *db.access().cause;
  const Command* const command = CommandTable::Get().FindByName(cause.command);
  const CommandSpec& spec = *command->spec;
  // A write that changed no key sends nothing to replicas. The exception is a keyless command with
  // its own CommandSpec::effect, such as FLUSHALL.
  const bool has_keys = spec.keys.first != 0 || spec.find_keys != nullptr;
  if (changes.empty() && (has_keys || spec.effect == nullptr)) return;
  EffectWriter out(db.index(), list);
  const AppliedCommand done{.db = db, .cause = cause, .changes = changes};
  DeleteExpiredKeys(*command, done, out);
  if (spec.effect != nullptr) return spec.effect(done, out);
  command->Is(kInternal) ? effects::State(done, out) : effects::AsSent(done, out);
}

}  // namespace kiwi::commands
