// Scores the health of nodes from 0 to 100. A node below kIllBelow is called ill, and one above
// kWellAbove is called well. The score is the lowest of these parts:
//
// - A node with a fault scores 0, and so does a silent node.
// - Sync time and lag are compared with the median of the node's peers, so that a busy cluster does
//   not look ill. Twice the median still scores 100, and four times scores 50.
// - The machine's load is compared in the same way, but never scores less than 60.
// - Free memory and disk space score 100 down to a reserve, and 0 when nothing is left.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "cluster/shards/core/report.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/plan/snapshot.h"

namespace kiwi::shards {

inline constexpr int kIllBelow = 50;
inline constexpr int kWellAbove = 80;
inline constexpr int64_t kSilentMs = 5000;  // Older reports are ignored.

struct Health {
  int score = 100;
  std::string reason = "healthy";

  bool ill() const { return score < kIllBelow; }
  bool well() const { return score > kWellAbove; }
};

struct NodeSurvey {
  const NodeInfo* info = nullptr;
  const Report* report = nullptr;  // may be stale; null if the node has never reported
  int64_t report_age_ms = 0;
  const FollowerVitals* seen = nullptr;  // The leader's view of this node; may be null.
  Health health;

  bool reports() const { return report != nullptr && report_age_ms < kSilentMs; }
  bool heard() const { return reports() || (seen != nullptr && seen->heard); }
};

struct ShardSurvey {
  const ShardInfo* info = nullptr;
  std::vector<NodeSurvey> nodes;

  const NodeSurvey* Find(uint64_t node) const;
  // Returns the node that claims to lead in the highest term, or null.
  const NodeSurvey* Leader() const;
};

// Matches the reports with the nodes of the directory, and scores each node. The result has the
// directory's order, and points into `snapshot`.
std::vector<ShardSurvey> Survey(const Snapshot& snapshot);

// Scores a node only by its fault, free memory and free disk space: the parts of the score that
// need no comparison with peers.
Health ScoreAlone(const Vitals& vitals);

// Returns why a spare should not be used now, or an empty string.
std::string ProblemOf(const SpareState& spare);

// Returns how many more bytes of data fit on a node's machine without touching the reserves.
uint64_t FreeBytesOnMachine(const Vitals& vitals);
// Returns how many more bytes of data fit on every reporting node of the shard, taking maxmemory
// into account too. If IsCache is true, the shard's current data counts as free space, because it
// can be evicted.
uint64_t FreeBytesInShard(const ShardSurvey& shard);
// Returns true if the shard evicts keys, and reaches maxmemory before one of its machines is full.
bool IsCache(const ShardSurvey& shard);

// Formats a size in human-readable form, such as "1.5 GB".
std::string DescribeBytes(uint64_t bytes);

}  // namespace kiwi::shards
