#include "shard/core/reconnect.h"

#include <gtest/gtest.h>

#include <vector>

#include "shard/core/migration.h"

namespace kiwi::shard {
namespace {

// Records the states that two shards pass through while slots migrate from the first to the second.
class ReconnectTest : public testing::Test {
 protected:
  ReconnectTest() {
    Directory directory{
        .deployment = 7, .version = 1, .last_id = 2, .shards = {{.id = 1}, {.id = 2}}};
    directory.slots.Assign(SlotSet::All(), 1, 1);
    sources_ = {{.id = 1, .directory = directory, .owned = SlotSet::All()}};
    targets_ = {{.id = 2, .directory = directory}};
    using enum StepKind;
    for (const StepKind kind :
         {kEnqueue, kStart, kBegin, kFreeze, kReady, kCommit, kActivate, kFinish}) {
      std::vector<ShardState>& states = kind < kBegin ? sources_ : targets_;
      ShardState state = states.back();
      state.garbage = {};
      const Migration named = kind == kEnqueue ? Migration{.target = 2, .slots = moved_}
                                               : sources_.back().exports.back();
      EXPECT_TRUE(ApplyStep(state, {kind, named}, {.index = 1}).ok());
      states.push_back(state);
    }
  }

  const SlotSet moved_{{10, 19}};
  std::vector<ShardState> sources_;
  std::vector<ShardState> targets_;
};

TEST_F(ReconnectTest, AnyTwoMomentsGiveEachSlotOneOwnerWithACopy) {
  for (const ShardState& source : sources_) {
    for (const ShardState& target : targets_) {
      const bool source_has = source.owned.Contains(moved_);
      const bool active = target.owned.Contains(moved_);
      const bool target_has = active || target.Arriving() == moved_;
      const SlotSurvey survey = SurveySlots(std::vector{source, target});
      EXPECT_EQ(survey.lost, source_has || target_has ? SlotSet() : moved_);
      EXPECT_TRUE(survey.outdated.empty());

      std::vector<ShardDump> dumps = {{source}, {target}};
      Detach(dumps[0].state, 5);
      EXPECT_TRUE(dumps[0].state.owned.empty());
      Isolate(dumps[1].state, 9);
      const std::vector<Reconnection> plans = PlanReconnection(dumps, 11);
      for (size_t i = 0; i < 2; ++i) {
        ShardState& state = dumps[i].state;
        EXPECT_FALSE(Reconnect(state, plans[1 - i]).ok());
        ASSERT_TRUE(Reconnect(state, plans[i]).ok());
        EXPECT_FALSE(state.migrating() || state.detached() || state.garbage.Overlaps(state.owned));
        EXPECT_EQ(state.directory.Origin(), 7u);
      }
      EXPECT_EQ(dumps[1].state.owned, source_has && !target_has ? SlotSet() : moved_);
      EXPECT_EQ(dumps[0].state.owned, SlotSet::All() - dumps[1].state.owned);
      EXPECT_EQ(plans[1].emptied, survey.lost);
    }
  }
}

TEST_F(ReconnectTest, OlderCopyCountsAsOutdated) {
  ShardState informed = targets_.front();
  informed.directory.slots.Assign(moved_, 3, 2);
  const SlotSurvey survey = SurveySlots(std::vector{sources_.front(), informed});
  EXPECT_EQ(survey.outdated, moved_);
  EXPECT_EQ(survey.slots.SlotsOf(1), SlotSet::All());
  EXPECT_EQ(survey.slots.At(10).epoch, 3u);
}

TEST_F(ReconnectTest, ReadyCopyLosesAgainstASourceThatHasServedSince) {
  const ShardState& ready = targets_[2];
  ASSERT_EQ(ready.Arriving(), moved_);
  ShardState aborted = sources_[3];
  Isolate(aborted, 9);
  ShardState reconnected = sources_.front();
  ++reconnected.directory.version;
  for (const ShardState& source : {aborted, reconnected})
    EXPECT_EQ(SurveySlots(std::vector{source, ready}).slots.SlotsOf(1), SlotSet::All());
}

TEST_F(ReconnectTest, ReadyCopyIsWholeIfOnlyTheTargetHasHeardOfTheCommit) {
  ShardState ready = targets_[2];
  ready.MergeSlots(sources_.back().directory.slots);
  const SlotSurvey survey = SurveySlots(std::vector{sources_.front(), ready});
  EXPECT_TRUE(survey.whole());
  EXPECT_EQ(survey.slots.SlotsOf(2), moved_);
}

TEST_F(ReconnectTest, OnlyStatesFromBeforeAMigrationHaveForgottenIt) {
  const SlotMap& last = sources_.back().directory.slots;
  for (const ShardState& source : sources_)
    EXPECT_EQ(source.HasForgotten(last), source.owned.Contains(moved_));
  for (const ShardState& target : targets_)
    EXPECT_EQ(target.HasForgotten(last), (target.owned | target.Arriving()).empty());

  SlotMap returned = last;
  returned.Assign(moved_, 1, last.HighestEpoch() + 1);
  EXPECT_TRUE(sources_.front().HasForgotten(returned));
}

TEST_F(ReconnectTest, OnlyARunningShardSupersedesItsFormerIdAndOnlyOnceReconnected) {
  std::vector<ShardDump> dumps = {{sources_.back()}, {targets_.back()}};
  Detach(dumps[1].state, 5);
  for (ShardDump& dump : dumps) Isolate(dump.state, 8 + dump.state.id);
  EXPECT_FALSE(Supersedes(dumps[0].state, 7));
  const std::vector<Reconnection> plans = PlanReconnection(dumps, 11);
  for (size_t i = 0; i < 2; ++i) ASSERT_TRUE(Reconnect(dumps[i].state, plans[i]).ok());
  EXPECT_TRUE(Supersedes(dumps[0].state, 7));
  EXPECT_FALSE(Supersedes(dumps[0].state, 10));
  EXPECT_FALSE(Supersedes(dumps[1].state, 7));
}

TEST_F(ReconnectTest, IsolatedSourceCannotCommit) {
  ShardState frozen = sources_[3];
  ASSERT_EQ(frozen.Frozen(), moved_);
  Isolate(frozen, 9);
  EXPECT_FALSE(ApplyStep(frozen, {StepKind::kCommit, frozen.exports.back()}, {}).ok());
  EXPECT_EQ(frozen.owned, SlotSet::All());
}

}  // namespace
}  // namespace kiwi::shard
