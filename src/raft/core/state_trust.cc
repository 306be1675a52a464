// Replaces the state machine of a follower whose log is intact, but whose host has found that its state is wrong.
//
// A snapshot replaces the whole log, and the follower must give up no entry that it has acknowledged. So it needs a
// snapshot that reaches the end of its log, and is newer than its state. It stops applying, accepts entries until it
// has an unapplied one of the leader's term, and then accepts no more. The leader can always commit that entry, even if
// this follower is in every quorum, and then takes the snapshot.
#include "raft/core/core.h"

namespace kiwi::raft {

// --- Follower ---

bool Core::ReplacesState() const {
  return state_trust_ == StateTrust::kReplace && role_ != Role::kLeader;
}

// Returns true if the log must stay as it is until the snapshot comes.
bool Core::AwaitsReplacement() const {
  return ReplacesState() && log_.LastTerm() == term_ && log_.LastIndex() > handed_out_;
}

// Asks the leader for a snapshot. This also acknowledges the whole log, whose last entry is of the leader's term.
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
    // The follower needs an unapplied entry before it can take a snapshot. Append one, in case no client writes.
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
