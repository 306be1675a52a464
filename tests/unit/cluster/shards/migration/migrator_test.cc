#include "cluster/shards/migration/migrator.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <map>
#include <set>
#include <string>

#include "cluster/shards/migration/steps.h"
#include "testing/simulated_shards.h"

namespace kiwi::shards {
namespace {

struct MigratingNode : testing::ShardNode {
  static constexpr bool kOnDisk = false;

  using ShardNode::ShardNode;
  void Start() {
    ASSERT_TRUE(migrator.Start().ok());
    ASSERT_TRUE(steps.Start().ok());
  }

  request::MemoryBudget memory{&engine->keyspace()};
  Migrator migrator{local};
  StepServer steps{local, &memory, [](uint64_t) { return false; }};
};

// Moves a slot from shard 3 to shard 2, with shard 1 as the witness. Before each request arrives, a
// client writes a new key to the shard that serves the slot, if there is one.
class MigratingCluster : public testing::SimulatedShards<MigratingNode> {
 public:
  static constexpr ShardId kSource = 3;
  static constexpr ShardId kTarget = 2;
  static constexpr uint16_t kSlot = 15495;  // The slot of the hash tag {a}.

  MigratingCluster() : SimulatedShards(3) {
    // These keys fill more than one chunk.
    for (const char letter : {'a', 'b', 'c', 'd'}) Set(kSource, std::string(200'000, letter));
    simulation.Step();
    network.on_request = [this] {
      EXPECT_FALSE(Serves(kSource) && Serves(kTarget));
      for (const ShardId id : {kSource, kTarget}) {
        if (Serves(id)) Set(id, "written meanwhile");
      }
    };
  }

  // Runs a migration until both shards have cleaned up after it, and returns its last phase.
  Phase Migrate() {
    EXPECT_TRUE(shard(kSource).migrator.Begin(kTarget, SlotSet({kSlot, kSlot})).ok());
    EXPECT_TRUE(simulation.RunUntil([this] { return IsIdle(kSource) && IsIdle(kTarget); }, 60s));
    return shard(kSource).state().exports.back().phase;
  }

  void ExpectOnlyOwner(ShardId owner) {
    for (const ShardId id : {1, 2, 3}) {
      SCOPED_TRACE(ShardName(id));
      EXPECT_EQ(Serves(id), id == owner);
      EXPECT_EQ(shard(id).state().directory.slots.At(kSlot).owner, owner);
      const std::map<std::string, std::string> keys = shard(id).ReadSlot(kSlot);
      EXPECT_EQ(keys.size(), id == owner ? written_.size() : 0);
      EXPECT_TRUE(id != owner || keys == written_);
    }
  }

 private:
  bool Serves(ShardId id) {
    const ShardState state = shard(id).state();
    return (state.owned - state.Frozen()).Contains(kSlot);
  }
  bool IsIdle(ShardId id) {
    const auto state = shard(id).store.state();
    return !state->migrating() && state->garbage.empty();
  }
  void Set(ShardId id, const std::string& value) {
    const std::string key = "{a}" + std::to_string(written_.size());
    written_[key] = value;
    shard(id).store.Propose({"set", key, value},
                            [](const Status& status) { EXPECT_TRUE(status.ok()); });
  }

  std::map<std::string, std::string> written_;
};

TEST(Migrator, SlotKeepsOneOwnerAndAllKeysWhicheverMessageIsLost) {
  std::set<Phase> outcomes;
  testing::LoseEachMessage<MigratingCluster>([&](MigratingCluster& cluster) {
    const Phase outcome = cluster.Migrate();
    outcomes.insert(outcome);
    if (outcome == Phase::kFailed) {
      cluster.ExpectOnlyOwner(MigratingCluster::kSource);
      EXPECT_EQ(cluster.Migrate(), Phase::kSucceeded) << "the second attempt loses no message";
    }
    cluster.ExpectOnlyOwner(MigratingCluster::kTarget);
  });
  // A loss during the freeze aborts the migration, because the slot must not stay frozen for long.
  EXPECT_EQ(outcomes, std::set({Phase::kSucceeded, Phase::kFailed}));
}

}  // namespace
}  // namespace kiwi::shards
