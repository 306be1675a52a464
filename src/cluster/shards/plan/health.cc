#include "cluster/shards/plan/health.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <limits>
#include <span>
#include <string_view>
#include <utility>

namespace kiwi::shards {
namespace {

constexpr uint64_t kUnlimited = std::numeric_limits<uint64_t>::max();
// A tenth of the memory and of the disk is kept in reserve, up to these sizes.
constexpr uint64_t kMemoryReserveMax = uint64_t{2} << 30;
constexpr uint64_t kDiskReserveMax = uint64_t{4} << 30;
// A node's disk holds its data up to three times: in the log, in the last checkpoint, and in the
// next one.
constexpr uint64_t kCopiesOnDisk = 3;

// Lower bounds for the peer medians, so that a node never counts as slow if it is fast in absolute
// terms.
constexpr uint64_t kUsualSyncUs = 10'000;
constexpr uint64_t kUsualLagMs = 1000;
constexpr uint64_t kUsualLoadPercent = 100;
constexpr int kLoadScoreMin = 60;

// The median measurements of a set of nodes.
struct Usual {
  uint64_t sync_us = 0;
  uint64_t lag_ms = 0;
  uint64_t load_percent = 0;
};

// Returns the lower middle value if the count is even, so that a slow node with one peer stands
// out.
uint64_t LowerMedian(std::vector<uint64_t> values) {
  if (values.empty()) return 0;
  const auto middle = values.begin() + static_cast<ptrdiff_t>((values.size() - 1) / 2);
  std::nth_element(values.begin(), middle, values.end());
  return *middle;
}

Usual UsualOf(std::span<const ShardSurvey> shards) {
  std::vector<uint64_t> syncs;
  std::vector<uint64_t> lags;
  std::vector<uint64_t> loads;
  for (const ShardSurvey& shard : shards) {
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.reports()) continue;
      if (node.report->vitals.sync_us != 0) syncs.push_back(node.report->vitals.sync_us);
      if (node.seen != nullptr) lags.push_back(node.seen->lag_ms);
      loads.push_back(node.report->vitals.load_percent);
    }
  }
  return {LowerMedian(std::move(syncs)), LowerMedian(std::move(lags)),
          LowerMedian(std::move(loads))};
}

int Percent(double part, double whole) {
  return part >= whole ? 100 : static_cast<int>(100 * part / whole);
}

int ScoreAgainst(uint64_t own, uint64_t peers, uint64_t peers_min) {
  return Percent(2 * static_cast<double>(std::max(peers, peers_min)), static_cast<double>(own));
}

uint64_t ReserveOf(const Space& space, uint64_t reserve_max) {
  return std::min(space.total_bytes / 10, reserve_max);
}

uint64_t FreeBytesIn(const Space& space, uint64_t reserve_max) {
  if (space.total_bytes == 0) return kUnlimited;
  return space.free_bytes - std::min(space.free_bytes, ReserveOf(space, reserve_max));
}

void ScoreSpace(const Space& space, uint64_t reserve_max, std::string_view what, Health* health) {
  const int score = Percent(static_cast<double>(space.free_bytes),
                            static_cast<double>(ReserveOf(space, reserve_max)));
  if (score >= health->score) return;
  *health = {score, fmt::format("only {} of {} of {} are free", DescribeBytes(space.free_bytes),
                                DescribeBytes(space.total_bytes), what)};
}

Health ScoreSilent(const NodeSurvey& node) {
  if (node.heard()) return {kIllBelow, "it does not report, but its leader hears it"};
  if (node.report == nullptr) return {0, "it has not reported yet"};
  return {0, fmt::format("it has not reported for {} s", node.report_age_ms / 1000)};
}

Health Score(const NodeSurvey& node, const Usual& peers) {
  if (!node.reports()) return ScoreSilent(node);
  const Vitals& vitals = node.report->vitals;
  Health health = ScoreAlone(vitals);
  if (const int score = ScoreAgainst(vitals.sync_us, peers.sync_us, kUsualSyncUs);
      score < health.score) {
    health = {score, fmt::format("its disk takes {} ms for a sync, and those of its peers {} ms",
                                 vitals.sync_us / 1000, peers.sync_us / 1000)};
  }
  const uint64_t lag_ms = node.seen != nullptr ? node.seen->lag_ms : 0;
  if (const int score = ScoreAgainst(lag_ms, peers.lag_ms, kUsualLagMs); score < health.score) {
    health = {score, fmt::format("it lags {} s behind its leader", lag_ms / 1000)};
  }
  if (const int score = std::max(
          kLoadScoreMin, ScoreAgainst(vitals.load_percent, peers.load_percent, kUsualLoadPercent));
      score < health.score) {
    health = {score, fmt::format("its machine has a load of {} %, and those of its peers {} %",
                                 vitals.load_percent, peers.load_percent)};
  }
  return health;
}

void AttachReports(const std::vector<ReceivedReport>& reports, std::vector<ShardSurvey>* shards) {
  for (const auto& [report, age_ms] : reports) {
    const auto shard = std::ranges::lower_bound(*shards, report.shard, {},
                                                [](const ShardSurvey& s) { return s.info->id; });
    if (shard == shards->end() || shard->info->id != report.shard) continue;
    for (NodeSurvey& node : shard->nodes) {
      if (node.info->id != report.node) continue;
      node.report = &report;
      node.report_age_ms = age_ms;
    }
  }
}

void AttachFollowers(ShardSurvey* shard) {
  const NodeSurvey* const leader = shard->Leader();
  if (leader == nullptr) return;
  for (const FollowerVitals& follower : leader->report->vitals.followers) {
    for (NodeSurvey& node : shard->nodes) {
      if (node.info->id == follower.node) node.seen = &follower;
    }
  }
}

}  // namespace

const NodeSurvey* ShardSurvey::Find(uint64_t id) const {
  for (const NodeSurvey& node : nodes) {
    if (node.info->id == id) return &node;
  }
  return nullptr;
}

const NodeSurvey* ShardSurvey::Leader() const {
  const NodeSurvey* leader = nullptr;
  for (const NodeSurvey& node : nodes) {
    if (!node.reports() || !node.report->leads()) continue;
    if (leader == nullptr || node.report->term > leader->report->term) leader = &node;
  }
  return leader;
}

std::vector<ShardSurvey> Survey(const Snapshot& snapshot) {
  std::vector<ShardSurvey> shards;
  shards.reserve(snapshot.directory.shards.size());
  for (const ShardInfo& info : snapshot.directory.shards) {
    ShardSurvey& shard = shards.emplace_back(ShardSurvey{.info = &info});
    shard.nodes.reserve(info.nodes.size());
    for (const NodeInfo& node : info.nodes) shard.nodes.push_back({.info = &node});
  }
  AttachReports(snapshot.reports, &shards);
  for (ShardSurvey& shard : shards) AttachFollowers(&shard);

  // Compare each node with the members of its shard, because they write the same data. If a shard
  // has only one node, compare that node with all nodes in the cluster.
  const Usual everywhere = UsualOf(shards);
  for (ShardSurvey& shard : shards) {
    const Usual peers = shard.nodes.size() > 1 ? UsualOf({&shard, 1}) : everywhere;
    for (NodeSurvey& node : shard.nodes) node.health = Score(node, peers);
  }
  return shards;
}

Health ScoreAlone(const Vitals& vitals) {
  if (!vitals.fault.empty()) return {0, vitals.fault};
  Health health;
  ScoreSpace(vitals.memory, kMemoryReserveMax, "memory", &health);
  ScoreSpace(vitals.disk, kDiskReserveMax, "disk space", &health);
  return health;
}

std::string ProblemOf(const SpareState& spare) {
  const Health health = ScoreAlone(spare.vitals);
  return !spare.refusal.empty() || health.well() ? spare.refusal : health.reason;
}

uint64_t FreeBytesOnMachine(const Vitals& vitals) {
  return std::min(FreeBytesIn(vitals.memory, kMemoryReserveMax),
                  FreeBytesIn(vitals.disk, kDiskReserveMax) / kCopiesOnDisk);
}

uint64_t FreeBytesInShard(const ShardSurvey& shard) {
  if (IsCache(shard)) {
    const Vitals& vitals = shard.Leader()->report->vitals;
    Space limit = vitals.maxmemory;
    limit.free_bytes = std::min(limit.total_bytes, limit.free_bytes + vitals.data_bytes);
    return FreeBytesIn(limit, kUnlimited);
  }
  uint64_t room = kUnlimited;
  for (const NodeSurvey& node : shard.nodes) {
    if (!node.reports()) continue;
    const Vitals& vitals = node.report->vitals;
    room = std::min({room, FreeBytesOnMachine(vitals), FreeBytesIn(vitals.maxmemory, kUnlimited)});
  }
  return room;
}

bool IsCache(const ShardSurvey& shard) {
  const NodeSurvey* const leader = shard.Leader();
  if (leader == nullptr || !leader->report->vitals.evicts) return false;
  return std::ranges::all_of(shard.nodes, [](const NodeSurvey& node) {
    if (!node.reports()) return true;
    const Vitals& vitals = node.report->vitals;
    return FreeBytesIn(vitals.maxmemory, kUnlimited) <= FreeBytesOnMachine(vitals);
  });
}

std::string DescribeBytes(uint64_t bytes) {
  if (bytes < 1024) return fmt::format("{} bytes", bytes);
  constexpr std::string_view kUnits[] = {"KB", "MB", "GB", "TB"};
  double size = static_cast<double>(bytes) / 1024;
  size_t unit = 0;
  for (; size >= 1024 && unit + 1 < std::size(kUnits); ++unit) size /= 1024;
  return fmt::format("{:.1f} {}", size, kUnits[unit]);
}

}  // namespace kiwi::shards
