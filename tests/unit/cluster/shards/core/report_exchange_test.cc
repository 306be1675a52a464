#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <deque>
#include <iostream>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "cluster/shards/core/report.h"
#include "unit/cluster/shards/core/directory_test_util.h"

namespace kiwi::shards {
namespace {

struct ReportingShard {
  explicit ReportingShard(ShardState first_state) : state(std::move(first_state)) {}

  ShardState state;
  bool serves = true;
  uint64_t term = 5;
  uint64_t leader = 1;  // 0: all nodes are down
  std::array<ReportExchange, 3> nodes;
};

// Runs shards of three nodes. Messages arrive at once, and each shard's nodes share one state.
class ReportWorld {
 public:
  static constexpr int64_t kStepMs = 500;

  explicit ReportWorld(ShardId count) {
    for (const ShardState& state : ListedShards(count)) clusters_.emplace_back(state);
    Run(3000);
  }

  ReportingShard& at(ShardId id) { return clusters_[id - 1]; }
  // Starts a second cluster from a shard's state. It has not checked in, and no node calls it.
  ReportingShard& Clone(ShardId id) {
    ReportingShard& clone = clusters_.emplace_back(at(id).state);
    clone.serves = false;
    return clone;
  }

  // Returns the bytes that all nodes have sent.
  uint64_t Run(int64_t duration_ms) {
    bytes_ = 0;
    for (int64_t left_ms = duration_ms; left_ms > 0; left_ms -= kStepMs) {
      now_ms_ += kStepMs;
      for (ReportingShard& cluster : clusters_) {
        for (uint64_t node = 1; node <= 3 && cluster.leader != 0; ++node) Step(cluster, node);
      }
    }
    return bytes_;
  }

  // Returns how a follower of shard `viewer` sees shard `id`.
  ShardSummary Seen(ShardId viewer, ShardId id) {
    return at(viewer).nodes[2].table().Of(id, now_ms_);
  }
  std::vector<ReceivedReport> Reports() { return at(1).nodes[at(1).leader - 1].Reports(now_ms_); }
  bool DirectoriesAgree() {
    return std::ranges::all_of(clusters_, [this](const ReportingShard& cluster) {
      return cluster.state.directory == at(1).state.directory;
    });
  }

 private:
  template <typename T>
  T Carry(const T& message) {
    const std::string bytes = Encode(message);
    bytes_ += bytes.size();
    return Decode<T>(bytes).value();
  }

  void Step(ReportingShard& cluster, uint64_t node) {
    ReportExchange& exchange = cluster.nodes[node - 1];
    Report own;
    own.shard = cluster.state.id;
    own.serves = cluster.serves;
    own.node = node;
    own.term = cluster.term;
    own.leader = cluster.leader;
    own.keys = static_cast<uint64_t>(now_ms_) * 1000;
    own.bytes = own.keys * 1000;
    exchange.SetOwn(own, cluster.state.directory, now_ms_);
    for (const ReportExchange::Outgoing& outgoing : exchange.TakeDue(now_ms_)) {
      ReportingShard& to = at(outgoing.to);
      std::optional<ReportReply> reply;
      if (to.leader != 0) reply = to.nodes[to.leader - 1].OnReport(Carry(outgoing.report), now_ms_);
      exchange.OnReply(outgoing.to, Carry(reply), now_ms_);
    }
    for (const DirectoryChange& change : exchange.TakeChanges())
      EXPECT_EQ(ApplyDirectoryChange(cluster.state, change).message(), "");
  }

  std::deque<ReportingShard> clusters_;
  int64_t now_ms_ = 1'000'000;
  uint64_t bytes_ = 0;
};

TEST(ReportExchange, FirstShardHasAllReports) {
  ReportWorld world(3);
  EXPECT_EQ(world.Reports().size(), 9U);
  ShardInfo smaller = ThreeMembers(3);
  smaller.nodes.pop_back();
  ASSERT_TRUE(ApplyDirectoryChange(world.at(1).state, UpdateShard{smaller}).ok());
  world.Run(2000);
  EXPECT_EQ(world.Reports().size(), 8U);
  EXPECT_TRUE(*world.at(2).state.directory.Find(3) == smaller);
}

TEST(ReportExchange, SilentShardFailsAndComesBack) {
  ReportWorld world(3);
  world.at(3).leader = 0;
  world.Run(kLeaderSilenceMs + 1500);
  EXPECT_FALSE(world.Seen(2, 3).ok);
  EXPECT_TRUE(world.Seen(2, 1).ok);
  world.at(3).leader = 2;
  world.at(3).term = 2;  // It was restored from a backup.
  world.Run(2000);
  EXPECT_TRUE(world.Seen(2, 3).ok);
  EXPECT_EQ(world.Seen(2, 3).leader, 2U);
}

TEST(ReportExchange, NewsSpreadsWithoutTheFirstShards) {
  ReportWorld world(5);
  HandOver(world.at(1).state, world.at(5).state, {0, 99});
  world.Run(2000);
  world.at(1).leader = world.at(2).leader = 0;
  HandOver(world.at(5).state, world.at(3).state, {0, 9});
  world.at(5).leader = 2;
  ++world.at(5).term;
  for (int second = 0; second < 10; ++second) {
    world.Run(1000);
    EXPECT_TRUE(world.Seen(4, 3).ok && world.Seen(4, 5).ok && world.Seen(3, 4).ok) << second;
  }
  EXPECT_FALSE(world.Seen(4, 1).ok || world.Seen(4, 2).ok);
  EXPECT_EQ(world.Seen(4, 5).leader, 2U);
  EXPECT_EQ(world.at(4).state.directory.slots.At(0).owner, 3U);
  world.at(1).leader = world.at(2).leader = 1;
  world.Run(2000);
  EXPECT_TRUE(world.DirectoriesAgree());
}

TEST(ReportExchange, AnnouncementNamesTheLeaderAtOnce) {
  ReportWorld world(3);
  const std::optional<Report> first = world.at(2).nodes[0].TakeAnnouncement();
  ASSERT_TRUE(first);
  EXPECT_FALSE(world.at(2).nodes[0].TakeAnnouncement() || world.at(2).nodes[1].TakeAnnouncement());
  Report later = *first;
  later.node = later.leader = 3;
  ++later.term;
  for (const Report& report : {later, *first})
    world.at(3).nodes[2].OnAnnouncement(report, 1'003'000);
  EXPECT_EQ(world.Seen(3, 2).leader, 3U);
}

TEST(ReportExchange, IgnoresShardThatHasNotCheckedIn) {
  ReportWorld world(3);
  world.Clone(2).leader = 3;
  world.Run(kLeaderSilenceMs);
  EXPECT_EQ(world.Seen(3, 2).leader, 1U);
  world.at(2).leader = 0;
  world.Run(2 * kLeaderSilenceMs);
  EXPECT_FALSE(world.Seen(3, 2).ok);
}

TEST(ReportExchange, TrafficOfOneHundredShardsStaysSmall) {
  ReportWorld world(100);
  const uint64_t steady = world.Run(10'000) / 10;
  HandOver(world.at(1).state, world.at(50).state, {0, 99});
  const uint64_t moved = world.Run(1000) - steady;
  EXPECT_TRUE(world.DirectoriesAgree());
  EXPECT_TRUE(world.Seen(70, 30).ok);
  std::cout << "300 nodes send " << steady << " bytes per second, and " << moved
            << " more after a migration\n";
  EXPECT_LT(steady, 150'000U);
  EXPECT_LT(moved, 100 * Encode(world.at(1).state.directory).size() * 3 / 2);
}

}  // namespace
}  // namespace kiwi::shards
