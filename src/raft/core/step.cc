// Dispatches incoming messages. Each is validated first, so that no peer can crash the core.
#include <algorithm>
#include <string>

#include "raft/core/confchange.h"
#include "raft/core/core.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kCounterMax = uint64_t{1} << 62;

Status Malformed(const char* why) {
  return {StatusCode::kInvalidArgument, std::string("malformed Raft message: ") + why};
}

bool FromLeader(MessageType type) {
  return type == MessageType::kAppend || type == MessageType::kHeartbeat ||
         type == MessageType::kSnapshot;
}

bool IsVoteRequest(MessageType type) {
  return type == MessageType::kVote || type == MessageType::kPreVote;
}

}  // namespace

Status Core::Check(const Message& m) const {
  if (m.from == kNoNode || m.from == id() || m.to != id())
    return Malformed("wrong sender or target");
  if (m.term == 0) return Malformed("no term");
  // No real cluster reaches kCounterMax, and arithmetic on larger terms or indexes could overflow.
  if (m.term > kCounterMax || m.index > kCounterMax || m.snapshot().index > kCounterMax) {
    return Malformed("an impossible term or index");
  }
  if (m.type == MessageType::kAppend) {
    Term term = m.log_term;
    LogIndex index = m.index;
    if (term > m.term) return Malformed("a previous entry of a later term");
    for (const Entry& e : m.entries) {
      if (e.index != ++index || e.term < term || e.term > m.term || e.term == 0) {
        return Malformed("entries out of order");
      }
      term = e.term;
    }
  }
  if (m.type == MessageType::kSnapshot) {
    if (m.snapshot().index == 0 || m.snapshot().term == 0 || m.snapshot().term > m.term) {
      return Malformed("a snapshot of nothing");
    }
    if (m.snapshot().membership.voters.empty() || !CheckMembership(m.snapshot().membership).ok()) {
      return Malformed("a snapshot with an impossible membership");
    }
  }
  return Status::Ok();
}

Status Core::Step(Message m) {
  KIWI_RETURN_IF_ERROR(Check(m));
  if (retired_ || !StepTerm(m)) return Status::Ok();
  if (IsVoteRequest(m.type)) {
    HandleVote(m);
    return Status::Ok();
  }
  if (FromLeader(m.type)) {
    if (leader_ != kNoNode && leader_ != m.from) {
      return {StatusCode::kCorruption, "nodes " + std::to_string(leader_) + " and " +
                                           std::to_string(m.from) + " both lead in term " +
                                           std::to_string(term_)};
    }
    if (role_ != Role::kFollower || leader_ != m.from) BecomeFollower(m.term, m.from);
    RestartElectionTimer();
  }
  if (role_ == Role::kLeader) {
    StepLeader(m);
  } else {
    StepFollower(m);
  }
  return Status::Ok();
}

bool Core::StepTerm(const Message& m) {
  if (m.term < term_) {
    HandleStaleTerm(m);
    return false;
  }
  const bool forced = m.force && m.type == MessageType::kVote;
  if (IsVoteRequest(m.type) && !forced && LeaderMayHoldLease()) return false;
  if (m.term == term_) return true;
  // A pre-vote carries the term in which the candidate would campaign, not a current term, so do
  // not adopt it.
  if (m.type == MessageType::kPreVote) return true;
  if (m.type == MessageType::kPreVoteResponse && !m.reject) return true;
  // A vote request resets the election timer only if the vote is granted (dissertation 3.4).
  // Otherwise a node with a fast clock and a short log could keep an electable node from ever
  // campaigning.
  const bool keeps_timer = IsVoteRequest(m.type) && role_ != Role::kLeader;
  const int elapsed = election_elapsed_;
  const int timeout = election_timeout_;
  BecomeFollower(m.term, FromLeader(m.type) ? m.from : kNoNode);
  if (keeps_timer) {
    election_elapsed_ = elapsed;
    election_timeout_ = timeout;
  }
  return true;
}

// Tells a stale leader or candidate the current term. This node may be unable to campaign (it is a
// learner, or its pre-vote fails), so the sender might otherwise never learn that term.
void Core::HandleStaleTerm(const Message& m) {
  Message response;
  response.to = m.from;
  response.reject = true;
  if (FromLeader(m.type)) {
    response.type = MessageType::kAppendResponse;
    response.index = m.index;
  } else if (IsVoteRequest(m.type)) {
    response.type = m.type == MessageType::kPreVote ? MessageType::kPreVoteResponse
                                                    : MessageType::kVoteResponse;
    AttachCommitIndex(&response);
  } else {
    return;
  }
  Send(std::move(response));
}

void Core::StepLeader(Message& m) {
  switch (m.type) {
    case MessageType::kAppendResponse:
      HandleAppendResponse(m);
      break;
    case MessageType::kReceipt:
      HandleReceipt(m);
      break;
    case MessageType::kHeartbeatResponse:
      HandleHeartbeatResponse(m);
      break;
    case MessageType::kReadIndex:
      HandleReadIndex(m);
      break;
    case MessageType::kTransferLeader:
      // Only a fresh entry proves that the target's disk works. A follower cannot append one.
      if (m.context != id() && IsVoter(conf_, m.context)) (void)Propose(nullptr);
      (void)StartTransfer(m.context);
      break;
    case MessageType::kRecovery:
      HandleRecovery(m);
      break;
    default:
      break;
  }
}

void Core::StepFollower(Message& m) {
  leader_compacted_ = std::max(leader_compacted_, m.compacted);
  switch (m.type) {
    case MessageType::kAppend:
      AppendEntries(m);
      break;
    case MessageType::kHeartbeat:
      HandleHeartbeat(m);
      break;
    case MessageType::kSnapshot:
      HandleSnapshot(m);
      break;
    case MessageType::kVoteResponse:
    case MessageType::kPreVoteResponse:
      HandleVoteResponse(m);
      break;
    case MessageType::kTimeoutNow:
      HandleTimeoutNow(m);
      break;
    case MessageType::kReadIndexResponse:
      HandleReadIndexResponse(m);
      break;
    case MessageType::kRecoveryResponse:
      HandleRecoveryResponse(m);
      break;
    case MessageType::kCommit:
      if (!diverged_) LearnCommit(m);
      break;
    case MessageType::kDiverged:
      HandleDiverged(m);
      break;
    default:
      break;
  }
}

}  // namespace kiwi::raft
