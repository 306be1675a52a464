// Replaces a follower's state machine with a snapshot from the leader, when the follower's log is
// intact but its host has found the applied state to be wrong.
//
// Installing a snapshot discards the whole log, and the follower must not drop an entry that it has
// acknowledged. So the snapshot must reach the end of the follower's log, and be newer than its
// applied state. To arrange this, the follower stops applying, and accepts entries only until it
// has an unapplied entry from the leader's term. The leader can always commit that entry, even if
// it needs this follower for a quorum. It then creates the snapshot.
#include "raft/core/core.h"

namespace kiwi::raft {

// --- Follower ---

bool Core::ReplacesState() const {
  return state_trust_ == StateTrust::kReplace && role_ != Role::kLeader;
}

// Returns true if this follower accepts no more entries, because it waits for the snapshot that
// replaces its state.
bool Core::AwaitsReplacement() const {
  return ReplacesState() && log_.LastTerm() == term_ && log_.LastIndex() > handed_out_;
}

// Asks the leader for a snapshot, once this log ends with an entry from the leader's term. The
// request also acknowledges the whole log.
void Core::RequestReplacement() {
  if (!ReplacesState() || log_.LastTerm() != term_) return;
  Message m;
  m.type = MessageType::kAppendResponse;
  m.to = leader_;
  m.index = log_.LastIndex();
  m.commit = handed_out_;
  m.force = true;
  Send(std::move(m));
}

// --- Leader ---

void Core::HandleReplacementRequest(Progress& pr, const Message& m) {
  if (m.index < own_from_ || m.index > log_.LastIndex()) return;
  if (m.index <= m.commit) {
    // The follower can install a snapshot only once it has an unapplied entry. Append an empty one,
    // in case no client writes.
    if (m.index == log_.LastIndex() && transferee_ == kNoNode)
      AppendOwn(EntryType::kNormal, nullptr);
    return;
  }
  if (pr.state == ProgressState::kSnapshot || pr.snapshot_from == m.index) return;
  pr.OnAck(m.index);
  pr.BecomeProbe();
  pr.snapshot_from = m.index;
  appends_wanted_ = true;
  MaybeCommit();
}

}  // namespace kiwi::raft
