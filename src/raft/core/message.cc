#include "raft/core/message.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "base/hash.h"
#include "raft/core/confchange.h"

namespace kiwi::raft {
namespace {

constexpr char kMessageVersion = 1;
constexpr char kConfChangeVersion = 1;

constexpr uint8_t kFlagSnapshot = 4;
constexpr uint8_t kFlagApplyLag = 128;
constexpr std::pair<uint8_t, bool Message::*> kMessageFlags[] = {
    {1, &Message::reject},     {2, &Message::force},           {8, &Message::in_every_quorum},
    {16, &Message::vote_lost}, {32, &Message::wants_snapshot}, {64, &Message::awaits_commit}};

// Minimum size of an encoded entry: its term, index, type and length take at least one byte each.
constexpr size_t kEntryBytesMin = 4;

Status Corrupt(const char* what) {
  return {StatusCode::kCorruption, std::string(what) + " does not decode"};
}

Status CheckVersion(std::string_view bytes, char version, const char* what) {
  if (bytes.empty()) return Corrupt(what);
  if (bytes[0] == version) return Status::Ok();
  return {StatusCode::kSerialization, std::string(what) + " has format version " +
                                          std::to_string(static_cast<unsigned char>(bytes[0])) +
                                          "; this program knows version " +
                                          std::to_string(version)};
}

void PutChecksum(std::string* out, size_t begin) {
  PutFixed<uint64_t>(out, Checksum64(std::string_view(*out).substr(begin)));
}

// Returns the bytes between the version and the checksum.
Result<std::string_view> BodyOf(std::string_view bytes, char version, const char* what) {
  KIWI_RETURN_IF_ERROR(CheckVersion(bytes, version, what));
  if (bytes.size() <= sizeof(uint64_t)) return Corrupt(what);
  const std::string_view covered = bytes.substr(0, bytes.size() - sizeof(uint64_t));
  bytes.remove_prefix(covered.size());
  uint64_t stored = 0;
  if (!GetFixed(&bytes, &stored) || stored != Checksum64(covered)) return Corrupt(what);
  return covered.substr(1);
}

bool GetEntryBody(std::string_view* in, Entry* e) {
  uint8_t type = 0;
  std::string_view data;
  if (!GetVarint(in, &e->term) || !GetVarint(in, &e->index) || !GetFixed(in, &type) ||
      type > static_cast<uint8_t>(EntryType::kConfChange) || !GetLengthPrefixed(in, &data)) {
    return false;
  }
  e->type = static_cast<EntryType>(type);
  if (!data.empty()) e->data = std::make_shared<const std::string>(data);
  return true;
}

bool NamesCompacted(MessageType type) {
  return type == MessageType::kAppend || type == MessageType::kHeartbeat;
}

void PutMessage(const Message& m, std::span<const Entry> entries, std::string* out) {
  const size_t begin = out->size();
  const bool has_snapshot = m.snapshot_meta != nullptr;
  out->push_back(kMessageVersion);
  out->push_back(static_cast<char>(m.type));
  uint8_t flags = has_snapshot ? kFlagSnapshot : 0;
  if (m.apply_lag_ms != 0) flags |= kFlagApplyLag;
  for (const auto& [bit, field] : kMessageFlags) {
    if (m.*field) flags |= bit;
  }
  out->push_back(static_cast<char>(flags));
  for (uint64_t v : {m.from, m.to, m.term, m.index, m.log_term, m.commit, m.reject_hint, m.context,
                     m.promise_ms}) {
    PutVarint(out, v);
  }
  if (m.type == MessageType::kVoteResponse) PutVarint(out, m.clock_us);
  if (NamesCompacted(m.type)) PutVarint(out, m.compacted);
  if (m.apply_lag_ms != 0) PutFixed(out, m.apply_lag_ms);
  if (has_snapshot) Put(out, m.snapshot());
  PutVarint(out, entries.size());
  for (const Entry& e : entries) {
    EncodeEntryHead(e, out);
    out->append(e.bytes());
  }
  PutChecksum(out, begin);
}

}  // namespace

const SnapshotMeta& Message::snapshot() const {
  static const SnapshotMeta kNone;
  return snapshot_meta != nullptr ? *snapshot_meta : kNone;
}

bool Member::Valid() const {
  const auto is_port = [](int port) { return port >= 0 && port <= UINT16_MAX; };
  return is_port(raft_port) && is_port(client_port) && is_port(client_tls_port);
}

bool Membership::Valid() const { return CheckMembership(*this).ok(); }

bool ConfChange::Valid() const {
  return transition <= ConfChangeTransition::kJointExplicit &&
         std::ranges::count(members, kNoNode, &Member::id) == 0;
}

std::string EncodeConfChange(const ConfChange& change) {
  std::string out = kConfChangeVersion + Encode(change);
  PutChecksum(&out, 0);
  return out;
}

Result<ConfChange> DecodeConfChange(std::string_view bytes) {
  constexpr const char* kWhat = "a membership change";
  KIWI_ASSIGN_OR_RETURN(const std::string_view body, BodyOf(bytes, kConfChangeVersion, kWhat));
  std::optional<ConfChange> change = Decode<ConfChange>(body);
  if (!change) return Corrupt(kWhat);
  return *std::move(change);
}

void EncodeEntryHead(const Entry& e, std::string* out) {
  PutVarint(out, e.term);
  PutVarint(out, e.index);
  out->push_back(static_cast<char>(e.type));
  PutVarint(out, e.bytes().size());
}

void EncodeMessage(const Message& m, std::string* out) { PutMessage(m, m.entries, out); }

void EncodeMessageHead(const Message& m, std::string* out) { PutMessage(m, {}, out); }

Result<Message> DecodeMessage(std::string_view bytes) {
  constexpr const char* kWhat = "a Raft message";
  constexpr uint64_t kClockUsMax = uint64_t{1} << 60;
  KIWI_ASSIGN_OR_RETURN(std::string_view in, BodyOf(bytes, kMessageVersion, kWhat));
  Message m;
  uint8_t type = 0;
  uint8_t flags = 0;
  if (!GetFixed(&in, &type) || type < static_cast<uint8_t>(MessageType::kAppend) ||
      type > static_cast<uint8_t>(kLastMessageType) || !GetFixed(&in, &flags)) {
    return Corrupt(kWhat);
  }
  m.type = static_cast<MessageType>(type);
  for (const auto& [bit, field] : kMessageFlags) m.*field = (flags & bit) != 0;
  for (uint64_t* v : {&m.from, &m.to, &m.term, &m.index, &m.log_term, &m.commit, &m.reject_hint,
                      &m.context, &m.promise_ms}) {
    if (!GetVarint(&in, v)) return Corrupt(kWhat);
  }
  if (m.type == MessageType::kVoteResponse &&
      (!GetVarint(&in, &m.clock_us) || m.clock_us > kClockUsMax))
    return Corrupt(kWhat);
  if (NamesCompacted(m.type) && !GetVarint(&in, &m.compacted)) return Corrupt(kWhat);
  if ((flags & kFlagApplyLag) != 0 && (!GetFixed(&in, &m.apply_lag_ms) || m.apply_lag_ms == 0))
    return Corrupt(kWhat);
  if ((flags & kFlagSnapshot) != 0) {
    SnapshotMeta meta;
    if (!Get(&in, &meta)) return Corrupt(kWhat);
    m.set_snapshot(std::move(meta));
  }
  uint64_t count = 0;
  if (!GetVarint(&in, &count) || count > in.size() / kEntryBytesMin) return Corrupt(kWhat);
  m.entries.resize(count);
  for (Entry& e : m.entries) {
    if (!GetEntryBody(&in, &e)) return Corrupt(kWhat);
  }
  if (!in.empty()) return Corrupt(kWhat);
  return m;
}

}  // namespace kiwi::raft
