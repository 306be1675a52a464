// Tests rules that the simulator (tests/sim/shards) does not reach.
#include "cluster/shards/core/migration.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <vector>

#include "unit/cluster/shards/core/directory_test_util.h"

namespace kiwi::shards {
namespace {

class MigrationTest : public ::testing::Test {
 protected:
  static constexpr Moment kMoment = {.index = 1, .unix_ms = 1000};

  Status Enqueue(uint16_t slot) {
    return ApplyStep(source_, {StepKind::kEnqueue, {.target = 2, .slots = SlotSet({slot, slot})}},
                     kMoment);
  }

  // Applies steps of the newest migration, each on its shard.
  void Take(const std::vector<StepKind>& kinds) {
    for (const StepKind kind : kinds) {
      ShardState& state = kind < StepKind::kBegin ? source_ : target_;
      ASSERT_EQ(ApplyStep(state, {kind, source_.exports.back()}, kMoment).message(), "");
      state.garbage = {};
    }
  }

  std::vector<ShardState> shards_ = ListedShards(2);
  ShardState& source_ = shards_[0];
  ShardState& target_ = shards_[1];
};

TEST_F(MigrationTest, FullQueueAcceptsMigrationsAfterOthersEnd) {
  uint16_t slot = 0;
  while (Enqueue(slot).ok()) ++slot;
  EXPECT_EQ(slot, 1024);
  Take({StepKind::kCancel});
  EXPECT_EQ(Enqueue(slot).message(), "");
}

TEST_F(MigrationTest, TargetWaitsForReorderedChunkButNotLostOne) {
  ASSERT_TRUE(Enqueue(0).ok());
  Take({StepKind::kStart, StepKind::kBegin});
  Step second{StepKind::kChunk, source_.exports.back()};
  second.migration.chunks = 1;
  EXPECT_EQ(ApplyStep(target_, second, kMoment).code(), StatusCode::kBusy);
  second.acknowledged = 1;
  EXPECT_EQ(ApplyStep(target_, second, kMoment).code(), StatusCode::kInvalidArgument);
}

TEST_F(MigrationTest, OutcomeIsResentToTargetThatLostIt) {
  for (const bool commits : {false, true}) {
    ASSERT_TRUE(Enqueue(0).ok());
    Take({StepKind::kStart, StepKind::kBegin, StepKind::kFreeze, StepKind::kReady});
    Take({commits ? StepKind::kCommit : StepKind::kAbort, StepKind::kFinish});
    ASSERT_TRUE(ApplyStep(source_, {StepKind::kInquire, target_.imports.back()}, kMoment).ok());
    EXPECT_EQ(source_.exports.back().phase, commits ? Phase::kCommitted : Phase::kAborting);
    Take({commits ? StepKind::kActivate : StepKind::kDrop, StepKind::kFinish});
    EXPECT_EQ(target_.owned.empty(), !commits);
  }
}

TEST_F(MigrationTest, InquiryIgnoresOtherMigrationWithSameNumber) {
  const ShardState older = source_;
  ASSERT_TRUE(Enqueue(0).ok());
  Take({StepKind::kStart, StepKind::kBegin, StepKind::kFreeze, StepKind::kReady});
  source_ = older;
  ASSERT_TRUE(Enqueue(1).ok());
  Take({StepKind::kCancel});
  ASSERT_TRUE(ApplyStep(source_, {StepKind::kInquire, target_.imports.back()}, kMoment).ok());
  EXPECT_EQ(source_.exports.back().slots, SlotSet({0, 0}));
  Take({StepKind::kDrop});
  EXPECT_FALSE(target_.migrating());
}

TEST_F(MigrationTest, NumbersFollowTheGenerationAndNotTheClock) {
  ASSERT_TRUE(Enqueue(0).ok());
  EXPECT_EQ(source_.exports.back().number, 1U);
  source_.directory.shards.front().generation *= 2;
  ASSERT_TRUE(Enqueue(1).ok());
  EXPECT_EQ(source_.exports.back().number, 1'000'000'001U);
}

}  // namespace
}  // namespace kiwi::shards
