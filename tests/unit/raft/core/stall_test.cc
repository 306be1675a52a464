// Tests a node that was paused, and gets many ticks at once.
#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <utility>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

constexpr int kStallElectionTicks = 40;
constexpr int kStallHeartbeatTicks = 4;

// Node 1 of three.
class StallTest : public ::testing::Test {
 protected:
  struct Member {
    Member() : log({1, 2, 3}) {
      CoreOptions options;
      options.id = 1;
      options.random_seed = 5;
      options.election_ticks = kStallElectionTicks;
      options.heartbeat_ticks = kStallHeartbeatTicks;
      node = std::move(*Core::Create(options, &log));
    }
    void Hear(MessageType type, Term term, NodeId from = 2) {
      Message m;
      m.type = type;
      m.from = from;
      m.to = 1;
      m.term = term;
      EXPECT_TRUE(node->Step(std::move(m)).ok());
      Settle();
    }
    void Settle() {
      while (node->HasReady()) {
        const Ready ready = node->TakeReady();
        node->Advance(ready.number);
        log.Persist(ready);
        node->OnPersisted(ready.number);
      }
    }
    int TicksUntilItCampaigns() {
      int ticks = 0;
      for (; node->role() == Role::kFollower; ++ticks) {
        node->Tick();
        Settle();
      }
      return ticks;
    }
    TestLog log;
    std::unique_ptr<Core> node;
  };
};

TEST_F(StallTest, FollowerThatSleepsWhileQuiescentCampaignsOnTime) {
  for (const bool link_breaks : {false, true}) {
    Member awake;
    Member sleepy;
    for (Member* const member : {&awake, &sleepy}) {
      EXPECT_EQ(member->node->QuiescentTicks(), 0) << "it knows no leader";
      member->Hear(MessageType::kHeartbeat, 1);
      if (link_breaks) member->node->ReportUnreachable(2);
    }
    int ticks = 0;
    int wakeups = 0;
    for (; sleepy.node->role() == Role::kFollower; ++wakeups) {
      const int count = std::max(1, sleepy.node->QuiescentTicks());
      sleepy.node->Tick(count);
      sleepy.Settle();
      ticks += count;
    }
    EXPECT_EQ(ticks, awake.TicksUntilItCampaigns());
    EXPECT_LT(wakeups, ticks);
  }
}

TEST_F(StallTest, FollowerCountsAtMostOneHeartbeatIntervalAfterStall) {
  Member awake;
  awake.Hear(MessageType::kHeartbeat, 1);
  const int patience = awake.TicksUntilItCampaigns();
  EXPECT_GT(patience, kStallElectionTicks);

  Member stalled;  // same random seed
  stalled.Hear(MessageType::kHeartbeat, 1);
  stalled.node->Tick(1000);
  EXPECT_EQ(stalled.node->role(), Role::kFollower) << "what its leader sent may lie unread";
  EXPECT_EQ(stalled.TicksUntilItCampaigns(), patience - kStallHeartbeatTicks);
}

TEST_F(StallTest, LeaderGivesFollowersTimeAfterOwnStall) {
  Member leader;
  ASSERT_TRUE(leader.node->Campaign().ok());
  leader.Settle();
  leader.Hear(MessageType::kPreVoteResponse, 1);
  leader.Hear(MessageType::kVoteResponse, 1);
  ASSERT_EQ(leader.node->role(), Role::kLeader);
  for (int stalls = 0; stalls < 5; ++stalls) leader.node->Tick(1000);
  EXPECT_EQ(leader.node->role(), Role::kLeader);
  EXPECT_FALSE(leader.node->LeaseReadAllowed()) << "all of that time has passed";
  for (int i = 0; i < 2 * kStallElectionTicks; ++i) leader.node->Tick();
  EXPECT_EQ(leader.node->role(), Role::kFollower) << "nobody has answered since";
}

}  // namespace
}  // namespace kiwi::raft
