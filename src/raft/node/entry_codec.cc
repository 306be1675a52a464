#include "raft/node/entry_codec.h"

#include <algorithm>

#include "base/check.h"
#include "base/coding.h"
#include "base/numbers.h"
#include "base/thresholds.h"

namespace kiwi::raft {
namespace {

constexpr uint8_t kExisted = 1;
constexpr uint8_t kHasOwnIndex = 2;

bool ReadGuard(std::string_view* in, Guard* guard) {
  return GetFixed(in, &guard->length) && GetFixed(in, &guard->digest) &&
         GetLengthPrefixed(in, &guard->user) && guard->length <= in->size();
}

bool ReadTraces(std::string_view* in, std::vector<EntryTrace>* traces) {
  uint64_t count = 0;
  if (!GetVarint(in, &count) || count > in->size()) return false;
  traces->resize(count);
  return std::all_of(traces->begin(), traces->end(), [in](EntryTrace& trace) {
    return GetVarint(in, &trace.node) && GetLengthPrefixed(in, &trace.id);
  });
}

}  // namespace

std::optional<RecordPosition> RecordPosition::Parse(std::string_view text) {
  const size_t colon = text.find(':');
  RecordPosition position;
  if (colon == std::string_view::npos || !ParseUint64(text.substr(0, colon), &position.index) ||
      !ParseUint64(text.substr(colon + 1), &position.record)) {
    return std::nullopt;
  }
  return position;
}

std::string RecordPosition::ToString() const {
  return std::to_string(index) + ":" + std::to_string(record);
}

Payload MakePoisonSkip(RecordPosition position, bool drops_later) {
  const std::string text = position.ToString();
  std::vector<std::string_view> args = {"_skip-poison", text};
  if (drops_later) args.insert(args.begin() + 1, "from");
  auto data = std::make_shared<std::string>();
  AppendEnvelope({.time = {}}, data.get());
  AppendCommand(/*db=*/0, args, data.get());
  return data;
}

// This runs for every entry, so it decodes only those without a time. Each release has logged the
// skip at its own lowest feature level, and versions 0.9 and 0.10 called it _void.
std::optional<PoisonSkip> ReadPoisonSkip(const Entry& entry) {
  constexpr size_t kTimeOffset = 2;
  constexpr std::string_view kNoTime("\0\0\0\0\0\0\0\0", sizeof(int64_t));
  std::string_view in = entry.bytes();
  if (entry.type != EntryType::kNormal || in.size() < kTimeOffset ||
      !in.substr(kTimeOffset).starts_with(kNoTime)) {
    return std::nullopt;
  }
  Envelope envelope;
  RecordReader reader;
  if (!ReadEnvelope(&in, &envelope).ok() || !reader.Next(&in) ||
      reader.kind() != RecordKind::kCommand) {
    return std::nullopt;
  }
  const std::vector<std::string_view>& args = reader.command().args;
  if (args[0] != "_skip-poison" && args[0] != "_void") return std::nullopt;
  const std::optional<RecordPosition> position = RecordPosition::Parse(args.back());
  if (!position) return std::nullopt;
  return PoisonSkip{.position = *position, .drop_end = args.size() > 2 ? entry.index : 0};
}

void AppendEnvelope(const Envelope& envelope, std::string* out) {
  const bool traced = !envelope.traces.empty();
  const bool has_stripes = envelope.stripes != kEveryStripe;
  out->push_back(static_cast<char>((traced ? kTracedEnvelope : kPlainEnvelope) |
                                   (envelope.fast ? kFastBit : 0) |
                                   (has_stripes ? kStripesBit : 0)));
  PutVarint(out, envelope.feature_level);
  PutFixed(out, envelope.time.now_ms);
  PutVarint(out, ZigZag(envelope.time.unix_offset_ms));
  PutFixed(out, envelope.seed);
  if (has_stripes) PutVarint(out, envelope.stripes);
  if (!traced) return;
  PutVarint(out, envelope.traces.size());
  for (const EntryTrace& trace : envelope.traces) {
    PutVarint(out, trace.node);
    PutLengthPrefixed(out, trace.id);
  }
}

Status ReadEnvelope(std::string_view* in, Envelope* envelope) {
  if (in->empty()) return {StatusCode::kSerialization, "log entry without an envelope"};
  const auto head = static_cast<uint8_t>(in->front());
  const int version = head & kVersionBits;
  if (version != kPlainEnvelope && version != kTracedEnvelope) {
    return {StatusCode::kSerialization, "log entry of format " + std::to_string(head) +
                                            "; this build reads formats up to " +
                                            std::to_string(kTracedEnvelope)};
  }
  in->remove_prefix(1);
  envelope->fast = (head & kFastBit) != 0;
  envelope->stripes = kEveryStripe;
  uint64_t unix_offset = 0;
  if (!GetVarint(in, &envelope->feature_level) || !GetFixed(in, &envelope->time.now_ms) ||
      !GetVarint(in, &unix_offset) || !GetFixed(in, &envelope->seed) ||
      ((head & kStripesBit) != 0 && !GetVarint(in, &envelope->stripes)) ||
      (version == kTracedEnvelope && !ReadTraces(in, &envelope->traces))) {
    return {StatusCode::kSerialization, "log entry with a truncated envelope"};
  }
  envelope->time.unix_offset_ms = UnZigZag(unix_offset);
  return {};
}

Envelope EnvelopeOf(const Entry& entry) {
  std::string_view in = entry.bytes();
  Envelope envelope;
  if (entry.type != EntryType::kNormal || in.empty() || !ReadEnvelope(&in, &envelope).ok())
    return {};
  return envelope;
}

void AppendCommandBody(uint64_t db, ArgSpan args, std::string* out) {
  PutVarint(out, db);
  PutVarint(out, args.size());
  for (const std::string_view arg : args) PutLengthPrefixed(out, arg);
}

bool ReadCommandBody(std::string_view* in, CommandRecord* command) {
  uint64_t count = 0;
  if (!GetVarint(in, &command->db) || !GetVarint(in, &count)) return false;
  if (count == 0 || count > in->size()) return false;  // Each argument takes a byte or more.
  command->args.resize(count);
  for (std::string_view& arg : command->args) {
    // GetLengthPrefixed would copy *in just after it was stored, which stalls the processor.
    uint64_t size = 0;
    if (!GetVarint(in, &size) || size > in->size()) return false;
    arg = {in->data(), size};
    in->remove_prefix(size);
  }
  return true;
}

void AppendCommand(uint64_t db, ArgSpan args, std::string* out) {
  out->push_back(static_cast<char>(RecordKind::kCommand));
  AppendCommandBody(db, args, out);
}

void AppendCommand(uint64_t db, ArgSpan args, std::string* out, Splices* splices, Waiter waiter) {
  const auto kind = static_cast<uint8_t>(RecordKind::kCommand);
  out->push_back(static_cast<char>(waiter.id != 0 ? kind | kWaiterBit : kind));
  if (waiter.id != 0) {
    PutVarint(out, waiter.id);
    PutVarint(out, waiter.timeout_ms);
  }
  PutVarint(out, db);
  PutVarint(out, args.size());
  for (const std::string_view arg : args) {
    PutVarint(out, arg.size());
    if (arg.size() < kSplicedArgumentBytesMin) {
      out->append(arg);
    } else {
      splices->Add(out->size(), {.bytes = arg});
    }
  }
}

void AppendOrigin(const Origin& origin, std::string* out) {
  out->push_back(static_cast<char>(RecordKind::kOrigin));
  PutVarint(out, origin.node);
  PutFixed(out, origin.run_id);
  PutVarint(out, origin.sequence);
  PutVarint(out, origin.length);
}

void AppendGuard(const Guard& guard, std::string* out) {
  out->push_back(static_cast<char>(RecordKind::kGuard));
  PutFixed(out, guard.length);
  PutFixed(out, guard.digest);
  PutLengthPrefixed(out, guard.user);
}

void SealGuard(std::string* records, size_t spliced_bytes) {
  std::string_view rest = std::string_view(*records).substr(1);
  Guard guard;
  KIWI_CHECK(ReadGuard(&rest, &guard), "the records do not begin with a guard");
  std::string length;
  PutFixed(&length, static_cast<uint32_t>(rest.size() + spliced_bytes));
  length.copy(records->data() + 1, length.size());
}

void AppendTransactionHeader(const Watches& watches, size_t command_count, std::string* out) {
  out->push_back(static_cast<char>(RecordKind::kTransaction));
  PutVarint(out, watches.keys.size());
  if (!watches.keys.empty()) PutVarint(out, watches.since);
  for (const WatchedKey& watch : watches.keys) {
    PutVarint(out, watch.db);
    out->push_back(
        static_cast<char>((watch.existed ? kExisted : 0) | (watch.since != 0 ? kHasOwnIndex : 0)));
    if (watch.since != 0) PutVarint(out, watch.since);
    PutLengthPrefixed(out, watch.key);
  }
  PutVarint(out, command_count);
}

bool RecordReader::Damaged(const char* what) {
  status_ = {StatusCode::kSerialization, std::string("log entry with a damaged ") + what};
  return false;
}

bool RecordReader::ReadTransaction(std::string_view* in) {
  uint64_t count = 0;
  if (!GetVarint(in, &count) || count > in->size()) return Damaged("transaction header");
  Watches& watches = transaction_.watches;
  watches.keys.resize(count);
  if (count != 0 && !GetVarint(in, &watches.since)) return Damaged("transaction header");
  for (WatchedKey& watch : watches.keys) {
    uint8_t flags = 0;
    watch.since = 0;
    if (!GetVarint(in, &watch.db) || !GetFixed(in, &flags) ||
        ((flags & kHasOwnIndex) != 0 && !GetVarint(in, &watch.since)) ||
        !GetLengthPrefixed(in, &watch.key)) {
      return Damaged("watched key");
    }
    watch.existed = (flags & kExisted) != 0;
  }
  if (!GetVarint(in, &count) || count > in->size()) return Damaged("transaction header");
  if (transaction_.commands.size() < count) transaction_.commands.resize(count);
  transaction_.command_count = count;
  for (size_t i = 0; i < count; ++i) {
    if (!ReadCommandBody(in, &transaction_.commands[i])) return Damaged("transaction command");
  }
  return true;
}

bool RecordReader::Next(std::string_view* in) {
  if (in->empty() || !status_.ok()) return false;
  const auto kind = static_cast<uint8_t>(in->front());
  in->remove_prefix(1);
  Waiter& waiter = command_.waiter = {};
  if ((kind & kWaiterBit) != 0 &&
      (!GetVarint(in, &waiter.id) || !GetVarint(in, &waiter.timeout_ms)))
    return Damaged("waiter");
  kind_ = static_cast<RecordKind>(kind & ~kWaiterBit);
  switch (kind_) {
    case RecordKind::kCommand:
      return ReadCommandBody(in, &command_) || Damaged("command");
    case RecordKind::kTransaction:
      return ReadTransaction(in);
    case RecordKind::kOrigin:
      return (GetVarint(in, &origin_.node) && GetFixed(in, &origin_.run_id) &&
              GetVarint(in, &origin_.sequence) && GetVarint(in, &origin_.length) &&
              origin_.length <= in->size()) ||
             Damaged("origin");
    case RecordKind::kGuard:
      return ReadGuard(in, &guard_) || Damaged("guard");
  }
  return Damaged("record kind");
}

}  // namespace kiwi::raft
