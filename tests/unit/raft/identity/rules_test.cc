// Tests what the simulator (tests/sim/identity) cannot show: the codec, malformed input, and
// options that it lacks.
#include <gmock/gmock.h>

#include <string>
#include <vector>

#include "base/fields.h"
#include "base/random.h"
#include "raft/identity/admission.h"
#include "raft/identity/cache.h"
#include "raft/identity/job.h"
#include "raft/identity/protocol.h"
#include "raft/identity/recovery.h"
#include "raft/identity/sole_voter.h"

namespace kiwi::identity {
namespace {

using testing::ElementsAre;

class IdentityTest : public testing::Test {
 public:
  uint64_t operator()() { return random_.Next(); }

 protected:
  static std::vector<Surveyed> UninitializedNodes(int count) {
    std::vector<Surveyed> nodes;
    for (int i = 1; i <= count; ++i) {
      const raft::Member self = {.id = static_cast<raft::NodeId>(i),
                                 .raft_host = "10.0.0." + std::to_string(i),
                                 .raft_port = 7000,
                                 .disk_id = static_cast<uint64_t>(100 + i)};
      nodes.push_back({.address = AddressOf(self), .view = NodeView{.self = self}});
    }
    return nodes;
  }
  Result<JoinToken> Bootstrap(const std::vector<Surveyed>& nodes) {
    return PlanBootstrap(nodes, 0, 1, *this);
  }
  std::vector<Surveyed> Members(int count) {
    std::vector<Surveyed> nodes = UninitializedNodes(count);
    const raft::Membership group = Bootstrap(nodes)->membership;
    for (Surveyed& node : nodes) {
      node.view = {
          .self = *group.Find(node.view->self.id), .disk = Disk::kIntact, .membership = group};
    }
    return nodes;
  }
  // Returns a cache of three voters and a learner, whose nodes 2 and 3 have restarted.
  std::vector<Surveyed> CacheWithoutQuorum() {
    std::vector<Surveyed> nodes = Members(4);
    const std::vector<Surveyed> restarted = UninitializedNodes(3);
    for (Surveyed& node : nodes) {
      node.view->membership.voters = {1, 2, 3};
      node.view->membership.learners = {4};
    }
    nodes[1] = restarted[1];
    nodes[2] = restarted[2];
    for (Surveyed& node : nodes) node.view->peers.cache = true;
    return nodes;
  }

 private:
  Random random_{1};
};

TEST_F(IdentityTest, ViewRoundTripsAndRejectsTruncation) {
  NodeView view = *Members(3).front().view;
  view.record = *Bootstrap(UninitializedNodes(3));
  view.record->commands = {{"SET", "a", ""}};
  view.caller = Address{"peer", 1};
  const std::string bytes = Encode(view);
  EXPECT_EQ(Decode<NodeView>(bytes), view);
  for (size_t size = 0; size < bytes.size(); ++size)
    EXPECT_EQ(Decode<NodeView>(bytes.substr(0, size)), std::nullopt) << size;
}

TEST_F(IdentityTest, HealingWaitsForLearnerOnlyIfItMayVote) {
  std::vector<Surveyed> nodes = CacheWithoutQuorum();
  nodes[3].view.reset();
  EXPECT_TRUE(PlanHealing(nodes, {}, *this).ok());
  nodes[0].view->fenced_by = NextGeneration(nodes[0].view->membership.generation, 0, *this);
  EXPECT_EQ(PlanHealing(nodes, {}, *this).status().code(), StatusCode::kBusy);
}

TEST_F(IdentityTest, HealingLeavesOutNodesThatAreNotMembers) {
  std::vector<Surveyed> nodes = CacheWithoutQuorum();
  nodes.push_back(UninitializedNodes(5).back());
  const Result<Healing> healing = PlanHealing(nodes, {}, *this);
  ASSERT_TRUE(healing.ok());
  EXPECT_EQ(healing->plan.record.membership.members.size(), 4U);
}

TEST_F(IdentityTest, HealingRefusesDurableMember) {
  std::vector<Surveyed> nodes = CacheWithoutQuorum();
  nodes[3].view->peers.cache = false;
  EXPECT_EQ(PlanHealing(nodes, {}, *this).status().code(), StatusCode::kInvalidArgument);
}

TEST_F(IdentityTest, NodeAwaitsJobUntilItsGenerationBegins) {
  const std::vector<Surveyed> nodes = CacheWithoutQuorum();
  const Result<Healing> healing = PlanHealing(nodes, {}, *this);
  ASSERT_TRUE(healing.ok());
  const Job job = {.parts = {MakePart(healing->request, healing->plan)}};
  NodeView node = *nodes.front().view;
  EXPECT_TRUE(AwaitsJob(node, job));
  node.membership = healing->plan.record.membership;
  EXPECT_FALSE(AwaitsJob(node, job));
}

TEST_F(IdentityTest, MalformedTokenDoesNotDecode) {
  const std::vector<void (*)(JoinToken&)> faults = {
      [](JoinToken& t) { t.reservations.clear(); },
      [](JoinToken& t) { t.reservations[0].node = 9; },
      [](JoinToken& t) { t.membership.cluster_id = 0; },
      [](JoinToken& t) { t.membership.generation = 0; },
      [](JoinToken& t) { t.membership.shard = 0; },
      [](JoinToken& t) { t.membership.voters = {2, 1, 3}; },
      [](JoinToken& t) { t.membership.members[1].disk_id = 0; },
      [](JoinToken& t) { t.membership.members[1].raft_host = "0.0.0.0"; },
      [](JoinToken& t) { t.commands.emplace_back(); },
  };
  const JoinToken good = *Bootstrap(UninitializedNodes(3));
  EXPECT_TRUE(Decode<JoinToken>(Encode(good)));
  for (size_t i = 0; i < faults.size(); ++i) {
    JoinToken bad = good;
    faults[i](bad);
    EXPECT_FALSE(Decode<JoinToken>(Encode(bad))) << i;
  }
}

TEST_F(IdentityTest, CorruptReplyDoesNotCrashPlanning) {
  std::vector<Surveyed> nodes = Members(3);
  const std::string good = Encode(*nodes[0].view);
  for (size_t at = 0; at < good.size(); ++at) {
    for (const char byte : {'\0', '\1', '\3', '\x7f'}) {
      std::string bytes = good;
      bytes[at] = byte;
      nodes[0].view = Decode<NodeView>(bytes);
      (void)CanContinue(nodes, {});
      const Result<RecoveryPlan> plan = PlanRecovery({}, nodes, *this);
      EXPECT_TRUE(!plan.ok() || plan->record.Valid()) << at;
    }
  }
}

TEST_F(IdentityTest, InitialMembersMustReachEachOther) {
  std::vector<Surveyed> nodes = UninitializedNodes(3);
  nodes[1].view->self.raft_host = "127.0.0.1";
  EXPECT_EQ(Bootstrap(nodes).status().code(), StatusCode::kInvalidArgument);
  nodes[1] = nodes[0];
  EXPECT_EQ(Bootstrap(nodes).status().code(), StatusCode::kInvalidArgument);
}

TEST_F(IdentityTest, InitialMembersGetDistinctIdsAndLimitedVotes) {
  std::vector<Surveyed> nodes = UninitializedNodes(4);
  for (Surveyed& node : nodes) {
    node.view->self.id = 1;
    node.view->peers.voters_max = 3;
  }
  const raft::Membership group = Bootstrap(nodes)->membership;
  EXPECT_THAT(group.voters, ElementsAre(1, 2, 3));
  EXPECT_THAT(group.learners, ElementsAre(4));
}

TEST_F(IdentityTest, SoleVoterListensUnlessNobodyCanHaveJoined) {
  NodeView self = *Members(1).front().view;
  self.record = JoinToken();
  EXPECT_FALSE(MustListen(self));
  self.last_index = 1;
  EXPECT_TRUE(MustListen(self));
  self.self.raft_port = 0;
  EXPECT_FALSE(MustListen(self));
  EXPECT_FALSE(MustListen(*Members(3).front().view));
}

TEST_F(IdentityTest, OutgrownSoleVoterFollowsOnlyWithAPrefixOfTheLog) {
  NodeView self = *Members(1).front().view;
  self.last_term = 1;
  self.last_index = 5;
  raft::Membership grown = self.membership;
  grown.index = 9;
  EXPECT_EQ(JudgeRollback(self, {}, grown), Rollback::kNone);  // No other node can lead.
  grown.voters = {1, 2};
  grown.voters_term = 1;
  EXPECT_EQ(JudgeRollback(self, {}, grown), Rollback::kFollow);
  EXPECT_EQ(JudgeRollback(self, {.last_change = 9}, grown), Rollback::kNone);
  EXPECT_EQ(JudgeRollback(self, {.has_led = true}, grown), Rollback::kStop);
  self.last_term = 2;
  EXPECT_EQ(JudgeRollback(self, {}, grown), Rollback::kStop);
  self.membership.index = 12;  // The cluster has shrunk again, and the caller is a former member.
  EXPECT_EQ(JudgeRollback(self, {.has_led = true}, grown), Rollback::kNone);
}

TEST_F(IdentityTest, BootstrapWaitsForNodesThatListen) {
  std::vector<Surveyed> nodes = UninitializedNodes(3);
  EXPECT_TRUE(CheckListened(nodes).ok());
  nodes.back().view->listening = true;
  EXPECT_EQ(CheckListened(nodes).code(), StatusCode::kBusy);
}

TEST_F(IdentityTest, JointConfigurationNeedsBothMajorities) {
  std::vector<Surveyed> nodes = Members(5);
  for (Surveyed& node : nodes) {
    node.view->membership.voters = {1, 2, 3};
    node.view->membership.voters_outgoing = {1, 4, 5};
  }
  nodes.pop_back();
  EXPECT_TRUE(CanContinue(nodes, {}));
  nodes.pop_back();
  EXPECT_FALSE(CanContinue(nodes, {}));
}

}  // namespace
}  // namespace kiwi::identity
