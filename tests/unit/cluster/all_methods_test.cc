// Tests the rules of base/rpc for every method that a whole server serves, so a new row needs no
// line here.
#include <gtest/gtest.h>

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "cluster/membership/remote_nodes.h"
#include "testing/member.h"
#include "testing/memory_network.h"
#include "testing/peer_wire.h"
#include "testing/simulation.h"
#include "unit/cluster/shards/node/bus_test_util.h"

namespace kiwi {
namespace {

class AllMethodsTest : public ::testing::Test {
 protected:
  // No type of request decodes from these bytes, except for a plain string. So kSerialization shows
  // that a call was admitted, although no handler has run.
  static constexpr std::string_view kTruncated = "\x80";

  struct Carrier {
    std::string name;
    std::vector<rpc::Spec> methods;
    std::function<void(const rpc::Spec&, std::string, rpc::Done<std::string>)> send;
  };

  AllMethodsTest() {
    caller.Start();
    JoinCaller(testing::Member::kClusterId, shards::kFirstShard);
  }

  // Makes the caller a node of this cluster and shard, in the server's generation.
  void JoinCaller(uint64_t cluster_id, shards::ShardId shard) {
    caller.self.Join(cluster_id, shard, {}, server->node().membership().generation);
  }

  // Calls the method with a timeout that a busy machine does not reach.
  static Status Call(const Carrier& carrier, rpc::Spec method, std::string_view request) {
    method.timeout = testing::kPatience;
    runtime::Future<Result<std::string>> reply;
    carrier.send(method, std::string(request), reply.Completion());
    return reply.Wait(runtime::System().After(testing::kPatience)).status();
  }

  const std::unique_ptr<testing::Member> server = testing::Member::StartShard({});
  const Address address = {"127.0.0.1", server->raft_port()};
  shards::BusNode caller{/*id=*/2};
  membership::RemoteNodes tool{&caller.raft.transport->calls()};

  const Carrier bus = {"bus", server->shard().bus->methods(),
                       std::bind_front(&shards::Bus::Send, &caller.bus, shards::Target{address})};
  const Carrier identity = {"identity", server->identity().methods(),
                            std::bind_front(&membership::RemoteNodes::Send, &tool, address)};
  // The transport opens the streams of this carrier only to members, so the test bypasses it.
  const Carrier members = {"members", server->cluster().calls().methods(),
                           [this](const rpc::Spec& method, std::string request, auto done) {
                             server->cluster().calls().Dispatch(
                                 method.name, /*from=*/2, std::move(request), std::move(done));
                           }};
  const std::vector<Carrier> carriers = {bus, identity, members};
};

TEST_F(AllMethodsTest, MalformedRequestGetsAnError) {
  const std::string malformed[] = {"", std::string(kTruncated), std::string(11, '\xff'),
                                   /*trailing bytes*/ std::string(2, '\0'),
                                   /*a length beyond the end*/ "\xff\xff\xff\xff\x0f?"};
  for (const Carrier& carrier : carriers) {
    EXPECT_FALSE(carrier.methods.empty()) << carrier.name;
    for (const rpc::Spec& method : carrier.methods) {
      // The requests of these methods are plain strings, which the carrier cannot check.
      const bool takes_any = method.name == "members.settings" || method.name == "leader.echo" ||
                             method.name == "keys.accesses" || method.name == "clients.queue-user";
      for (const std::string& request : malformed) {
        EXPECT_EQ(Call(carrier, method, request).code(),
                  takes_any ? StatusCode::kOk : StatusCode::kSerialization)
            << method.name << " with " << ::testing::PrintToString(request);
      }
    }
  }
}

TEST_F(AllMethodsTest, CarrierReachesNoMethodOfAnother) {
  for (const Carrier& owner : carriers) {
    for (const Carrier& other : carriers) {
      if (&other == &owner) continue;
      for (const rpc::Spec& method : owner.methods) {
        EXPECT_EQ(Call(other, method, kTruncated).code(), StatusCode::kConfig)
            << method.name << " through " << other.name;
      }
    }
  }
}

TEST_F(AllMethodsTest, ForeignCallerReachesOnlyMethodsForAnyCaller) {
  constexpr uint64_t kUninitialized = 0;
  for (const uint64_t cluster_id : {kUninitialized, testing::Member::kClusterId + 1}) {
    JoinCaller(cluster_id, shards::kFirstShard);
    for (const rpc::Spec& method : bus.methods) {
      EXPECT_EQ(Call(bus, method, kTruncated).code(),
                method.Is(rpc::kAnyCaller) ? StatusCode::kSerialization : StatusCode::kConfig)
          << method.name << " from cluster " << cluster_id;
    }
  }
}

TEST_F(AllMethodsTest, OtherShardReachesNoMethodForTheOwnShard) {
  JoinCaller(testing::Member::kClusterId, /*shard=*/2);
  for (const rpc::Spec& method : bus.methods) {
    EXPECT_EQ(Call(bus, method, kTruncated).code(),
              method.Is(rpc::kOwnShardOnly) ? StatusCode::kConfig : StatusCode::kSerialization)
        << method.name;
  }
}

// The other carriers check no flags, so a flag on one of their rows would protect nothing.
TEST_F(AllMethodsTest, OnlyMethodsOfTheBusRestrictTheirCallers) {
  for (const Carrier& carrier : {identity, members}) {
    for (const rpc::Spec& method : carrier.methods)
      EXPECT_EQ(method.flags & ~rpc::kBulk, 0u) << method.name;
  }
}

// Some timeouts last an hour, so the calling side of each carrier runs by a manual clock here.
TEST_F(AllMethodsTest, CallWithoutAReplyHasAnUnknownOutcomeAtItsTimeout) {
  struct Silent final : raft::Callee {
    void OnCall(std::string_view, std::string, Reply) override {}
  } silent;
  testing::Simulation simulation;
  testing::MemoryNetwork network(&simulation);
  simulation.settle = [&network] { return network.DeliverOne(); };
  testing::MemoryNetwork::Endpoint callee(&network, address);
  callee.SetCallee(raft::CallService::kShards, &silent);
  callee.SetCallee(raft::CallService::kIdentity, &silent);

  testing::MemoryNetwork::Endpoint calls(&network, caller.address());
  caller.self.Join(testing::Member::kClusterId, 2, {{.id = 1, .nodes = {{.address = address}}}});
  shards::Bus simulated_bus(&calls, &caller.self, nullptr);
  shards::Router router(&caller.self, &simulated_bus, simulation.clock());
  membership::RemoteNodes nodes(&calls);

  runtime::Runtime runtime(simulation.clock());
  simulation.Add(&runtime);
  peers::PeerCalls peer(2, /*acts_as_one=*/true, &runtime);
  const peers::Wire::Nodes peers = {{2, &peer}};
  peers::Wire wire(2, &peers);
  wire.slow = true;

  const Carrier simulated[] = {
      {"bus", bus.methods,
       std::bind_front(&shards::Bus::Send, &simulated_bus, shards::Target{address})},
      {"router", bus.methods, std::bind_front(&shards::Router::Send, &router, shards::kFirstShard)},
      {"identity", identity.methods,
       std::bind_front(&membership::RemoteNodes::Send, &nodes, address)},
      {"members", members.methods,
       std::bind_front(&peers::PeerCalls::Send, &peer, raft::NodeId{1})}};
  for (const Carrier& carrier : simulated) {
    for (const rpc::Spec& method : carrier.methods) {
      const bool is_notice = carrier.name == "members" && method.timeout == 0s;
      if (is_notice) continue;
      SCOPED_TRACE(std::string(method.name) + " through " + carrier.name);
      runtime::Future<Result<std::string>> reply;
      carrier.send(method, "", reply.Completion());
      simulation.clock()->AdvanceMs((method.timeout - 2 * runtime::Runtime::kStep) / 1ms);
      simulation.Step();
      EXPECT_FALSE(reply.ready());
      simulation.Step();
      ASSERT_TRUE(reply.ready());
      EXPECT_EQ(reply.Wait(runtime.Never()).status().code(), StatusCode::kUnknownOutcome);
    }
  }
}

}  // namespace
}  // namespace kiwi
