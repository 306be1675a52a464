// Messages between nodes, and the membership changes in the log.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

enum class MessageType : uint8_t {
  kAppend = 1,
  kAppendResponse,
  kVote,
  kVoteResponse,
  kPreVote,
  kPreVoteResponse,
  kHeartbeat,
  kHeartbeatResponse,
  kSnapshot,
  kTimeoutNow,
  kReadIndex,
  kReadIndexResponse,
  kTransferLeader,
  kRecovery,  // A recovering node asks where the leader's log ends (recovery.cc).
  kRecoveryResponse,
  kDiverged,  // The leader lacks the follower's last committed entry (divergence.cc).
  kCommit,    // The commit index has advanced, and no append carries it. Not acknowledged.
  kReceipt,   // The follower has the log up to `index`, but not durably yet.
};
inline constexpr MessageType kLastMessageType = MessageType::kReceipt;
// From this level on, followers report their apply lag, and the cost of the writes that they
// forward.
inline constexpr uint64_t kFlowFeatureLevel = 4;

struct Message {
  MessageType type = MessageType::kHeartbeat;
  NodeId from = kNoNode;
  NodeId to = kNoNode;
  Term term = 0;
  // The entry (index, log_term) depends on the type:
  // - kAppend: the entry before the first one;
  // - kVote: the candidate's last entry;
  // - kHeartbeat: the last entry that the follower has acknowledged;
  // - kAppendResponse with a log_term, kHeartbeatResponse, kReadIndex, kDiverged: the follower's
  //   last committed entry.
  LogIndex index = 0;
  Term log_term = 0;
  LogIndex commit = 0;  // in a kReadIndexResponse with a lease: the leader's last index
  std::vector<Entry> entries;
  // kSnapshot. A pointer, because every message is moved several times. See snapshot().
  std::shared_ptr<const SnapshotMeta> snapshot_meta;
  // kHeartbeatResponse: the follower has diverged. kReceipt: it has discarded an append.
  bool reject = false;
  LogIndex reject_hint = 0;  // with reject: the next index to probe
  // Depends on the type: a read token, a heartbeat round, the target of kTransferLeader, or a
  // recovery's nonce. In vote requests, kCommit, and rejected votes and appends: the term at
  // `commit`.
  uint64_t context = 0;
  // kHeartbeatResponse: how long, in real time, the follower promises not to help elect another
  // leader. kReadIndex, kReadIndexResponse: the read lease that is requested or granted, or 0.
  uint64_t promise_ms = 0;
  // kVoteResponse: the voter's replicated clock, or 0 if it has not heard a leader since its start.
  // Only the hosts set and read it.
  uint64_t clock_us = 0;
  // kAppend, kHeartbeat: the leader has compacted its log up to this index.
  LogIndex compacted = 0;
  // kVote: part of a leadership transfer, so the old leader's lease does not block the vote.
  // kAppendResponse: the follower requests a snapshot to replace its state (state_trust.cc).
  bool force = false;
  bool in_every_quorum = false;  // kVote, kPreVote: nothing can be committed without the candidate
  bool vote_lost = false;        // kRecovery: the node may have lost its term and vote
  bool wants_snapshot = false;   // kHeartbeatResponse: the node needs a snapshot before any entries
  // A client of the follower waits for the commit index. The follower's host sets it in a
  // kAppendResponse. The leader's host may delay a kCommit without it, and drop that at the next
  // kAppend.
  bool awaits_commit = false;
  // kAppendResponse, kHeartbeatResponse: how long the follower's oldest committed entry has waited
  // for its apply to begin. Only the hosts set and read it (raft/node/log_window.h).
  uint32_t apply_lag_ms = 0;

  // Returns an empty SnapshotMeta if the message has none.
  const SnapshotMeta& snapshot() const;
  void set_snapshot(SnapshotMeta meta) {
    snapshot_meta = std::make_shared<const SnapshotMeta>(std::move(meta));
  }
};

enum class ConfChangeType : uint8_t {
  kAddVoter = 0,
  kRemove = 1,
  kAddLearner = 2,
  kUpdate = 3,  // keeps the role; `members` has the node's new record
};

struct ConfChangeStep {
  ConfChangeType type = ConfChangeType::kAddVoter;
  NodeId node = kNoNode;

  bool Valid() const { return type <= ConfChangeType::kUpdate && node != kNoNode; }
  static auto Fields(auto& s) { return std::tie(s.type, s.node); }
  bool operator==(const ConfChangeStep&) const = default;
};

enum class ConfChangeTransition : uint8_t {
  kAuto = 0,           // simple if one voter changes, else joint with auto-leave
  kJointImplicit = 1,  // joint, left automatically
  kJointExplicit = 2,  // joint, left by an empty change
};

struct ConfChange {
  ConfChangeTransition transition = ConfChangeTransition::kAuto;
  std::vector<ConfChangeStep> steps;  // empty: leave the joint configuration
  // New records of the nodes named by the steps. A new disk id in a record means that the member
  // has a new log. Its step must then be kAddLearner, even for a voter, and the leader replicates
  // to it from scratch.
  std::vector<Member> members;

  bool Valid() const;
  static auto Fields(auto& c) { return std::tie(c.transition, c.steps, c.members); }
  bool operator==(const ConfChange&) const = default;
};

// Encode and decode the payload of a kConfChange entry (docs/formats.md). Decoding returns
// kSerialization for an unknown format version, and kCorruption for any other defect.
std::string EncodeConfChange(const ConfChange& change);
Result<ConfChange> DecodeConfChange(std::string_view bytes);

// Wire format of Raft messages (docs/formats.md). A message starts with a version and ends with a
// checksum. The decoder validates every length and count.

// Appends one message to *out.
void EncodeMessage(const Message& message, std::string* out);
// Works like EncodeMessage, but as if the message had no entries.
void EncodeMessageHead(const Message& message, std::string* out);
// Appends everything of an entry that precedes its payload.
void EncodeEntryHead(const Entry& entry, std::string* out);
// Decodes exactly one message, and copies its payloads. Returns kSerialization for an unknown
// format version, and kCorruption for any other defect.
Result<Message> DecodeMessage(std::string_view bytes);

}  // namespace kiwi::raft
