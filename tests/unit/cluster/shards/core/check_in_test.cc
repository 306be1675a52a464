// Tests the rules of check-in and of a new generation.
#include "cluster/shards/core/check_in.h"

#include <gtest/gtest.h>

#include <utility>
#include <vector>

#include "base/fields.h"
#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/migration.h"
#include "unit/cluster/shards/core/directory_test_util.h"

namespace kiwi::shards {
namespace {

using identity::State;

class CheckInTest : public ::testing::Test {
 protected:
  static Standing Of(const ShardState& state) { return {7, ThreeMembers(state.id), state, 1, 99}; }
  static raft::Membership Recovered(ShardId id) {
    return {.cluster_id = 7, .shard = id, .generation = ThreeMembers(id).generation * 2};
  }
  // Takes steps of a migration of slot 0 from shard 1 to shard 2.
  void Take(const std::vector<StepKind>& kinds) {
    for (const StepKind kind : kinds) {
      const Migration named = kind == StepKind::kEnqueue
                                  ? Migration{.target = 2, .slots = SlotSet({0, 0})}
                                  : one_.exports.back();
      ShardState& state = kind < StepKind::kBegin ? one_ : two_;
      ASSERT_EQ(ApplyStep(state, {kind, named}, {.index = 1}).message(), "");
      state.garbage = {};
    }
  }
  void MakeReady() {
    Take({StepKind::kEnqueue, StepKind::kStart, StepKind::kBegin, StepKind::kFreeze,
          StepKind::kReady});
  }

  std::vector<ShardState> shards_ = ListedShards(3);
  ShardState& one_ = shards_[0];
  ShardState& two_ = shards_[1];
};

TEST_F(CheckInTest, WitnessIsTheFirstOrTheLowestOtherShard) {
  EXPECT_EQ(WitnessOf(3, one_.directory), 1U);
  EXPECT_EQ(WitnessOf(1, one_.directory), 2U);
  EXPECT_EQ(WitnessOf(1, ListedShards(1)[0].directory), kNoShard);
  EXPECT_EQ(WitnessOf(2, {}), 1U);
}

TEST_F(CheckInTest, ShardThatLacksAMigrationNeedsRecovery) {
  const std::vector<ShardState> older = shards_;
  HandOver(one_, two_, {0, 9});
  EXPECT_EQ(Judge(Of(two_), Of(one_)).state, State::kServing);
  EXPECT_EQ(Judge(Of(older[0]), Of(two_)).state, State::kNeedsRecovery);
  EXPECT_EQ(Judge(Of(older[1]), Of(one_)).state, State::kNeedsRecovery);
  EXPECT_EQ(Judge(Of(older[2]), Of(one_)).state, State::kServing);
}

TEST_F(CheckInTest, ShardNeedsRecoveryOnlyForUsersVersionItOnceHad) {
  Standing newer = Of(two_);
  newer.shard.users_version = 5;
  EXPECT_EQ(Judge(Of(one_), newer).state, State::kNeedsRecovery);
  Standing first = Of(one_);
  first.shard.users_version = 5;
  EXPECT_EQ(Judge(Of(two_), first).state, State::kServing);
  first.state.directory.Put(newer.shard);
  EXPECT_EQ(Judge(Of(two_), first).state, State::kNeedsRecovery);
}

TEST_F(CheckInTest, OlderGenerationIsFencedAndUnlistedShardWaits) {
  one_.directory.Put(DescribeShard(Recovered(2)));
  EXPECT_EQ(Judge(Of(two_), Of(one_)).state, State::kFenced);
  EXPECT_EQ(Judge(Of(shards_[2]), Of(ListedShards(2)[0])).state, State::kWaiting);
}

TEST_F(CheckInTest, AnotherRunOfTheLeaderIsACopy) {
  const Standing subject = Of(two_);
  EXPECT_EQ(PlacesOfCopies(subject, one_.directory), std::vector{subject.shard.nodes[0].address});
  const auto judge = [&](uint64_t node, uint64_t run) {
    const identity::Surveyed found = {
        .view = identity::NodeView{.self = {.id = node},
                                   .membership = {.generation = subject.shard.generation},
                                   .shard = Encode(ShardView{.run = run})}};
    return JudgeCopies(subject, one_.directory, {&found, 1}).state;
  };
  EXPECT_EQ(judge(1, subject.run), State::kServing);
  EXPECT_EQ(judge(1, 5), State::kFenced);
  EXPECT_EQ(judge(4, 5), State::kServing);
}

TEST_F(CheckInTest, RecoveryFromAnyStateKeepsTheOwners) {
  const ShardState older = one_;
  HandOver(one_, two_, {0, 9});
  for (const ShardId id : {1U, 2U}) {
    for (ShardState state : {ShardState(), older, shards_[id - 1]}) {
      std::vector<ShardState> others = shards_;
      others.erase(others.begin() + id - 1);
      BeginGeneration(state, *PlanGeneration(Recovered(id), others, {}, {}));
      EXPECT_TRUE(state.owned == shards_[id - 1].owned);
      EXPECT_TRUE(state.garbage == SlotSet::All() - state.owned);
      Standing standing = Of(state);
      standing.shard.generation = state.generation();
      EXPECT_EQ(Judge(standing, Of(others.front())).state, State::kServing);
    }
  }
}

TEST_F(CheckInTest, FirstShardIsRecoveredOnlyIfAllOthersAnswerOrAreLost) {
  const std::vector<ShardState> answering = {two_};
  EXPECT_FALSE(PlanGeneration(Recovered(1), answering, {}, {}).ok());
  EXPECT_TRUE(PlanGeneration(Recovered(1), answering, {}, std::vector<ShardId>{3}).ok());
  EXPECT_FALSE(PlanGeneration(Recovered(3), answering, {}, {}).ok());
}

TEST_F(CheckInTest, RecoveredSourceTakesExportOutcomeFromOthers) {
  MakeReady();
  const ShardState frozen = one_;
  for (const Phase outcome : {Phase::kAborting, Phase::kCommitted}) {
    if (outcome == Phase::kCommitted) Take({StepKind::kCommit});
    ShardState state = frozen;
    BeginGeneration(state, *PlanGeneration(Recovered(1), shards_, {}, {}));
    EXPECT_EQ(state.exports.back().phase, outcome);
    EXPECT_EQ(state.owned.Contains(0), outcome == Phase::kAborting);
  }
}

TEST_F(CheckInTest, RecoveredSourceDiscardsACommitThatWasOverruled) {
  MakeReady();
  const ShardState applied = one_;
  Take({StepKind::kCommit});
  ShardState survivor = std::exchange(one_, applied);
  Take({StepKind::kAbort, StepKind::kDrop});
  one_ = applied;
  BeginGeneration(survivor, *PlanGeneration(Recovered(1), shards_, {}, {}));
  EXPECT_TRUE(survivor.owned.Contains(0) && !survivor.garbage.Contains(0));
  EXPECT_EQ(survivor.exports.back().phase, Phase::kAborting);
}

TEST_F(CheckInTest, SettledSlotsOutrankAnAbandonedHistory) {
  std::vector<ShardState> abandoned = shards_;
  HandOver(abandoned[0], abandoned[1], {0, 0});
  BeginGeneration(one_, *PlanGeneration(Recovered(1), shards_, {}, {}));
  ASSERT_TRUE(ApplyDirectoryChange(one_, SettleSlots{}).ok());
  EXPECT_FALSE(one_.HasForgotten(abandoned[1].directory.slots));
  EXPECT_EQ(Judge(Of(abandoned[1]), Of(one_)).state, State::kNeedsRecovery);

  for (const ShardId id : {1U, 2U, 3U}) {
    ShardState donor = abandoned[id - 1];
    BeginGeneration(donor, *PlanGeneration(Recovered(id), shards_, abandoned, {}));
    EXPECT_EQ(donor.directory.slots.At(0).owner, 1U);
  }
}

TEST_F(CheckInTest, RecoveredTargetKeepsAReadyCopyUntilTheSourceDecides) {
  MakeReady();
  BeginGeneration(two_, *PlanGeneration(Recovered(2), shards_, {}, {}));
  EXPECT_FALSE(two_.garbage.Contains(0));
  Take({StepKind::kCommit, StepKind::kActivate});
  EXPECT_TRUE(two_.owned.Contains(0));
}

TEST_F(CheckInTest, FirstShardDecidesBetweenEqualEpochs) {
  ShardState& three = shards_[2];
  ShardState forgotten = one_;
  HandOver(forgotten, three, {0, 0});
  HandOver(one_, two_, {0, 0});
  EXPECT_EQ(Judge(Of(two_), Of(one_)).state, State::kServing);
  EXPECT_EQ(Judge(Of(three), Of(one_)).state, State::kNeedsRecovery);
  BeginGeneration(three, *PlanGeneration(Recovered(3), shards_, {}, {}));
  EXPECT_FALSE(three.owned.Contains(0) || three.HasForgotten(one_.directory.slots));
}

TEST_F(CheckInTest, RecoveredShardsEpochsOutrankLostOnes) {
  const uint64_t lost = one_.directory.slots.HighestEpoch() + 1;
  BeginGeneration(one_, *PlanGeneration(Recovered(1), shards_, {}, {}));
  MakeReady();
  Take({StepKind::kCommit});
  EXPECT_GT(one_.directory.slots.At(0).epoch, lost);
}

TEST_F(CheckInTest, ColdShardConfirmsOnlyItsOwnWitness) {
  Standing first = Of(one_);
  first.cold = true;
  EXPECT_EQ(Judge(Of(two_), first).state, State::kServing);
  EXPECT_EQ(Judge(Of(shards_[2]), first).state, State::kWaiting);
}

TEST_F(CheckInTest, ColdShardWaitsWhileMostListedVotersAreSilent) {
  Standing subject = Of(two_);
  const auto judge = [&](size_t silent) {
    std::vector<identity::Surveyed> nodes;
    for (const Address& address : PlacesOfCopies(subject, one_.directory)) {
      nodes.push_back({address});
      if (nodes.size() > silent) nodes.back().view.emplace();
    }
    return JudgeCopies(subject, one_.directory, nodes).state;
  };
  EXPECT_EQ(judge(3), State::kServing);
  subject.cold = true;
  EXPECT_EQ(judge(1), State::kServing);
  EXPECT_EQ(judge(2), State::kWaiting);
}

}  // namespace
}  // namespace kiwi::shards
