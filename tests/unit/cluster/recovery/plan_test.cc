// Tests the server's planner of automatic recoveries, which the simulator only imitates.
#include "cluster/recovery/plan.h"

#include <gtest/gtest.h>

#include <map>
#include <span>
#include <string>
#include <variant>
#include <vector>

#include "base/fields.h"
#include "base/random.h"
#include "cluster/shards/core/check_in.h"

namespace kiwi::recovery {
namespace {

// Shard 1 has a leader, and all machines of shard 2 have crashed.
class AutomaticJobTest : public ::testing::Test, public identity::Nodes {
 public:
  uint64_t operator()() { return random_.Next(); }

  void Send(const Address& to, const rpc::Spec& method, std::string /*request*/,
            rpc::Done<std::string> done) override {
    const identity::NodeView& view = views_.at(to);
    done(method.name == identity::kHello.name ? Encode(view) : Encode(view.peers));
  }

 protected:
  static constexpr uint32_t kBootstrapTime = 1'700'000'000;

  AutomaticJobTest() : first_(MakeGroup(1)), second_(MakeGroup(2)) {}

  // Plans on shard 2, while shard 1 lists the generation `listed` for it.
  Result<identity::Job> Plan(uint64_t listed) {
    shards::Directory directory = {.version = 1, .last_id = 2};
    directory.slots.Assign(shards::SlotSet::All(), shards::kFirstShard, 1);
    directory.Put(shards::DescribeShard(first_));
    shards::ShardInfo entry = shards::DescribeShard(second_);
    directory.Put(entry);
    AddViews(second_, directory);
    entry.generation = listed;
    directory.Put(entry);
    AddViews(first_, directory);
    return PlanAutomaticJob(*this, views_.at(identity::AddressOf(second_.members.front())), *this);
  }
  uint64_t crashed_generation() const { return second_.generation; }

 private:
  raft::Membership MakeGroup(shards::ShardId shard) {
    raft::Membership group = {.cluster_id = 7,
                              .shard = shard,
                              .generation = identity::NextGeneration(0, kBootstrapTime, *this)};
    for (raft::NodeId id = 1; id <= 3; ++id) {
      group.Put({.id = id,
                 .raft_host = "10.0.0." + std::to_string(10 * shard + id),
                 .raft_port = 7000,
                 .disk_id = identity::NewId(*this)});
      group.voters.push_back(id);
    }
    return group;
  }

  void AddViews(const raft::Membership& group, const shards::Directory& directory) {
    const bool crashed = group.shard != shards::kFirstShard;
    const shards::ShardState state = {
        .id = group.shard, .directory = directory, .owned = directory.slots.SlotsOf(group.shard)};
    for (const raft::Member& member : group.members) {
      views_[identity::AddressOf(member)] = {.self = member,
                                             .disk = identity::Disk::kIntact,
                                             .membership = group,
                                             .maybe_short = crashed,
                                             .leader = crashed ? raft::kNoNode : 1,
                                             .last_index = 5,
                                             .shard = Encode(shards::ShardView{.state = state}),
                                             .lost_unsynced = crashed};
    }
  }

  Random random_{1};
  const raft::Membership first_;
  const raft::Membership second_;
  std::map<Address, identity::NodeView> views_;
};

TEST_F(AutomaticJobTest, RanksBelowALaterRecoveryByAnOperator) {
  const Result<identity::Job> job = Plan(crashed_generation());
  ASSERT_TRUE(job.ok()) << job.status().ToString();
  EXPECT_GT(job->parts.front().generation(), crashed_generation());
  EXPECT_LT(job->parts.front().generation(),
            identity::NextGeneration(crashed_generation(), kBootstrapTime + 1, *this));
}

TEST_F(AutomaticJobTest, LeavesDisksOfAnEndedGenerationToTheOperator) {
  const uint64_t later = identity::NextGeneration(crashed_generation(), 0, *this);
  EXPECT_EQ(Plan(later).status().code(), StatusCode::kBusy);
}

}  // namespace
}  // namespace kiwi::recovery
