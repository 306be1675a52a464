// Tests a follower whose state machine is wrong (state_trust.cc). It is one of two voters, and so
// in every quorum.
#include <gtest/gtest.h>

#include <memory>
#include <utility>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

class StateTrustTest : public ::testing::Test {
 protected:
  struct Node {
    explicit Node(NodeId id) : log({1, 2}) {
      CoreOptions options;
      options.id = id;
      core = std::move(*Core::Create(options, &log));
    }
    TestLog log;
    std::unique_ptr<Core> core;
    LogIndex restored = 0;
  };

  void SetUp() override {
    follower_.core->SetStateTrust(StateTrust::kDistrusted);
    Tick(follower_, 30);
    Tick(leader_, 30);
    ASSERT_EQ(leader_.core->role(), Role::kLeader);
  }

  void Tick(Node& node, int ticks) {
    for (int i = 0; i < ticks; ++i) {
      node.core->Tick();
      while (Deliver(leader_, follower_) + Deliver(follower_, leader_) > 0) {
      }
    }
  }
  static int Deliver(Node& from, Node& to) {
    int readys = 0;
    for (; from.core->HasReady(); ++readys) {
      Ready ready = from.core->TakeReady();
      from.core->Advance(ready.number);
      from.log.Persist(ready);
      from.core->OnPersisted(ready.number);
      if (ready.snapshot) from.restored = ready.snapshot->index;
      for (const Entry& e : ready.committed_entries) from.core->OnApplied(e.index);
      for (Message& m : ready.messages) EXPECT_TRUE(to.core->Step(std::move(m)).ok());
      for (Message& m : ready.messages_after_persist) EXPECT_TRUE(to.core->Step(std::move(m)).ok());
    }
    return readys;
  }
  void Write() { ASSERT_TRUE(leader_.core->Propose(nullptr).ok()); }

  Node leader_{1};
  Node follower_{2};
};

TEST_F(StateTrustTest, DistrustedNodeReplicatesButDoesNotCampaign) {
  Write();
  Tick(leader_, 2);
  EXPECT_EQ(follower_.core->applied_index(), leader_.core->last_index());
  Tick(follower_, 100);
  EXPECT_EQ(follower_.core->role(), Role::kFollower);
  EXPECT_EQ(follower_.core->leader(), 1U);
}

TEST_F(StateTrustTest, SnapshotCoversAllAcknowledgedEntries) {
  const LogIndex applied = follower_.core->applied_index();
  follower_.core->SetStateTrust(StateTrust::kReplace);
  Tick(leader_, 3);
  Write();
  Tick(leader_, 3);
  EXPECT_EQ(follower_.core->applied_index(), applied);
  EXPECT_EQ(follower_.core->last_index(), applied + 1);
  ASSERT_EQ(leader_.core->applied_index(), applied + 1);
  ASSERT_EQ(leader_.core->SnapshotWanted(), applied + 1);

  leader_.log.CreateSnapshot(applied + 1, leader_.core->membership());
  Tick(leader_, 5);
  EXPECT_EQ(follower_.restored, applied + 1);
  leader_.core->ReportSnapshot(2, true);
  Tick(leader_, 3);
  EXPECT_EQ(follower_.core->applied_index(), applied + 2);

  // The follower has given up on a write that it forwarded before the snapshot.
  EXPECT_TRUE(leader_.core->NeedsSnapshot(2, /*commit=*/applied));
  EXPECT_FALSE(leader_.core->NeedsSnapshot(2, /*commit=*/applied + 1));
}

}  // namespace
}  // namespace kiwi::raft
