// Tests the guarantees for clients of any node in a cluster of three.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <deque>
#include <thread>

#include "cluster_fakes.h"

namespace kiwi::raft {
namespace {

TEST(ClusterTest, WritesToAnyNodeApplyOnAllNodes) {
  TestCluster group(3);
  group.WaitForLeader();
  std::vector<std::thread> clients;
  std::atomic<int> applied{0};
  for (NodeId id = 1; id <= 3; ++id) {
    clients.emplace_back([&group, &applied, id] {
      for (int i = 0; i < 200; ++i) {
        Write write(std::to_string(id) + ":" + std::to_string(i));
        Propose(group.node(id), write);
        WaitUntil([&write] { return write.done(); }, "a write is answered");
        applied += write.applied;
        EXPECT_GT(write.times.proposed, 0U) << "composed, or sent to the leader";
      }
    });
  }
  for (std::thread& client : clients) client.join();
  EXPECT_EQ(applied, 600) << "with a steady leader nothing is left unknown";
  WaitUntil(
      [&] {
        for (NodeId id = 1; id <= 3; ++id) {
          if (group.host(id).machine().names().size() < 600) return false;
        }
        return true;
      },
      "all nodes have applied all");
  EXPECT_EQ(group.host(1).machine().names(), group.host(2).machine().names());
  EXPECT_EQ(group.host(1).machine().names(), group.host(3).machine().names());

  uint64_t won = 0;
  uint64_t granted = 0;
  constexpr auto kPreVote = static_cast<size_t>(MessageType::kPreVote);
  for (NodeId id = 1; id <= 3; ++id) {
    const ClusterStats stats = group.node(id).GetStats();
    EXPECT_LE(stats.elections_won, stats.elections_begun);
    EXPECT_GE(stats.leader_changes, 1U);
    EXPECT_GE(stats.leaderless.count(), 1U) << "it began without a leader";
    EXPECT_EQ(stats.elections_begun == 0, stats.sent[kPreVote] == 0) << "node " << id;
    won += stats.elections_won;
    granted += stats.votes_granted;
  }
  EXPECT_GE(won, 1U);
  EXPECT_GE(granted, 2U) << "a pre-vote and a vote of at least one other";
}

TEST(ClusterTest, RetiredLeaderServesNothingButStillWritesACheckpoint) {
  Write write("late");
  TestCluster group(3, {}, /*leader_wait_ms=*/100);
  const NodeId old = group.WaitForLeader();
  Node& node = group.node(old);
  node.driver().Retire();
  const NodeStatus retired = node.GetStatus();
  EXPECT_FALSE(node.ReadAllowed());
  EXPECT_EQ(node.leader(), kNoNode);
  EXPECT_EQ(retired.leader, kNoNode);
  EXPECT_EQ(retired.last_term, retired.term);

  Propose(node, write);
  WaitUntil([&] { return write.failed.load(); }, "the write is refused");
  group.WaitForLeader(old);
  const std::atomic<bool> given_up{false};
  EXPECT_TRUE(node.applier().WaitCheckpoint(given_up).ok());
  const NodeStatus later = node.GetStatus();
  EXPECT_EQ(later.term, retired.term);
  EXPECT_EQ(later.last_index, retired.last_index);
  EXPECT_EQ(later.commit_index, retired.commit_index);
}

TEST(ClusterTest, LeaderRefusesInvalidForwardedWrite) {
  TestCluster group(3);
  const NodeId leader = group.WaitForLeader();
  Node& follower = group.node(group.Follower(leader));
  Write before("before");
  Write unfit("unfit");
  Write behind("behind");
  for (Write* write : {&before, &unfit, &behind}) Propose(follower, *write);
  WaitUntil([&] { return before.done() && unfit.done() && behind.done(); }, "all are answered");
  EXPECT_TRUE(before.applied);
  EXPECT_TRUE(unfit.failed);
  EXPECT_EQ(unfit.error(), ProposalError::kRefused);
  EXPECT_TRUE(behind.applied) << "others are not held responsible";
  for (NodeId id = 1; id <= 3; ++id) {
    WaitUntil([&] { return group.host(id).machine().names().size() == 2; }, "the two are applied");
  }
}

TEST(ClusterTest, ReadsSeeWritesAcknowledgedElsewhere) {
  TestCluster group(3);
  group.WaitForLeader();
  for (int i = 0; i < 60; ++i) {
    const NodeId writer = static_cast<NodeId>(i) % 3 + 1;
    const NodeId reader = static_cast<NodeId>(i / 3) % 3 + 1;
    Write write("w" + std::to_string(i));
    Propose(group.node(writer), write);
    WaitUntil([&] { return write.done(); }, "the write is answered");
    ASSERT_TRUE(write.applied);
    if (!group.node(reader).ReadAllowed()) {
      Read read;
      group.node(reader).AwaitRead(&read);
      WaitUntil([&] { return read.ready || read.refused; }, "the read is answered");
      ASSERT_TRUE(read.ready);
    }
    const std::vector<std::string> names = group.host(reader).machine().names();
    ASSERT_EQ(std::count(names.begin(), names.end(), "w" + std::to_string(i)), 1);
  }
}

int64_t Now() { return SystemClock().MonotonicNs(); }

TEST(ClusterTest, FollowerKnowsFreshnessUntilIsolated) {
  constexpr int64_t kMinute = 60'000'000'000;
  TestCluster group(3);
  const NodeId follower = group.Follower(group.WaitForLeader());
  Node& node = group.node(follower);
  EXPECT_FALSE(node.FreshWithin(kMinute)) << "nobody was asked";
  const int64_t before_ns = Now();
  Read read;
  node.AwaitRead(&read);
  WaitUntil([&] { return read.ready.load(); }, "the read is answered");
  const int64_t after_ns = Now();
  EXPECT_TRUE(node.FreshWithin(kMinute));

  // A read with a bound that is about to expire renews the proof in the background.
  WaitUntil(
      [&] {
        (void)node.FreshWithin((Now() - before_ns) * 3 / 2);
        return node.FreshWithin((Now() - after_ns) / 2);
      },
      "the proof is renewed without a read that waits");

  group.Isolate(follower);
  const int64_t cut_ns = Now();
  WaitUntil(
      [&] {
        (void)node.FreshWithin((Now() - before_ns) * 3 / 2);
        EXPECT_FALSE(node.FreshWithin(Now() - cut_ns)) << "it cannot know of what came since";
        return Now() - cut_ns > 300'000'000;
      },
      "some elections");
  EXPECT_TRUE(node.FreshWithin(kMinute)) << "of what came before it does";
  group.Heal();
  Read late;
  node.AwaitRead(&late);
  WaitUntil([&] { return late.ready.load(); }, "it is answered again");
  EXPECT_TRUE(node.FreshWithin(Now() - cut_ns));
}

TEST(ClusterTest, FormerLeaderDoesNotProveFreshness) {
  TestCluster group(3);
  const NodeId old = group.WaitForLeader();
  Read read;
  group.node(old).AwaitRead(&read);
  WaitUntil([&] { return read.ready.load(); }, "the leader answers itself");
  const int64_t read_ns = Now();
  group.Isolate(old);
  Write write("missed");
  Propose(group.node(group.WaitForLeader(old)), write);
  WaitUntil([&] { return write.done(); }, "the majority takes writes");
  ASSERT_TRUE(write.applied);
  const int64_t acknowledged_ns = Now();
  WaitUntil(
      [&] {
        // Its request gets no answer.
        (void)group.node(old).FreshWithin((Now() - read_ns) * 3 / 2);
        EXPECT_FALSE(group.node(old).FreshWithin(Now() - acknowledged_ns));
        return Now() - acknowledged_ns > 200'000'000;
      },
      "some ticks");
}

TEST(ClusterTest, IsolatedLeaderRefusesReadsAndWritesAreUnknown) {
  TestCluster group(3, {}, /*leader_wait_ms=*/500);
  const NodeId old = group.WaitForLeader();
  group.Isolate(old);
  Write lost("lost");
  Propose(group.node(old), lost);
  const NodeId fresh = group.WaitForLeader(old);
  EXPECT_FALSE(group.node(old).ReadAllowed()) << "its lease ended before another could be elected";
  WaitUntil([&] { return lost.done(); }, "the write in flight is given up");
  EXPECT_TRUE(lost.failed);
  EXPECT_EQ(lost.error(), ProposalError::kUnknown);

  Write kept("kept");
  Propose(group.node(fresh), kept);
  WaitUntil([&] { return kept.done(); }, "the majority takes writes");
  EXPECT_TRUE(kept.applied);
  group.Heal();
  WaitUntil(
      [&] {
        const auto names = group.host(old).machine().names();
        return std::count(names.begin(), names.end(), "kept") == 1;
      },
      "the old leader follows");
  const auto names = group.host(old).machine().names();
  EXPECT_EQ(std::count(names.begin(), names.end(), "lost"), 0);
}

TEST(ClusterTest, WritesWaitForLeader) {
  TestCluster group(3);
  const NodeId old = group.WaitForLeader();
  const NodeId follower = group.Follower(old);
  group.Isolate(old);
  WaitUntil([&] { return group.node(follower).leader() != old; }, "the leader is missed");
  Write write("patient");
  Propose(group.node(follower), write);
  WaitUntil([&] { return write.done(); }, "the write is answered");
  EXPECT_TRUE(write.applied) << "it was not proposed before there was a leader, so it could wait";
}

TEST(ClusterTest, JoiningNodeNeedsSnapshotFirst) {
  TestCluster group(4);
  Message append;
  append.type = MessageType::kAppend;
  append.from = 1;
  append.to = 4;
  append.term = 9;
  append.entries = {{.term = 9, .index = 1}};
  Receive(group.node(4), append);
  EXPECT_EQ(group.node(4).GetStatus().last_index, 0u) << "what came before the log is in no entry";
}

TEST(ClusterTest, StoppedLeaderProposesNoMembershipChange) {
  TestCluster group(3);
  const NodeId leader = group.WaitForLeader();
  group.host(leader).Stop();
  const ConfChange change{
      .steps = {{.type = ConfChangeType::kRemove, .node = group.Follower(leader)}}};
  EXPECT_FALSE(group.node(leader).driver().ProposeConfChange(change).ok());
}

TEST(ClusterTest, HandoverLosesNoWrite) {
  TestCluster group(3);
  const NodeId old = group.WaitForLeader();
  std::atomic<bool> stop{false};
  std::atomic<int> applied{0};
  std::thread client([&] {
    for (int i = 0; !stop; ++i) {
      Write write(std::to_string(i));
      Propose(group.node(group.Follower(old)), write);
      WaitUntil([&] { return write.done(); }, "a write is answered");
      if (write.applied) ++applied;
    }
  });
  WaitUntil([&] { return applied > 20; }, "writes are under way");
  group.node(old).handover().StepDown(5000);
  EXPECT_FALSE(group.node(old).is_leader());
  group.WaitForLeader(old);
  const int before = applied;
  WaitUntil([&] { return applied > before + 20; }, "writes continue");
  stop = true;
  client.join();
}

// Stops the leader and then a follower. Their loops stop first, and the last node has no quorum.
TEST(ClusterTest, StoppingNodeAnswersEachRequestOnce) {
  for (int round = 0; round < 3; ++round) {
    TestCluster group(3);
    const NodeId leader = group.WaitForLeader();
    const NodeId follower = group.Follower(leader);
    std::array<std::atomic<int>, 2> answered = {};
    std::array<std::atomic<bool>, 2> stopped = {};
    std::vector<std::thread> clients;
    for (size_t c = 0; c < 4; ++c) {
      clients.emplace_back([&, which = c % 2] {
        Node& node = group.node(which == 0 ? leader : follower);
        for (bool last = false; !last;) {
          last = stopped.at(which);
          Write write("w");
          Read read;
          Propose(node, write);
          node.AwaitRead(&read);
          WaitUntil([&] { return write.done() && (read.ready || read.refused); }, "two answers");
          EXPECT_EQ(write.answers, 1);
          EXPECT_EQ(read.answers, 1);
          ++answered.at(which);
        }
      });
    }
    WaitUntil([&] { return answered[0] > 10 && answered[1] > 10; }, "some answers");
    group.host(leader).Stop();
    stopped[0] = true;
    group.host(follower).Stop();
    stopped[1] = true;
    for (std::thread& client : clients) client.join();
  }
}

}  // namespace
}  // namespace kiwi::raft
