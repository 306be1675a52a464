#include "ctl/import/key_state.h"

#include <algorithm>
#include <cstdlib>
#include <optional>
#include <tuple>
#include <utility>

#include "base/coding.h"
#include "commands/types/hll.h"
#include "ctl/import/held_expiry.h"
#include "rdb/format/codes.h"
#include "rdb/format/encoding.h"
#include "rdb/values/decoder.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kExpiresSoonMs = 5000;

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

bool HasExpiringFields(std::string_view payload) {
  rdb::TypeCode code{};
  GetFixed(&payload, &code);
  return code == rdb::TypeCode::kHashValkeyExpiry || code == rdb::TypeCode::kHashExpiry ||
         code == rdb::TypeCode::kHashListpackExpiry;
}

// A value in a canonical form that is equal on all servers. A missing key has no parts.
struct Contents {
  keyspace::Type type = keyspace::Type::kString;
  std::vector<std::string> parts;
  std::vector<int64_t> field_expiries_ms;
};

std::string IdText(keyspace::StreamId id) {
  return std::to_string(id.ms) + "-" + std::to_string(id.seq);
}

void AddStream(const keyspace::Stream& stream, std::vector<std::string>* parts) {
  parts->push_back(IdText(stream.last_id));
  stream.ForEach({}, [parts](const keyspace::StreamEntry& entry) {
    parts->push_back(IdText(entry.id) + " " + std::to_string(entry.field_count));
    entry.ForEach([parts](std::string_view field, std::string_view value) {
      parts->emplace_back(field);
      parts->emplace_back(value);
    });
  });
  stream.groups().ForEach([parts](const auto& group) {
    parts->push_back("group " + IdText(group->last_id) + " " + group->name);
    group->pending().ForEach([parts](const keyspace::PendingEntry& entry) {
      parts->push_back("pending " + IdText(entry.id) + " " + *entry.consumer);
    });
  });
}

void AddHash(rdb::DecodedValue* value, int64_t soon_ms, Contents* contents) {
  std::vector<std::tuple<std::string, std::string, int64_t>> fields;
  for (size_t i = 0; i < value->fields.size(); ++i) {
    const int64_t at_ms = ReleasedTime(FieldExpiry(*value, i));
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

// Servers may store the registers of a HyperLogLog in either encoding.
void NormalizeHll(std::string* text) {
  commands::HllRegisters registers = {};
  if (!commands::IsHll(*text) || !commands::MergeHll(*text, &registers)) return;
  text->assign(registers.begin(), registers.end());
}

// Omits keys and fields that expire by soon_ms. Returns nullopt if Kiwi cannot read the value.
std::optional<Contents> ContentsOf(const KeyState& key, int64_t soon_ms) {
  Contents contents;
  if (key.payload.empty() || (key.expires_at_ms != 0 && key.expires_at_ms <= soon_ms))
    return contents;
  rdb::DecodedValue value;
  if (!DecodePayload(key.payload, &value)) return std::nullopt;
  contents.type = value.type;
  contents.parts = std::move(value.elements);
  if (value.type == keyspace::Type::kString) NormalizeHll(&contents.parts.front());
  if (value.type == keyspace::Type::kSet) std::ranges::sort(contents.parts);
  if (value.type == keyspace::Type::kZset) AddScores(&value, &contents.parts);
  if (value.type == keyspace::Type::kHash) AddHash(&value, soon_ms, &contents);
  if (value.type == keyspace::Type::kStream) AddStream(value.stream, &contents.parts);
  return contents;
}

bool SameExpiry(int64_t a_ms, int64_t b_ms) {
  return a_ms == b_ms || (a_ms > 0 && b_ms > 0 && std::abs(a_ms - b_ms) <= kExpiryToleranceMs);
}

std::string DifferenceAfter(const KeyState& source, const KeyState& kiwi, int64_t soon_ms) {
  const std::optional<Contents> theirs = ContentsOf(source, soon_ms);
  const std::optional<Contents> ours = ContentsOf(kiwi, soon_ms);
  if (!theirs || !ours) return "Kiwi cannot read its value";
  if (theirs->parts.empty()) return ours->parts.empty() ? "" : "only Kiwi has it";
  if (ours->parts.empty()) return "Kiwi lacks it";
  if (theirs->type != ours->type || theirs->parts != ours->parts) return "the values differ";
  const bool same =
      SameExpiry(source.expires_at_ms, kiwi.expires_at_ms) &&
      std::ranges::equal(theirs->field_expiries_ms, ours->field_expiries_ms, SameExpiry);
  return same ? "" : "the expiry times differ";
}

}  // namespace

Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys, bool durations,
                                            int64_t now_ms) {
  std::vector<Command> commands;
  for (const std::string& key : keys) {
    commands.push_back({durations ? "PTTL" : "PEXPIRETIME", key});
    commands.push_back({"DUMP", key});
  }
  KIWI_ASSIGN_OR_RETURN(Replies replies, server->AskAll(db, commands));
  std::vector<KeyState> states;
  for (size_t i = 0; i < replies.size(); i += 2) {
    for (const size_t at : {i, i + 1}) {
      if (!replies[at].error) continue;
      return Status(StatusCode::kInvalidArgument,
                    commands[at][0] + " was refused: " + replies[at].text);
    }
    const int64_t time = replies[i].number();
    const int64_t base_ms =
        durations ? std::min(now_ms, INT64_MAX - std::max<int64_t>(time, 0)) : 0;
    states.push_back({std::move(replies[i + 1].text), time < 0 ? 0 : ReleasedTime(base_ms + time)});
  }
  return states;
}

std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms) {
  if (source.payload == kiwi.payload && source.expires_at_ms == kiwi.expires_at_ms) return {};
  std::string difference = DifferenceAfter(source, kiwi, now_ms + kExpiresSoonMs);
  // Two times that count as equal may lie on both sides of the limit.
  const int64_t later_ms = now_ms + kExpiresSoonMs + kExpiryToleranceMs;
  return difference.empty() || DifferenceAfter(source, kiwi, later_ms).empty() ? "" : difference;
}

void ConvertFieldExpiries(int64_t (*convert)(int64_t at_ms), std::string* payload) {
  rdb::DecodedValue hash;
  if (!HasExpiringFields(*payload) || !DecodePayload(*payload, &hash)) return;
  std::string body;
  PutFixed(&body, rdb::TypeCode::kHashValkeyExpiry);
  rdb::PutLength(&body, hash.fields.size());
  for (size_t i = 0; i < hash.fields.size(); ++i) {
    rdb::PutString(&body, hash.fields[i].first);
    rdb::PutString(&body, hash.fields[i].second);
    const int64_t at_ms = FieldExpiry(hash, i);
    PutFixed(&body, at_ms == 0 ? int64_t{-1} : convert(at_ms));
  }
  *payload = rdb::SealPayload(std::move(body));
}

}  // namespace kiwi::ctl
