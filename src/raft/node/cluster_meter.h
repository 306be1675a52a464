// Counts elections, votes and messages of a node, and how long entries take. Used by the metrics.
#pragma once

#include <array>
#include <cstdint>

#include "metrics/histogram.h"
#include "raft/core/core.h"
#include "raft/core/message.h"

namespace kiwi::raft {

inline constexpr size_t kMessageTypes = static_cast<size_t>(MessageType::kTransferLeader) + 1;

struct ClusterStats {
  uint64_t elections_begun = 0;
  uint64_t elections_won = 0;
  uint64_t leader_changes = 0;
  uint64_t votes_granted = 0;  // to other nodes, including pre-votes
  uint64_t votes_refused = 0;
  std::array<uint64_t, kMessageTypes> sent{};  // by MessageType
  std::array<uint64_t, kMessageTypes> received{};
  metrics::HistogramSum leaderless;  // each period without a known leader
  metrics::HistogramSum sync;        // synced writes of the log
  metrics::HistogramSum commit;      // from creation to commit, for timed entries
  metrics::HistogramSum apply;       // entries with data
};

// The node's core lock guards this class.
class ClusterMeter {
 public:
  // Starts a period without a leader. Call it before all other functions.
  void Begin(int64_t now_ns) { leaderless_since_ns_ = now_ns; }
  void OnSoftState(const SoftState& state, int64_t now_ns);
  void OnSent(const Message& message);
  void OnReceived(const Message& message) { ++stats_.received[IndexOf(message)]; }
  void OnCommitted(uint64_t ns) { commit_.Record(ns); }
  // Does not include sync and apply, which are recorded elsewhere.
  ClusterStats stats() const;

 private:
  // Returns 0 for types that this build does not know.
  static size_t IndexOf(const Message& message) {
    const auto type = static_cast<size_t>(message.type);
    return type < kMessageTypes ? type : 0;
  }

  ClusterStats stats_;
  SoftState last_;
  int64_t leaderless_since_ns_ = 0;
  metrics::HistogramCell<metrics::CoarseBuckets> leaderless_;
  metrics::HistogramCell<metrics::CoarseBuckets> commit_;
};

}  // namespace kiwi::raft
