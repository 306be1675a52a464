#include "raft/node/proposal_tracker.h"

#include <limits>

namespace kiwi::raft {
namespace {

// Limit of (node, run id) pairs that may forward proposals in one term. Each restart of a follower
// adds one.
constexpr size_t kSendersMax = 65536;

void MoveAll(std::vector<Proposal*>* from, std::vector<Proposal*>* to) {
  to->insert(to->end(), from->begin(), from->end());
  from->clear();
}

void BeginDoubt(std::optional<int64_t>* since_ns, int64_t now_ns) {
  if (!since_ns->has_value()) *since_ns = now_ns;
}

}  // namespace

void ProposalTracker::OnLeaderChanged(Term term, NodeId leader, int64_t now_ns) {
  if (term != term_) {
    highest_received_.clear();
    must_resend_ = false;
  }
  term_ = term;
  leader_ = leader;
  for (Appended& appended : appended_) BeginDoubt(&appended.doubt_since_ns, now_ns);
  for (auto& [sequence, forwarded] : forwarded_) BeginDoubt(&forwarded.doubt_since_ns, now_ns);
}

// --- The leader's side ---

ProposalTracker::Verdict ProposalTracker::OnReceived(const Origin& origin, Term term) {
  if (!leads() || term != term_) return Verdict::kNotLeader;
  const std::pair sender(origin.node, origin.run_id);
  if (highest_received_.size() == kSendersMax && !highest_received_.contains(sender))
    return Verdict::kNotLeader;
  uint64_t& highest = highest_received_[sender];
  if (origin.sequence <= highest) return Verdict::kDuplicate;
  highest = origin.sequence;
  return Verdict::kAccept;
}

bool ProposalTracker::MayAppend(const Proposal& proposal) const {
  return !proposal.remote() || proposal.remote_term() == term_;
}

void ProposalTracker::OnAppended(AppendedEntry entry) {
  appended_.push_back({.entry = std::move(entry)});
}

std::optional<AppendedEntry> ProposalTracker::OnCommitted(Term term, LogIndex index,
                                                          Outcomes* outcomes) {
  // An appended entry is lost if a different entry has committed at its index, or if an entry of a
  // later term has committed at a lower index.
  for (; !appended_.empty(); appended_.pop_front()) {
    AppendedEntry& entry = appended_.front().entry;
    if (entry.term == term && entry.index == index) {
      std::optional<AppendedEntry> committed = std::move(entry);
      appended_.pop_front();
      return committed;
    }
    if (entry.index > index && entry.term >= term) break;
    MoveAll(&entry.proposals, &outcomes->lost);
  }
  return std::nullopt;
}

// The outcome of this node's appended entries up to `index` is unknown: the snapshot may contain
// them, or another leader's entries instead.
void ProposalTracker::OnSnapshotAccepted(LogIndex index, Outcomes* outcomes) {
  for (; !appended_.empty() && appended_.front().entry.index <= index; appended_.pop_front()) {
    MoveAll(&appended_.front().entry.proposals, &outcomes->unknown);
  }
}

void ProposalTracker::OnSynced(LogIndex index, uint64_t ticks) {
  for (Appended& appended : appended_) {
    if (appended.entry.index > index) break;
    if (appended.entry.times.synced == 0) appended.entry.times.synced = ticks;
  }
}

size_t ProposalTracker::CountAppended() const {
  size_t count = 0;
  for (const Appended& appended : appended_) count += appended.entry.proposals.size();
  return count;
}

// --- The follower's side ---

std::vector<SequencedProposal> ProposalTracker::AssignSequences(
    std::span<Proposal* const> proposals) {
  std::vector<SequencedProposal> numbered;
  numbered.reserve(proposals.size());
  for (Proposal* const proposal : proposals) numbered.push_back({next_sequence_++, proposal});
  return numbered;
}

void ProposalTracker::OnForwarded(std::span<const SequencedProposal> sent, LogIndex commit) {
  for (const auto& [sequence, proposal] : sent) {
    forwarded_.emplace_hint(
        forwarded_.end(), sequence,
        Forwarded{.proposal = proposal, .term = term_, .leader = leader_, .commit = commit});
    forwarded_bytes_ += proposal->record_bytes();
  }
}

void ProposalTracker::OnLinkDown(NodeId peer, int64_t now_ns) {
  for (auto& [sequence, forwarded] : forwarded_) {
    if (forwarded.leader != peer) continue;
    BeginDoubt(&forwarded.doubt_since_ns, now_ns);
    if (forwarded.term == term_) must_resend_ = true;
  }
}

std::vector<SequencedProposal> ProposalTracker::ProposalsToResend() const {
  std::vector<SequencedProposal> open;
  for (const auto& [sequence, forwarded] : forwarded_) {
    if (forwarded.term == term_ && forwarded.proposal->WantsRetry())
      open.push_back({sequence, forwarded.proposal});
  }
  return open;
}

void ProposalTracker::OnResent(std::span<const SequencedProposal> sent) {
  for (const SequencedProposal& resent : sent) forwarded_.at(resent.sequence).resent = true;
  must_resend_ = false;
}

// A refusal of a resent proposal is ignored, because the leader may have accepted the other copy.
// But kBehind comes only after the check for duplicates, so it concerns the only copy that counts.
Proposal* ProposalTracker::OnRefused(uint64_t sequence, ProposalError error) {
  const auto found = forwarded_.find(sequence);
  if (found == forwarded_.end()) return nullptr;
  const bool conclusive = !found->second.resent || error == ProposalError::kBehind;
  return conclusive ? Remove(found) : nullptr;
}

std::optional<LogIndex> ProposalTracker::CommitAt(uint64_t sequence) const {
  const auto found = forwarded_.find(sequence);
  return found == forwarded_.end() ? std::nullopt : std::optional(found->second.commit);
}

void ProposalTracker::OnAnswerLost(int64_t now_ns) {
  for (auto& [sequence, forwarded] : forwarded_) BeginDoubt(&forwarded.doubt_since_ns, now_ns);
}

Proposal* ProposalTracker::OnApplying(uint64_t sequence) {
  const auto found = forwarded_.find(sequence);
  return found == forwarded_.end() ? nullptr : Remove(found);
}

// All entries of terms before `term` are applied now, so a proposal still tracked from such a term
// can never commit.
void ProposalTracker::OnApplied(Term term, Outcomes* outcomes) {
  if (term > 0) RemoveForwardedUpTo(term - 1, &outcomes->lost);
}

void ProposalTracker::OnInstallingSnapshot(Term term, LogIndex index, Outcomes* outcomes) {
  // Terms and commit indexes both rise with the sequence number.
  while (!forwarded_.empty() && forwarded_.begin()->second.term <= term &&
         forwarded_.begin()->second.commit < index) {
    outcomes->unknown.push_back(Remove(forwarded_.begin()));
  }
}

Proposal* ProposalTracker::Remove(ForwardedMap::iterator forwarded) {
  Proposal* const proposal = forwarded->second.proposal;
  forwarded_bytes_ -= proposal->record_bytes();
  forwarded_.erase(forwarded);
  return proposal;
}

void ProposalTracker::RemoveForwardedUpTo(Term term, std::vector<Proposal*>* out) {
  while (!forwarded_.empty() && forwarded_.begin()->second.term <= term)
    out->push_back(Remove(forwarded_.begin()));
}

// --- Giving up ---

void ProposalTracker::AbandonInDoubtSince(int64_t before_ns, Outcomes* outcomes) {
  const auto expired = [before_ns](const auto& open) {
    return open.doubt_since_ns.has_value() && *open.doubt_since_ns < before_ns;
  };
  for (; !appended_.empty() && expired(appended_.front()); appended_.pop_front()) {
    MoveAll(&appended_.front().entry.proposals, &outcomes->unknown);
  }
  for (auto next = forwarded_.begin(); next != forwarded_.end();) {
    const auto forwarded = next++;
    if (expired(forwarded->second)) outcomes->unknown.push_back(Remove(forwarded));
  }
}

void ProposalTracker::AbandonAppended(Outcomes* outcomes) {
  for (Appended& appended : appended_) MoveAll(&appended.entry.proposals, &outcomes->unknown);
  appended_.clear();
}

void ProposalTracker::AbandonForwarded(Outcomes* outcomes) {
  RemoveForwardedUpTo(std::numeric_limits<Term>::max(), &outcomes->unknown);
}

}  // namespace kiwi::raft
