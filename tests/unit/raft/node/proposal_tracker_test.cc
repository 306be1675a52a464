// The simulator (tests/sim/raft) checks the tracker's safety. These tests check the details that it
// cannot see.
#include "raft/node/proposal_tracker.h"

#include <gmock/gmock.h>

#include <vector>

#include "cluster_fakes.h"

namespace kiwi::raft {
namespace {

using ::testing::ElementsAre;
using ::testing::FieldsAre;
using ::testing::IsEmpty;

class ProposalTrackerTest : public ::testing::Test {
 protected:
  static constexpr NodeId kSelf = 1;
  static constexpr NodeId kPeer = 2;

  void Forward(const std::vector<Proposal*>& proposals, LogIndex commit = 0) {
    tracker_.OnForwarded(tracker_.AssignSequences(proposals), commit);
  }

  ProposalTracker tracker_{kSelf};
  ProposalTracker::Outcomes outcomes_;
  raft::Write a_{"a"};
  raft::Write b_{"b"};
  raft::Write c_{"c"};
};

TEST_F(ProposalTrackerTest, ResendKeepsNumbersAndSkipsWritesThatDeclineRetries) {
  tracker_.OnLeaderChanged(1, kPeer, 0);
  Forward({&a_, &b_, &c_});
  b_.wants_retry = false;
  tracker_.OnLinkDown(kPeer, 0);
  ASSERT_TRUE(tracker_.must_resend());

  const std::vector<SequencedProposal> open = tracker_.ProposalsToResend();
  EXPECT_THAT(open, ElementsAre(FieldsAre(1U, &a_), FieldsAre(3U, &c_)));
  tracker_.OnResent(open);
  EXPECT_FALSE(tracker_.must_resend());
  EXPECT_EQ(tracker_.OnRefused(1, ProposalError::kNotLeader), nullptr);
  EXPECT_EQ(tracker_.OnRefused(2, ProposalError::kNotLeader), &b_);
  EXPECT_EQ(tracker_.OnRefused(3, ProposalError::kBehind), &c_);
}

TEST_F(ProposalTrackerTest, SnapshotEndsOnlyForwardsThatItMayCover) {
  tracker_.OnLeaderChanged(1, kPeer, 0);
  Forward({&a_}, /*commit=*/9);
  Forward({&b_}, /*commit=*/10);
  tracker_.OnInstallingSnapshot(1, /*index=*/10, &outcomes_);
  EXPECT_THAT(outcomes_.unknown, ElementsAre(&a_));
  EXPECT_EQ(tracker_.OnApplying(2), &b_);
}

TEST_F(ProposalTrackerTest, LostForwardsComeBackOldestFirstAndFreeTheWindow) {
  tracker_.OnLeaderChanged(1, kPeer, 0);
  Forward({&b_, &a_});
  tracker_.OnLeaderChanged(2, kPeer, 0);
  Forward({&c_});
  EXPECT_EQ(tracker_.forwarded_bytes(), 3 * a_.records().size());

  tracker_.OnApplied(3, &outcomes_);
  EXPECT_THAT(outcomes_.lost, ElementsAre(&b_, &a_, &c_));
  EXPECT_THAT(outcomes_.unknown, IsEmpty());
  EXPECT_EQ(tracker_.forwarded_bytes(), 0U);
}

TEST_F(ProposalTrackerTest, LostEntriesComeBackOldestFirst) {
  tracker_.OnLeaderChanged(1, kSelf, 0);
  tracker_.OnAppended({.term = 1, .index = 5, .proposals = {&b_, &a_}});
  tracker_.OnAppended({.term = 1, .index = 6, .proposals = {&c_}});
  tracker_.OnLeaderChanged(2, kPeer, 0);

  EXPECT_FALSE(tracker_.OnCommitted(2, 5, &outcomes_).has_value());
  EXPECT_THAT(outcomes_.lost, ElementsAre(&b_, &a_, &c_));
  EXPECT_EQ(tracker_.CountAppended(), 0U);
}

// The check before an append would refuse the write as well, but only after its wait in the queue.
TEST_F(ProposalTrackerTest, ForwardOfAnotherTermIsRefusedAtReceipt) {
  const Origin origin{.node = kPeer, .run_id = 7, .sequence = 1};
  tracker_.OnLeaderChanged(2, kSelf, 0);
  EXPECT_EQ(tracker_.OnReceived(origin, 1), ProposalTracker::Verdict::kNotLeader);
  EXPECT_EQ(tracker_.OnReceived(origin, 2), ProposalTracker::Verdict::kAccept);
}

TEST_F(ProposalTrackerTest, UnreadableAnswerStartsTheDeadlineOnce) {
  tracker_.OnLeaderChanged(1, kPeer, 0);
  Forward({&a_});
  tracker_.OnAnswerLost(10);
  Forward({&b_});
  tracker_.OnAnswerLost(20);

  tracker_.AbandonInDoubtSince(15, &outcomes_);
  EXPECT_THAT(outcomes_.unknown, ElementsAre(&a_));
}

}  // namespace
}  // namespace kiwi::raft
