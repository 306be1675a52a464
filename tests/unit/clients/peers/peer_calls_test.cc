#include "clients/peers/peer_calls.h"

#include <gtest/gtest.h>

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/fields.h"
#include "testing/manual_clock.h"

namespace kiwi::peers {
namespace {

// Node 1 of three. The test plays the other nodes.
class PeerCallsTest : public ::testing::Test, public raft::SnapshotWire {
 protected:
  using Nodes = std::set<raft::NodeId>;

  PeerCallsTest() {
    EXPECT_TRUE(calls.Start(this).ok());
    calls.SetMembers({.members = {{.id = 1}, {.id = 2}, {.id = 3}}});
    for (const raft::NodeId peer : {2, 3}) calls.OnMessage(peer, kGreetingKind, Encode(peer));
  }

  Status Send(raft::NodeId to, raft::ServiceKind, std::string payload) override {
    sent[to].push_back(std::move(payload));
    return {};
  }
  size_t Unsent(raft::NodeId, raft::ServiceKind) override { return 0; }

  // Answers the latest request to `peer`.
  void Reply(raft::NodeId peer, const std::optional<Answer>& answer) {
    std::string_view request = sent[peer].back();
    uint64_t id = 0;
    ASSERT_TRUE(Get(&request, &id));
    calls.OnMessage(peer, kAnswerKind, Encode(id) + Encode(answer));
  }
  bool Waits(Call& call) {
    return calls.Await(call, [] {});
  }

  ManualClock clock{/*wall_ms=*/1000};
  std::map<raft::NodeId, std::vector<std::string>> sent;
  PeerCalls calls{1, /*asks=*/true, &clock,
                  [](raft::NodeId, std::string_view) { return Answer(); }};
};

TEST_F(PeerCallsTest, EndsWithTheLastAnswer) {
  const auto call = calls.Ask("request", 100);
  int ends = 0;
  ASSERT_TRUE(calls.Await(*call, [&] { ++ends; }));
  Reply(2, Answer{.number = 5});
  EXPECT_EQ(ends, 0);
  Reply(3, std::nullopt);
  EXPECT_EQ(ends, 1);
  EXPECT_EQ(call->outcome().Sum(), 5u);
  EXPECT_EQ(call->outcome().NameSilent(), "node 3");
}

TEST_F(PeerCallsTest, ConclusiveAnswerEndsTheCall) {
  const auto call = calls.Ask("request", 100);
  Reply(2, Answer{.conclusive = true});
  EXPECT_FALSE(Waits(*call));
  EXPECT_EQ(call->outcome().silent, Nodes());
}

TEST_F(PeerCallsTest, SendsNothingToAPeerThatHasNotGreeted) {
  calls.OnPeerSilent(3);
  const auto call = calls.Ask("request", 100);
  calls.OnPeerDown(2);
  EXPECT_FALSE(Waits(*call));
  EXPECT_EQ(call->outcome().NameSilent(), "nodes 2, 3");
  EXPECT_TRUE(sent[3].empty());
}

TEST_F(PeerCallsTest, LeavesOutAPeerThatIsNotRunning) {
  const auto silent = [&] {
    const auto call = calls.Ask("request", 100);
    Reply(2, Answer());
    calls.OnPeerDown(3);
    return call->outcome().silent;
  };
  calls.SetNotRunning(3, true);
  EXPECT_EQ(silent(), Nodes({3})) << "its own link to this node is still up";
  calls.OnPeerSilent(3);
  EXPECT_EQ(silent(), Nodes());
  calls.OnPeerUp(3);
  EXPECT_EQ(silent(), Nodes({3})) << "it runs, but has not greeted";
}

TEST_F(PeerCallsTest, WaitsForAHungPeerOnlyOnce) {
  calls.Ask("first", 100);
  Reply(2, Answer());
  clock.AdvanceMs(100);
  const auto second = calls.Ask("second", 100);
  Reply(2, Answer());
  EXPECT_FALSE(Waits(*second));
  EXPECT_EQ(second->outcome().silent, Nodes({3}));
  EXPECT_EQ(sent[3].size(), 2u) << "an UNPAUSE must still follow its PAUSE";

  Reply(3, Answer());
  const auto third = calls.Ask("third", 100);
  Reply(2, Answer());
  EXPECT_TRUE(Waits(*third));
}

TEST_F(PeerCallsTest, StopEndsAllCalls) {
  const auto before = calls.Ping(100);
  calls.Stop();
  EXPECT_FALSE(Waits(*before));
  EXPECT_FALSE(Waits(*calls.Ping(100)));
}

}  // namespace
}  // namespace kiwi::peers
