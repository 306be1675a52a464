// Transfers leadership to another voter, either on request or when this node's disk has failed,
// hangs or is much slower than its peers' disks. Starts a new term after a transfer has failed.
//
// Each transfer begins with an empty entry, because only a fresh entry proves that a peer's disk
// works. An election for which no quorum can store its votes would end the reads as well.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <optional>
#include <string_view>

#include "base/clock.h"
#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "raft/node/progress_watch.h"
#include "raft/node/raft_driver.h"

namespace kiwi::raft {

// Detects that a leader's disk hangs, or is far slower than its peers' disks.
//
// Peers can commit an entry without the leader's own copy. The detector watches one entry at a
// time, and compares how long it takes to commit with how long the leader takes to persist it. If
// all disks are slow, the two times are close, and the detector reports nothing.
//
// A pure state machine; not thread-safe. Times are monotonic nanoseconds.
class SlowDiskDetector {
 public:
  struct Sample {
    int64_t now_ns = 0;
    LogIndex last_index = 0;
    LogIndex commit_index = 0;
    LogIndex persisted_index = 0;  // durable on the leader's own disk
  };
  enum class Verdict : uint8_t { kHealthy, kSlow, kHung };

  // The leader's disk counts as lagging once persisting an entry has taken at least kLagNsMin, and
  // also at least kLagFactor times as long as the peers took to commit it.
  static constexpr int64_t kLagNsMin = 50'000'000;
  static constexpr int64_t kLagFactor = 4;
  // Once the disk has lagged this much longer than a tenth of the time, the verdict is kSlow. It is
  // kHung instead if the watched entry alone has been waiting this long.
  static constexpr int64_t kToleranceNs = 1'000'000'000;

  // Call on each tick while the node leads.
  Verdict Observe(const Sample& sample);

 private:
  struct Watched {
    LogIndex index = 0;
    int64_t since_ns = 0;
    std::optional<int64_t> peers_took_ns;
    int64_t uncounted_ns = 0;  // the part of the wait that is not in lag_ns_
  };

  std::optional<Watched> watched_;
  std::optional<int64_t> last_sample_ns_;
  int64_t lag_ns_ = 0;
};

class Handover {
 public:
  // The collaborators must outlive every call.
  Handover(const NodeOptions& options, RaftDriver* driver, const ProgressWatch* progress,
           Clock* clock)
      : options_(options), driver_(driver), progress_(progress), clock_(clock) {}

  // Starts a leadership transfer to `target`. If `target` is kNoNode, picks a voter that is up
  // to date. Thread-safe.
  Status Transfer(NodeId target);
  // If this node is the leader, transfers the leadership and waits up to `timeout_ms` for that.
  // Returns as soon as no other voter is reachable. Thread-safe.
  void StepDown(int64_t timeout_ms);
  // Hands over the leadership if this node's disk has failed, hangs or is slow. A nearly full disk
  // counts only as slow, because the peers' disks may be just as full. Tick thread only.
  void Tick(bool short_of_space);
  // Records that this node gives up the leadership for a fault of its own. gave_way() then returns
  // true for ten minutes. Both are thread-safe.
  void NoteGivingWay();
  bool gave_way() const { return clock_->MonotonicNs() < gave_way_until_ns_.load(); }

 private:
  // The state that Tick keeps during one term as leader.
  struct Watch {
    Term term = 0;
    SlowDiskDetector detector;
    LogIndex probe = 0;     // the empty entry whose commit starts the handover, or 0
    std::string_view disk;  // the disk's fault when `probe` was appended
    std::optional<int64_t> attempt_ns;
    std::optional<int64_t> lease_forfeited_ns;
    bool leaving_as_slow = false;
  };

  bool leads() const { return driver_->has_peers() && driver_->leader() == options_.core.id; }
  // Returns kNoNode if no other voter is reachable.
  NodeId ChooseSuccessor(const Core& core) const;
  void CheckDisk(Core& core, int64_t now_ns, bool short_of_space);
  void RegainLease(Core& core, int64_t now_ns);

  const NodeOptions& options_;
  RaftDriver* const driver_;
  const ProgressWatch* const progress_;
  Clock* const clock_;
  Watch watch_;
  // When each peer was last seen unreachable. Used only within RaftDriver::Update.
  std::map<NodeId, int64_t> unreachable_ns_;
  std::optional<int64_t> left_as_slow_ns_;
  std::atomic<int64_t> gave_way_until_ns_{INT64_MIN};
};

}  // namespace kiwi::raft
