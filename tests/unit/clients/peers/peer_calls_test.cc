#include "clients/peers/peer_calls.h"

#include <gtest/gtest.h>

#include <map>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include "testing/peer_wire.h"
#include "testing/simulation.h"

namespace kiwi::peers {
namespace {

struct Number {
  bool conclusive = false;
  int value = 0;
  static auto Fields(auto& n) { return std::tie(n.conclusive, n.value); }
};
constexpr rpc::Method<rpc::Nothing, Number> kAsk{"test.ask", 100ms};

// Node 1 calls. The test decides when the two other nodes reply.
class PeerCallsTest : public ::testing::Test {
 protected:
  using Nodes = std::set<raft::NodeId>;

  PeerCallsTest() {
    simulation.Add(&runtime);
    wires[0].slow = true;
    calls.SetMembers({.members = {{.id = 1}, {.id = 2}, {.id = 3}}});
    for (const raft::NodeId peer : {2, 3}) {
      nodes[peer]->Serve(kAsk, [this, peer](rpc::Nothing, rpc::Done<Number> reply) {
        asked[peer].push_back(std::move(reply));
      });
      nodes[peer]->OnPeerUp(1);
    }
  }
  Round<Number> AskAll() {
    Round<Number> round = calls.CallAll(kAsk);
    wires[0].Flush();
    return round;
  }
  void Reply(raft::NodeId peer, const Result<Number>& reply) { asked[peer].back()(reply); }

  testing::Simulation simulation;
  runtime::Runtime runtime{simulation.clock()};
  PeerCalls calls{1, /*acts_as_one=*/true, &runtime};
  PeerCalls two{2, /*acts_as_one=*/true, &runtime};
  PeerCalls three{3, /*acts_as_one=*/true, &runtime};
  Wire::Nodes nodes{{1, &calls}, {2, &two}, {3, &three}};
  Wire wires[3] = {{1, &nodes}, {2, &nodes}, {3, &nodes}};
  std::map<raft::NodeId, std::vector<rpc::Done<Number>>> asked;
};

TEST_F(PeerCallsTest, RoundEndsWithTheLastReply) {
  const Round<Number> round = AskAll();
  Reply(2, Number{.value = 5});
  EXPECT_FALSE(round.ended.ready());
  Reply(3, Status(StatusCode::kBusy, "overloaded"));
  ASSERT_TRUE(round.ended.ready());
  EXPECT_EQ(round.outcome->replies.at(2).value, 5);
  EXPECT_EQ(round.outcome->NameSilent(), "node 3");
}

TEST_F(PeerCallsTest, ConclusiveReplyEndsTheRound) {
  const Round<Number> round = AskAll();
  Reply(2, Number{.conclusive = true});
  EXPECT_TRUE(round.ended.ready());
  simulation.RunFor(1s);
  EXPECT_EQ(round.outcome->silent, Nodes());
}

TEST_F(PeerCallsTest, SendsNothingToAPeerThatHasNotGreeted) {
  calls.OnPeerSilent(3);
  const Round<Number> round = AskAll();
  calls.OnPeerDown(2);
  ASSERT_TRUE(round.ended.ready());
  EXPECT_EQ(round.outcome->NameSilent(), "nodes 2, 3");
  EXPECT_TRUE(asked[3].empty());
}

TEST_F(PeerCallsTest, LeavesOutAPeerThatIsNotRunning) {
  const auto silent = [&] {
    const Round<Number> round = AskAll();
    Reply(2, Number());
    calls.OnPeerDown(3);
    return round.outcome->silent;
  };
  calls.SetNotRunning(3, true);
  EXPECT_EQ(silent(), Nodes({3})) << "its own link to this node is still up";
  calls.OnPeerSilent(3);
  EXPECT_EQ(silent(), Nodes());
  calls.OnPeerUp(3);
  EXPECT_EQ(silent(), Nodes({3})) << "it runs, but has not greeted";
}

TEST_F(PeerCallsTest, WaitsForAHungPeerOnlyOnce) {
  const Round<Number> first = AskAll();
  Reply(2, Number());
  simulation.RunFor(99ms);
  EXPECT_FALSE(first.ended.ready());
  simulation.RunFor(1ms);
  EXPECT_TRUE(first.ended.ready());

  const Round<Number> second = AskAll();
  Reply(2, Number());
  simulation.Step();
  ASSERT_TRUE(second.ended.ready());
  EXPECT_EQ(second.outcome->silent, Nodes({3}));
  EXPECT_EQ(asked[3].size(), 2u) << "an UNPAUSE must still follow its PAUSE";

  Reply(3, Number());
  const Round<Number> third = AskAll();
  Reply(2, Number());
  simulation.RunFor(50ms);
  EXPECT_FALSE(third.ended.ready());
}

TEST_F(PeerCallsTest, ErrorTellsWhetherTheHandlerMayHaveRun) {
  const auto code = [this] { return calls.Call(2, kAsk).Wait(runtime.Never()).status().code(); };
  EXPECT_EQ(code(), StatusCode::kUnknownOutcome);
  wires[0].busy = true;
  EXPECT_EQ(code(), StatusCode::kBusy);
}

TEST_F(PeerCallsTest, OnlyTheCalledPeerCanReply) {
  auto reply = calls.Call(2, kAsk);
  std::swap(nodes[2], nodes[3]);
  wires[0].Flush();
  Reply(3, Number());
  EXPECT_FALSE(reply.ready());
}

TEST_F(PeerCallsTest, ShutdownEndsAllCalls) {
  const Round<Number> before = AskAll();
  runtime.Stop(runtime::Phase::kAfterDrain);
  EXPECT_TRUE(before.ended.ready());
  EXPECT_TRUE(AskAll().ended.ready());
}

}  // namespace
}  // namespace kiwi::peers
