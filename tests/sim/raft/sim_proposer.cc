#include "sim/raft/sim_proposer.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "sim/raft/violation.h"

namespace kiwi::sim {
namespace {

constexpr size_t kDraftProposalsMax = 4;

}  // namespace

void SimProposer::SimProposal::Failed(raft::ProposalError /*error*/) {
  throw Violation("proposals: the tracker ends a proposal that it has only borrowed");
}

SimProposer::SimProposer(uint16_t run_id, Parts parts)
    : run_id_(run_id),
      parts_(std::move(parts)),
      tracker_(parts_.core->id()),
      leader_changed_us_(now_us()) {}

SimProposer::SimProposal& SimProposer::Own(raft::Proposal* proposal) {
  auto& own = *static_cast<SimProposal*>(proposal);
  if (own.attempt.stage == Stage::kFinished)
    throw Violation("proposals: a proposal is used after its end");
  return own;
}

SimProposer::SimProposal& SimProposer::Open(const Record& record) {
  SimProposal& proposal = proposals_.emplace_back();
  proposal.record = record;
  open_.push_back(&proposal);
  return proposal;
}

void SimProposer::Propose(Record::Write write) { queue_.push_back(&Open({.write = write})); }

void SimProposer::Disown(uint32_t value) {
  for (SimProposal* const proposal : open_) {
    if (proposal->record.write.value == value) proposal->wants_retry = false;
  }
}

void SimProposer::NoteLeader() {
  const raft::Core& core = *parts_.core;
  if (core.term() == tracker_.term() && core.leader() == tracker_.leader()) return;
  if (core.leader() != tracker_.leader()) leader_changed_us_ = now_us();
  tracker_.OnLeaderChanged(core.term(), core.leader(), now_us());
  for (SimProposal* const proposal : open_) {
    Attempt& attempt = proposal->attempt;
    if (attempt.tracked() && !attempt.doubt_since_us) attempt.doubt_since_us = now_us();
  }
}

// --- Batching ---

bool SimProposer::Batch() {
  NoteLeader();
  if (queue_.empty() && !tracker_.must_resend()) return false;
  if (tracker_.leads()) return parts_.machine->applied_term == tracker_.term() && Append();
  std::erase_if(queue_, [this](raft::Proposal* proposal) {
    if (proposal->remote()) Finish(Own(proposal), WriteResult::kFailed);
    return proposal->remote();
  });
  if (tracker_.leader() != raft::kNoNode) Forward();
  return false;
}

// The draft need not begin with the oldest proposal, because a real queue has priorities.
std::vector<raft::Proposal*> SimProposer::TakeDraft() {
  if (queue_.size() > 1 && parts_.random->OneIn(4)) std::swap(queue_.front(), queue_.back());
  std::vector<raft::Proposal*> draft;
  for (; !queue_.empty() && draft.size() < kDraftProposalsMax; queue_.pop_front()) {
    SimProposal& proposal = Own(queue_.front());
    if (!tracker_.MayAppend(proposal)) {
      ++parts_.report->forwards_outlived_term;
      Finish(proposal, WriteResult::kFailed);
    } else if (proposal.remote() && IsOfLaggard(proposal)) {
      ++parts_.report->forwards_of_laggards;
      Finish(proposal, WriteResult::kFailed, raft::ProposalError::kBehind);
    } else {
      draft.push_back(&proposal);
    }
  }
  return draft;
}

bool SimProposer::IsOfLaggard(const SimProposal& proposal) const {
  const raft::NodeId sender = proposal.record.origin.node;
  if (parts_.core->NeedsSnapshot(sender, proposal.sender_commit)) return true;
  for (const raft::Core::PeerProgress& peer : parts_.core->GetProgress()) {
    if (peer.id == sender && peer.state == "snapshot" &&
        peer.pending_snapshot > proposal.sender_commit)
      throw Violation("proposals: a write is accepted although a snapshot will hide its outcome");
  }
  return false;
}

bool SimProposer::Append() {
  std::vector<raft::Proposal*> draft = TakeDraft();
  if (draft.empty()) return false;
  auto payload = std::make_shared<std::string>();
  for (raft::Proposal* const proposal : draft) Own(proposal).record.AppendTo(payload.get());
  const Result<raft::ProposeResult> at = parts_.core->Propose(std::move(payload));
  if (!at.ok()) {
    queue_.insert(queue_.begin(), draft.begin(), draft.end());
    return false;
  }
  for (raft::Proposal* const proposal : draft)
    Own(proposal).attempt = {.stage = Stage::kAppended, .term = at->term, .index = at->index};
  parts_.report->entries_of_many_writes += draft.size() > 1;
  tracker_.OnAppended({.term = at->term, .index = at->index, .proposals = std::move(draft)});
  return true;
}

void SimProposer::Forward() {
  if (tracker_.must_resend()) {
    const std::vector<raft::SequencedProposal> open = tracker_.ProposalsToResend();
    if (!open.empty() && !Send(open)) return;
    parts_.report->forwards_resent += open.size();
    tracker_.OnResent(open);
  }
  const std::vector<raft::Proposal*> draft = TakeDraft();
  if (draft.empty()) return;
  const std::vector<raft::SequencedProposal> numbered = tracker_.AssignSequences(draft);
  if (!Send(numbered)) {
    queue_.insert(queue_.begin(), draft.begin(), draft.end());
    return;
  }
  for (const auto& [sequence, proposal] : numbered) {
    Own(proposal).attempt = {.stage = Stage::kForwarded,
                             .term = tracker_.term(),
                             .leader = tracker_.leader(),
                             .sequence = sequence,
                             .commit = parts_.core->commit_index()};
  }
  parts_.report->forwards += numbered.size();
  tracker_.OnForwarded(numbered, parts_.core->commit_index());
}

bool SimProposer::Send(std::span<const raft::SequencedProposal> proposals) {
  ForwardMessage message{.term = tracker_.term(), .commit = parts_.core->commit_index()};
  for (const auto& [sequence, proposal] : proposals) {
    message.records.push_back({.origin = {.node = static_cast<uint16_t>(parts_.core->id()),
                                          .run_id = run_id_,
                                          .sequence = static_cast<uint32_t>(sequence)},
                               .write = Own(proposal).record.write});
  }
  return parts_.forward(tracker_.leader(), std::move(message));
}

// --- The log ---

void SimProposer::OnReady(const raft::Ready& ready) {
  NoteLeader();
  if (ready.snapshot) {
    Outcomes outcomes;
    tracker_.OnSnapshotAccepted(ready.snapshot->index, &outcomes);
    parts_.report->appended_under_snapshot += outcomes.unknown.size();
    const auto covered = [&](const Attempt& attempt) {
      return attempt.stage == Stage::kAppended && attempt.index <= ready.snapshot->index;
    };
    Settle(outcomes, covered);
    ForbidTracked(covered, "proposals: an attempt stays open although a snapshot covers its index");
  }
  for (const raft::Entry& entry : ready.committed_entries) {
    Outcomes outcomes;
    std::optional<raft::AppendedEntry> own =
        tracker_.OnCommitted(entry.term, entry.index, &outcomes);
    parts_.report->appended_lost += outcomes.lost.size();
    Settle(outcomes, [](const Attempt&) { return false; });
    if (!own) continue;
    parts_.report->committed_after_deposal += !tracker_.leads();
    for (raft::Proposal* const proposal : own->proposals)
      Own(proposal).attempt.stage = Stage::kCommitted;
    committed_.push_back(std::move(*own));
  }
}

std::vector<Record::Write> SimProposer::Apply(const raft::Entry& entry) {
  const std::vector<Record> records = RecordsOf(entry);
  parts_.ledger->OnApplied(entry.index, records);
  std::vector<Record::Write> writes;
  const auto run = [&](raft::Proposal* proposal) {
    writes.push_back(Own(proposal).record.write);
    Acknowledge(Own(proposal), entry.index);
  };
  if (!committed_.empty() && committed_.front().index == entry.index) {
    std::ranges::for_each(committed_.front().proposals, run);
    committed_.pop_front();
  } else {
    for (const auto& [origin, write] : records) {
      const bool ours = origin.node == parts_.core->id() && origin.run_id == run_id_;
      raft::Proposal* const proposal = ours ? tracker_.OnApplying(origin.sequence) : nullptr;
      proposal != nullptr ? run(proposal) : writes.push_back(write);
    }
  }

  Outcomes outcomes;
  tracker_.OnApplied(entry.term, &outcomes);
  parts_.report->forwards_lost += outcomes.lost.size();
  Settle(outcomes, [](const Attempt&) { return false; });
  ForbidTracked([&](const Attempt& attempt) { return attempt.term < entry.term; },
                "proposals: an attempt stays open although a later term was applied");
  return writes;
}

void SimProposer::Acknowledge(SimProposal& proposal, raft::LogIndex index) {
  parts_.ledger->OnAcknowledged(proposal.record.write.value, index);
  parts_.report->acknowledged_after_doubt += !proposal.remote() && proposal.attempt.doubt_since_us;
  Finish(proposal, WriteResult::kAcknowledged);
}

void SimProposer::OnSnapshotInstalled(const raft::SnapshotMeta& meta) {
  // Unlike a real node, a simulated one skips the committed entries that wait for its applier.
  for (; !committed_.empty() && committed_.front().index <= meta.index; committed_.pop_front()) {
    for (raft::Proposal* const proposal : committed_.front().proposals)
      Finish(Own(proposal), WriteResult::kUnknown);
  }
  Outcomes outcomes;
  tracker_.OnInstallingSnapshot(meta.term, meta.index, &outcomes);
  parts_.report->forwards_under_snapshot += outcomes.unknown.size();
  Settle(outcomes, [&](const Attempt& attempt) {
    return attempt.stage == Stage::kForwarded && attempt.term <= meta.term &&
           attempt.commit < meta.index;
  });
}

// --- Forwarded writes ---

void SimProposer::OnForward(const ForwardMessage& message, bool overloaded) {
  using Verdict = raft::ProposalTracker::Verdict;
  for (const Record& record : message.records) {
    const raft::Origin origin{.node = record.origin.node,
                              .run_id = record.origin.run_id,
                              .sequence = record.origin.sequence};
    const Verdict verdict = tracker_.OnReceived(origin, message.term);
    if (verdict == Verdict::kDuplicate) {
      ++parts_.report->forwards_duplicate;
      continue;
    }
    parts_.report->forwards_to_reelected += tracker_.leads() && message.term < tracker_.term();
    SimProposal& proposal = Open(record);
    proposal.forwarded_for = message.term;
    proposal.sender_commit = message.commit;
    proposal.wants_retry = false;
    if (verdict == Verdict::kNotLeader) {
      Finish(proposal, WriteResult::kFailed);
    } else if (overloaded) {
      Finish(proposal, WriteResult::kFailed,
             parts_.random->OneIn(2) ? raft::ProposalError::kShutdown
                                     : raft::ProposalError::kOutOfMemory);
    } else {
      queue_.push_back(&proposal);
    }
  }
}

void SimProposer::OnRefusal(const Refusal& refusal) {
  if (refusal.origin.run_id != run_id_) return;
  raft::Proposal* const proposal = tracker_.OnRefused(refusal.origin.sequence, refusal.error);
  ++(proposal == nullptr ? parts_.report->refusals_ignored : parts_.report->refusals_believed);
  if (proposal == nullptr) return;
  refusal.error != raft::ProposalError::kOutOfMemory ? Retry({proposal})
                                                     : Finish(Own(proposal), WriteResult::kFailed);
}

void SimProposer::OnLinkDown(raft::NodeId peer) {
  tracker_.OnLinkDown(peer, now_us());
  for (SimProposal* const proposal : open_) {
    Attempt& attempt = proposal->attempt;
    if (attempt.leader != peer) continue;
    attempt.link_broke = true;
    if (!attempt.doubt_since_us) attempt.doubt_since_us = now_us();
  }
}

// --- Outcomes ---

void SimProposer::ExpireDoubts(int64_t before_us) {
  const auto expired = [before_us](const Attempt& attempt) {
    return attempt.InDoubtBefore(before_us);
  };
  Outcomes outcomes;
  tracker_.AbandonInDoubtSince(before_us, &outcomes);
  parts_.report->deadlines_passed += outcomes.unknown.size();
  Settle(outcomes, expired);
  ForbidTracked(expired, "proposals: an attempt stays open beyond its deadline");
}

void SimProposer::ExpireQueue(int64_t before_us) {
  if (tracker_.leader() != raft::kNoNode || leader_changed_us_ >= before_us) return;
  for (raft::Proposal* const proposal : std::exchange(queue_, {}))
    Finish(Own(proposal), WriteResult::kFailed);
}

void SimProposer::Crash() {
  while (!open_.empty()) Finish(*open_.front(), WriteResult::kUnknown);
}

// Ignores writes that only their deadline can end: after a broken connection, those that are not
// resent, and those whose refusal was lost or inconclusive.
bool SimProposer::AwaitsOutcome() const {
  return std::ranges::any_of(open_, [this](const SimProposal* proposal) {
    const Attempt& attempt = proposal->attempt;
    if (!attempt.link_broke || attempt.term != tracker_.term()) return true;
    return proposal->wants_retry &&
           !parts_.ledger->WasRefused(proposal->record.write.value, attempt.sequence);
  });
}

void SimProposer::Settle(const Outcomes& outcomes,
                         FunctionRef<bool(const Attempt&)> may_be_unknown) {
  for (raft::Proposal* const proposal : outcomes.unknown) {
    if (!may_be_unknown(Own(proposal).attempt))
      throw Violation("proposals: an outcome is unknown without a cause");
    Finish(Own(proposal), WriteResult::kUnknown);
  }
  Retry(outcomes.lost);
}

void SimProposer::Retry(const std::vector<raft::Proposal*>& lost) {
  for (auto last = lost.rbegin(); last != lost.rend(); ++last) {
    SimProposal& proposal = Own(*last);
    if (!proposal.wants_retry) {
      Finish(proposal, WriteResult::kFailed);
      continue;
    }
    ++parts_.report->writes_retried;
    proposal.attempt = {};
    queue_.push_front(&proposal);
  }
}

void SimProposer::Finish(SimProposal& proposal, WriteResult result, raft::ProposalError error) {
  proposal.attempt.stage = Stage::kFinished;
  std::erase(open_, &proposal);
  const auto& [origin, write] = proposal.record;
  if (!proposal.remote()) {
    if (result == WriteResult::kFailed) parts_.ledger->OnFailed(write.value);
    parts_.finish(write.value, result);
  } else if (result == WriteResult::kFailed) {
    parts_.ledger->OnRefused(write.value, origin.sequence);
    parts_.refuse({.origin = origin, .error = error});
  }
}

void SimProposer::ForbidTracked(FunctionRef<bool(const Attempt&)> forbidden,
                                const char* violation) const {
  for (const SimProposal* const proposal : open_) {
    if (proposal->attempt.tracked() && forbidden(proposal->attempt)) throw Violation(violation);
  }
}

}  // namespace kiwi::sim
