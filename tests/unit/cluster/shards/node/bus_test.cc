#include "cluster/shards/node/bus.h"

#include <gmock/gmock.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <future>
#include <iterator>
#include <list>
#include <string>
#include <vector>

#include "testing/wait.h"
#include "unit/cluster/shards/node/bus_test_util.h"

namespace kiwi::shards {
namespace {

using ::testing::HasSubstr;

constexpr TextMethod kEcho{"echo", 60s};
constexpr TextMethod kBulk{"bulk", 60s, rpc::kBulk};
constexpr TextMethod kHeld{"held", 60s};
constexpr TextMethod kOpen{"open", 60s, rpc::kAnyCaller};

std::string Echo(std::string request) { return request; }

struct Tried {
  Result<std::string> result;
  bool maybe_handled;
};

Tried TryOnce(BusNode& from, const Address& to, TextMethod method = kEcho,
              ShardId shard = kNoShard) {
  const auto promise = std::make_shared<std::promise<Tried>>();
  from.bus.Try({to, shard}, method, std::make_shared<const std::string>("hello"),
               [promise](Result<std::string> result, const Bus::Delivery& delivery) {
                 promise->set_value({std::move(result), delivery.maybe_handled});
               });
  return promise->get_future().get();
}

void ExpectNotHandled(const Tried& tried, StatusCode code, const std::string& text) {
  EXPECT_EQ(tried.result.status().code(), code);
  EXPECT_THAT(tried.result.status().ToString(), HasSubstr(text));
  EXPECT_FALSE(tried.maybe_handled);
}

// Both nodes have the same node id and the same cluster id.
class BusTest : public ::testing::Test {
 protected:
  void SetUp() override {
    b_.bus.Serve(kEcho, Echo);
    b_.bus.Serve(kBulk, Echo);
    b_.bus.Serve(kOpen, Echo);
    b_.bus.Serve(
        kHeld, [this](const std::string&, TextReply reply) { held_.set_value(std::move(reply)); });
    a_.Start();
    b_.Start();
  }
  std::future<Result<std::string>> Call(TextMethod method, std::string request) {
    std::future<Result<std::string>> future;
    a_.bus.Call({b_.address()}, method, std::move(request), Into(&future));
    return future;
  }

  std::promise<TextReply> held_;
  BusNode a_;
  BusNode b_;
};

TEST_F(BusTest, CarriesRequestsOfAnySize) {
  for (const size_t bytes : {0, 1, 256 << 10, (9 << 20) + 1}) {
    const std::string request = raft::Noise(bytes);
    EXPECT_TRUE(Shown(Call(kEcho, request).get()) == request) << bytes;
    EXPECT_TRUE(Shown(Call(kBulk, request).get()) == request) << bytes;
  }
  EXPECT_EQ(b_.raft.recorder.service_count(), 0);
}

TEST_F(BusTest, KeepsTheOrderOfAMethod) {
  Mutex mu;
  std::vector<int> order;
  for (int i = 0; i < 1000; ++i) {
    a_.bus.Call({b_.address()}, kEcho, std::to_string(i), [&](Result<std::string> reply) {
      MutexLock lock(mu);
      order.push_back(std::stoi(*reply));
    });
  }
  ASSERT_TRUE(Call(kEcho, "last").get().ok());
  EXPECT_EQ(order.size(), 1000);
  EXPECT_TRUE(std::ranges::is_sorted(order));
}

TEST_F(BusTest, ControlOvertakesBulkWhoseQueueIsBounded) {
  auto huge = Call(kBulk, std::string(128 << 20, 'x'));
  auto more = Call(kBulk, "more");
  std::future<Result<std::string>> overtook;
  a_.bus.Call({b_.address()}, kEcho, "", [&, done = Into(&overtook)](const auto&) {
    done(std::string(huge.wait_for(std::chrono::seconds(0)) == std::future_status::ready ? "no"
                                                                                         : "yes"));
  });
  EXPECT_EQ(Shown(overtook.get()), "yes");
  EXPECT_EQ(more.get().status().code(), StatusCode::kBusy);
  EXPECT_EQ(Shown(huge.get()).size(), 128 << 20);
  EXPECT_EQ(Shown(Call(kBulk, "more").get()), "more");
}

TEST_F(BusTest, PassesOnTheErrorOfAHandler) {
  auto result = Call(kHeld, "");
  held_.get_future().get()(Status(StatusCode::kNoSpace, "full"));
  EXPECT_EQ(result.get().status().ToString(), Status(StatusCode::kNoSpace, "full").ToString());
}

TEST_F(BusTest, RefusesOtherClustersAndUninitializedNodeServesOnlyOpenMethods) {
  b_.self.Join(kTestCluster + 1, 1);
  ExpectNotHandled(TryOnce(a_, b_.address()), StatusCode::kConfig, "another cluster");
  b_.self.Join(0, 1);
  ExpectNotHandled(TryOnce(a_, b_.address()), StatusCode::kConfig, "uninitialized");
  EXPECT_EQ(Shown(Call(kOpen, "spare").get()), "spare");
}

TEST_F(BusTest, OldGenerationLearnsOfSuccessorInBothDirections) {
  b_.self.Join(kTestCluster, 2, {{.id = 1, .generation = 7}});
  ExpectNotHandled(TryOnce(a_, b_.address()), StatusCode::kConfig, "later recovery");
  EXPECT_EQ(a_.bus.TakeSuccessor(), 7U);
  a_.self.Join(kTestCluster, 3, {{.id = 2, .generation = 9}});
  ExpectNotHandled(TryOnce(a_, b_.address(), kEcho, 2), StatusCode::kConfig, "fenced");
  EXPECT_EQ(b_.bus.TakeSuccessor(), 9U);
}

TEST_F(BusTest, RefusesOtherShardsAndUnknownMethods) {
  ExpectNotHandled(TryOnce(a_, b_.address(), kEcho, 2), StatusCode::kConfig, "shard 2");
  ExpectNotHandled(TryOnce(a_, b_.address(), {"other", 60s}), StatusCode::kConfig,
                   "does not serve");
}

TEST(Bus, ChecksTheFlagsOfARow) {
  constexpr TextMethod kCheckedIn{"checked-in", 60s, rpc::kNeedsCheckIn};
  constexpr TextMethod kLocal{"local", 60s, rpc::kOwnShardOnly};
  BusNode caller;
  BusNode callee;
  callee.bus.Serve(kCheckedIn, Echo);
  callee.bus.Serve(kLocal, Echo);
  caller.Start();
  callee.Start();
  EXPECT_EQ(Shown(TryOnce(caller, callee.address(), kCheckedIn).result), "Busy");
  EXPECT_EQ(Shown(TryOnce(caller, callee.address(), kLocal).result), "hello");
  caller.self.Join(kTestCluster, 2);
  ExpectNotHandled(TryOnce(caller, callee.address(), kLocal), StatusCode::kConfig, "shard 2");
}

TEST_F(BusTest, RefusesAWrongSecret) {
  BusNode outsider(1, [](raft::TransportOptions& o) { o.secrets = {"wrong"}; });
  outsider.Start();
  ExpectNotHandled(TryOnce(outsider, b_.address()), StatusCode::kConfig, "raft.secret");
}

TEST_F(BusTest, NodeWithoutABusRefuses) {
  raft::TestNode plain(2);
  plain.Start();
  ExpectNotHandled(TryOnce(a_, {"127.0.0.1", plain.options.port}), StatusCode::kConfig,
                   "takes no calls");
}

TEST_F(BusTest, TimeoutLeavesOutcomeUnknown) {
  ASSERT_TRUE(Call(kEcho, "").get().ok());
  const Tried tried = TryOnce(a_, b_.address(), kHeld.Within(20ms));
  EXPECT_EQ(tried.result.status().code(), StatusCode::kUnknownOutcome);
  EXPECT_TRUE(tried.maybe_handled);
  held_.get_future().get()(std::string("late"));
  EXPECT_EQ(Shown(Call(kEcho, "next").get()), "next");
}

TEST_F(BusTest, StoppedNodeFailsCallsAtOnce) {
  auto open = Call(kHeld, "");
  const TextReply reply = held_.get_future().get();
  b_.raft.transport->Stop();
  EXPECT_EQ(open.get().status().code(), StatusCode::kUnknownOutcome);
  ExpectNotHandled(TryOnce(a_, b_.address()), StatusCode::kNetwork, "cannot connect");
  ExpectNotHandled(TryOnce(b_, a_.address()), StatusCode::kNetwork, "shutting down");
  reply(std::string("late"));
}

TEST_F(BusTest, IsolationCutsCallsBothWays) {
  ASSERT_TRUE(Call(kEcho, "").get().ok());
  for (BusNode* node : {&a_, &b_}) {
    const uint64_t fault = node->raft.faults.Inject({.kind = fault::LinkFaultKind::kPartition});
    EXPECT_FALSE(TryOnce(a_, b_.address(), kEcho.Within(200ms)).result.ok());
    node->raft.faults.Clear(fault);
    EXPECT_TRUE(testing::Eventually([&] { return Call(kEcho, "").get().ok(); }));
  }
  a_.raft.faults.Inject({.from = 1, .to = 2, .kind = fault::LinkFaultKind::kPartition});
  EXPECT_TRUE(Call(kEcho, "").get().ok());
}

TEST(Bus, NodeCallsItselfAndMayReplyAfterStop) {
  const Address announced = {"kiwi.invalid", 7};
  TextReply late;
  std::future<Result<std::string>> open;
  {
    BusNode node(1, [&](raft::TransportOptions& o) {
      o.announced_host = announced.host;
      o.announced_port = announced.port;
    });
    node.bus.Serve(kEcho, Echo);
    node.bus.Serve(kBulk, [&](const std::string&, TextReply reply) { late = std::move(reply); });
    node.Start();
    node.bus.Call({announced}, kBulk, "", Into(&open));
    EXPECT_EQ(Shown(TryOnce(node, announced).result), "hello");
    EXPECT_EQ(Shown(TryOnce(node, node.address()).result), "hello");
  }
  EXPECT_EQ(open.get().status().code(), StatusCode::kUnknownOutcome);
  late(std::string("late"));
}

TEST(Bus, CallersDoNotDisplaceMembers) {
  BusNode callee(1, [](raft::TransportOptions& o) {
    o.incoming_max = 3;
    o.call_links_max = 4;
  });
  raft::TestNode member(2);
  callee.bus.Serve(kEcho, Echo);
  callee.Start();
  member.Start();
  raft::Introduce({&callee.raft, &member});
  std::list<BusNode> callers;
  for (int i = 0; i < 8; ++i) {
    callers.emplace_back(2).Start();
    EXPECT_EQ(Shown(TryOnce(callers.back(), callee.address()).result), "hello");
  }
  EXPECT_TRUE(member.Up(1));
  EXPECT_EQ(member.stats(1).reconnects, 0);
  EXPECT_TRUE(
      testing::Eventually([&] { return TryOnce(callers.front(), callee.address()).result.ok(); }));
}

TEST(Bus, ClosesIdleConnections) {
  const auto descriptors = [] {
    return std::distance(std::filesystem::directory_iterator("/proc/self/fd"), {});
  };
  BusNode node(1, [](raft::TransportOptions& o) { o.call_idle_ms = o.ping_interval_ms = 10; });
  node.bus.Serve(kEcho, Echo);
  node.Start();
  const auto before = descriptors();
  for (int round = 0; round < 2; ++round) {
    EXPECT_EQ(Shown(TryOnce(node, node.address()).result), "hello");
    EXPECT_TRUE(testing::Eventually([&] { return descriptors() <= before; }));
  }
}

}  // namespace
}  // namespace kiwi::shards
