#include "cluster/shards/shared/distributor.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "engine/errors.h"
#include "testing/simulated_shards.h"

namespace kiwi::shards {
namespace {

struct SharingNode : testing::ShardNode {
  static constexpr bool kOnDisk = false;

  using ShardNode::ShardNode;
  void Start() { ASSERT_TRUE(distributor.Start().ok()); }

  uint64_t DigestOf(std::string_view user) {
    const keyspace::StripeLock lock(engine->keyspace(), keyspace::StripeSet::Of(0),
                                    keyspace::LockMode::kShared);
    return acl::UserDigest(engine->keyspace().metadata(), user);
  }

  Distributor distributor{local};
  ChangeForwarder forwarder{local};
};

struct SharingCluster : testing::SimulatedShards<SharingNode> {
  SharingCluster() : SimulatedShards(3) {}

  // Returns the version of each shard that has the user "app", and 0 for the others.
  std::vector<uint64_t> VersionsWithApp() {
    std::vector<uint64_t> versions;
    for (const ShardId id : {1, 2, 3}) {
      const bool has_app = shard(id).DigestOf("app") != shard(id).DigestOf("nobody");
      versions.push_back(has_app ? shard(id).store.users_version() : 0);
    }
    return versions;
  }

  const std::vector<std::string> add_app = acl::MakeSetUserCommand("app", {}, {"on"});
  const std::vector<uint64_t> on_none = {0, 0, 0};
  const std::vector<uint64_t> on_all = std::vector(3, shard(1).store.users_version() + 1);
};

TEST(Distributor, EveryShardGetsANewUserWhicheverMessageIsLost) {
  testing::LoseEachMessage<SharingCluster>([](SharingCluster& cluster) {
    ASSERT_EQ(cluster.shard(1).Write(cluster.add_app), "+OK\r\n");
    cluster.simulation.RunUntil([&] { return cluster.VersionsWithApp() == cluster.on_all; }, 10s);
    EXPECT_EQ(cluster.VersionsWithApp(), cluster.on_all);
  });
}

TEST(ChangeForwarder, ReplyIsTrueWhicheverMessageIsLost) {
  testing::LoseEachMessage<SharingCluster>([](SharingCluster& cluster) {
    SharingNode& own = cluster.shard(2);
    const commands::SharedOutcome outcome =
        own.forwarder.Change({cluster.add_app, "default", own.DigestOf("default")});
    const bool request_lost = cluster.network.HasLost(testing::Loss::kRequest, "shared.change");
    if (request_lost || cluster.network.HasLost(testing::Loss::kReply, "shared.change")) {
      const std::string unknown(engine::ProposalErrorText(raft::ProposalError::kUnknown));
      EXPECT_EQ(outcome.reply, "-" + unknown + "\r\n");
    } else {
      EXPECT_EQ(outcome.reply, "+OK\r\n");
    }
    EXPECT_EQ(outcome.incomplete, "");
    EXPECT_EQ(cluster.VersionsWithApp(), request_lost ? cluster.on_none : cluster.on_all);
  });
}

}  // namespace
}  // namespace kiwi::shards
