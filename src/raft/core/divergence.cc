// A follower has diverged if it has committed entries that its leader lacks. Raft rules this out as
// long as disks keep what they have synced. It happens after undetected damage, such as a data
// directory that was restored from an older copy.
//
// The follower's state machine has applied those entries, and may hold the last copy of
// acknowledged writes. So it keeps its data, accepts no entries and serves no reads, and the leader
// ignores its acknowledgements. Only a leader that has those entries ends this state; otherwise an
// operator must decide.
//
// Either side can detect it. The follower notices a message with a different term at a committed
// index. The leader checks the follower's last committed entry, which responses and read requests
// carry.

#include "raft/core/core.h"

namespace kiwi::raft {

// --- Follower ---

// Returns true if an append or a snapshot conflicts with an entry that is committed here.
bool Core::ConflictsWithCommitted(const Message& m) const {
  const auto differs = [this](LogIndex index, Term term) {
    return index <= commit_ && log_.TermAt(index).value_or(term) != term;
  };
  if (m.type == MessageType::kSnapshot) return differs(m.snapshot().index, m.snapshot().term);
  if (differs(m.index, m.log_term)) return true;
  for (const Entry& e : m.entries) {
    if (e.index > commit_) break;
    if (differs(e.index, e.term)) return true;
  }
  return false;
}

// Adds this node's last committed entry to a message for the leader.
void Core::AttachCommitted(Message* m) const {
  m->index = commit_;
  m->log_term = log_.TermAt(commit_).value_or(0);
}

// Acknowledges this node's committed entries. The leader ignores the acknowledgement if its own log
// lacks the last of those entries.
void Core::AckCommitted(NodeId leader) {
  Message response;
  response.type = MessageType::kAppendResponse;
  response.to = leader;
  AttachCommitted(&response);
  Send(std::move(response));
}

void Core::HandleDiverged(const Message& m) {
  if (m.from == leader_ && m.index == commit_ && log_.Matches(m.index, m.log_term))
    diverged_ = true;
}

// --- Leader ---

// Returns true if this log is known to lack (index, term), a follower's committed entry. Returns
// false for term 0, which means that the follower does not know the entry's term.
bool Core::LacksEntry(LogIndex index, Term term) const {
  if (term == 0) return false;
  if (index > log_.LastIndex()) return true;
  // The term of this leader's own entries is known even after they are compacted.
  return (index >= own_from_ ? term_ : log_.TermAt(index).value_or(term)) != term;
}

// Marks a follower as diverged, stops replicating to it, and sends it kDiverged. (index, term) is
// the follower's last committed entry.
void Core::OnFollowerDiverged(Progress& pr, LogIndex index, Term term) {
  pr.snapshot_from = 0;
  pr.diverged = true;
  pr.match = 0;
  pr.BecomeProbe();
  Message m;
  m.type = MessageType::kDiverged;
  m.to = pr.id;
  m.index = index;
  m.log_term = term;
  Send(std::move(m));
}

// Recomputes pr.diverged from each heartbeat response, which corrects the flag if a delayed message
// has set it wrongly. Also records whether the follower needs a snapshot.
void Core::CheckDivergence(Progress& pr, const Message& response) {
  pr.diverged = false;
  const bool reported = response.reject && !log_.Matches(response.index, response.log_term);
  if (reported || LacksEntry(response.index, response.log_term)) {
    OnFollowerDiverged(pr, response.index, response.log_term);
  } else if (response.reject) {
    pr.snapshot_from = 0;  // A follower that considers itself diverged refuses snapshots.
  } else if (response.wants_snapshot && response.index <= log_.LastIndex()) {
    RequireSnapshot(pr, response.index + 1);
  }
}

}  // namespace kiwi::raft
