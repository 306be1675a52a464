// Deliberate bugs, which the tests must be able to find (tests/sim/raft, kiwi-sim-mutants). They
// exist only in test builds with KIWI_MUTANTS; otherwise KIWI_MUTANT(x) is the constant false.
#pragma once

// X(name, description of the bug)
#define KIWI_RAFT_MUTANTS(X)                                                                      \
  X(kVoteBeforePersist, "a vote leaves before it is durable")                                     \
  X(kSelfVoteBeforePersist, "a candidate counts its own vote before it is durable")               \
  X(kSelfAckBeforePersist, "a leader counts its own entries before they are durable")             \
  X(kAckBeforePersist, "an append is acknowledged before it is durable")                          \
  X(kApplyBeforePersist, "committed entries are applied before they are durable here")            \
  X(kPersistAba, "a late persistence answer acknowledges entries that replaced the written ones") \
  X(kHeartbeatBeforePersist, "a heartbeat is answered before its term is durable")                \
  X(kTailForgetsUndurable, "entries leave memory before they are durable")                        \
  X(kVoteNotPersisted, "the vote is not part of the stored hard state")                           \
  X(kVoteTwice, "a second vote in the same term")                                                 \
  X(kVoteIgnoresLog, "a vote for a candidate whose log is behind")                                \
  X(kVoteByLength, "logs are compared by length before term")                                     \
  X(kStaleTermAccepted, "an append of an older term is accepted")                                 \
  X(kCommitOldTerm, "an entry of an older term is committed by counting (Figure 8)")              \
  X(kCommitMinority, "half of the voters commit")                                                 \
  X(kJointUsesNewOnly, "a joint configuration counts only the new voters")                        \
  X(kLearnerCounts, "a learner's acknowledgement counts")                                         \
  X(kAppendUnchecked, "the entry before an append is not compared")                               \
  X(kTruncateOnOldAppend, "an old append cuts off what follows it")                               \
  X(kConflictKeepsSuffix, "a conflict overwrites without cutting off")                            \
  X(kCommitBeyondAppend, "a follower commits past what the append proved equal")                  \
  X(kHeartbeatCommitUnbounded, "a heartbeat commits past the follower's match")                   \
  X(kOldRejection, "an old rejection moves next at or below match")                               \
  X(kReadBeforeFirstCommit, "a read before the term's first commit")                              \
  X(kReadWithoutQuorum, "a read without confirming the leadership")                               \
  X(kReadOldRound, "an answer to an earlier heartbeat confirms a later read")                     \
  X(kReadTokenReused, "read tokens begin anew after a restart")                                   \
  X(kLeaseIgnoresSkew, "a leader counts its lease as if its clock could not be slow")             \
  X(kPromiseIgnoresSkew, "a follower promises as if its clock could not be fast")                 \
  X(kLeaseByOwnTimeout, "the lease lasts as long as the leader's own election timeout")           \
  X(kRestartByOwnTimeout, "a restarted follower waits only for its new election timeout")         \
  X(kLeaseFromAnswer, "the lease begins at the answer, not at the sending")                       \
  X(kLeaseVoteGranted, "a follower votes although the leader's lease may hold")                   \
  X(kLeaseSurvivesTransfer, "the lease is used after the transfer has begun")                     \
  X(kLostLinkEndsPromise, "a broken connection to the leader ends the promise to it")             \
  X(kLeaseForgottenAtRestart, "a restarted follower votes at once")                               \
  X(kGrantorVotes, "a leader that steps down votes although its grants may hold")                 \
  X(kChangeUndrained, "a membership change begins while a follower has a read lease")             \
  X(kTransferUndrained, "a transfer begins while a follower has a read lease")                    \
  X(kGrantAfterTimeoutNow, "a read lease is granted after a transfer was abandoned")              \
  X(kGrantToLearner, "a learner gets a read lease")                                               \
  X(kGrantOutlastsLeader, "a read lease outlasts the leader's own lease")                         \
  X(kGrantCountsTick, "a grant counts on all of the leader's current tick")                       \
  X(kHoldEndsWithLink, "a broken connection ends a hold")                                         \
  X(kHoldIgnoresSkew, "a leader holds as if its clock could not be fast")                         \
  X(kHoldRoundsDown, "a hold is rounded down to ticks")                                           \
  X(kCommitIgnoresHolder, "a commit does not wait for the holder of a read lease")                \
  X(kRenewsLaggard, "a follower that takes no entries renews its read lease")                     \
  X(kNoCommitAtExpiry, "held entries wait for the next acknowledgement after the hold")           \
  X(kHolderCountsFromAnswer, "a read lease begins at the answer, not at the request")             \
  X(kHolderIgnoresSkew, "a holder counts its lease as if its clock could not be slow")            \
  X(kHolderWithoutBarrier, "a read lease takes effect before its index is applied")               \
  X(kGrantTrustsOldReceipt, "a grant trusts the receipts from before the holder's restart")       \
  X(kReceiptCounts, "a receipt counts towards the quorum")                                        \
  X(kAckBeforeMark, "an entry marks its stripes only after it is acknowledged")                   \
  X(kSlotMarkMissing, "an entry marks only the slot of its first key")                            \
  X(kStripeMarkIgnored, "a read looks only at the marks of slots")                                \
  X(kUnmarkAtCommit, "a mark ends when its entry commits, not when it is applied")                \
  X(kHolderIgnoresClock, "a holder ignores the timestamps of unapplied entries")                  \
  X(kHolderIgnoresGlobal, "an entry that concerns all keys marks no stripe")                      \
  X(kProbeUnacknowledged, "an append without entries is not acknowledged")                        \
  X(kNoticeNeverSent, "followers learn of a commit only from appends and heartbeats")             \
  X(kTwoConfChanges, "a second change is accepted while one is pending")                          \
  X(kCampaignUnappliedChange, "a campaign with a committed change not yet applied")               \
  X(kRemovedCampaigns, "a node that is not a voter campaigns")                                    \
  X(kRemovedLeaderStays, "a removed leader stays")                                                \
  X(kNoAutoLeave, "the joint configuration is never left")                                        \
  X(kSnapshotStaleConf, "a snapshot is installed without its membership")                         \
  X(kSnapshotRegress, "an old snapshot is installed over a newer log")                            \
  X(kSnapshotFailureIgnored, "a failed snapshot is waited for for ever")                          \
  X(kProbeStuck, "a lost probe is never repeated")                                                \
  X(kFetchForgotten, "what the log could not give at once is never applied")                      \
  X(kInflightNeverFreed, "the window is never freed")                                             \
  X(kNoCheckQuorum, "a leader without a quorum stays")                                            \
  X(kPreVoteBumpsTerm, "a pre-vote raises the term")                                              \
  X(kUncommittedNeverFreed, "a commit frees no space for proposals")                              \
  X(kPromotionForgetsProgress, "a learner that is promoted is tracked anew")                      \
  X(kProposeDuringTransfer, "a proposal is accepted during a transfer")                           \
  X(kNewLogKeepsProgress, "a member's new log is taken for what its old one acknowledged")        \
  X(kLostLogTrusted, "a node that may have lost acknowledged entries votes")                      \
  X(kLostTermTrusted, "a node that may have lost its term follows any leader")                    \
  X(kRecoveryWithoutBarrier, "a leader vouches for its term without asking the others")           \
  X(kAnyNodeInEveryQuorum, "the rule for two voters is used in any cluster")                      \
  X(kLostLogUnnoticed, "a follower does not notice that acknowledged entries are missing")        \
  X(kForwardOfAnyTerm, "a leader takes a forwarded write of any term")                            \
  X(kForwardOutlivesTerm, "the term of a forwarded write is checked at receipt only")             \
  X(kRetryBeforeApply, "a write is retried when a later term is known, not applied")              \
  X(kForwardNeverRetried, "a forwarded write stays open after a later term was applied")          \
  X(kDeposedEntriesLost, "a former leader takes its open entries for lost")                       \
  X(kEntryKnownByIndex, "a former leader takes another entry at the index for its own")           \
  X(kOvertakenEntryKept, "an entry stays open after one of a later term has committed")           \
  X(kEntryPartlyTracked, "a leader runs only its own clients' part of an entry")                  \
  X(kDuplicateAccepted, "a leader accepts a forwarded write twice")                               \
  X(kRunIdIgnored, "the writes of a restarted follower count as duplicates")                      \
  X(kResentRefusalBelieved, "a refusal ends a write that was sent twice")                         \
  X(kNoResend, "writes are not sent again after a broken connection")                             \
  X(kSnapshotKeepsAppended, "an entry that a snapshot covers is later taken for lost")            \
  X(kSnapshotLosesForwarded, "a forwarded write that a snapshot may cover is retried")            \
  X(kSnapshotEndsLaterForwards, "a snapshot ends a write that was forwarded after its index")     \
  X(kForwardOfLaggardAccepted, "a leader accepts a write from a node that needs a snapshot")      \
  X(kLinkDownWithoutDeadline, "a broken connection starts no deadline")                           \
  X(kNewLeaderWithoutDeadline, "a change of the leader starts no deadline")                       \
  X(kDeadlineMeansLost, "a write is retried when its deadline passes")                            \
  X(kProofWithoutBound, "a crash proves that no earlier run has finished the record")             \
  X(kProofFromLostLog, "the end of a truncated log bounds what the node has finished")            \
  X(kProofFromKill, "a mark that is not withdrawn proves that a record is unfinished")            \
  X(kPromiseBroken, "a node with proof tries the record again after a restart")                   \
  X(kPoisonSkipIgnoresSilent, "a member that does not report is not waited for")                  \
  X(kPoisonSkipIgnoresLearners, "only voters are asked")                                          \
  X(kPoisonSkipIgnoresLeftDisks, "a disk that has left since the record is forgotten")            \
  X(kPoisonSkipWithoutProof, "being stuck counts as proof")                                       \
  X(kRemovedNodeApplies, "a removed node finishes later records")                                 \
  X(kFinishedIgnoresPoisonSkip, "a node continues after executing a skipped record")              \
  X(kCheckpointBeforePoisonSkip, "a checkpoint ends between a record and its skip entry")

#ifdef KIWI_MUTANTS
#include <cstdint>

namespace kiwi::raft {

enum class Mutant : uint8_t {
  kNone,
#define KIWI_RAFT_MUTANT_NAME(name, what) name,
  KIWI_RAFT_MUTANTS(KIWI_RAFT_MUTANT_NAME)
#undef KIWI_RAFT_MUTANT_NAME
};

// Not atomic, because the test programs have one thread.
inline Mutant active_mutant = Mutant::kNone;

}  // namespace kiwi::raft

#define KIWI_MUTANT(name) (::kiwi::raft::active_mutant == ::kiwi::raft::Mutant::name)
#else
#define KIWI_MUTANT(name) false
#endif
