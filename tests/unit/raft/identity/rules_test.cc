// Tests what the simulator (tests/identity_sim) cannot show: the codec, malformed input, and options that it lacks.
#include <gmock/gmock.h>

#include <string>
#include <vector>

#include "base/fields.h"
#include "base/random.h"
#include "raft/identity/admission.h"
#include "raft/identity/protocol.h"
#include "raft/identity/recovery.h"

namespace kiwi::identity {
namespace {

using testing::ElementsAre;

class IdentityTest : public testing::Test {
 public:
  uint64_t operator()() { return random_.Next(); }

 protected:
  static std::vector<Surveyed> Blanks(int count) {
    std::vector<Surveyed> nodes;
    for (int i = 1; i <= count; ++i) {
      const raft::Member self = {.id = static_cast<raft::NodeId>(i),
                                 .raft_host = "10.0.0." + std::to_string(i),
                                 .raft_port = 7000,
                                 .incarnation = static_cast<uint64_t>(100 + i)};
      nodes.push_back({.address = AddressOf(self), .view = NodeView{.self = self}});
    }
    return nodes;
  }
  Result<Ticket> Found(const std::vector<Surveyed>& nodes) {
    return PlanFounding(nodes, 0, 1, *this);
  }
  std::vector<Surveyed> Members(int count) {
    std::vector<Surveyed> nodes = Blanks(count);
    const raft::Membership group = Found(nodes)->membership;
    for (Surveyed& node : nodes) {
      node.view = {
          .self = *group.Find(node.view->self.id), .disk = Disk::kIntact, .membership = group};
    }
    return nodes;
  }

 private:
  Random random_{1};
};

TEST_F(IdentityTest, ViewRoundTripsAndRejectsTruncation) {
  NodeView view = *Members(3).front().view;
  view.record = *Found(Blanks(3));
  view.record->commands = {{"SET", "a", ""}};
  view.caller = Address{"peer", 1};
  const std::string bytes = Encode(view);
  EXPECT_EQ(Decode<NodeView>(bytes), view);
  for (size_t size = 0; size < bytes.size(); ++size)
    EXPECT_EQ(Decode<NodeView>(bytes.substr(0, size)), std::nullopt) << size;
}

TEST_F(IdentityTest, MalformedTicketDoesNotDecode) {
  const std::vector<void (*)(Ticket&)> faults = {
      [](Ticket& t) { t.seats.clear(); },
      [](Ticket& t) { t.seats[0].node = 9; },
      [](Ticket& t) { t.membership.cluster_id = 0; },
      [](Ticket& t) { t.membership.generation = 0; },
      [](Ticket& t) { t.membership.shard = 0; },
      [](Ticket& t) { t.membership.voters = {2, 1, 3}; },
      [](Ticket& t) { t.membership.members[1].incarnation = 0; },
      [](Ticket& t) { t.membership.members[1].raft_host = "0.0.0.0"; },
      [](Ticket& t) { t.commands.emplace_back(); },
  };
  const Ticket good = *Found(Blanks(3));
  EXPECT_TRUE(Decode<Request>(Encode(Request(Adopt{good}))));
  for (size_t i = 0; i < faults.size(); ++i) {
    Ticket bad = good;
    faults[i](bad);
    EXPECT_FALSE(Decode<Request>(Encode(Request(Adopt{bad})))) << i;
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
      (void)CanGoOn(nodes, {});
      const Result<RecoveryPlan> plan = PlanRecovery({}, nodes, *this);
      EXPECT_TRUE(!plan.ok() || plan->record.Valid()) << at;
    }
  }
}

TEST_F(IdentityTest, FoundersMustReachEachOther) {
  std::vector<Surveyed> nodes = Blanks(3);
  nodes[1].view->self.raft_host = "127.0.0.1";
  EXPECT_EQ(Found(nodes).status().code(), StatusCode::kInvalidArgument);
  nodes[1] = nodes[0];
  EXPECT_EQ(Found(nodes).status().code(), StatusCode::kInvalidArgument);
}

TEST_F(IdentityTest, FoundersGetDistinctIdsAndLimitedVotes) {
  std::vector<Surveyed> nodes = Blanks(4);
  for (Surveyed& node : nodes) {
    node.view->self.id = 1;
    node.view->peers.voters_max = 3;
  }
  const raft::Membership group = Found(nodes)->membership;
  EXPECT_THAT(group.voters, ElementsAre(1, 2, 3));
  EXPECT_THAT(group.learners, ElementsAre(4));
}

TEST_F(IdentityTest, JointConfigurationNeedsBothMajorities) {
  std::vector<Surveyed> nodes = Members(5);
  for (Surveyed& node : nodes) {
    node.view->membership.voters = {1, 2, 3};
    node.view->membership.voters_outgoing = {1, 4, 5};
  }
  nodes.pop_back();
  EXPECT_TRUE(CanGoOn(nodes, {}));
  nodes.pop_back();
  EXPECT_FALSE(CanGoOn(nodes, {}));
}

}  // namespace
}  // namespace kiwi::identity
