#include "cluster/health/leader_watch.h"

#include <gtest/gtest.h>

namespace kiwi::membership {
namespace {

// Node 1 leads nodes 2 and 3.
class LeaderJudgeTest : public ::testing::Test {
 protected:
  using Verdict = LeaderJudge::Verdict;
  static constexpr FollowerReport kLate = {.late_rounds = 0xff};

  // Returns the first bad verdict.
  Verdict Rounds(int count, const FollowerReport& second, const FollowerReport& third) {
    raft::Membership membership;
    membership.voters = {1, 2, 3};
    Verdict verdict = Verdict::kHealthy;
    for (int i = 0; i < count && verdict == Verdict::kHealthy; ++i) {
      judge_.OnReport(2, second);
      judge_.OnReport(3, third);
      if (commits_) sample_.commit_index = sample_.last_index++;
      verdict = judge_.EndRound(membership, sample_);
    }
    return verdict;
  }

  LeaderJudge judge_;
  LeaderJudge::Sample sample_ = {.commit_index = 1, .last_index = 2, .active = {2, 3}};
  bool commits_ = true;
};

TEST_F(LeaderJudgeTest, StallCountsOnlyIfTheOthersCouldCommit) {
  commits_ = false;
  EXPECT_EQ(Rounds(20, {}, {.occupied = true}), Verdict::kHealthy);
  sample_.active.pop_back();
  EXPECT_EQ(Rounds(20, {}, {}), Verdict::kHealthy);
  sample_.active.push_back(3);
  EXPECT_EQ(Rounds(5, {}, {}), Verdict::kStalled);
}

TEST_F(LeaderJudgeTest, IdleClusterSendsNoPings) {
  commits_ = false;
  sample_.commit_index = sample_.last_index;
  EXPECT_EQ(Rounds(20, {}, {}), Verdict::kHealthy);
  EXPECT_FALSE(judge_.wants_pings());
  Rounds(1, {}, {.writes_wait = true});
  EXPECT_TRUE(judge_.wants_pings());
}

TEST_F(LeaderJudgeTest, SuccessorThatIsJustAsSlowStays) {
  judge_ = LeaderJudge(kLate);
  for (int i = 0; i < 100; ++i) EXPECT_EQ(Rounds(1, kLate, kLate), Verdict::kSlowLikePredecessor);
  EXPECT_EQ(Rounds(10, kLate, {}), Verdict::kHealthy);
  EXPECT_EQ(Rounds(1, kLate, kLate), Verdict::kSlow);
}

TEST(PingDelay, DistanceIsNoDelay) {
  PingDelay delay;
  for (const int64_t ns : {1000, 1000, 1030}) delay.Add(ns);
  EXPECT_EQ(delay.TakeMean().value_or(0), 10);
  EXPECT_FALSE(delay.TakeMean().has_value());
}

}  // namespace
}  // namespace kiwi::membership
