#include "shard/core/directory_change.h"

#include <gmock/gmock.h>

#include <string>
#include <vector>

#include "unit/shard/core/directory_test_util.h"

namespace kiwi::shard {
namespace {

class DirectoryChangeTest : public ::testing::Test {
 protected:
  // Returns the error, and checks that a refused change has no effect.
  static std::string Try(ShardState& state, const DirectoryChange& change, StoredKeys keys = {}) {
    const ShardState before = state;
    const Status status = ApplyDirectoryChange(state, change, keys);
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

TEST_F(DirectoryChangeTest, FounderKeepsOnlyDatabaseZero) {
  ShardState state;
  FoundDeployment found = {.deployment = 5, .founder = ThreeMembers(1)};
  EXPECT_THAT(Try(state, found, {.in_other_databases = true}), Says("database 0"));
  EXPECT_EQ(Try(state, found, {.in_first_database = true}), "Ok");
  EXPECT_EQ(state.owned.size(), size_t{kSlotCount});
  found.deployment = 6;
  EXPECT_EQ(Try(state, found), "Ok");
  EXPECT_EQ(state.directory.deployment, 5U);
}

TEST_F(DirectoryChangeTest, FirstInvitationOfAnEmptyClusterWins) {
  ShardState state;
  JoinDeployment join = {.shard = 4, .directory = one_.directory};
  EXPECT_THAT(Try(state, join, {.in_first_database = true}), Says("has keys"));
  EXPECT_THAT(Try(state, join, {.in_other_databases = true}), Says("has keys"));
  EXPECT_EQ(Try(state, join), "Ok");
  join.shard = 5;
  EXPECT_EQ(Try(state, join), "Ok");
  EXPECT_EQ(state.id, 4U);
  EXPECT_TRUE(state.owned.empty());
  ++join.directory.deployment;
  EXPECT_THAT(Try(state, join), Says("another sharded cluster"));
}

TEST_F(DirectoryChangeTest, NumbersAndClusterIdsAreUnique) {
  EXPECT_THAT(Try(one_, ReserveShardId{.shard = 3}), Says("Busy"));
  EXPECT_THAT(Try(one_, ListShard{.entry = ThreeMembers(4)}), Says("malformed"));
  EXPECT_EQ(Try(one_, ReserveShardId{.shard = 4}), "Ok");
  ShardInfo twin = ThreeMembers(2);
  twin.id = 4;
  EXPECT_THAT(Try(one_, ListShard{.entry = twin}), Says("same cluster id as shard 2"));
  EXPECT_THAT(Try(two_, ReserveShardId{.shard = 4}), Says("only shard 1"));
}

TEST_F(DirectoryChangeTest, UpdateKeepsTheMarkAndListsNothing) {
  EXPECT_EQ(Try(one_, DrainShard{.shard = 2, .draining = true}), "Ok");
  EXPECT_EQ(Try(one_, Unlist(3)), "Ok");
  const Directory before = one_.directory;
  EXPECT_EQ(Try(one_, UpdateShard{.entry = ThreeMembers(2)}), "Ok");
  EXPECT_EQ(Try(one_, UpdateShard{.entry = ThreeMembers(3)}), "Ok");
  EXPECT_TRUE(one_.directory == before);
  EXPECT_THAT(Try(one_, DrainShard{.shard = 1, .draining = true}), Says("no other shard"));
}

TEST_F(DirectoryChangeTest, NewerCopyNeverTakesEpochsBack) {
  HandOver(one_, two_, {0, 99});
  HandOver(two_, three_, {0, 9});
  EXPECT_EQ(Try(one_, SwitchBalancer{.balancing = false}), "Ok");
  Tell(three_, one_);
  EXPECT_FALSE(three_.directory.balancing);
  EXPECT_EQ(three_.owned.ToString(), "0-9");
  EXPECT_EQ(three_.directory.slots.SlotsOf(2).ToString(), "10-99");
}

TEST_F(DirectoryChangeTest, ShardWithSlotsOrImportsStays) {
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

TEST_F(DirectoryChangeTest, RestoredFirstShardLearnsWhatItHasLost) {
  ShardState restored = ListedShards(2)[0];
  for (int i = 0; i < 9; ++i) Try(restored, SwitchBalancer{.balancing = i % 2 == 1});
  Tell(three_, restored);
  EXPECT_NE(three_.directory.Find(3), nullptr) << "a higher version is not enough to drop a shard";

  Tell(restored, three_);
  Tell(three_, restored);
  EXPECT_TRUE(three_.directory == restored.directory);
  EXPECT_EQ(restored.directory.shards.size(), 3U);
}

TEST_F(DirectoryChangeTest, ShardThatHasForgottenAMigrationDetaches) {
  std::vector<ShardState> older = {one_, three_};
  HandOver(one_, three_, {0, 99});
  Tell(two_, one_);
  EXPECT_FALSE(two_.detached());
  for (ShardState& state : older) {
    Tell(state, two_);
    EXPECT_TRUE(state.detached() && state.owned.empty());
  }
}

}  // namespace
}  // namespace kiwi::shard
