// A node that survives a change of the leader applies each of its writes exactly once.
#include <gtest/gtest.h>

#include <algorithm>
#include <string>

#include "cluster_fakes.h"

namespace kiwi::raft {
namespace {

class FailoverTest : public ::testing::Test {
 protected:
  void TransferTo(NodeId target) {
    WaitUntil(
        [&] {
          for (NodeId id = 1; id <= 3; ++id) (void)cluster.node(id).handover().Transfer(target);
          return cluster.node(target).is_leader() && cluster.node(target).ReadAllowed();
        },
        "the target leads");
  }
  void ForwardAndLose(Write& write) {
    cluster.host(follower).holds_forwards = true;
    Propose(cluster.node(follower), write);
    WaitUntil([&] { return cluster.host(follower).held_forwards() == 1; },
              "the write is forwarded");
    cluster.host(follower).holds_forwards = false;
  }
  // A later write of the follower comes after everything in flight, so the counts are final
  // afterwards.
  void ExpectApplied(const std::string& name, int times) {
    Write last("last");
    Propose(cluster.node(follower), last);
    WaitUntil([&] { return last.applied.load(); }, "a later write is applied");
    for (NodeId id = 1; id <= 3; ++id) {
      Names& machine = cluster.host(id).machine();
      WaitUntil([&] { return std::ranges::count(machine.names(), "last") == 1; },
                "all nodes have it");
      EXPECT_EQ(std::ranges::count(machine.names(), name), times) << "node " << id;
    }
  }

  TestCluster cluster{3};
  const NodeId leader = cluster.WaitForLeader();
  const NodeId follower = cluster.Follower(leader);
  const NodeId third = cluster.Follower(follower);
};

TEST_F(FailoverTest, DelayedForwardToReelectedLeaderRunsOnce) {
  Write write("once");
  ForwardAndLose(write);
  TransferTo(third);
  TransferTo(leader);
  WaitUntil([&] { return write.done(); }, "the write is settled");
  EXPECT_TRUE(write.applied);
  cluster.host(follower).DeliverHeldForwards();
  ExpectApplied("once", 1);
}

TEST_F(FailoverTest, ForwardIsResentAfterBrokenLinkAndRunsOnce) {
  Write write("once");
  ForwardAndLose(write);
  cluster.node(follower).proposer().OnLinkDown(leader);
  WaitUntil([&] { return write.done(); }, "the write is settled");
  EXPECT_TRUE(write.applied);
  cluster.host(follower).DeliverHeldForwards();
  ExpectApplied("once", 1);
}

TEST_F(FailoverTest, LostWriteOfClientThatLeftIsNotRepeated) {
  Write write("never");
  ForwardAndLose(write);
  write.wants_retry = false;
  TransferTo(third);
  WaitUntil([&] { return write.done(); }, "the write is settled");
  EXPECT_TRUE(write.failed);
  EXPECT_EQ(write.error(), ProposalError::kNotLeader);
  cluster.host(follower).DeliverHeldForwards();
  ExpectApplied("never", 0);
}

// The entry is large enough to be copied without the core's lock.
TEST_F(FailoverTest, DeposedLeaderProposesItsLostEntryAgain) {
  const std::string name(300'000, 'x');
  Write write(name);
  cluster.Isolate(leader);
  Propose(cluster.node(leader), write);
  cluster.WaitForLeader(leader);
  cluster.Heal();
  WaitUntil([&] { return write.done(); }, "the write is settled");
  EXPECT_TRUE(write.applied);
  ExpectApplied(name, 1);
}

TEST_F(FailoverTest, FailedDiskOfLeaderIsHiddenFromFollower) {
  cluster.host(leader).log().full = true;
  Write caught("once");
  Propose(cluster.node(follower), caught);
  WaitUntil([&] { return cluster.node(leader).storage_failed(); }, "the leader's disk fails");
  Write refused("refused");
  Propose(cluster.node(follower), refused);
  WaitUntil([&] { return caught.done() && refused.done(); }, "the writes are settled");
  EXPECT_TRUE(caught.applied);
  EXPECT_TRUE(refused.applied);
  cluster.host(leader).log().full = false;
  ExpectApplied("once", 1);
}

TEST_F(FailoverTest, LeaderWithHungDiskHandsOver) {
  cluster.host(leader).log().hangs = true;
  Write first("first");
  Propose(cluster.node(follower), first);
  WaitUntil([&] { return first.done(); }, "the peers commit without the leader's disk");
  Write second("once");
  Propose(cluster.node(follower), second);
  WaitUntil([&] { return second.done(); }, "another node leads");
  EXPECT_TRUE(second.applied);
  WaitUntil([&] { return !cluster.node(leader).is_leader(); }, "the old leader hears of it");
  cluster.host(leader).log().hangs = false;
  ExpectApplied("once", 1);
}

TEST_F(FailoverTest, FollowerWithHungDiskAppliesButWritesNoCheckpoint) {
  Node& node = cluster.node(follower);
  cluster.host(follower).log().hangs = true;
  Write write("once");
  Propose(node, write);
  WaitUntil([&] { return write.applied.load(); }, "the follower answers its client");
  node.applier().RequestCheckpoint();
  WaitUntil([&] { return node.checkpoints_done() != 0; }, "the checkpoint is abandoned");
  EXPECT_TRUE(node.progress().disk_stalled());
  EXPECT_EQ(node.checkpoints().stats().succeeded, 0u);
  EXPECT_LT(node.driver().synced_index(), node.applied_index());
  EXPECT_FALSE(node.progress().writes_stalled() || node.progress().behind_disk());
  cluster.host(follower).log().hangs = false;
  WaitUntil([&] { return !node.progress().disk_stalled(); }, "the disk works again");
  node.applier().RequestCheckpoint();
  WaitUntil([&] { return node.checkpoints().stats().succeeded != 0; },
            "a checkpoint follows the log");
  ExpectApplied("once", 1);
}

}  // namespace
}  // namespace kiwi::raft
