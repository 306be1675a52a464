#include "ctl/import/key_state.h"

#include <algorithm>
#include <array>
#include <cstdlib>
#include <optional>
#include <tuple>
#include <utility>

#include "backup/redis_commands.h"
#include "base/coding.h"
#include "base/numbers.h"
#include "commands/keys/dump.h"
#include "commands/types/hll.h"
#include "ctl/import/documents.h"
#include "keyspace/keyspace.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/format/value_parser.h"
#include "keyspace/rdb/values/decoder.h"
#include "keyspace/rdb/values/encoder.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kExpiresSoonMs = 5000;

// The types that Kiwi can import, by the name that TYPE gives them.
struct KnownType {
  std::string_view name;
  const char* length;  // The command that returns a value's length in constant time.
  const char* read;    // The command that reads a whole value, followed by `read_args`.
  std::array<const char*, 3> read_args = {};
};
constexpr KnownType kKnownTypes[] = {
    {"string", "STRLEN", "GET"},
    {"bitmap", "STRLEN", "GET"},  // Kvrocks
    {"list", "LLEN", "LRANGE", {"0", "-1"}},
    {"set", "SCARD", "SMEMBERS"},
    {"zset", "ZCARD", "ZRANGE", {"0", "-1", "WITHSCORES"}},
    {"hash", "HLEN", "HGETALL"},
    {"stream", "XLEN", "XRANGE", {"-", "+"}},
    {"ReJSON-RL", "JSON.TYPE", "JSON.GET"},  // No length applies to every document.
};

const KnownType* FindKnownType(std::string_view name) {
  const KnownType* const found = std::ranges::find(kKnownTypes, name, &KnownType::name);
  return found == std::end(kKnownTypes) ? nullptr : found;
}

bool DecodePayload(std::string_view payload, rdb::DecodedValue* value) {
  const std::optional<std::string_view> body = rdb::OpenPayload(payload);
  return body && rdb::DecodeValue(*body, value);
}

// Returns 0 for a field that does not expire.
int64_t FieldExpiry(const rdb::DecodedValue& value, size_t index) {
  const bool expires =
      index < value.field_expiries.size() && value.field_expiries[index] != keyspace::kNoExpiry;
  return expires ? std::max<int64_t>(value.field_expiries[index], 1) : 0;
}

std::string EncodeHash(const rdb::DecodedValue& hash) {
  const bool expires = !hash.field_expiries.empty();
  std::string body;
  PutFixed(&body, expires ? rdb::TypeCode::kHashValkeyExpiry : rdb::TypeCode::kHash);
  rdb::PutLength(&body, hash.fields.size());
  for (size_t i = 0; i < hash.fields.size(); ++i) {
    rdb::PutString(&body, hash.fields[i].first);
    rdb::PutString(&body, hash.fields[i].second);
    const int64_t at_ms = FieldExpiry(hash, i);
    if (expires) PutFixed(&body, at_ms == 0 ? int64_t{-1} : at_ms);
  }
  return body;
}

// --- Comparing values ---

// The parts of a value that a comparison ignores.
struct Omissions {
  int64_t expiring_by_ms = 0;    // Keys and fields that expire by this Unix time.
  bool deleted_pending = false;  // Pending stream entries whose message is deleted.
  bool hll_encoding = false;     // All of a HyperLogLog but its registers.
};

// A value in a canonical form that is equal on all servers. A missing key has no parts.
struct Contents {
  keyspace::Type type = keyspace::Type::kString;
  std::vector<std::string> parts;
  std::vector<int64_t> field_expiries_ms;
};

std::string IdText(keyspace::StreamId id) {
  return std::to_string(id.ms) + "-" + std::to_string(id.seq);
}

void AddStream(const keyspace::Stream& stream, bool omit_deleted_pending,
               std::vector<std::string>* parts) {
  parts->push_back(IdText(stream.last_id));
  stream.ForEach({}, [parts](const keyspace::StreamEntry& entry) {
    parts->push_back(IdText(entry.id) + " " + std::to_string(entry.field_count));
    entry.ForEach([parts](std::string_view field, std::string_view value) {
      parts->emplace_back(field);
      parts->emplace_back(value);
    });
  });
  stream.groups().ForEach([&](const auto& group) {
    parts->push_back("group " + IdText(group->last_id) + " " + group->name);
    keyspace::StreamLookup messages(stream);
    group->pending().ForEach([&](const keyspace::PendingEntry& entry) {
      if (omit_deleted_pending && messages.Find(entry.id) == nullptr) return;
      const std::string owner = entry.released() ? "" : *group->OwnerOf(entry).name;
      parts->push_back("pending " + IdText(entry.id) + " " + owner);
    });
  });
}

void AddHash(rdb::DecodedValue* value, int64_t soon_ms, Contents* contents) {
  std::vector<std::tuple<std::string, std::string, int64_t>> fields;
  for (size_t i = 0; i < value->fields.size(); ++i) {
    const int64_t at_ms = FieldExpiry(*value, i);
    if (at_ms != 0 && at_ms <= soon_ms) continue;
    fields.emplace_back(std::move(value->fields[i].first), std::move(value->fields[i].second),
                        at_ms);
  }
  std::ranges::sort(fields);
  for (auto& [name, text, at_ms] : fields) {
    contents->parts.push_back(std::move(name));
    contents->parts.push_back(std::move(text));
    contents->field_expiries_ms.push_back(at_ms);
  }
}

void AddScores(rdb::DecodedValue* value, std::vector<std::string>* parts) {
  std::ranges::sort(value->scores);
  for (auto& [member, score] : value->scores) {
    PutFixed(&member, score == 0 ? 0.0 : score);  // Only some encodings keep a negative zero.
    parts->push_back(std::move(member));
  }
}

// Replaces a HyperLogLog by its raw registers, because servers may store the same one as sparse or
// dense.
void NormalizeHll(std::string* text) {
  commands::HllRegisters registers = {};
  if (!commands::IsHll(*text) || !commands::MergeHll(*text, &registers)) return;
  text->assign(registers.begin(), registers.end());
}

// Returns nullopt if Kiwi cannot read the value.
std::optional<Contents> ContentsOf(const KeyState& key, const Omissions& omit) {
  const int64_t soon_ms = omit.expiring_by_ms;
  Contents contents;
  if (key.payload.empty() || (key.expires_at_ms != 0 && key.expires_at_ms <= soon_ms))
    return contents;
  rdb::DecodedValue value;
  if (!DecodePayload(key.payload, &value)) return std::nullopt;
  contents.type = value.type;
  contents.parts = std::move(value.elements);
  if (value.type == keyspace::Type::kString && omit.hll_encoding)
    NormalizeHll(&contents.parts.front());
  if (value.type == keyspace::Type::kSet) std::ranges::sort(contents.parts);
  if (value.type == keyspace::Type::kZset) AddScores(&value, &contents.parts);
  if (value.type == keyspace::Type::kHash) AddHash(&value, soon_ms, &contents);
  if (value.type == keyspace::Type::kStream) {
    AddStream(value.stream, omit.deleted_pending, &contents.parts);
  }
  if (value.type == keyspace::Type::kJson) contents.parts = {CanonicalDocument(value.document)};
  return contents;
}

bool SameExpiry(int64_t a_ms, int64_t b_ms) {
  return a_ms == b_ms || (a_ms > 0 && b_ms > 0 && std::abs(a_ms - b_ms) <= kExpiryToleranceMs);
}

std::string DifferenceWithout(const KeyState& source, const KeyState& kiwi, const Omissions& omit) {
  const std::optional<Contents> theirs = ContentsOf(source, omit);
  const std::optional<Contents> ours = ContentsOf(kiwi, omit);
  if (!theirs || !ours) return "Kiwi cannot read its value";
  if (theirs->parts.empty()) return ours->parts.empty() ? "" : "only Kiwi has it";
  if (ours->parts.empty()) return "Kiwi lacks it";
  if (theirs->type != ours->type || theirs->parts != ours->parts) return "the values differ";
  const bool same =
      SameExpiry(source.expires_at_ms, kiwi.expires_at_ms) &&
      std::ranges::equal(theirs->field_expiries_ms, ours->field_expiries_ms, SameExpiry);
  return same ? "" : "the expiry times differ";
}

// --- Reading values without DUMP ---

Status ReadRefused(const Command& command, const client::Value& reply) {
  return {StatusCode::kInvalidArgument, command[0] + " was refused: " + reply.text};
}

// Returns true if DUMP was refused or its payload cannot be decoded, so that ordinary reads are
// worth trying. Other errors, such as MOVED, would hit those reads as well.
bool IsUnusableDump(const client::Value& reply) {
  if (reply.error) return IsError(reply, {"ERR", "NOPERM"});
  rdb::DecodedValue value;
  return !reply.text.empty() && !DecodePayload(reply.text, &value);
}

// Returns the command that reads a whole value of this TYPE, or an empty command if there is none.
Command WholeValueRead(const std::string& type, const std::string& key) {
  const KnownType* const known = FindKnownType(type);
  if (known == nullptr) return {};
  Command command = {known->read, key};
  for (const char* const arg : known->read_args) {
    if (arg != nullptr) command.emplace_back(arg);
  }
  return command;
}

// Returns 0-0 for a malformed id.
keyspace::StreamId IdOf(const client::Value& reply) {
  const std::string_view text = reply.text;
  const size_t dash = text.find('-');
  keyspace::StreamId id;
  const bool valid = dash != std::string_view::npos && ParseUint64(text.substr(0, dash), &id.ms) &&
                     ParseUint64(text.substr(dash + 1), &id.seq);
  return valid ? id : keyspace::StreamId();
}

std::string EncodeStrings(rdb::TypeCode code, const Replies& elements) {
  std::string body;
  PutFixed(&body, code);
  rdb::PutLength(&body, elements.size());
  for (const client::Value& element : elements) rdb::PutString(&body, element.text);
  return body;
}

Result<std::string> EncodeScores(const Replies& pairs) {
  std::string body;
  PutFixed(&body, rdb::TypeCode::kZset);
  rdb::PutLength(&body, pairs.size() / 2);
  for (size_t i = 0; i + 1 < pairs.size(); i += 2) {
    double score = 0;
    if (!ParseDouble(pairs[i + 1].text, &score)) {
      return Status(StatusCode::kInvalidArgument, "it has the score " + pairs[i + 1].text);
    }
    rdb::PutString(&body, pairs[i].text);
    PutFixed(&body, score);
  }
  return body;
}

struct KeyToRead {
  const std::string* key;
  KeyState* state;
};

// Builds DUMP payloads from ordinary reads. If encoding a value fails with kInvalidArgument, only
// that key is marked unreadable, and the others are still read.
class PlainReader {
 public:
  PlainReader(Queryable* server, uint64_t db, int64_t now_ms)
      : server_(server), db_(db), now_ms_(now_ms) {}

  // Reads the keys. For each key that exists, sets either KeyState::payload or
  // KeyState::unreadable.
  Status Read(std::vector<KeyToRead> keys) {
    // Retry, because a read may fail merely because a client replaced the key in the middle of it.
    constexpr int kAttempts = 5;
    for (int attempt = 0; attempt < kAttempts && !keys.empty(); ++attempt) {
      KIWI_RETURN_IF_ERROR(ReadOnce(keys));
      std::erase_if(keys, [](const KeyToRead& key) { return key.state->unreadable.empty(); });
    }
    return {};
  }

 private:
  Status ReadOnce(const std::vector<KeyToRead>& keys) {
    std::vector<Command> commands;
    commands.reserve(2 * keys.size());
    for (const KeyToRead& key : keys) commands.push_back({"TYPE", *key.key});
    KIWI_ASSIGN_OR_RETURN(const Replies types, server_->AskAll(db_, commands));
    std::vector<size_t> readable;
    commands.clear();
    for (size_t i = 0; i < keys.size(); ++i) {
      if (types[i].error) return ReadRefused({"TYPE"}, types[i]);
      Command read = WholeValueRead(types[i].text, *keys[i].key);
      const bool foreign = read.empty() && types[i].text != "none";
      keys[i].state->unreadable = foreign ? "Kiwi cannot import the type " + types[i].text : "";
      if (read.empty()) continue;
      readable.push_back(i);
      commands.push_back(std::move(read));
      commands.push_back({"TYPE", *keys[i].key});  // Tells an empty string from a deleted key.
    }
    if (readable.empty()) return {};
    KIWI_ASSIGN_OR_RETURN(Replies replies, server_->AskAll(db_, commands));
    for (size_t n = 0; n < readable.size(); ++n) {
      const auto [key, state] = keys[readable[n]];
      const std::string& type = types[readable[n]].text;
      if (replies[2 * n + 1].text == "none") continue;
      Result<std::string> body = replies[2 * n].error ? ReadRefused(commands[2 * n], replies[2 * n])
                                                      : Encode(type, *key, replies[2 * n]);
      if (body.status().code() == StatusCode::kInvalidArgument) {
        state->unreadable = body.status().message();
        continue;
      }
      KIWI_RETURN_IF_ERROR(body.status());
      if (!body->empty()) state->payload = rdb::SealPayload(std::move(*body));
    }
    return {};
  }

  // Returns an empty string for an empty collection, which means that the key was deleted.
  Result<std::string> Encode(const std::string& type, const std::string& key,
                             const client::Value& value) {
    if (type == "stream") return ReadStream(key, value.items);
    if (type == "ReJSON-RL") return rdb::EncodeDocument(value.text);
    if (!value.list) return rdb::EncodeString(value.text);
    if (value.items.empty()) return std::string();
    if (type == "hash") return ReadHash(key, value.items);
    if (type == "zset") return EncodeScores(value.items);
    return EncodeStrings(type == "set" ? rdb::TypeCode::kSet : rdb::TypeCode::kList, value.items);
  }

  Result<client::Value> Ask(const Command& command) {
    KIWI_ASSIGN_OR_RETURN(client::Value reply, server_->Ask(db_, command));
    if (reply.error) return ReadRefused(command, reply);
    return reply;
  }

  Result<std::string> ReadHash(const std::string& key, const Replies& pairs) {
    rdb::DecodedValue hash;
    for (size_t i = 0; i + 1 < pairs.size(); i += 2) {
      hash.fields.emplace_back(pairs[i].text, pairs[i + 1].text);
    }
    if (!has_field_expiry_) return EncodeHash(hash);
    Command command = {"HPEXPIRETIME", key, "FIELDS", std::to_string(hash.fields.size())};
    for (const auto& [field, text] : hash.fields) command.push_back(field);
    KIWI_ASSIGN_OR_RETURN(const client::Value times, server_->Ask(db_, command));
    has_field_expiry_ = !IsError(times, {"ERR"});
    if (times.error && has_field_expiry_) return ReadRefused(command, times);
    if (std::ranges::any_of(times.items, [](const auto& time) { return time.number() != -1; })) {
      // HPEXPIRETIME returns -2 for a field that was deleted after HGETALL. That is stored as a
      // time in the past, so the field counts as expired.
      for (const client::Value& time : times.items) {
        hash.field_expiries.push_back(time.number() == -1 ? keyspace::kNoExpiry : time.number());
      }
    }
    return EncodeHash(hash);
  }

  Result<std::string> ReadStream(const std::string& key, const Replies& entries) {
    keyspace::Stream stream;
    for (const client::Value& entry : entries) {
      if (entry.items.size() != 2 || IdOf(entry.items[0]) <= stream.last_id) {
        return Status(StatusCode::kInvalidArgument, "XRANGE returns a malformed entry");
      }
      std::vector<std::string_view> fields;
      for (const client::Value& field : entry.items[1].items) fields.emplace_back(field.text);
      stream.Add(IdOf(entry.items[0]), fields, {});
    }
    KIWI_ASSIGN_OR_RETURN(const client::Value info, Ask({"XINFO", "STREAM", key}));
    stream.last_id = std::max(stream.last_id, IdOf(info["last-generated-id"]));
    stream.max_deleted_id = IdOf(info["max-deleted-entry-id"]);
    stream.entries_added = std::max<uint64_t>(stream.size(), info["entries-added"].number());
    KIWI_ASSIGN_OR_RETURN(const client::Value groups, Ask({"XINFO", "GROUPS", key}));
    for (const client::Value& listed : groups.items) {
      keyspace::StreamGroup group(listed["name"].text);
      group.last_id = IdOf(listed["last-delivered-id"]);
      KIWI_RETURN_IF_ERROR(ReadConsumers(key, &group));
      stream.AddGroup(std::move(group));
    }
    return rdb::EncodeStream(stream, {});
  }

  Status ReadConsumers(const std::string& key, keyspace::StreamGroup* group) {
    KIWI_ASSIGN_OR_RETURN(const client::Value pending,
                          Ask({"XPENDING", key, group->name, "-", "+", std::to_string(INT32_MAX)}));
    for (const client::Value& row : pending.items) {  // id, consumer, idle time, deliveries
      if (row.items.size() != 4)
        return {StatusCode::kInvalidArgument, "XPENDING returns a malformed entry"};
      keyspace::StreamConsumer& owner = group->SeeConsumer(row.items[1].text, now_ms_);
      keyspace::PendingEntry& entry =
          group->Assign(IdOf(row.items[0]), owner, now_ms_ - row.items[2].number());
      entry.deliveries = static_cast<uint64_t>(row.items[3].number());
    }
    KIWI_ASSIGN_OR_RETURN(const client::Value consumers,
                          Ask({"XINFO", "CONSUMERS", key, group->name}));
    for (const client::Value& consumer : consumers.items) {
      group->SeeConsumer(consumer["name"].text, now_ms_ - consumer["idle"].number());
    }
    return {};
  }

  Queryable* const server_;
  const uint64_t db_;
  const int64_t now_ms_;
  bool has_field_expiry_ = true;  // False once the server has rejected HPEXPIRETIME.
};

}  // namespace

Result<std::set<uint64_t>> ListDatabases(Queryable* server) {
  KIWI_ASSIGN_OR_RETURN(const client::Value info, server->Ask(0, {"INFO", "keyspace"}));
  if (info.error) return ReadRefused({"INFO"}, info);
  std::set<uint64_t> databases = {0};
  for (const auto& [db, keys] : KeysByDatabase(info.text)) databases.insert(db);
  return databases;
}

Result<uint64_t> CountKeys(Queryable* cluster) {
  uint64_t sum = 0;
  KIWI_RETURN_IF_ERROR(cluster->ForEachPart([&sum](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const client::Value info, part->Ask(0, {"INFO", "keyspace"}));
    for (const auto& [db, keys] : KeysByDatabase(info.text)) sum += keys;
    return info.error ? ReadRefused({"INFO"}, info) : Status();
  }));
  return sum;
}

Status ScanAllKeys(Queryable* cluster, PageVisitor visit) {
  return cluster->ForEachPart([visit](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const std::set<uint64_t> databases, ListDatabases(part));
    for (const uint64_t db : databases) {
      KIWI_RETURN_IF_ERROR(part->Scan(db, [&](const Keys& keys) { return visit(db, keys); }));
    }
    return {};
  });
}

Result<Replies> AskForEachKey(Queryable* server, uint64_t db, const Command& command,
                              const Keys& keys) {
  std::vector<Command> questions(keys.size(), command);
  for (size_t i = 0; i < keys.size(); ++i) questions[i].push_back(keys[i]);
  return server->AskAll(db, questions);
}

Result<Keys> MissingKeys(Queryable* server, uint64_t db, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const Replies exists, AskForEachKey(server, db, {"EXISTS"}, keys));
  Keys missing;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (IsError(exists[i], {"MOVED"})) continue;
    if (exists[i].error) return ReadRefused({"EXISTS"}, exists[i]);
    if (exists[i].number() == 0) missing.push_back(keys[i]);
  }
  return missing;
}

Status ForEachPage(const std::set<DbKey>& keys, PageVisitor visit) {
  constexpr size_t kPageKeys = 500;
  for (auto at = keys.begin(); at != keys.end();) {
    const uint64_t db = at->first;
    Keys page;
    for (; at != keys.end() && at->first == db && page.size() < kPageKeys; ++at) {
      page.push_back(at->second);
    }
    KIWI_RETURN_IF_ERROR(visit(db, page));
  }
  return {};
}

bool IsKnownType(std::string_view type) { return FindKnownType(type) != nullptr; }

bool ChangesSilently(std::string_view payload) {
  rdb::TypeCode code{};
  const rdb::Layout* const layout = GetFixed(&payload, &code) ? rdb::FindLayout(code) : nullptr;
  return layout != nullptr && layout->kind == rdb::ValueKind::kStream;
}

Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys,
                                            const KeyReadOptions& options) {
  constexpr int64_t kNoSuchKey = -2;
  std::vector<Command> commands;
  for (const std::string& key : keys) {
    commands.push_back({options.durations ? "PTTL" : "PEXPIRETIME", key});
    if (options.dump) commands.push_back({"DUMP", key});
  }
  KIWI_ASSIGN_OR_RETURN(Replies replies, server->AskAll(db, commands));
  const int64_t now_ms = options.clock != nullptr ? options.clock->WallMs() : 0;
  std::vector<KeyState> states(keys.size());
  std::vector<KeyToRead> without_dump;
  for (size_t i = 0; i < keys.size(); ++i) {
    const size_t at = options.dump ? 2 * i : i;
    if (replies[at].error) return ReadRefused(commands[at], replies[at]);
    const int64_t time = replies[at].number();
    if (time == kNoSuchKey) continue;
    const int64_t base_ms =
        options.durations ? std::min(now_ms, INT64_MAX - std::max<int64_t>(time, 0)) : 0;
    states[i].expires_at_ms = time < 0 ? 0 : base_ms + time;
    if (options.dump) backup::ConvertDocumentPayload(&replies[at + 1].text);
    if (!options.dump || (options.plain_reads && IsUnusableDump(replies[at + 1]))) {
      without_dump.push_back({&keys[i], &states[i]});
    } else if (replies[at + 1].error) {
      return ReadRefused(commands[at + 1], replies[at + 1]);
    } else {
      states[i].payload = std::move(replies[at + 1].text);
    }
  }
  KIWI_RETURN_IF_ERROR(PlainReader(server, db, now_ms).Read(std::move(without_dump)));
  for (KeyState& state : states) {
    if (state.payload.empty()) state.expires_at_ms = 0;
  }
  return states;
}

Result<KeyState> ReadOutline(Queryable* server, uint64_t db, const std::string& key, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const client::Value type, server->Ask(db, {"TYPE", key}));
  if (type.error) return ReadRefused({"TYPE"}, type);
  if (type.text == "none") return KeyState();
  const KnownType* const known = FindKnownType(type.text);
  KIWI_ASSIGN_OR_RETURN(
      const Replies replies,
      server->AskAll(db, {{known != nullptr ? known->length : "EXISTS", key}, {"PTTL", key}}));
  const int64_t now_ms = clock->WallMs();
  const int64_t ttl_ms = std::min(replies[1].number(), INT64_MAX - now_ms);
  return KeyState{.payload = rdb::SealPayload(rdb::EncodeString(type.text + " " + replies[0].text)),
                  .expires_at_ms = ttl_ms < 0 ? 0 : now_ms + ttl_ms};
}

std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms,
                       DifferenceOptions options) {
  if (!source.unreadable.empty()) return source.unreadable;
  if (source.payload == kiwi.payload && source.expires_at_ms == kiwi.expires_at_ms) return {};
  Omissions omit{.expiring_by_ms = now_ms + kExpiresSoonMs,
                 .deleted_pending = options.old_source,
                 .hll_encoding = !options.exact_strings};
  std::string difference = DifferenceWithout(source, kiwi, omit);
  // Two expiry times within the tolerance may fall on opposite sides of expiring_by_ms, so that the
  // key or field is ignored on one server only. Compare again with a later cutoff before reporting
  // a difference.
  omit.expiring_by_ms += kExpiryToleranceMs;
  return difference.empty() || DifferenceWithout(source, kiwi, omit).empty() ? "" : difference;
}

std::vector<std::string> SplitIntoPieces(std::string body) {
  keyspace::Keyspace scratch(keyspace::KeyspaceOptions{});
  commands::HeldPieces split;
  {
    rdb::DecodedValue value;
    if (!rdb::DecodeValue(std::exchange(body, {}), &value)) return {};
    const keyspace::StripeLock lock(scratch, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kExclusive);
    keyspace::Db db(scratch, 0, {.now_ms = -1});  // No hash field has expired at this time.
    commands::RestoreValue(db, "", value, keyspace::kNoExpiry, {});
    split = commands::HoldForDumpInPieces(db, *db.FindNoTouch(""));
  }
  std::vector<std::string> pieces;
  split([&pieces](std::string piece, size_t /*memory_bytes*/) {
    pieces.push_back(rdb::SealPayload(std::move(piece)));
    return true;
  });
  return pieces;
}

}  // namespace kiwi::ctl
