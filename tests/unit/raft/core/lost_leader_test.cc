// Tests followers whose connection to the leader breaks: a dead leader is replaced quickly, and a
// live one is not disturbed.
#include <gtest/gtest.h>

#include <algorithm>
#include <vector>

#include "base/random.h"
#include "unit/raft/core/script_cluster.h"

namespace kiwi::raft {
namespace {

// The server's defaults, with ticks of 20 ms.
constexpr uint64_t kElectionTicks = 25;
constexpr uint64_t kHeartbeatTicks = 5;

// Three nodes, led by node 1 in term 1.
class Trio : public ScriptCluster {
 public:
  explicit Trio(uint64_t seed) {
    options.election_ticks = kElectionTicks;
    options.heartbeat_ticks = kHeartbeatTicks;
    options.random_seed = seed;
    for (const NodeId id : {1, 2, 3}) AddNode(id, {1, 2, 3});
    EXPECT_TRUE(Raw(1).Campaign().ok());
    Pass(kElectionTicks);
    EXPECT_EQ(Raw(1).role(), Role::kLeader);
  }
  // The clocks of the nodes do not tick together.
  void Pass(uint64_t ticks) {
    for (; ticks > 0; --ticks) {
      for (const NodeId id : Ids()) {
        if (At(id).raw != nullptr) Raw(id).Tick();
        Run();
      }
    }
  }
  void BreakConnection(NodeId a, NodeId b) {
    Raw(a).ReportUnreachable(b);
    Raw(b).ReportUnreachable(a);
  }
};

// Returns the ticks after which a node without a leader campaigns.
int TicksUntilCampaign(int election_ticks_max, uint64_t seed) {
  ScriptCluster cluster;
  cluster.options.election_ticks = kElectionTicks;
  cluster.options.election_ticks_max = election_ticks_max;
  cluster.options.random_seed = seed;
  cluster.AddNode(1, {1, 2, 3});
  int ticks = 0;
  for (; cluster.Raw(1).role() == Role::kFollower; ++ticks) cluster.Raw(1).Tick();
  return ticks;
}

TEST(LostLeaderTest, ElectionTimeoutsFillTheConfiguredRange) {
  for (const int max : {0, 30, 60}) {
    std::vector<int> ticks;
    for (uint64_t seed = 1; seed <= 400; ++seed) ticks.push_back(TicksUntilCampaign(max, seed));
    EXPECT_EQ(std::ranges::min(ticks), 26);
    EXPECT_EQ(std::ranges::max(ticks), max == 0 ? 50 : max);
  }
}

TEST(LostLeaderTest, DeadLeaderIsReplacedSoonAfterItsLease) {
  std::vector<uint64_t> ticks;
  for (uint64_t seed = 1; seed <= 200; ++seed) {
    Trio trio(seed);
    trio.Pass(seed % kHeartbeatTicks);
    trio.Stop(1);
    for (const NodeId id : {2, 3}) trio.Raw(id).ReportUnreachable(1);
    ticks.push_back(0);
    while (trio.Raw(2).role() != Role::kLeader && trio.Raw(3).role() != Role::kLeader) {
      trio.Pass(1);
      ++ticks.back();
    }
  }
  std::sort(ticks.begin(), ticks.end());
  EXPECT_GT(ticks.front(), kElectionTicks - kHeartbeatTicks) << "the lease may still hold";
  EXPECT_LE(ticks[ticks.size() / 2], kElectionTicks);
  EXPECT_LE(ticks.back(), kElectionTicks * 3 / 2);
}

TEST(LostLeaderTest, FollowerThatLostItsOwnConnectionDisturbsNobody) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Trio trio(seed);
    Random random(seed);
    for (int breaks = 0; breaks < 100; ++breaks) {
      trio.Cut(1, 3);
      trio.Cut(3, 1);
      trio.BreakConnection(1, 3);
      trio.Pass(random.Below(3 * kElectionTicks));
      trio.Heal();
      trio.Pass(random.Below(2 * kHeartbeatTicks));
    }
    EXPECT_EQ(trio.Raw(1).role(), Role::kLeader);
    EXPECT_EQ(trio.Raw(1).term(), 1);
  }
}

TEST(LostLeaderTest, ShortBreaksCauseNoElection) {
  Trio trio(1);
  Random random(1);
  for (int breaks = 0; breaks < 1000; ++breaks) {
    for (const NodeId id : {2, 3}) trio.BreakConnection(1, id);
    trio.Pass(random.Below(kHeartbeatTicks));
    for (const NodeId id : {2, 3}) ASSERT_EQ(trio.Raw(id).leader(), 1);
  }
}

// Silence without a broken connection takes the full election timeout.
TEST(LostLeaderTest, NormalTimeoutReturnsWithTheLeader) {
  constexpr uint64_t kSeeds = 50;
  uint64_t ticks = 0;
  for (uint64_t seed = 1; seed <= kSeeds; ++seed) {
    Trio trio(seed);
    trio.BreakConnection(1, 2);
    trio.Pass(kHeartbeatTicks);
    trio.Cut(1, 2);
    for (; trio.Raw(2).leader() == 1; ++ticks) trio.Pass(1);
  }
  EXPECT_GT(ticks, kSeeds * kElectionTicks * 5 / 4);
}

// Without responses, the timeouts soon grow back to their normal length.
TEST(LostLeaderTest, ElectionAttemptsBackOff) {
  Trio trio(1);
  for (const NodeId id : {1, 3}) trio.Stop(id);
  trio.Raw(2).ReportUnreachable(1);
  size_t attempts = 0;
  for (uint64_t ticks = 0; ticks < 20 * kElectionTicks; ++ticks) {
    trio.Raw(2).Tick();
    trio.Settle(2);
    attempts += trio.Waiting(2, 3).size();
    trio.Lose(2, 3, 0);
    trio.Raw(2).ReportUnreachable(1);
  }
  EXPECT_GT(attempts, 10);
  EXPECT_LT(attempts, 20 + 3);
}

}  // namespace
}  // namespace kiwi::raft
