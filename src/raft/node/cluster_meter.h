// Metrics of a node's elections, votes, messages and entry latencies.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>

#include "base/metrics/histogram.h"
#include "raft/core/core.h"
#include "raft/core/message.h"

namespace kiwi::raft {

inline constexpr size_t kMessageTypes = static_cast<size_t>(kLastMessageType) + 1;

struct ClusterStats {
  uint64_t elections_begun = 0;
  uint64_t elections_won = 0;
  uint64_t leader_changes = 0;
  uint64_t votes_granted = 0;  // votes and pre-votes for other nodes
  uint64_t votes_refused = 0;
  uint64_t votes_received = 0;  // votes and pre-votes for this node
  uint64_t refusals_received = 0;
  std::array<uint64_t, kMessageTypes> sent{};  // indexed by MessageType
  std::array<uint64_t, kMessageTypes> received{};
  metrics::HistogramSum leaderless;  // duration of periods without a leader
  metrics::HistogramSum sync;        // duration of synced log writes
  metrics::HistogramSum commit;      // time from creation to commit, for sampled entries
  metrics::HistogramSum apply;       // time to apply a non-empty entry
  // Per follower: time from the creation of an entry to its acknowledgement.
  std::map<NodeId, metrics::HistogramSum> replication;
  int64_t lease_held_ns = 0;  // See HoldMonitor.
  uint64_t lease_backoffs = 0;
};

// Collects the ClusterStats of one node. Guarded by RaftDriver's lock.
class ClusterMeter {
 public:
  // Starts a leaderless period. Call before any other method.
  void Begin(int64_t now_ns) { leaderless_since_ns_ = now_ns; }
  void OnSoftState(const SoftState& state, const Core& core, int64_t now_ns);
  // Forgets the nodes that are no longer members.
  void OnMembership(const Membership& membership);
  // Records when this leader created its newest entry, in order to measure how long each follower
  // takes to acknowledge it.
  void OnAppended(const Core& core, int64_t now_ns);
  void OnSent(const Message& message);
  // `term` is this node's term before the core sees the message.
  void OnReceived(const Message& message, Term term, int64_t now_ns);
  void OnCommitted(uint64_t ns) { commit_.Record(ns); }
  // Returns the statistics, except for `sync` and `apply`, which other classes record.
  ClusterStats stats() const;

 private:
  struct TimedEntry {
    LogIndex index = 0;
    int64_t created_ns = 0;
  };
  struct PeerTimes {
    int64_t led_ns = 0;       // when the peer last sent a message as leader
    int64_t answered_ns = 0;  // when the peer last responded to this leader
    std::deque<TimedEntry> unacknowledged;
    metrics::HistogramCell<metrics::CoarseBuckets> replication;
  };

  // Returns when the previous leader was last seen working.
  int64_t LastLedNs(const Core& core, int64_t now_ns);
  void OnAcknowledged(NodeId from, LogIndex index, int64_t now_ns);
  // Returns the message's index in ClusterStats::sent and received, or 0 for a type that this build
  // does not know.
  static size_t IndexOf(const Message& message) {
    const auto type = static_cast<size_t>(message.type);
    return type < kMessageTypes ? type : 0;
  }

  ClusterStats stats_;
  SoftState last_;
  int64_t leader_since_ns_ = 0;
  int64_t leaderless_since_ns_ = 0;
  std::map<NodeId, PeerTimes> peers_;
  metrics::HistogramCell<metrics::CoarseBuckets> leaderless_;
  metrics::HistogramCell<metrics::CoarseBuckets> commit_;
};

}  // namespace kiwi::raft
