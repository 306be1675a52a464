// Gets this node past a poison record that has stopped its applier (poison_tracker.h). The resolver
// exchanges reports with the other members, and acts on them: a leader logs a skip entry or
// transfers the leadership, and a follower asks for a snapshot. A node that was merely killed
// retries the record after a back-off.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/poison_tracker.h"
#include "raft/node/raft_driver.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Thread-safe. Lock order: the RaftDriver's lock first, then this class's lock.
class PoisonResolver {
 public:
  // The collaborators must outlive every call.
  PoisonResolver(const NodeOptions& options, RaftDriver* driver, const AppliedState* applied,
                 Clock* clock, const runtime::Runtime* runtime)
      : options_(options), driver_(driver), applied_(applied), clock_(clock), runtime_(*runtime) {}
  // Call before the node starts.
  void SetPeers(Peers* peers) { peers_ = peers; }

  // Copies the tracker's state. The applier calls this after each change, before it reports its
  // progress to the core.
  void Publish(const PoisonTracker& tracker, bool mark_stored) KIWI_EXCLUDES(mu_);
  // Tick thread only.
  void Tick() KIWI_EXCLUDES(mu_);
  // Handles the report of another member.
  void OnReport(NodeId from, const PoisonReport& report) KIWI_EXCLUDES(mu_);
  // Makes all nodes skip the record at `position`, on an operator's request, and waits until the
  // skip entry commits. Errors:
  //   - kNotLeader: this node is not the leader.
  //   - kBusy: try again.
  //   - kInvalidArgument: this node is not stuck at `position`, or a voter has got past it.
  //   - kUnknownOutcome: the skip entry may or may not commit.
  Status SkipPoison(RecordPosition position) KIWI_EXCLUDES(mu_);

  // Returns true while a poison record keeps this node from applying commands, so that it must
  // refuse clients.
  bool holds() const { return holds_.load(); }
  // Returns true if this leader is stopped by a poison record, and needs an operator or more
  // reports to skip it.
  bool waits() const { return holds() && waits_.load(); }
  // Returns true if only a snapshot can get this node past the poison record. The host then sets
  // StateTrust::kReplace.
  bool needs_snapshot() const { return holds() && needs_snapshot_.load(); }
  // Returns true, once, when the back-off of a node that was killed in a record is over. The host
  // must then restart the node, which retries the record.
  bool TakeRetry() KIWI_EXCLUDES(mu_);
  // Returns the position of the record at which this node is stuck, or an empty string.
  std::string StuckAt() const KIWI_EXCLUDES(mu_);
  // Returns a message for the operator that explains why this node has stopped applying commands,
  // or an empty string if it has not stopped.
  std::string Explain() const KIWI_EXCLUDES(mu_);

 private:
  struct Heard {
    PoisonReport report;
    int64_t at_ns = 0;
  };

  PoisonReport OwnReport() const KIWI_REQUIRES(mu_);
  // Returns this node's own report, and the other members' reports that are younger than
  // kReportLifeNs.
  std::map<NodeId, PoisonReport> FreshReports() const KIWI_REQUIRES(mu_);
  void Resolve(Core& core) KIWI_EXCLUDES(mu_);
  Status ProposeWithConsent(Core& core, RecordPosition position) KIWI_EXCLUDES(mu_);

  const NodeOptions& options_;
  RaftDriver* const driver_;
  const AppliedState* const applied_;
  Clock* const clock_;
  const runtime::Runtime& runtime_;
  Peers* peers_ = nullptr;
  std::atomic<bool> holds_{false};
  std::atomic<bool> waits_{false};
  std::atomic<bool> needs_snapshot_{false};
  // Tick thread only.
  int64_t next_tick_ns_ = 0;
  int64_t next_handover_ns_ = 0;
  size_t handovers_ = 0;

  mutable Mutex mu_;
  std::optional<Hold> hold_ KIWI_GUARDED_BY(mu_);
  PoisonReport report_ KIWI_GUARDED_BY(mu_);
  LogIndex poison_skip_index_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<NodeId, Heard> heard_ KIWI_GUARDED_BY(mu_);
  std::string obstacle_ KIWI_GUARDED_BY(mu_);
  int64_t retry_at_ns_ KIWI_GUARDED_BY(mu_) = 0;  // Valid if hold_->kills is not 0.
  bool retry_taken_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::raft
