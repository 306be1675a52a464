// Tests how long the logs of a cluster keep entries, and disks that are full or slow.
#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <deque>
#include <thread>

#include "cluster_fakes.h"

namespace kiwi::raft {
namespace {

// Returns false while the leader probes the follower, which reordered messages can cause.
bool SendsWithoutAnswers(const Node& leader, NodeId follower) {
  const NodeStatus status = leader.GetStatus();
  return std::any_of(status.peers.begin(), status.peers.end(), [&](const auto& peer) {
    return peer.id == follower && peer.state == "replicate";
  });
}

TEST(ClusterLogTest, KeepsLogOnlyWhileSnapshotIsSent) {
  TestCluster group(3);
  const NodeId leader = group.WaitForLeader();
  for (int i = 0; i < 20; ++i) {
    Write write(std::to_string(i));
    Propose(group.node(leader), write);
    WaitUntil([&] { return write.applied.load(); }, "a write");
  }
  WaitUntil(
      [&] {
        const NodeStatus status = group.node(leader).GetStatus();
        return std::ranges::all_of(
            status.peers, [&](const auto& peer) { return peer.match == status.last_index; });
      },
      "no follower holds back the compaction");
  group.host(leader).wanted_log_end = 7;
  ASSERT_TRUE(group.node(leader).applier().WaitCheckpoint().ok());
  const auto first_index = [&] { return group.node(leader).GetStatus().first_index; };
  WaitUntil([&] { return first_index() == 8; }, "no more than that is compacted");
  ASSERT_TRUE(group.node(leader).applier().WaitCheckpoint().ok());
  EXPECT_EQ(first_index(), 8u);

  // The peer has its snapshot. The next checkpoint drops the entries kept for it, even without new
  // writes.
  group.host(leader).wanted_log_end = kNoLimit;
  WaitUntil(
      [&] {
        EXPECT_TRUE(group.node(leader).applier().WaitCheckpoint().ok());
        return first_index() > 20;
      },
      "all of it is compacted");
}

TEST(ClusterLogTest, LeaderWithFullDiskKeepsTryingToHandOver) {
  TestCluster group(3);
  const NodeId leader = group.WaitForLeader();
  Host& host = group.host(leader);
  host.loses_handovers = true;
  WaitUntil([&] { return host.node().log_writer().synced() == host.node().GetStatus().last_index; },
            "the leader has stored its first entry");
  host.log().full = true;
  // The followers could otherwise commit the write before the leader has tried to store it.
  const auto hang_followers = [&](bool hangs) {
    for (NodeId id = 1; id <= group.size(); ++id)
      group.host(id).log().hangs = hangs && id != leader;
  };
  hang_followers(true);
  Write caught("caught");
  Propose(group.node(leader), caught);
  WaitUntil([&] { return caught.failed.load(); }, "the write in flight is answered");
  hang_followers(false);
  EXPECT_EQ(caught.error(), ProposalError::kUnknown);
  // The first attempt alone sends at most two messages.
  WaitUntil([&] { return host.lost_handovers >= 5; }, "it tries again and again");
  EXPECT_TRUE(group.node(leader).is_leader());
  host.loses_handovers = false;
  const NodeId next = group.WaitForLeader(leader);
  Write after("after");
  Propose(group.node(next), after);
  WaitUntil([&] { return after.applied.load(); }, "a write elsewhere");

  host.log().full = false;
  WaitUntil([&] { return host.machine().names() == group.host(next).machine().names(); },
            "the old leader has all");
}

// The net loops' writes wait for that sync, although a worker's write gets past it.
TEST(ClusterLogTest, WriteDoesNotHideHungPeriodicSync) {
  std::deque<Write> writes;
  TestCluster group(3, {}, /*leader_wait_ms=*/10'000, FsyncMode::kEverysec);
  const NodeId leader = group.WaitForLeader();
  const LogWriter& writer = group.node(leader).log_writer();
  const auto write = [&] { Propose(group.node(leader), writes.emplace_back("w")); };
  SmallLog& log = group.host(leader).log();
  log.sync_hangs = true;
  WaitUntil(
      [&] {
        write();
        return log.sync_is_hung.load();
      },
      "the periodic sync hangs");
  const uint64_t before = writer.writes();
  WaitUntil(
      [&] {
        write();
        return writer.writes() > before;
      },
      "the proposer writes the log");
  EXPECT_GT(writer.sync_age_ns(), 0);
  log.sync_hangs = false;
}

// The proposer may be a net loop, whose other clients would starve if the disk became slow.
TEST(ClusterLogTest, ProposerDoesNotWriteLeadersEntriesForLong) {
  constexpr int kMost = 50;
  const std::thread::id proposer = std::this_thread::get_id();
  int in_a_row = 0;  // used only by the proposer
  std::function<bool()> bring_more;
  TestCluster group(
      3,
      [&](NodeId) {
        if (std::this_thread::get_id() == proposer && in_a_row < kMost && bring_more()) ++in_a_row;
      },
      /*leader_wait_ms=*/10'000, FsyncMode::kEverysec);
  const NodeId leader = group.WaitForLeader();
  const NodeId follower = group.Follower(leader);
  std::deque<Write> brought;
  // Returns false if the leader is waiting for the follower's response, which follows its write.
  bring_more = [&] {
    const LogIndex last = group.node(follower).GetStatus().last_index;
    Write& write = brought.emplace_back("brought");
    group.node(leader).Propose(&write);
    // Kick writes the leader's log, so call it on another thread.
    std::thread([&] { group.node(leader).Kick(MayBlock::kYes); }).join();
    bool more = false;
    WaitUntil(
        [&] {
          more = group.node(follower).GetStatus().last_index > last;
          return more || !SendsWithoutAnswers(group.node(leader), follower);
        },
        "the follower has one more to write");
    return more;
  };

  std::atomic<bool> stop{false};
  std::thread client([&] {
    while (!stop) {
      Write write("steady");
      Propose(group.node(leader), write);
      WaitUntil([&write] { return write.done(); }, "a write is answered");
    }
  });
  std::deque<Write> writes;
  WaitUntil(
      [&] {
        Propose(group.node(follower), writes.emplace_back("own"));
        return in_a_row > 0;
      },
      "a proposer finds the log free and something to write");
  EXPECT_LE(in_a_row, 4) << "the rest is the log thread's";
  in_a_row = kMost;  // Stopping a node may write its log on this thread too.
  stop = true;
  client.join();
  const auto all_done = [](const std::deque<Write>& all) {
    return std::all_of(all.begin(), all.end(), [](const Write& write) { return write.done(); });
  };
  WaitUntil([&] { return all_done(writes) && all_done(brought); }, "all are answered");
}

}  // namespace
}  // namespace kiwi::raft
