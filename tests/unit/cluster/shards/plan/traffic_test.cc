// Runs the real exchange of reports among 100 simulated shards of three nodes, and prints its
// traffic. The figures count the encoded requests and replies, without the headers of the bus and
// of TCP.
#include <gmock/gmock.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/report.h"
#include "cluster/shards/core/state.h"
#include "unit/cluster/shards/plan/world.h"

namespace kiwi::shards {
namespace {

class Network {
 public:
  // Takes the directory and the reports of a world in which node 1 leads each shard.
  explicit Network(const Snapshot& snapshot) {
    for (const ShardInfo& shard : snapshot.directory.shards) {
      states_.push_back({.id = shard.id, .directory = snapshot.directory});
    }
    for (const ReceivedReport& received : snapshot.reports) {
      nodes_.push_back({.report = received.report});
      nodes_.back().exchange.SetOwn(received.report, snapshot.directory, now_ms_);
    }
  }

  void Run(int seconds) {
    for (int i = 0; i < seconds; ++i) {
      now_ms_ += kReportPeriodMs;
      for (Node& node : nodes_) {
        if (node.report.leads()) Refresh(node);
        Send(node);
      }
    }
  }
  // Changes the slots of both sides, as the end of a migration does.
  void Migrate(const SlotSet& slots, ShardId source, ShardId target) {
    for (const ShardId id : {source, target})
      states_[id - 1].directory.slots.Assign(slots, target, 1000);
  }
  // Returns the bytes that the first leader and the busiest other node have sent and received since
  // the last call.
  std::pair<uint64_t, uint64_t> TakeBytes() {
    std::pair<uint64_t, uint64_t> bytes(std::exchange(nodes_[0].bytes, 0), 0);
    for (Node& node : nodes_) bytes.second = std::max(bytes.second, std::exchange(node.bytes, 0));
    return bytes;
  }
  const std::vector<ShardState>& states() const { return states_; }
  std::vector<ReceivedReport> Reports() const { return nodes_[0].exchange.Reports(now_ms_); }

 private:
  struct Node {
    Report report;
    ReportExchange exchange;
    uint64_t bytes = 0;
  };

  void Refresh(Node& leader) {
    ShardState& state = states_[leader.report.shard - 1];
    for (const DirectoryChange& change : leader.exchange.TakeChanges()) {
      ASSERT_TRUE(ApplyDirectoryChange(state, change).ok());
    }
    leader.exchange.SetOwn(leader.report, state.directory, now_ms_);
  }

  void Send(Node& from) {
    for (const ReportExchange::Outgoing& outgoing : from.exchange.TakeDue(now_ms_)) {
      Node& to = nodes_[(outgoing.to - 1) * nodes_.size() / states_.size()];
      const std::string request = Encode(outgoing.report);
      const std::string reply =
          Encode(to.exchange.OnReport(Decode<Report>(request).value(), now_ms_).value());
      from.exchange.OnReply(outgoing.to, Decode<ReportReply>(reply).value(), now_ms_);
      from.bytes += request.size() + reply.size();
      to.bytes += request.size() + reply.size();
    }
  }

  int64_t now_ms_ = 0;
  std::vector<ShardState> states_;
  std::vector<Node> nodes_;
};

TEST(Simulation, ReportsOfOneHundredShardsStaySmall) {
  World world(100, 3);
  world.Fill([](int) { return 12 * kMB; });
  world.Run(1);
  Network network(world.snapshot());
  network.Run(2);
  network.TakeBytes();

  // Each node asks for the sizes of all shards once in these ten seconds.
  network.Run(10);
  const auto [first, other] = network.TakeBytes();
  fmt::print("each second: {} at the first shard's leader, at most {} at another node\n",
             DescribeBytes(first / 10), DescribeBytes(other / 10));
  EXPECT_EQ(network.Reports().size(), 300U);
  EXPECT_LT(other / 10, 1024U);

  network.Migrate(SlotSet({16300, 16383}), 100, 99);
  network.Run(3);
  const auto [first_busy, other_busy] = network.TakeBytes();
  fmt::print(
      "three seconds with a migration: {} at the first shard's leader, at most {} at another "
      "node\n",
      DescribeBytes(first_busy), DescribeBytes(other_busy));
  for (const ShardState& state : network.states())
    EXPECT_EQ(state.directory.slots.At(16383).owner, 99U);
}

}  // namespace
}  // namespace kiwi::shards
