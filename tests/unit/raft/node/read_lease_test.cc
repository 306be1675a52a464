// These tests complement the simulator, which has three slots, no Unix offset, and no HoldMonitor.
#include "raft/node/read_lease.h"

#include <gtest/gtest.h>

#include "raft/node/hold_monitor.h"
#include "testing/manual_clock.h"
#include "unit/raft/core/script_cluster.h"

namespace kiwi::raft {
namespace {

constexpr Stripes kFirstStripe = 1;
constexpr Stripes kLastStripe = Stripes{1} << 63;
constexpr uint16_t kLowestSlot[] = {0};
constexpr uint16_t kHighestSlot[] = {kSlotCount - 1};
constexpr uint16_t kOuterSlots[] = {0, kSlotCount - 1};

TEST(ReadLease, EntryMarksItsStripesUntilItIsApplied) {
  ReadLease lease;
  lease.Mark(1, 0, {.now_ms = 10});
  lease.Mark(2, kLastStripe, {.now_ms = 11});
  EXPECT_TRUE(lease.Unmarked(kLowestSlot, 1));
  EXPECT_FALSE(lease.Unmarked(kOuterSlots, 1));
  EXPECT_TRUE(lease.Unmarked({}, 2));

  lease.Mark(3, 0, {.now_ms = 12});
  EXPECT_FALSE(lease.Unmarked({}, 2)) << "the entry advances the clock";
  EXPECT_EQ(lease.newest_ms(), 12);
}

TEST(ReadLease, NewUnixOffsetMarksEveryStripe) {
  ReadLease lease;
  lease.Mark(1, kLastStripe, {.now_ms = 10, .unix_offset_ms = 5});
  lease.Mark(2, kLastStripe, {.now_ms = 11, .unix_offset_ms = 5});
  EXPECT_TRUE(lease.Unmarked(kLowestSlot, 1));
  lease.Mark(3, kLastStripe, {.now_ms = 12, .unix_offset_ms = 900});
  EXPECT_FALSE(lease.Unmarked(kLowestSlot, 2));
}

TEST(ReadLease, TruncationClampsTheMarks) {
  ReadLease lease;
  lease.Mark(9, kLastStripe, {}, kHighestSlot);
  lease.Mark(4, kFirstStripe, {});
  lease.Mark(5, kFirstStripe, {});
  EXPECT_TRUE(lease.Unmarked(kHighestSlot, 4));
  EXPECT_FALSE(lease.Unmarked(kLowestSlot, 4));
}

// Node 1 leads, node 2 completes the quorum, and node 3 holds a lease.
class HoldMonitorTest : public ::testing::Test {
 protected:
  static constexpr int64_t kBackoffMs = 10'000;

  HoldMonitorTest() {
    for (const NodeId id : {1, 2, 3}) cluster_.AddNode(id, {1, 2, 3});
    EXPECT_TRUE(leader().Campaign().ok());
    leader().SetLeaseReads(true);
    cluster_.Run();
  }
  Core& leader() { return cluster_.Raw(1); }
  void Exchange(NodeId follower) {
    cluster_.Settle(1);
    cluster_.Deliver(1, follower, 0);
    cluster_.Settle(follower);
    cluster_.Deliver(follower, 1, 0);
    monitor_.Observe(leader(), clock_);
  }
  void HoldCommit() {
    leader().Tick();
    cluster_.Run();
    ASSERT_TRUE(cluster_.Raw(3).ReadIndex(/*wants_lease=*/true).ok());
    cluster_.Run();
    ASSERT_TRUE(leader().Propose(nullptr).ok());
    Exchange(2);
    ASSERT_EQ(leader().held_commit().holder, 3u);
  }
  void AcknowledgeAfter(int64_t ms) {
    HoldCommit();
    for (; ms > 0; --ms) {
      clock_.AdvanceMs(1);
      monitor_.Observe(leader(), clock_);
    }
    Exchange(3);
  }
  // Node 3 answers a heartbeat `ms` after node 2.
  void AnswerHeartbeatAfter(int64_t ms) {
    clock_.AdvanceMs(50);
    leader().Tick();
    for (const NodeId follower : {2, 3}) {
      Exchange(follower);
      monitor_.OnHeartbeatResponse(leader(), follower, clock_.MonotonicNs());
      clock_.AdvanceMs(ms);
    }
  }
  void StallUntilExpiry() {
    HoldCommit();
    leader().Tick(4);
    monitor_.Observe(leader(), clock_);
    ASSERT_EQ(leader().commit_index(), leader().last_index());
  }
  bool RefusesIn(int64_t ms) { return monitor_.Refuses(3, clock_.MonotonicNs() + ms * kNsPerMs); }

  ScriptCluster cluster_;
  ManualClock clock_{0};
  HoldMonitor monitor_{kBackoffMs * kNsPerMs};
};

TEST_F(HoldMonitorTest, RefusesOnlyAHolderThatDelaysForAShareOfTheTime) {
  AcknowledgeAfter(90);
  for (int i = 0; i < 100; ++i) AcknowledgeAfter(1);
  EXPECT_FALSE(RefusesIn(0));
  EXPECT_EQ(monitor_.held_ns(), 190 * kNsPerMs);
  for (int i = 0; i < 20; ++i) {
    clock_.AdvanceMs(1000);
    AcknowledgeAfter(55);
  }
  EXPECT_FALSE(RefusesIn(0));
  // Under a processor quota, most acknowledgements are prompt.
  for (int i = 0; i < 300; ++i) AcknowledgeAfter(i % 45 == 0 ? 55 : 1);
  EXPECT_TRUE(RefusesIn(0));
  EXPECT_FALSE(monitor_.Refuses(2, clock_.MonotonicNs()));
}

TEST_F(HoldMonitorTest, RefusesAFollowerThatUsuallyAnswersAfterTheQuorum) {
  for (int i = 0; i < 60; ++i) AnswerHeartbeatAfter(i % 3 == 0 ? 80 : 2);
  EXPECT_FALSE(RefusesIn(0));
  for (int i = 0; i < 20; ++i) AnswerHeartbeatAfter(5);
  EXPECT_TRUE(RefusesIn(0));
  EXPECT_FALSE(monitor_.Refuses(2, clock_.MonotonicNs()));
  for (int i = 0; i < 20; ++i) AnswerHeartbeatAfter(0);
  EXPECT_FALSE(RefusesIn(kBackoffMs));
}

TEST_F(HoldMonitorTest, ChargesNobodyForPausesOfTheLeader) {
  for (int i = 0; i < 20; ++i) {
    HoldCommit();
    clock_.AdvanceMs(60);
    Exchange(3);
  }
  HoldCommit();
  clock_.AdvanceMs(200);
  leader().Tick(4);
  monitor_.Observe(leader(), clock_);
  EXPECT_EQ(leader().commit_index(), leader().last_index());
  EXPECT_EQ(monitor_.backoffs(), 0u);
  EXPECT_EQ(monitor_.held_ns(), 0);
}

TEST_F(HoldMonitorTest, BackoffDoublesUpToItsLimitAndIsForgotten) {
  for (const int64_t factor : {1, 2, 4, 8, 16, 30, 30}) {
    StallUntilExpiry();
    EXPECT_TRUE(RefusesIn(factor * kBackoffMs - 1));
    EXPECT_FALSE(RefusesIn(factor * kBackoffMs));
    clock_.AdvanceMs(factor * kBackoffMs);
  }
  clock_.AdvanceMs(30 * kBackoffMs);
  StallUntilExpiry();
  EXPECT_FALSE(RefusesIn(kBackoffMs));
}

}  // namespace
}  // namespace kiwi::raft
