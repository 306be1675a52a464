// Replaces the state machine of a follower whose log is intact, but whose host has found that its
// state is wrong.
//
// A snapshot replaces the whole log, and the follower must not drop an entry that it has
// acknowledged. So the snapshot must reach the end of the follower's log, and be newer than its
// state. The follower therefore stops applying, accepts entries until it has an unapplied entry of
// the leader's term, and then accepts no more. The leader can always commit that entry, even if it
// needs this follower for a quorum, and then creates the snapshot.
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

// Asks the leader for a snapshot. This also acknowledges the whole log, whose last entry is of the
// leader's term.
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
    // The follower needs an unapplied entry before it can take a snapshot. Append one, in case no
    // client writes.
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
