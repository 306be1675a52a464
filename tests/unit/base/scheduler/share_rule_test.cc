#include "base/scheduler/share_rule.h"

#include <gtest/gtest.h>

#include <array>
#include <numeric>
#include <string>

namespace kiwi::scheduler {
namespace {

class ShareRuleTest : public ::testing::Test {
 protected:
  using Loads = std::array<double, 3>;  // In cores. A user with the load 0 sends nothing.

  // Runs the users a, b and c for some tenths of a second, and returns those that step back then.
  std::string Run(int tenths, const Loads& loads, double other_work = 0, bool shedding = false) {
    constexpr int64_t kTickNs = 100'000'000;
    const std::array all = {&users_[0], &users_[1], &users_[2]};
    std::string heavy;
    for (int tick = 0; tick < tenths; ++tick) {
      now_ns_ += kTickNs;
      for (size_t i = 0; i < loads.size(); ++i)
        users_[i].Charge(static_cast<uint64_t>(loads[i] * kTickNs));
      const double busy = std::accumulate(loads.begin(), loads.end(), other_work);
      rule_.Sample(all, {.busy = busy, .shedding = shedding}, now_ns_);
      for (size_t i = 0; i < loads.size(); ++i) {
        if (loads[i] > 0) rule_.OnRequest(users_[i], now_ns_);
      }
      heavy.clear();
      for (size_t i = 0; i < loads.size(); ++i) {
        if (rule_.StepsBack(users_[i], now_ns_)) heavy += "abc"[i];
      }
      changes_ += heavy != last_;
      last_ = heavy;
    }
    return heavy;
  }

  ShareRule rule_;
  std::array<ShareRule::User, 3> users_;
  int64_t now_ns_ = 0;
  std::string last_;
  int changes_ = 0;
};

TEST_F(ShareRuleTest, AFloodStepsBackWithinTwoSamples) {
  EXPECT_EQ(Run(10, {0, 0.001, 0}), "");
  EXPECT_EQ(Run(2, {1, 0.001, 0}), "a");
}

TEST_F(ShareRuleTest, ASoleUserNeverStepsBackEvenIfAnotherCameBefore) {
  Run(10, {0, 0.001, 0});
  Run(100, {1, 0, 0});
  EXPECT_EQ(changes_, 0);
}

TEST_F(ShareRuleTest, TheFirstRequestOfAnotherUserDecidesAtOnce) {
  Run(10, {1, 0, 0});
  EXPECT_TRUE(rule_.OnRequest(users_[1], now_ns_));
  EXPECT_TRUE(rule_.StepsBack(users_[0], now_ns_));
}

TEST_F(ShareRuleTest, ARareRequestCostsABusyUserOnlyAMoment) {
  Run(10, {1, 0, 0});
  for (int check = 0; check < 20; ++check) {
    EXPECT_EQ(Run(1, {1, 0.001, 0}), "a");
    EXPECT_EQ(Run(2, {1, 0, 0}), "");
    Run(17, {1, 0, 0});
  }
}

TEST_F(ShareRuleTest, TwoRequestsASecondKeepAFloodBack) {
  Run(10, {1, 0, 0});
  for (int request = 0; request < 20; ++request) {
    Run(1, {1, 0.001, 0});
    EXPECT_EQ(Run(4, {1, 0, 0}), request == 0 ? "" : "a");
  }
  EXPECT_EQ(changes_, 3);
}

TEST_F(ShareRuleTest, ASteadyUserIsRememberedForFiveSecondsWhateverARareOneDoes) {
  Run(20, {1, 0.001, 0});
  Run(1, {1, 0, 0.001});
  EXPECT_TRUE(rule_.StepsBack(users_[0], now_ns_ + ShareRule::kHoldNs));
  EXPECT_EQ(Run(48, {1, 0, 0}), "a");
  EXPECT_EQ(Run(1, {1, 0, 0}), "");
}

TEST_F(ShareRuleTest, OneRequestIsEnoughIfItIsStuck) {
  Run(10, {1, 0, 0});
  rule_.OnRequest(users_[1], now_ns_, /*waits=*/true);
  EXPECT_EQ(Run(49, {1, 0, 0}), "a");
  EXPECT_EQ(Run(1, {1, 0, 0}), "");
}

TEST_F(ShareRuleTest, OneRequestIsEnoughWhileCircuitsRefuse) {
  Run(10, {1, 0, 0});
  Run(1, {1, 0.001, 0}, /*other_work=*/0, /*shedding=*/true);
  EXPECT_EQ(Run(49, {1, 0, 0}), "a");
  EXPECT_EQ(Run(1, {1, 0, 0}), "");
}

TEST_F(ShareRuleTest, NobodyStepsBackOnANodeWithRoom) {
  Run(100, {0.6, 0.001, 0});
  EXPECT_EQ(changes_, 0);
}

TEST_F(ShareRuleTest, OtherWorkMakesNoSmallUserHeavy) {
  Run(100, {0.02, 0.001, 0}, /*other_work=*/1);
  EXPECT_EQ(changes_, 0);
}

TEST_F(ShareRuleTest, UsersOfSimilarWeightStayAtNormal) {
  Run(50, {0.5, 0.5, 0});
  Run(50, {0.7, 0.3, 0});
  Run(100, {1, 0, 0});
  EXPECT_EQ(changes_, 0);
}

TEST_F(ShareRuleTest, ALatecomerOfEqualWeightEndsTheSteppingBack) {
  Run(10, {1, 0, 0});
  EXPECT_EQ(Run(1, {0.5, 0.5, 0}), "a");
  EXPECT_EQ(Run(5, {0.5, 0.5, 0}), "");
}

TEST_F(ShareRuleTest, TwoRunawaysBothStepBack) {
  EXPECT_EQ(Run(10, {0.9, 0.1, 0.001}), "a");
  EXPECT_EQ(Run(3, {0.05, 0.95, 0.001}), "ab") << "b has taken the room that a has left";
}

TEST_F(ShareRuleTest, ALoadThatTheWindowHasHalvedDoesNotFlap) {
  Run(5, {1, 0.001, 0});
  EXPECT_EQ(Run(300, {0.4, 0.001, 0}), "a");
  EXPECT_EQ(changes_, 1);
}

TEST_F(ShareRuleTest, AUserThatCalmsDownReturns) {
  EXPECT_EQ(Run(10, {1, 0.001, 0}), "a");
  EXPECT_EQ(Run(30, {0.2, 0.001, 0}), "");
  Run(10, {0.2, 0.001, 0});
  EXPECT_EQ(Run(10, {1, 0.001, 1}), "ac");
  EXPECT_EQ(Run(30, {0.1, 0.001, 1}), "c");
}

TEST_F(ShareRuleTest, ARefusedUserHasNotCalmedDown) {
  Run(10, {1, 0.1, 0});
  EXPECT_EQ(Run(100, {0.001, 0.1, 0}, /*other_work=*/0, /*shedding=*/true), "a");
  EXPECT_EQ(changes_, 1);
}

// Among the heavy, b gets little. At Normal it takes everything.
TEST_F(ShareRuleTest, AUserThatRelapsesReturnsEverMoreRarely) {
  Run(10, {1, 0, 0.001});
  for (int tick = 0; tick < 1200; ++tick)
    Run(1, last_ == "ab" ? Loads{0.95, 0.05, 0.001} : Loads{0.05, 0.95, 0.001});
  EXPECT_LE(changes_, 16);
}

}  // namespace
}  // namespace kiwi::scheduler
