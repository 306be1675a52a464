// Tracks proposals that have left the queue. Each is applied once, is proven lost, or ends with an
// unknown outcome.
//
// A proposal is bound to the term in which it was appended or forwarded. Once a node sees an entry
// of a later term without having seen the proposal, the proposal can never commit and may be
// proposed again. If a connection breaks within a term, the follower resends its unresolved
// proposals, and the leader drops duplicates. See docs/decisions/044-invisible-failover.md.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <span>
#include <utility>
#include <vector>

#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::raft {

// An entry that this node built as leader.
struct AppendedEntry {
  Term term = 0;
  LogIndex index = 0;
  // The entry's proposals, in the order of their records. The state machine runs these instead of
  // decoding the entry, so the list must be complete or empty.
  std::vector<Proposal*> proposals;
  bool slow = false;   // A net loop must not apply the entry.
  bool timed = false;  // True if at least one proposal has log_times() to fill in.
  LogTimes times;
};

// A pure state machine without I/O, threads or a clock; not thread-safe. It borrows the proposals,
// and hands each back exactly once. Times are monotonic nanoseconds.
class ProposalTracker {
 public:
  // Proposals that the tracker has given up on without seeing them commit, oldest first.
  struct Outcomes {
    std::vector<Proposal*> lost;     // can never commit
    std::vector<Proposal*> unknown;  // may have committed, or may still commit
  };

  explicit ProposalTracker(NodeId self) : self_(self) {}

  // Call when the term or the known leader changes. Marks all tracked proposals as in doubt (see
  // AbandonInDoubtSince).
  void OnLeaderChanged(Term term, NodeId leader, int64_t now_ns);
  Term term() const { return term_; }
  NodeId leader() const { return leader_; }
  bool leads() const { return leader_ == self_; }

  // --- As a leader or former leader ---

  enum class Verdict : uint8_t { kAccept, kDuplicate, kNotLeader };
  // Decides whether to accept a proposal that another node has forwarded for `term`.
  Verdict OnReceived(const Origin& origin, Term term);
  // Returns false for a proposal that was forwarded for an earlier term. The leader must then
  // refuse it.
  bool MayAppend(const Proposal& proposal) const;
  // Starts tracking an entry. Indexes must ascend, which holds because a leader appends only after
  // it has applied an entry of its own term, and so has settled all earlier entries.
  void OnAppended(AppendedEntry entry);
  // Call for each committed entry, in order. Returns the entry if this node built it.
  std::optional<AppendedEntry> OnCommitted(Term term, LogIndex index, Outcomes* outcomes);
  // Call when the core accepts a snapshot, before any later entry commits.
  void OnSnapshotAccepted(LogIndex index, Outcomes* outcomes);
  // Notes that the entries up to `index` reached this node's disk at the time `ticks`.
  void OnSynced(LogIndex index, uint64_t ticks);
  // Returns the number of proposals in uncommitted entries.
  size_t CountAppended() const;

  // --- As a follower or former follower ---

  // Assigns sequence numbers to proposals. They must be forwarded in this order, and only while
  // must_resend() is false.
  std::vector<SequencedProposal> AssignSequences(std::span<Proposal* const> proposals);
  // Notes that the proposals were sent to leader() for term(), when this node knew the entries up
  // to `commit` to be committed.
  void OnForwarded(std::span<const SequencedProposal> sent, LogIndex commit);
  // Notes that messages to or from `peer` may have been lost.
  void OnLinkDown(NodeId peer, int64_t now_ns);
  bool must_resend() const { return must_resend_; }
  // Returns the unresolved proposals forwarded in this term for which WantsRetry() is true, in
  // their original order.
  std::vector<SequencedProposal> ProposalsToResend() const;
  void OnResent(std::span<const SequencedProposal> sent);
  // Stops tracking a proposal that the leader has refused, and returns it. Returns null if it is
  // not tracked, or if the leader may have accepted another copy.
  Proposal* OnRefused(uint64_t sequence, ProposalError error);
  // Returns the `commit` with which a tracked proposal was first forwarded.
  std::optional<LogIndex> CommitAt(uint64_t sequence) const;
  // Marks all forwarded proposals as in doubt. Call when the leader's answer cannot be decoded,
  // because it may have refused any of them.
  void OnAnswerLost(int64_t now_ns);
  // Stops tracking the forwarded proposal whose records are being applied. Returns it, or null if
  // it is not tracked.
  Proposal* OnApplying(uint64_t sequence);
  // Call after an entry of `term` was fully applied. A snapshot does not count.
  void OnApplied(Term term, Outcomes* outcomes);
  // Call when the state machine installs a snapshot, before it applies any later entry.
  void OnInstallingSnapshot(Term term, LogIndex index, Outcomes* outcomes);
  // Returns the size of the records of all forwarded proposals that are still tracked.
  size_t forwarded_bytes() const { return forwarded_bytes_; }

  // --- Giving up: these methods move tracked proposals to Outcomes::unknown ---

  void AbandonInDoubtSince(int64_t before_ns, Outcomes* outcomes);
  void AbandonAppended(Outcomes* outcomes);
  void AbandonForwarded(Outcomes* outcomes);

 private:
  struct Appended {
    AppendedEntry entry;
    std::optional<int64_t> doubt_since_ns;
  };
  struct Forwarded {
    Proposal* proposal = nullptr;
    Term term = 0;
    NodeId leader = kNoNode;
    LogIndex commit = 0;  // Its entry, if any, comes after this index.
    bool resent = false;
    std::optional<int64_t> doubt_since_ns;
  };
  using ForwardedMap = std::map<uint64_t, Forwarded>;

  Proposal* Remove(ForwardedMap::iterator forwarded);
  void RemoveForwardedUpTo(Term term, std::vector<Proposal*>* out);

  const NodeId self_;
  Term term_ = 0;
  NodeId leader_ = kNoNode;

  std::deque<Appended> appended_;
  // Highest sequence number received in this term, by node and run id.
  std::map<std::pair<NodeId, uint64_t>, uint64_t> highest_received_;

  ForwardedMap forwarded_;  // keyed by sequence number, and therefore also in term order
  uint64_t next_sequence_ = 1;
  size_t forwarded_bytes_ = 0;
  bool must_resend_ = false;
};

}  // namespace kiwi::raft
