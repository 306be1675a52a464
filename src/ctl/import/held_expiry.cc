#include "ctl/import/held_expiry.h"

#include <algorithm>
#include <utility>

#include "base/numbers.h"
#include "base/text.h"
#include "ctl/import/key_state.h"

namespace kiwi::ctl {
namespace {

// Held times lie in [kHeldMs, kHeldMs + kHoldableMs), where Lua's doubles are exact. The range
// contains no power of ten or two, which an application might use for "forever".
constexpr int64_t kHeldMs = 173'000'000'000'000;
constexpr int64_t kHoldableMs = 10'000'000'000'000;

enum class Shift : uint8_t { kHold, kRelease };

// The scripts below move expiry times between the range of real times and the range of held times.
// ARGV[1] is the start of the old range, ARGV[2] is the start of the new one, and ARGV[3] is the
// length of both.
constexpr char kShiftedLua[] =
    "local function shifted(at) "
    "  at = at - ARGV[1] "
    "  return at >= 0 and at < tonumber(ARGV[3]) and string.format('%.0f', at + ARGV[2]) "
    "end "
    "local count = 0 ";
// Shifts the expiry times of KEYS. Returns how many were shifted and, if ARGV[4] is 1, the keys
// that are hashes.
constexpr char kShiftKeysLua[] =
    "local hashes = {} "
    "for _, key in ipairs(KEYS) do "
    "  local at = shifted(redis.call('PEXPIRETIME', key)) "
    "  if at then count = count + redis.call('PEXPIREAT', key, at) end "
    "  if ARGV[4] == '1' and redis.call('TYPE', key).ok == 'hash' then hashes[#hashes + 1] = key "
    "end "
    "end "
    "return {count, hashes}";
// Shifts the expiry times of the hash fields in the HSCAN page at cursor ARGV[4]. Returns how many
// were shifted, and the next cursor.
constexpr char kShiftFieldsLua[] =
    "if redis.call('TYPE', KEYS[1]).ok ~= 'hash' then return {0, '0'} end "
    "local page = redis.call('HSCAN', KEYS[1], ARGV[4], 'COUNT', 500, 'NOVALUES') "
    "for i = 1, #page[2] do "
    "  local at = shifted(redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, page[2][i])[1]) "
    "  if at then "
    "    redis.call('HPEXPIREAT', KEYS[1], at, 'FIELDS', 1, page[2][i]) "
    "    count = count + 1 "
    "  end "
    "end "
    "return {count, page[1]}";
// Sets the key's expiry time to ARGV[4], but only if its current expiry time is a held one.
constexpr char kChangeHeldLua[] =
    "if not shifted(redis.call('PEXPIRETIME', KEYS[1])) then return 0 end "
    "return redis.call('PEXPIREAT', KEYS[1], ARGV[4])";

// The form in which a command gives an expiry time.
enum class Unit : uint8_t { kSeconds, kMs, kUnixSeconds, kUnixMs };

// Replaces the expiry argument *text with the held Unix time in milliseconds. An invalid argument
// is left unchanged, so that the server rejects it.
void Hold(int64_t now_ms, Unit unit, std::string* text) {
  int64_t time = 0;
  if (!ParseInt64(*text, &time)) return;
  const bool relative = unit == Unit::kSeconds || unit == Unit::kMs;
  const int64_t scale = unit == Unit::kSeconds || unit == Unit::kUnixSeconds ? 1000 : 1;
  int64_t at_ms = 0;
  if (__builtin_mul_overflow(time, scale, &at_ms) ||
      __builtin_add_overflow(at_ms, relative ? now_ms : 0, &at_ms)) {
    return;
  }
  *text = std::to_string(HeldTime(at_ms));
}

struct ExpiringCommand {
  const char* name;
  Unit unit;
};
constexpr ExpiringCommand kExpire[] = {
    {"expire", Unit::kSeconds},
    {"pexpire", Unit::kMs},
    {"expireat", Unit::kUnixSeconds},
    {"pexpireat", Unit::kUnixMs},
};
constexpr ExpiringCommand kExpireFields[] = {
    {"hexpire", Unit::kSeconds},
    {"hpexpire", Unit::kMs},
    {"hexpireat", Unit::kUnixSeconds},
    {"hpexpireat", Unit::kUnixMs},
};
constexpr ExpiringCommand kSetWithTime[] = {
    {"setex", Unit::kSeconds},
    {"psetex", Unit::kMs},
};
constexpr ExpiringCommand kSetOptions[] = {
    {"ex", Unit::kSeconds},
    {"px", Unit::kMs},
    {"exat", Unit::kUnixSeconds},
    {"pxat", Unit::kUnixMs},
};

template <size_t N>
const ExpiringCommand* Find(const ExpiringCommand (&rows)[N], const std::string& name) {
  const auto* const row =
      std::find_if(std::begin(rows), std::end(rows),
                   [&](const ExpiringCommand& r) { return EqualsLower(name, r.name); });
  return row == std::end(rows) ? nullptr : row;
}

// RESTORE key ttl payload [REPLACE] [ABSTTL] …
void HoldRestore(int64_t now_ms, Command* command) {
  HoldFieldExpiries(&(*command)[3]);
  const bool absolute =
      std::any_of(command->begin() + 4, command->end(),
                  [](const std::string& option) { return EqualsLower(option, "absttl"); });
  if ((*command)[2] == "0") return;
  Hold(now_ms, absolute ? Unit::kUnixMs : Unit::kMs, &(*command)[2]);
  if (!absolute) command->emplace_back("ABSTTL");
}

// Returns the index of the first option of a command that takes EX, PX, EXAT or PXAT; otherwise 0.
size_t FirstOption(const Command& args) {
  if (EqualsLower(args[0], "set")) return 3;
  if (EqualsLower(args[0], "hsetex") || EqualsLower(args[0], "hgetex")) return 2;
  uint64_t keys = 0;
  if (EqualsLower(args[0], "msetex") && ParseUint64(args[1], &keys) && keys < args.size()) {
    return 2 + 2 * keys;
  }
  return 0;
}

void HoldOptions(int64_t now_ms, size_t first, Command* command) {
  Command& args = *command;
  for (size_t i = first; i + 1 < args.size() && !EqualsLower(args[i], "fields"); ++i) {
    if (const auto* row = Find(kSetOptions, args[i]); row != nullptr) {
      args[i] = "PXAT";
      Hold(now_ms, row->unit, &args[++i]);
    }
  }
}

Command ShiftCall(Shift shift, const char* script, const std::vector<std::string>& keys,
                  std::string last) {
  Command call = {"EVAL", std::string(kShiftedLua) + script, std::to_string(keys.size())};
  call.insert(call.end(), keys.begin(), keys.end());
  const int64_t from_ms = shift == Shift::kHold ? 0 : kHeldMs;
  call.insert(call.end(), {std::to_string(from_ms), std::to_string(kHeldMs - from_ms),
                           std::to_string(kHoldableMs), std::move(last)});
  return call;
}

// Holds or releases expiry times in one database. Never changes a key's value.
class Shifter {
 public:
  Shifter(Shift shift, Queryable* kiwi, uint64_t db, bool fields)
      : shift_(shift), kiwi_(kiwi), db_(db), fields_(fields) {}

  Status ShiftKeys(const std::vector<std::string>& keys) {
    const std::string fields = fields_ ? "1" : "0";
    KIWI_ASSIGN_OR_RETURN(Replies replies,
                          kiwi_->AskAll(db_, {ShiftCall(shift_, kShiftKeysLua, keys, fields)}));
    if (IsError(replies[0], {"CROSSSLOT"})) {  // Kiwi runs with cluster-enabled.
      std::vector<Command> calls;
      calls.reserve(keys.size());
      for (const std::string& key : keys)
        calls.push_back(ShiftCall(shift_, kShiftKeysLua, {key}, fields));
      KIWI_ASSIGN_OR_RETURN(replies, kiwi_->AskAll(db_, calls));
    }
    std::vector<Command> calls;
    for (const client::Value& reply : replies) {
      KIWI_RETURN_IF_ERROR(Count(reply));
      for (const client::Value& hash : reply.items[1].items) {
        calls.push_back(ShiftCall(shift_, kShiftFieldsLua, {hash.text}, "0"));
      }
    }
    return ShiftFields(std::move(calls));
  }

  uint64_t count() const { return count_; }

 private:
  // Runs the script calls that shift hash field expiry times, and repeats each with the next HSCAN
  // cursor until its whole hash has been scanned.
  Status ShiftFields(std::vector<Command> calls) {
    while (!calls.empty()) {
      KIWI_ASSIGN_OR_RETURN(const Replies replies, kiwi_->AskAll(db_, calls));
      for (size_t i = 0; i < calls.size(); ++i) {
        KIWI_RETURN_IF_ERROR(Count(replies[i]));
        calls[i].back() = replies[i].items[1].text;
      }
      std::erase_if(calls, [](const Command& call) { return call.back() == "0"; });
    }
    return {};
  }

  Status Count(const client::Value& reply) {
    if (reply.items.size() != 2) {
      return {StatusCode::kInvalidArgument, "EVAL was refused: " + reply.text};
    }
    count_ += static_cast<uint64_t>(reply.items[0].number());
    return {};
  }

  const Shift shift_;
  Queryable* const kiwi_;
  const uint64_t db_;
  const bool fields_;
  uint64_t count_ = 0;
};

Status ReleasePart(Queryable* kiwi, Queryable* part, uint64_t* released) {
  KIWI_ASSIGN_OR_RETURN(const client::Value info, part->Ask(0, {"INFO", "keyspace"}));
  if (info.error) return {StatusCode::kInvalidArgument, "INFO was refused: " + info.text};
  for (const auto& [db, count] : KeysByDatabase(info.text)) {
    const std::string line = InfoField(info.text, "db" + std::to_string(db));
    const bool fields = line.find("keys_with_volatile_items=") != std::string::npos &&
                        line.find("keys_with_volatile_items=0") == std::string::npos;
    Shifter releaser(Shift::kRelease, kiwi, db, fields);
    KIWI_RETURN_IF_ERROR(
        part->Scan(db, [&releaser](const auto& keys) { return releaser.ShiftKeys(keys); }));
    *released += releaser.count();
  }
  return {};
}

}  // namespace

int64_t HeldTime(int64_t at_ms) {
  return at_ms >= 0 && at_ms < kHoldableMs ? at_ms + kHeldMs : at_ms;
}

int64_t ReleasedTime(int64_t at_ms) {
  return at_ms >= kHeldMs && at_ms < kHeldMs + kHoldableMs ? at_ms - kHeldMs : at_ms;
}

void HoldExpiry(int64_t now_ms, Command* command) {
  Command& args = *command;
  if (args.size() < 3) return;
  if (const auto* row = Find(kExpire, args[0]); row != nullptr) {
    Hold(now_ms, row->unit, &args[2]);
    // Drop GT and LT. The source has checked them, and they could compare a held time with a real
    // one.
    args = {"PEXPIREAT", std::move(args[1]), std::move(args[2])};
  } else if (row = Find(kExpireFields, args[0]); row != nullptr) {
    Hold(now_ms, row->unit, &args[2]);
    args[0] = "HPEXPIREAT";
  } else if (row = Find(kSetWithTime, args[0]); row != nullptr && args.size() == 4) {
    Hold(now_ms, row->unit, &args[2]);
    args = {"SET", std::move(args[1]), std::move(args[3]), "PXAT", std::move(args[2])};
  } else if (const size_t first = FirstOption(args); first != 0) {
    HoldOptions(now_ms, first, command);
  } else if (args.size() >= 4 && AsciiLower(args[0]).starts_with("restore")) {
    HoldRestore(now_ms, command);
  }
}

void HoldFieldExpiries(std::string* payload) { ConvertFieldExpiries(HeldTime, payload); }

Command ChangeHeldTime(const std::string& key, int64_t at_ms) {
  if (at_ms >= kHoldableMs) return {"PEXPIREAT", key, std::to_string(at_ms)};
  return ShiftCall(Shift::kRelease, kChangeHeldLua, {key}, std::to_string(HeldTime(at_ms)));
}

Status HoldExpiries(Queryable* kiwi, uint64_t db, const std::vector<std::string>& keys,
                    bool fields) {
  return Shifter(Shift::kHold, kiwi, db, fields).ShiftKeys(keys);
}

Result<uint64_t> ReleaseExpiries(Queryable* kiwi) {
  uint64_t released = 0;
  KIWI_RETURN_IF_ERROR(
      kiwi->ForEachPart([&](Queryable* part) { return ReleasePart(kiwi, part, &released); }));
  return released;
}

}  // namespace kiwi::ctl
