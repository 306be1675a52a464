// Tests NextMembership.
#include "raft/core/confchange.h"

#include <gtest/gtest.h>

#include <vector>

#include "base/random.h"

namespace kiwi::raft {
namespace {

using Nodes = std::vector<NodeId>;
constexpr auto kAuto = ConfChangeTransition::kAuto;

ConfChange Change(ConfChangeTransition transition, std::vector<ConfChangeStep> steps) {
  ConfChange change;
  change.transition = transition;
  change.steps = std::move(steps);
  return change;
}

Membership Voters(Nodes voters) {
  Membership conf;
  conf.voters = std::move(voters);
  return conf;
}

TEST(ConfChangeTest, SingleVoterChangeIsSimple) {
  const auto next = NextMembership(
      Voters({1, 2}),
      Change(kAuto, {{ConfChangeType::kAddVoter, 3}, {ConfChangeType::kAddLearner, 4}}));
  ASSERT_TRUE(next.ok());
  EXPECT_EQ(next->voters, (Nodes{1, 2, 3}));
  EXPECT_EQ(next->learners, (Nodes{4}));
  EXPECT_TRUE(next->voters_outgoing.empty());
}

TEST(ConfChangeTest, TwoVoterChangesUseJointConfiguration) {
  const auto joint = NextMembership(
      Voters({1, 2}),
      Change(kAuto, {{ConfChangeType::kAddVoter, 3}, {ConfChangeType::kAddLearner, 2}}));
  ASSERT_TRUE(joint.ok());
  EXPECT_EQ(joint->voters, (Nodes{1, 3}));
  EXPECT_EQ(joint->voters_outgoing, (Nodes{1, 2}));
  EXPECT_EQ(joint->learners_next, (Nodes{2})) << "it votes in the old half until that is left";
  EXPECT_TRUE(joint->auto_leave);
  const auto left = NextMembership(*joint, {});
  ASSERT_TRUE(left.ok());
  EXPECT_EQ(left->voters, (Nodes{1, 3}));
  EXPECT_EQ(left->learners, (Nodes{2}));
  EXPECT_FALSE(left->auto_leave);
}

TEST(ConfChangeTest, RefusesInvalidChanges) {
  const auto refused = [](const Membership& conf, const ConfChange& change) {
    return NextMembership(conf, change).status().code() == StatusCode::kInvalidArgument;
  };
  EXPECT_TRUE(refused(Voters({1}), Change(kAuto, {{ConfChangeType::kRemove, 1}})));
  EXPECT_TRUE(refused(Voters({1}), Change(kAuto, {{ConfChangeType::kAddVoter, kNoNode}})));
  EXPECT_TRUE(refused(Voters({1}), {}));
  Membership joint = Voters({1});
  joint.voters_outgoing = {1, 2};
  EXPECT_TRUE(refused(joint, Change(kAuto, {{ConfChangeType::kAddVoter, 3}})));
}

ConfChange Record(ConfChangeType type, const Member& member) {
  ConfChange change = Change(kAuto, {{type, member.id}});
  change.members = {member};
  return change;
}

TEST(ConfChangeTest, UpdatesMemberRecordsWithOrWithoutRoles) {
  const Member three{.id = 3, .raft_host = "a", .raft_port = 1};
  const auto added = NextMembership(Voters({1}), Record(ConfChangeType::kAddLearner, three));
  ASSERT_TRUE(added.ok());
  ASSERT_NE(added->Find(3), nullptr);
  EXPECT_EQ(*added->Find(3), three);

  Member moved = three;
  moved.raft_host = "b";
  const auto updated = NextMembership(*added, Record(ConfChangeType::kUpdate, moved));
  ASSERT_TRUE(updated.ok());
  EXPECT_EQ(*updated->Find(3), moved);
  EXPECT_EQ(updated->learners, (Nodes{3})) << "its role stays";

  const auto promoted = NextMembership(*updated, Change(kAuto, {{ConfChangeType::kAddVoter, 3}}));
  ASSERT_TRUE(promoted.ok());
  EXPECT_EQ(*promoted->Find(3), moved) << "a change without a record keeps the known one";

  const auto removed = NextMembership(*promoted, Change(kAuto, {{ConfChangeType::kRemove, 3}}));
  ASSERT_TRUE(removed.ok());
  EXPECT_EQ(removed->Find(3), nullptr);
  EXPECT_EQ(removed->last_id, 3u) << "its id is not used again";
  EXPECT_FALSE(NextMembership(*removed, Record(ConfChangeType::kUpdate, moved)).ok());
  ConfChange unnamed = Change(kAuto, {{ConfChangeType::kAddVoter, 4}});
  unnamed.members = {three};
  EXPECT_FALSE(NextMembership(*removed, unnamed).ok()) << "no step names the record's node";
}

TEST(ConfChangeTest, MemberWithNewLogBecomesLearner) {
  const auto known =
      NextMembership(Voters({1, 2, 3}), Record(ConfChangeType::kUpdate, {.id = 3, .disk_id = 7}));
  ASSERT_TRUE(known.ok()) << "the first one is told by an update";
  const Member fresh{.id = 3, .disk_id = 8};
  EXPECT_FALSE(NextMembership(*known, Record(ConfChangeType::kUpdate, fresh)).ok());
  EXPECT_FALSE(NextMembership(*known, Record(ConfChangeType::kAddVoter, fresh)).ok());
  ConfChange both = Record(ConfChangeType::kAddLearner, fresh);
  both.steps.push_back({ConfChangeType::kAddVoter, 3});
  EXPECT_FALSE(NextMembership(*known, both).ok()) << "not in one change";
  ConfChange joint = Record(ConfChangeType::kAddLearner, fresh);
  joint.transition = ConfChangeTransition::kJointImplicit;
  EXPECT_FALSE(NextMembership(*known, joint).ok()) << "it would vote until that is left";
  const auto back = NextMembership(*known, Record(ConfChangeType::kAddLearner, fresh));
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->voters, (Nodes{1, 2}));
  EXPECT_EQ(back->learners, (Nodes{3}));
  EXPECT_EQ(back->Find(3)->disk_id, 8u);
}

TEST(ConfChangeTest, AllowedChangesGiveValidConfigurations) {
  Random random(5);
  Membership conf = Voters({1, 2, 3});
  for (int round = 0; round < 20000; ++round) {
    ConfChange change;
    change.transition = static_cast<ConfChangeTransition>(random.Below(3));
    for (uint64_t n = random.Below(4); n > 0; --n) {
      change.steps.push_back({static_cast<ConfChangeType>(random.Below(4)), 1 + random.Below(7)});
      if (random.OneIn(3)) {
        change.members.push_back({.id = change.steps.back().node, .disk_id = random.Below(3)});
      }
    }
    auto next = NextMembership(conf, change);
    if (!next.ok()) continue;
    conf = *next;
    ASSERT_TRUE(CheckMembership(conf).ok()) << CheckMembership(conf).ToString();
  }
}

ConfChange Record(ConfChangeType type, NodeId node, uint64_t feature_level) {
  ConfChange change = Change(kAuto, {{type, node}});
  change.members.push_back({.id = node, .feature_level = feature_level});
  return change;
}

TEST(ConfChangeTest, ARecordedLevelBelowTheBaseCountsAsTheBase) {
  Membership conf = Voters({1, 2});
  conf.members = Record(ConfChangeType::kUpdate, 1, kBaseFeatureLevel - 1).members;
  EXPECT_EQ(conf.FeatureLevel(), kBaseFeatureLevel);
}

TEST(ConfChangeTest, FeatureLevelIsMinimumAndNeverFalls) {
  constexpr uint64_t kNext = kBaseFeatureLevel + 1;
  Membership conf = Voters({1, 2});
  const auto change = [&conf](const ConfChange& c) {
    const auto next = NextMembership(conf, c);
    if (next.ok()) conf = *next;
    return next.ok();
  };
  EXPECT_EQ(conf.FeatureLevel(), kBaseFeatureLevel) << "nobody has said more";
  EXPECT_TRUE(change(Record(ConfChangeType::kUpdate, 1, kNext + 1)));
  EXPECT_EQ(conf.FeatureLevel(), kBaseFeatureLevel) << "the other has not";
  EXPECT_TRUE(change(Record(ConfChangeType::kUpdate, 2, kNext)));
  EXPECT_EQ(conf.FeatureLevel(), kNext);
  EXPECT_FALSE(change(Record(ConfChangeType::kUpdate, 2, kBaseFeatureLevel)));
  EXPECT_FALSE(change(Record(ConfChangeType::kAddLearner, 3, kBaseFeatureLevel)));
  EXPECT_FALSE(change(Change(kAuto, {{ConfChangeType::kAddLearner, 3}}))) << "of an unknown build";
  EXPECT_TRUE(change(Record(ConfChangeType::kAddLearner, 3, kNext)));
  EXPECT_TRUE(change(Change(kAuto, {{ConfChangeType::kRemove, 2}})));
  EXPECT_TRUE(change(Change(kAuto, {{ConfChangeType::kRemove, 3}})));
  EXPECT_EQ(conf.FeatureLevel(), kNext + 1);
}

TEST(MembershipNames, ShowHostsAndPodsButNoLoopbackAddress) {
  Membership named;
  named.Put({.id = 1, .raft_host = "db1.example.com"});
  named.Put({.id = 2, .raft_host = "kiwi-1.kiwi-nodes.shop.svc.cluster.local"});
  named.Put({.id = 3, .raft_host = "127.0.0.1"});
  EXPECT_EQ(named.NameOf(2), "node 2 (kiwi-1)");
  EXPECT_EQ(named.NamesOf({1, 3, 4}), "nodes 1 (db1.example.com), 3, 4");
}

}  // namespace
}  // namespace kiwi::raft
