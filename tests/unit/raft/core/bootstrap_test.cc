// Tests a cluster in which one initial member, the donor, has data, while the other voters have
// neither roles nor entries.
#include <gtest/gtest.h>

#include <array>
#include <memory>
#include <utility>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

class BootstrapTest : public ::testing::Test {
 protected:
  void Bootstrap(LogIndex last) {
    first_ = {.voters = {1, 2, 3}, .index = last, .cluster_id = 7, .generation = 2};
    for (LogIndex i = 1; i <= last; ++i) donor_log().Append({{.term = 1, .index = i}});
    donor_log().SetHardState({.term = 1, .commit = last});
    donor_log().SetMembership(first_);
    for (NodeId id = 1; id <= 3; ++id)
      cores_[id - 1] = std::move(*Core::Create({.id = id}, &logs_[id - 1]));
  }
  void Run() {
    for (int tick = 0; tick < 60; ++tick) {
      for (const auto& core : cores_) core->Tick();
      while (Deliver(1) + Deliver(2) + Deliver(3) > 0) {
      }
    }
  }
  int Deliver(NodeId id) {
    Core& from = core(id);
    if (!from.HasReady()) return 0;
    Ready ready = from.TakeReady();
    from.Advance(ready.number);
    logs_[id - 1].Persist(ready);
    from.OnPersisted(ready.number);
    for (const Entry& e : ready.committed_entries) from.OnApplied(e.index);
    for (auto* list : {&ready.messages, &ready.messages_after_persist}) {
      for (const Message& m : *list) EXPECT_TRUE(core(m.to).Step(m).ok());
    }
    return 1;
  }
  // The donor leads, but can commit nothing until it has a snapshot of all its data.
  void ExpectToBeginWithSnapshotAt(LogIndex index) {
    Run();
    ASSERT_EQ(core(1).role(), Role::kLeader);
    EXPECT_EQ(core(2).last_index(), 0U);
    EXPECT_EQ(core(1).applied_index(), index);
    EXPECT_EQ(core(1).SnapshotWanted(), index);
    donor_log().CreateSnapshot(index, first_);
    Run();
    EXPECT_EQ(core(1).SnapshotWanted(), 0U);
    for (const auto& core : cores_) {
      EXPECT_EQ(core->membership(), first_);
      EXPECT_EQ(core->commit_index(), index + 1);
    }
  }
  Core& core(NodeId id) { return *cores_[id - 1]; }
  TestLog& donor_log() { return logs_[0]; }

  Membership first_;
  std::array<TestLog, 3> logs_;
  std::array<std::unique_ptr<Core>, 3> cores_;
};

TEST_F(BootstrapTest, DonorWithOneEntryIsElectedAndSendsASnapshot) {
  Bootstrap(1);
  ExpectToBeginWithSnapshotAt(1);
}

TEST_F(BootstrapTest, SnapshotOfTheOldGenerationIsNotSent) {
  Bootstrap(5);
  donor_log().CreateSnapshot(4, {.voters = {1}, .cluster_id = 7, .generation = 1});
  ExpectToBeginWithSnapshotAt(5);
}

TEST_F(BootstrapTest, SnapshotOfAClonedClusterIsNotSent) {
  Bootstrap(5);
  donor_log().CreateSnapshot(4, {.voters = {1}, .cluster_id = 6, .generation = 2});
  ExpectToBeginWithSnapshotAt(5);
}

TEST_F(BootstrapTest, PartialSnapshotOfDonorIsNotSent) {
  Bootstrap(5);
  donor_log().CreateSnapshot(3, first_);
  ExpectToBeginWithSnapshotAt(5);
}

TEST_F(BootstrapTest, NodeWithoutRolesIsPassive) {
  Bootstrap(1);
  for (int tick = 0; tick < 100; ++tick) core(2).Tick();
  EXPECT_FALSE(core(2).HasReady());
}

TEST(Retire, OnlyVoterLosesItsLeaseAndCommitsNothingMore) {
  TestLog log({1});
  const std::unique_ptr<Core> core = std::move(*Core::Create({.id = 1}, &log));
  const auto run = [&] {
    for (int tick = 0; tick < 50; ++tick) {
      core->Tick();
      const Ready ready = core->TakeReady();
      core->Advance(ready.number);
      log.Persist(ready);
      core->OnPersisted(ready.number);
    }
  };
  run();
  ASSERT_TRUE(core->LeaseReadAllowed());
  ASSERT_TRUE(core->Propose(nullptr).ok());
  core->Retire();
  run();
  core->CommitAlone();
  EXPECT_FALSE(core->LeaseReadAllowed());
  EXPECT_FALSE(core->Propose(nullptr).ok());
  EXPECT_EQ(core->commit_index(), 1U);
}

TEST_F(BootstrapTest, RetiredNodesElectNobody) {
  Bootstrap(1);
  core(2).Retire();
  core(3).Retire();
  Run();
  EXPECT_NE(core(1).role(), Role::kLeader);
  EXPECT_EQ(core(2).term(), 0U);
}

}  // namespace
}  // namespace kiwi::raft
