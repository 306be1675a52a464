// Detects data divergence. Members exchange running checksums of their writes, and each node
// compares its own checksum with the majority's.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <tuple>
#include <vector>

#include "base/mutex.h"
#include "clients/peers/peer_calls.h"
#include "keyspace/write_checksum.h"
#include "raft/core/types.h"

namespace kiwi::membership {

// Sent by each member to all others a few times a second.
struct ChecksumReport {
  bool diverged = false;  // The sender knows that its own data has diverged.
  std::vector<keyspace::ChecksumSample> samples;  // at least one; oldest first

  bool Valid() const {
    return !samples.empty() && samples.size() <= keyspace::WriteChecksum::kSamplesMax;
  }
  static auto Fields(auto& r) { return std::tie(r.diverged, r.samples); }
};

// Compares this node's checksums with the other members' reports. Does no I/O, reads no clock, and
// is not thread-safe.
class ChecksumJudge {
 public:
  // A report is ignored once it is older than this.
  static constexpr int64_t kReportLifeMs = 5000;
  // If checksums differ for this long and no value has a majority, the outcome is kDisputed.
  static constexpr int64_t kDisputeAfterMs = 2000;

  enum class Outcome : uint8_t {
    kAgreed,    // This node matches a majority of the voters, or no difference has persisted.
    kDiverged,  // A majority of the voters agrees on a checksum that differs from this node's.
    kDisputed,  // Voters differ, and no majority agrees.
  };
  struct Verdict {
    Outcome outcome = Outcome::kAgreed;
    raft::LogIndex index = 0;  // The log index of the first differing sample. Unused for kAgreed.
  };

  explicit ChecksumJudge(raft::NodeId self) : self_(self) {}

  // Replaces the member's last report. All times are monotonic.
  void OnReport(raft::NodeId from, ChecksumReport report, int64_t now_ms);
  // Compares this node's samples, oldest first, with the reports. Call several times a second.
  Verdict Judge(const std::vector<keyspace::ChecksumSample>& own,
                const std::vector<raft::NodeId>& voters, int64_t now_ms);
  // Returns true if the checksums must be restarted: some member's checksum starts at a different
  // log index than `latest`, so the two cannot be compared.
  bool NeedsRestart(const keyspace::ChecksumSample& latest, int64_t now_ms) const;
  // Returns true if the member's report takes part in comparisons: it is recent, and the member has
  // not diverged.
  bool IsWitness(raft::NodeId member, int64_t now_ms) const;

 private:
  struct Received {
    ChecksumReport report;
    int64_t at_ms = 0;
  };

  // Counts how many voters report each checksum value at the log index of the sample `own`.
  std::map<uint64_t, size_t> CountVotes(const keyspace::ChecksumSample& own,
                                        const std::vector<raft::NodeId>& voters,
                                        int64_t now_ms) const;

  const raft::NodeId self_;
  std::map<raft::NodeId, Received> reports_;
  std::optional<int64_t> differing_since_ms_;
};

// Sends this node's checksums to the other members, and stores their reports until TakeReports
// collects them. Thread-safe. No method blocks.
class ChecksumExchange {
 public:
  // `calls` must outlive every call.
  explicit ChecksumExchange(peers::PeerCalls* calls);

  // Sends the report to all members. Those that cannot be reached miss it.
  void Broadcast(const ChecksumReport& report);
  // Returns the last report of each member that has sent one since the last call.
  std::map<raft::NodeId, ChecksumReport> TakeReports() KIWI_EXCLUDES(mu_);

 private:
  peers::PeerCalls& calls_;
  Mutex mu_;
  std::map<raft::NodeId, ChecksumReport> reports_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
