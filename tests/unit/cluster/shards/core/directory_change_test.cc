#include "cluster/shards/core/directory_change.h"

#include <gmock/gmock.h>

#include <string>
#include <vector>

#include "unit/cluster/shards/core/directory_test_util.h"

namespace kiwi::shards {
namespace {

class DirectoryChangeTest : public ::testing::Test {
 protected:
  // Returns the error, and checks that a refused change has no effect.
  static std::string Try(ShardState& state, const DirectoryChange& change) {
    const ShardState before = state;
    const Status status = ApplyDirectoryChange(state, change);
    EXPECT_TRUE(status.ok() || state == before);
    return status.ToString();
  }
  static void Tell(ShardState& state, const ShardState& other) {
    EXPECT_EQ(Try(state, MergeDirectory{.directory = other.directory}), "Ok");
  }
  static auto Says(const std::string& text) { return ::testing::HasSubstr(text); }

  DirectoryChange Forget(ShardId id) const {
    return ForgetShard{.shard = id, .directory = one_.directory};
  }
  DirectoryChange Unlist(ShardId id) const {
    return UnlistShard{.shard = id, .expected_version = one_.directory.version};
  }
  static Migration Moving(ShardId source, ShardId target, Phase phase) {
    Migration migration;
    migration.source = source;
    migration.target = target;
    migration.phase = phase;
    return migration;
  }

  std::vector<ShardState> shards_ = ListedShards(3);
  ShardState& one_ = shards_[0];
  ShardState& two_ = shards_[1];
  ShardState& three_ = shards_[2];
};

TEST_F(DirectoryChangeTest, NumbersAreUnique) {
  EXPECT_THAT(Try(one_, ReserveShardId{.shard = 3}), Says("Busy"));
  EXPECT_EQ(Try(one_, ReserveShardId{.shard = 4}), "Ok");
  EXPECT_EQ(Try(one_, ListShard{.entry = ThreeMembers(5)}), "Ok");
  EXPECT_THAT(Try(one_, ReserveShardId{.shard = 5}), Says("Busy"));
  EXPECT_THAT(Try(two_, ReserveShardId{.shard = 4}), Says("only shard 1"));
}

TEST_F(DirectoryChangeTest, UpdateKeepsDrainingFlagAndAddsNoShard) {
  EXPECT_EQ(Try(one_, DrainShard{.shard = 2, .draining = true}), "Ok");
  EXPECT_EQ(Try(one_, Unlist(3)), "Ok");
  const Directory before = one_.directory;
  EXPECT_EQ(Try(one_, UpdateShard{.entry = ThreeMembers(2)}), "Ok");
  EXPECT_EQ(Try(one_, UpdateShard{.entry = ThreeMembers(3)}), "Ok");
  EXPECT_TRUE(one_.directory == before);
  EXPECT_THAT(Try(one_, DrainShard{.shard = 1, .draining = true}), Says("no other shard"));
}

TEST_F(DirectoryChangeTest, NewerCopyNeverLowersEpochs) {
  HandOver(one_, two_, {0, 99});
  HandOver(two_, three_, {0, 9});
  EXPECT_EQ(Try(one_, SwitchBalancer{.balancing = false}), "Ok");
  Tell(three_, one_);
  EXPECT_FALSE(three_.directory.balancing);
  EXPECT_EQ(three_.owned.ToString(), "0-9");
  EXPECT_EQ(three_.directory.slots.SlotsOf(2).ToString(), "10-99");
}

TEST_F(DirectoryChangeTest, ShardWithSlotsOrImportsCannotBeRemoved) {
  HandOver(one_, two_, {0, 99});
  Tell(three_, one_);
  three_.imports = {Moving(2, 3, Phase::kReady)};
  EXPECT_THAT(Try(three_, Forget(3)), Says("takes part in a migration"));
  three_.imports.clear();
  HandOver(two_, three_, {0, 9});  // The first shard does not know of it yet.
  EXPECT_THAT(Try(three_, Forget(3)), Says("still has 10 slots"));
  EXPECT_THAT(Try(two_, Forget(3)), Says("still has 10 slots"));
  EXPECT_THAT(Try(one_, Unlist(2)), Says("still has 100 slots"));
  EXPECT_THAT(Try(one_, Unlist(1)), Says("cannot be removed"));
}

TEST_F(DirectoryChangeTest, SourceForgetsATargetOnlyOnceItCannotCommit) {
  two_.exports = {Moving(2, 3, Phase::kFrozen)};
  EXPECT_THAT(Try(two_, Forget(3)), Says("takes part in a migration"));
  two_.exports = {Moving(2, 3, Phase::kAborting)};
  EXPECT_EQ(Try(two_, Forget(3)), "Ok");
  EXPECT_EQ(two_.directory.Find(3), nullptr);
}

TEST_F(DirectoryChangeTest, FenceHoldsAsLongAsTheUnlistingCanSucceed) {
  const DirectoryChange forget = Forget(3);
  const DirectoryChange unlist = Unlist(3);
  EXPECT_EQ(Try(three_, forget), "Ok");
  Tell(three_, one_);
  EXPECT_EQ(three_.directory.Find(3), nullptr);

  // The removal was interrupted, and the first shard notices that the copy differs.
  Tell(one_, three_);
  Tell(three_, one_);
  EXPECT_NE(three_.directory.Find(3), nullptr);
  EXPECT_THAT(Try(one_, unlist), Says("Busy"));
  EXPECT_THAT(Try(three_, forget), Says("Busy"));
}

TEST_F(DirectoryChangeTest, ShardThatIsBehindMergesNothing) {
  ShardState restored = ListedShards(2)[0];
  EXPECT_THAT(Try(restored, MergeDirectory{three_.directory}), Says("needs recovery"));
  std::vector<ShardState> older = {one_, three_};
  HandOver(one_, three_, {0, 99});
  Tell(two_, one_);
  for (ShardState& state : older)
    EXPECT_THAT(Try(state, MergeDirectory{two_.directory}), Says("needs recovery"));
}

TEST_F(DirectoryChangeTest, GenerationsNeverGoBack) {
  ShardInfo recovered = ThreeMembers(1);
  recovered.generation *= 2;
  EXPECT_EQ(Try(two_, UpdateShard{recovered}), "Ok");
  EXPECT_EQ(Try(two_, UpdateShard{ThreeMembers(1)}), "Ok");
  EXPECT_EQ(Try(one_, SwitchBalancer{.balancing = false}), "Ok");
  Tell(two_, one_);
  EXPECT_EQ(two_.directory.Find(1)->generation, recovered.generation);
}

}  // namespace
}  // namespace kiwi::shards
