#include "raft/core/codec.h"

#include <memory>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"
#include "raft/core/confchange.h"

namespace kiwi::raft {
namespace {

constexpr char kMessageVersion = 1;
constexpr char kEntryVersion = 1;
constexpr char kConfChangeVersion = 1;
constexpr char kMembershipVersion = 1;
constexpr char kMemberVersion = 1;

constexpr uint8_t kFlagSnapshot = 4;
constexpr uint8_t kFlagsKnown = 127;
constexpr std::pair<uint8_t, bool Message::*> kMessageFlags[] = {
    {1, &Message::reject},     {2, &Message::force},           {8, &Message::in_every_quorum},
    {16, &Message::vote_lost}, {32, &Message::wants_snapshot}, {64, &Message::loss_accepted}};

// These are the flags of a membership.
constexpr uint8_t kFlagAutoLeave = 1;
constexpr uint8_t kFlagLossAccepted = 2;

// term, index, type and length take a byte each at least.
constexpr size_t kEntryBytesMin = 4;
constexpr size_t kMemberBytesMin = 14;
constexpr uint64_t kPortMax = 65535;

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

// Records that are small or lie inside others end in four bytes of checksum.
void PutChecksum32(std::string* out, size_t begin) {
  PutFixed<uint32_t>(out, static_cast<uint32_t>(Checksum64(std::string_view(*out).substr(begin))));
}

// `rest` is what follows the record's body in `whole`; takes the checksum off it.
bool TakeChecksum32(std::string_view whole, std::string_view* rest) {
  const std::string_view body = whole.substr(0, whole.size() - rest->size());
  uint32_t stored = 0;
  return GetFixed(rest, &stored) && stored == static_cast<uint32_t>(Checksum64(body));
}

void PutNodes(std::string* out, const std::vector<NodeId>& nodes) {
  PutVarint(out, nodes.size());
  for (NodeId id : nodes) PutVarint(out, id);
}

bool GetNodes(std::string_view* in, std::vector<NodeId>* nodes) {
  uint64_t count = 0;
  if (!GetVarint(in, &count) || count > in->size()) return false;
  nodes->resize(count);
  for (NodeId& id : *nodes) {
    if (!GetVarint(in, &id)) return false;
  }
  return true;
}

bool GetByte(std::string_view* in, uint8_t* byte) { return GetFixed(in, byte); }

void PutEntryBody(const Entry& e, std::string* out) {
  PutVarint(out, e.term);
  PutVarint(out, e.index);
  out->push_back(static_cast<char>(e.type));
  PutLengthPrefixed(out, e.bytes());
}

bool GetEntryBody(std::string_view* in, Entry* e) {
  uint8_t type = 0;
  std::string_view data;
  if (!GetVarint(in, &e->term) || !GetVarint(in, &e->index) || !GetByte(in, &type) ||
      type > static_cast<uint8_t>(EntryType::kConfChange) || !GetLengthPrefixed(in, &data)) {
    return false;
  }
  e->type = static_cast<EntryType>(type);
  if (!data.empty()) e->data = std::make_shared<const std::string>(data);
  return true;
}

bool GetMembership(std::string_view* in, Membership* membership) {
  auto decoded = DecodeMembership(in);
  if (!decoded.ok()) return false;
  *membership = std::move(*decoded);
  return true;
}

void PutAddress(std::string* out, const std::string& host, int port) {
  PutLengthPrefixed(out, host);
  PutVarint(out, static_cast<uint64_t>(port));
}

bool GetAddress(std::string_view* in, std::string* host, int* port) {
  std::string_view text;
  uint64_t number = 0;
  if (!GetLengthPrefixed(in, &text) || !GetVarint(in, &number) || number > kPortMax) return false;
  *host = text;
  *port = static_cast<int>(number);
  return true;
}

// One number holds both client ports: the TLS port is in its upper 16 bits.
void PutClientAddress(std::string* out, const Member& member) {
  PutLengthPrefixed(out, member.client_host);
  PutVarint(out, static_cast<uint64_t>(member.client_tls_port) << 16 |
                     static_cast<uint64_t>(member.client_port));
}

bool GetClientAddress(std::string_view* in, Member* member) {
  std::string_view host;
  uint64_t ports = 0;
  if (!GetLengthPrefixed(in, &host) || !GetVarint(in, &ports) || ports >> 16 > kPortMax)
    return false;
  member->client_host = host;
  member->client_port = static_cast<int>(ports & kPortMax);
  member->client_tls_port = static_cast<int>(ports >> 16);
  return true;
}

void PutMember(std::string* out, const Member& member) {
  PutVarint(out, member.id);
  PutAddress(out, member.raft_host, member.raft_port);
  PutClientAddress(out, member);
  PutFixed<uint64_t>(out, member.incarnation);
  PutVarint(out, member.feature_level);
}

bool GetMember(std::string_view* in, Member* member) {
  return GetVarint(in, &member->id) && member->id != kNoNode &&
         GetAddress(in, &member->raft_host, &member->raft_port) && GetClientAddress(in, member) &&
         GetFixed(in, &member->incarnation) && GetVarint(in, &member->feature_level);
}

void PutMembers(std::string* out, const std::vector<Member>& members) {
  PutVarint(out, members.size());
  for (const Member& member : members) PutMember(out, member);
}

bool GetMembers(std::string_view* in, std::vector<Member>* members) {
  uint64_t count = 0;
  if (!GetVarint(in, &count) || count > in->size() / kMemberBytesMin) return false;
  members->resize(count);
  for (Member& member : *members) {
    if (!GetMember(in, &member)) return false;
  }
  return true;
}

}  // namespace

std::string EncodeConfChange(const ConfChange& change) {
  std::string out(1, kConfChangeVersion);
  out.push_back(static_cast<char>(change.transition));
  PutVarint(&out, change.steps.size());
  for (const ConfChangeStep& step : change.steps) {
    out.push_back(static_cast<char>(step.type));
    PutVarint(&out, step.node);
  }
  PutMembers(&out, change.members);
  PutChecksum32(&out, 0);
  return out;
}

Result<ConfChange> DecodeConfChange(std::string_view bytes) {
  constexpr const char* kWhat = "a membership change";
  KIWI_RETURN_IF_ERROR(CheckVersion(bytes, kConfChangeVersion, kWhat));
  std::string_view in = bytes.substr(1);
  ConfChange change;
  uint8_t transition = 0;
  uint64_t count = 0;
  if (!GetByte(&in, &transition) ||
      transition > static_cast<uint8_t>(ConfChangeTransition::kJointExplicit) ||
      !GetVarint(&in, &count) || count > in.size() / 2) {
    return Corrupt(kWhat);
  }
  change.transition = static_cast<ConfChangeTransition>(transition);
  change.steps.resize(count);
  for (ConfChangeStep& step : change.steps) {
    uint8_t type = 0;
    if (!GetByte(&in, &type) || type > static_cast<uint8_t>(ConfChangeType::kAcceptLoss) ||
        !GetVarint(&in, &step.node) || step.node == kNoNode) {
      return Corrupt(kWhat);
    }
    step.type = static_cast<ConfChangeType>(type);
  }
  if (!GetMembers(&in, &change.members) || !TakeChecksum32(bytes, &in) || !in.empty()) {
    return Corrupt(kWhat);
  }
  return change;
}

void EncodeMembership(const Membership& membership, std::string* out) {
  const size_t begin = out->size();
  out->push_back(kMembershipVersion);
  PutNodes(out, membership.voters);
  PutNodes(out, membership.learners);
  PutNodes(out, membership.voters_outgoing);
  PutNodes(out, membership.learners_next);
  const bool loss_accepted = membership.loss_accepted_term != 0;
  out->push_back(static_cast<char>((membership.auto_leave ? kFlagAutoLeave : 0) |
                                   (loss_accepted ? kFlagLossAccepted : 0)));
  if (loss_accepted) PutVarint(out, membership.loss_accepted_term);
  PutVarint(out, membership.index);
  PutVarint(out, membership.voters_term);
  PutFixed<uint64_t>(out, membership.cluster_id);
  PutVarint(out, membership.last_id);
  PutMembers(out, membership.members);
  PutChecksum32(out, begin);
}

Result<Membership> DecodeMembership(std::string_view* bytes) {
  constexpr const char* kWhat = "a membership";
  KIWI_RETURN_IF_ERROR(CheckVersion(*bytes, kMembershipVersion, kWhat));
  std::string_view in = bytes->substr(1);
  Membership membership;
  uint8_t flags = 0;
  if (!GetNodes(&in, &membership.voters) || !GetNodes(&in, &membership.learners) ||
      !GetNodes(&in, &membership.voters_outgoing) || !GetNodes(&in, &membership.learners_next) ||
      !GetByte(&in, &flags) || flags > (kFlagAutoLeave | kFlagLossAccepted) ||
      ((flags & kFlagLossAccepted) != 0 && !GetVarint(&in, &membership.loss_accepted_term)) ||
      !GetVarint(&in, &membership.index) || !GetVarint(&in, &membership.voters_term) ||
      !GetFixed(&in, &membership.cluster_id) || !GetVarint(&in, &membership.last_id) ||
      !GetMembers(&in, &membership.members) || !TakeChecksum32(*bytes, &in)) {
    return Corrupt(kWhat);
  }
  membership.auto_leave = (flags & kFlagAutoLeave) != 0;
  if (!CheckMembership(membership).ok()) return Corrupt(kWhat);
  *bytes = in;
  return membership;
}

std::string EncodeMember(const Member& member) {
  std::string out(1, kMemberVersion);
  PutMember(&out, member);
  PutChecksum32(&out, 0);
  return out;
}

Result<Member> DecodeMember(std::string_view bytes) {
  constexpr const char* kWhat = "a member";
  KIWI_RETURN_IF_ERROR(CheckVersion(bytes, kMemberVersion, kWhat));
  std::string_view in = bytes.substr(1);
  Member member;
  if (!GetMember(&in, &member) || !TakeChecksum32(bytes, &in) || !in.empty()) {
    return Corrupt(kWhat);
  }
  return member;
}

void EncodeEntry(const Entry& entry, std::string* out) {
  const size_t begin = out->size();
  out->push_back(kEntryVersion);
  PutEntryBody(entry, out);
  PutChecksum32(out, begin);
}

Result<Entry> DecodeEntry(std::string_view* bytes) {
  constexpr const char* kWhat = "a log entry";
  KIWI_RETURN_IF_ERROR(CheckVersion(*bytes, kEntryVersion, kWhat));
  std::string_view in = bytes->substr(1);
  Entry entry;
  if (!GetEntryBody(&in, &entry) || !TakeChecksum32(*bytes, &in)) return Corrupt(kWhat);
  *bytes = in;
  return entry;
}

void EncodeMessage(const Message& m, std::string* out) {
  const size_t begin = out->size();
  const bool has_snapshot = m.snapshot != SnapshotMeta{};
  out->push_back(kMessageVersion);
  out->push_back(static_cast<char>(m.type));
  uint8_t flags = has_snapshot ? kFlagSnapshot : 0;
  for (const auto& [bit, field] : kMessageFlags) {
    if (m.*field) flags |= bit;
  }
  out->push_back(static_cast<char>(flags));
  for (uint64_t v : {m.from, m.to, m.term, m.index, m.log_term, m.commit, m.reject_hint, m.context,
                     m.promise_ms}) {
    PutVarint(out, v);
  }
  if (has_snapshot) {
    PutVarint(out, m.snapshot.index);
    PutVarint(out, m.snapshot.term);
    EncodeMembership(m.snapshot.membership, out);
  }
  PutVarint(out, m.entries.size());
  for (const Entry& e : m.entries) PutEntryBody(e, out);
  PutFixed<uint64_t>(out, Checksum64(std::string_view(*out).substr(begin)));
}

Result<Message> DecodeMessage(std::string_view bytes) {
  constexpr const char* kWhat = "a Raft message";
  KIWI_RETURN_IF_ERROR(CheckVersion(bytes, kMessageVersion, kWhat));
  if (bytes.size() < sizeof(uint64_t)) return Corrupt(kWhat);
  std::string_view in = bytes.substr(0, bytes.size() - sizeof(uint64_t));
  std::string_view tail = bytes.substr(in.size());
  uint64_t stored = 0;
  if (!GetFixed(&tail, &stored) || stored != Checksum64(in)) return Corrupt(kWhat);
  in.remove_prefix(1);

  Message m;
  uint8_t type = 0;
  uint8_t flags = 0;
  if (!GetByte(&in, &type) || type < static_cast<uint8_t>(MessageType::kAppend) ||
      type > static_cast<uint8_t>(MessageType::kDiverged) || !GetByte(&in, &flags) ||
      (flags & ~kFlagsKnown) != 0) {
    return Corrupt(kWhat);
  }
  m.type = static_cast<MessageType>(type);
  for (const auto& [bit, field] : kMessageFlags) m.*field = (flags & bit) != 0;
  for (uint64_t* v : {&m.from, &m.to, &m.term, &m.index, &m.log_term, &m.commit, &m.reject_hint,
                      &m.context, &m.promise_ms}) {
    if (!GetVarint(&in, v)) return Corrupt(kWhat);
  }
  if ((flags & kFlagSnapshot) != 0 &&
      (!GetVarint(&in, &m.snapshot.index) || !GetVarint(&in, &m.snapshot.term) ||
       !GetMembership(&in, &m.snapshot.membership))) {
    return Corrupt(kWhat);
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
