// Membership changes in the log (dissertation chapter 4). A configuration takes effect when its
// entry is applied. At most one change is pending at a time.
#include <algorithm>

#include "raft/core/confchange.h"
#include "raft/core/core.h"

namespace kiwi::raft {
namespace {

Payload Encoded(const ConfChange& change) {
  return std::make_shared<const std::string>(EncodeConfChange(change));
}

}  // namespace

Result<ProposeResult> Core::ProposeConfChange(const ConfChange& change) {
  if (role_ != Role::kLeader) return Status(StatusCode::kNotLeader, "this node does not lead");
  if (transferee_ != kNoNode) {
    return Status(StatusCode::kNotLeader, "the leadership is being transferred");
  }
  // Refuse changes until an entry of this term is committed. Before that, a change from an earlier
  // term could still be either committed or lost (the single-server change bug found in 2015).
  if (!committed_in_term_) {
    return Status(StatusCode::kBusy, "the leader has committed nothing in its term yet");
  }
  if (!conf_entries_.empty()) {
    return Status(StatusCode::kBusy, "another membership change is pending");
  }
  if (auto next = NextMembership(conf_, change); !next.ok()) return next.status();
  // A read lease relies on the promises of this configuration's quorum.
  if (!LeasesDrained()) {
    drain_end_ = hold_end_ + static_cast<uint64_t>(options_.election_ticks);
    return Status(StatusCode::kBusy, "the read leases of followers have not expired yet");
  }
  drain_end_ = 0;
  const LogIndex index = AppendOwn(EntryType::kConfChange, Encoded(change));
  return ProposeResult{term_, index};
}

Result<Membership> Core::ApplyConfChange(const ConfChange& change) {
  // There may be no pending change: a snapshot that includes this change may have been installed
  // while the host was applying the entry.
  if (conf_entries_.empty() || conf_entries_.front() > handed_out_) return conf_;
  const LogIndex index = conf_entries_.front();
  conf_entries_.pop_front();
  if (index <= conf_.index) return conf_;  // replayed after a restart
  KIWI_ASSIGN_OR_RETURN(Membership next, MembershipAfter(change, index));
  SetConf(std::move(next));
  AfterConfChange();
  return conf_;
}

Result<Membership> Core::MembershipAfter(const ConfChange& change, LogIndex index) const {
  KIWI_ASSIGN_OR_RETURN(Membership next, NextMembership(conf_, change));
  next.index = index;
  if (next.voters != conf_.voters || next.voters_outgoing != conf_.voters_outgoing) {
    next.voters_term = log_.TermAt(index).value_or(term_);
  } else if (HasTwoVoters(next)) {
    next.voters_term = 0;
  }
  return next;
}

void Core::SetConf(Membership conf) {
  // Discard the progress of members that have a new log (a new disk id), because their old
  // acknowledgements no longer count.
  std::erase_if(progress_, [&](const Progress& pr) {
    const Member* const before = conf_.Find(pr.id);
    const Member* const after = conf.Find(pr.id);
    return before != nullptr && after != nullptr && before->disk_id != 0 &&
           before->disk_id != after->disk_id;
  });
  conf_ = std::move(conf);
  conf_changed_ = true;
  // Drop the lease, because a quorum of the old configuration granted it.
  lease_end_ = 0;
  sent_rounds_.clear();
  for (Progress& pr : progress_) pr.promise_end = 0;
  if (role_ == Role::kLeader) RebuildProgress();
}

void Core::RebuildProgress() {
  std::vector<NodeId> members = conf_.voters;
  for (const auto* list : {&conf_.voters_outgoing, &conf_.learners}) {
    members.insert(members.end(), list->begin(), list->end());
  }
  std::sort(members.begin(), members.end());
  members.erase(std::unique(members.begin(), members.end()), members.end());

  std::vector<Progress> next;
  next.reserve(members.size());
  for (NodeId node : members) {
    Progress* known = FindProgress(node);
    if (known != nullptr) {
      next.push_back(std::move(*known));
    } else {
      next.emplace_back(node, log_.LastIndex() + 1, options_.max_inflight_messages,
                        options_.max_inflight_bytes);
      // A new member counts as active until the next quorum check.
      next.back().recently_active = true;
    }
    next.back().learner = Contains(conf_.learners, node);
    if (node == id()) next.back().state = ProgressState::kReplicate;
  }
  progress_ = std::move(next);
  appends_wanted_ = progress_.size() > 1;
}

void Core::AfterConfChange() {
  if (role_ != Role::kLeader) return;
  if (!IsVoter(conf_, id())) {
    BecomeFollower(term_, kNoNode);
    return;
  }
  if (transferee_ != kNoNode && !IsVoter(conf_, transferee_)) AbortTransfer();
  AckOwnLog();
  MaybeCommit();
  OnRoundAnswered();
  MaybeAppendOwnChange();
}

bool Core::MayAppendChange() const {
  return role_ == Role::kLeader && transferee_ == kNoNode && committed_in_term_ &&
         conf_entries_.empty();
}

void Core::MaybeAppendOwnChange() {
  if (conf_.auto_leave && MayAppendChange()) AppendOwn(EntryType::kConfChange, Encoded({}));
}

// In a cluster of two voters, appends a no-op membership change after the voters have changed. A
// node's membership is at most one change out of date, so once the no-op is applied, no node can
// still be using the previous set of voters. InEveryQuorum needs this guarantee.
void Core::MaybeConfirmVoters() {
  if (VotersUnconfirmed() && MayAppendChange())
    AppendOwn(EntryType::kConfChange, Encoded({.steps = {{ConfChangeType::kUpdate, id()}}}));
}

bool Core::VotersUnconfirmed() const { return HasTwoVoters(conf_) && conf_.voters_term != 0; }

bool Core::HasUnappliedCommittedChange() const {
  for (size_t i = 0; i < conf_entries_.size() && conf_entries_[i] <= commit_; ++i) {
    // Changes up to conf_.index are already in conf_.
    if (conf_entries_[i] > conf_.index) return true;
  }
  return false;
}

bool Core::votes_alone() const {
  return conf_.voters.size() == 1 && conf_.voters[0] == id() && conf_.voters_outgoing.empty();
}

}  // namespace kiwi::raft
