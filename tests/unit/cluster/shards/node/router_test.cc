#include <atomic>
#include <future>
#include <string>
#include <vector>

#include "cluster/shards/node/bus.h"
#include "testing/wait.h"
#include "unit/cluster/shards/node/bus_test_util.h"

namespace kiwi::shards {
namespace {

// The caller is shard 1. Shard 2 has four nodes, of which the directory knows three.
class RouterTest : public ::testing::Test {
 protected:
  void SetUp() override {
    Serve(caller_);
    for (BusNode& node : nodes_) Serve(node);
    const std::vector<ShardInfo> shards = {
        {.id = 1, .nodes = {caller_.info()}},
        {.id = 2, .nodes = {nodes_[0].info(), nodes_[1].info(), nodes_[2].info()}}};
    caller_.self.Join(kTestCluster, 1, shards);
    for (BusNode& node : nodes_) node.self.Join(kTestCluster, 2, shards);
  }
  void Serve(BusNode& node) {
    node.bus.Serve(kMethod, [&](const std::string& request, const TextReply& reply) {
      ++handled_;
      if (request == "fail") return reply(Status(StatusCode::kConfig, "failed"));
      if (request != "hang") reply(request + std::to_string(node.self.id()));
    });
    node.Start();
  }
  void Elect(uint64_t id, uint64_t term) {
    for (BusNode& node : nodes_) node.self.Follow({id, term, nodes_[id - 1].address()});
  }
  Result<std::string> Call(const std::string& request = "node ", ShardId shard = 2,
                           runtime::Duration timeout = 60s) {
    std::future<Result<std::string>> future;
    caller_.router.Call(shard, kMethod.Within(timeout), request, Into(&future));
    return future.get();
  }
  uint64_t Leader() const { return caller_.router.LeaderOf(2)->id; }

  static constexpr TextMethod kMethod{"test", 60s, rpc::kLeaderOnly};
  std::atomic<int> handled_{0};
  BusNode caller_{9};
  BusNode nodes_[4] = {BusNode(1), BusNode(2), BusNode(3), BusNode(4)};
};

TEST_F(RouterTest, FollowsHintsPastDeadNodes) {
  nodes_[0].raft.transport->Stop();
  Elect(3, 1);
  EXPECT_EQ(Shown(Call()), "node 3");
  EXPECT_EQ(Leader(), 3);
  Elect(2, 2);
  EXPECT_EQ(Shown(Call()), "node 2");
  EXPECT_EQ(Leader(), 2);
  EXPECT_EQ(handled_, 2);
}

TEST_F(RouterTest, FindsALeaderThatTheDirectoryLacks) {
  Elect(4, 1);
  EXPECT_EQ(Shown(Call()), "node 4");
}

TEST_F(RouterTest, CallsItsOwnShard) {
  caller_.self.Follow({9, 1, caller_.address()});
  EXPECT_EQ(Shown(Call("node ", 1)), "node 9");
}

TEST_F(RouterTest, FailsWithoutALeader) {
  EXPECT_EQ(Call("", 3).status().code(), StatusCode::kNotFound);
  EXPECT_EQ(Call().status().code(), StatusCode::kNotLeader);
  nodes_[0].self.Follow({2, 1, nodes_[1].address()});
  nodes_[1].self.Follow({1, 1, nodes_[0].address()});
  EXPECT_EQ(Call().status().code(), StatusCode::kNotLeader);
  for (BusNode& node : nodes_) node.raft.transport->Stop();
  // The outcome is unknown for as long as the caller has not noticed that a connection is closed.
  EXPECT_TRUE(testing::Eventually([&] { return Call().status().code() == StatusCode::kNetwork; }));
  EXPECT_EQ(handled_, 0);
}

TEST_F(RouterTest, SkipsTheLeaderOfAnotherShard) {
  Elect(2, 1);
  nodes_[0].self.Join(kTestCluster, 3);
  nodes_[0].self.Follow({1, 7, nodes_[0].address()});
  EXPECT_EQ(Shown(Call()), "node 2");
}

TEST_F(RouterTest, NeverRepeatsAHandledRequest) {
  Elect(1, 1);
  EXPECT_EQ(Call("fail").status().message(), "failed");
  EXPECT_EQ(Call("hang", 2, 20ms).status().code(), StatusCode::kUnknownOutcome);
  EXPECT_TRUE(testing::Eventually([&] { return handled_ == 2; }));
  // Node 1 still believes that it leads, but the next call begins elsewhere.
  nodes_[1].self.Follow({2, 2, nodes_[1].address()});
  EXPECT_EQ(Shown(Call()), "node 2");
  EXPECT_EQ(handled_, 3);
}

TEST_F(RouterTest, HighTermDoesNotStick) {
  caller_.router.NoteLeader(2, 3, 100);
  caller_.router.NoteLeader(2, 1, 99);
  Elect(2, 1);
  EXPECT_EQ(Shown(Call()), "node 2");
  EXPECT_EQ(Leader(), 3);
  caller_.clock.AdvanceMs(Router::kTermTrustedMs);
  EXPECT_EQ(Shown(Call()), "node 2");
  EXPECT_EQ(Leader(), 2);
}

}  // namespace
}  // namespace kiwi::shards
