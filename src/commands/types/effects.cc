#include "commands/types/effects.h"

#include <algorithm>
#include <vector>

#include "commands/core/args.h"
#include "commands/core/set_options.h"
#include "commands/types/stream_args.h"
#include "commands/types/stream_removal.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "protocol/reply_writer.h"
#include "rdb/format/codes.h"
#include "rdb/format/encoding.h"
#include "rdb/values/encoder.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;

// A replica expires no key by itself, so it would use a source that the command took for missing.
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

void Set(const AppliedCommand& done, EffectWriter& out) {
  const bool translated =
      HasSetOption(done.args(), {"ex", "px", "exat", "pxat", "ifeq", "ifne", "ifdeq", "ifdne"});
  translated ? Strings(done, out) : AsSent(done, out);
}

// Not every machine adds floating-point numbers alike.
void IncrByFloat(const AppliedCommand& done, EffectWriter& out) {
  keyspace::StringScratch scratch;
  out.Add({"set", done.key(), keyspace::StringBytes(*done.object(), scratch), "KEEPTTL"});
}

void HincrByFloat(const AppliedCommand& done, EffectWriter& out) {
  const std::string_view field = done.args()[2];
  const keyspace::LiveHash hash(done.db, *done.object());
  const auto value = hash.Get(field);
  if (!value) return;
  if (hash.GetExpiry(field) == keyspace::kNoExpiry)
    return out.Add({"hset", done.key(), field, *value});
  out.Add({"hsetex", done.key(), "KEEPTTL", "FIELDS", "1", field, *value});
}

void PopUnblocked(const AppliedCommand& done, EffectWriter& out) {
  out.Add({done.cause.command.substr(1), done.changes.front().key});
}

void MoveUnblocked(const AppliedCommand& done, EffectWriter& out) {
  std::vector<std::string_view> args(done.args().begin(), done.args().end() - 1);
  args[0] = done.cause.command.substr(1);
  out.Add(args);
}

void Restore(const AppliedCommand& done, EffectWriter& out) {
  const Object* const object = done.object();
  if (object == nullptr) return State(done, out);
  // A replica may not know a newer format, or may know only that of another vendor.
  if (rdb::PayloadVersion(done.args()[3]) > rdb::kVersion) return State(done, out);
  std::vector<std::string_view> args(done.args().begin(), done.args().end());
  const bool absolute = std::any_of(args.begin() + 4, args.end(), [](std::string_view option) {
    return EqualsIgnoreCase(option, "absttl");
  });
  if (!object->has_expiry() || absolute) return out.Add(args);
  const std::string expiry = done.ExpiryOf(*object);
  args[2] = expiry;
  args.push_back("ABSTTL");
  out.Add(args);
}

// Redis trims other pieces than we do, so it is told how many entries stay. A trim with DELREF
// or ACKED notes its own effects.
void Xadd(const AppliedCommand& done, EffectWriter& out) {
  const Object* const object = done.object();
  if (object == nullptr) return;
  const keyspace::Stream& stream = keyspace::StreamOf(*object);
  const Args args = done.args();
  size_t at = 2;
  bool trims = false;
  for (; at < args.size(); ++at) {
    if (EqualsIgnoreCase(args[at], "nomkstream") || ReferencePolicyNamed(args[at])) continue;
    if (EqualsIgnoreCase(args[at], "limit")) {
      ++at;
    } else if (EqualsIgnoreCase(args[at], "maxlen") || EqualsIgnoreCase(args[at], "minid")) {
      trims = true;
      at += args[at + 1] == "=" || args[at + 1] == "~" ? 2 : 1;
    } else {
      break;
    }
  }
  const std::string id = StreamIdText(stream.last_id);
  const std::string length = std::to_string(stream.size());
  std::vector<std::string_view> command = {"xadd", done.key()};
  if (trims && done.cause.effects->empty()) command.insert(command.end(), {"MAXLEN", "=", length});
  command.push_back(id);
  command.insert(command.end(), args.begin() + static_cast<std::ptrdiff_t>(at) + 1, args.end());
  out.Add(command);
  AsNoted(done, out);
}

void Xtrim(const AppliedCommand& done, EffectWriter& out) {
  if (!done.cause.effects->empty()) return AsNoted(done, out);
  const std::string length = std::to_string(keyspace::StreamOf(*done.object()).size());
  out.Add({"xtrim", done.key(), "MAXLEN", "=", length});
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

void AppendCommand(std::span<const std::string_view> args, std::string* out) {
  protocol::ReplyWriter writer(out, /*resp_version=*/2);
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
  // A command without keys may have an effect though no key has changed.
  const bool has_keys = spec.keys.first != 0 || spec.find_keys != nullptr;
  if (changes.empty() && (has_keys || spec.effect == nullptr)) return;
  EffectWriter out(db.index(), list);
  const AppliedCommand done{.db = db, .cause = cause, .changes = changes};
  DeleteExpiredKeys(*command, done, out);
  if (spec.effect != nullptr) return spec.effect(done, out);
  command->Is(kInternal) ? effects::State(done, out) : effects::AsSent(done, out);
}

}  // namespace kiwi::commands
