// Compares this node's write checksum with those of the other members, and reacts to a mismatch
// (docs/guides/recover.md). The leader also writes its checksum to the Raft log, as a `_check`
// command.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/scheduler/unique_task.h"
#include "clients/connection/client_registry.h"
#include "cluster/divergence/checksums.h"
#include "cluster/membership/local_node.h"
#include "datadir/state_store.h"

namespace kiwi::request {
class Admission;
}

namespace kiwi::membership {

// The class is thread-safe. Only Repair and Accept may wait.
class DivergenceWatch {
 public:
  using Outcome = ChecksumJudge::Outcome;

  // The collaborators must outlive every call.
  DivergenceWatch(const LocalNode& own, request::Admission* admission,
                  connection::ClientRegistry* clients, scheduler::PriorityChannel* channel);

  // Exchanges checksums with the other members, and acts on a difference. Call it before the first
  // client is served, and then several times a second, from one thread at a time.
  void Tick() KIWI_EXCLUDES(mu_);
  // Starts replacing this node's data with a snapshot from the leader. Returns kInvalidArgument if
  // nothing has diverged.
  Status Repair() KIWI_EXCLUDES(mu_);
  // Keeps this node's data, and restarts the checksum on all nodes. Returns kInvalidArgument if
  // nothing has diverged.
  Status Accept() KIWI_EXCLUDES(mu_);

  // If `check_interval_ms` is 0, this node writes no checksums to the log while it is the leader.
  void Configure(int64_t check_interval_ms, bool auto_repair);
  Outcome outcome() const { return outcome_.load(); }
  // Returns "none", "diverged", "repairing" or "disputed".
  std::string_view StateName() const;

 private:
  using History = keyspace::WriteChecksum::History;
  using Verdict = ChecksumJudge::Verdict;

  Verdict Decide(datadir::StateStore& store, const History& history,
                 const std::vector<raft::NodeId>& voters, int64_t now_ms) KIWI_REQUIRES(mu_);
  void Enter(const Verdict& verdict, bool alone) KIWI_REQUIRES(mu_);
  void UpdateTrust(int64_t now_ms) KIWI_REQUIRES(mu_);
  void HandOver(const std::vector<raft::NodeId>& voters, int64_t now_ms) KIWI_REQUIRES(mu_);
  // Returns the `_check` or `_check-restart` command that the leader must write to the log now, or
  // an empty list if none is due.
  std::vector<std::string> DueCommand(const History& history, int64_t now_ms) KIWI_REQUIRES(mu_);
  // Records on disk that this node has diverged, and keeps a checkpoint of its data as evidence.
  // Runs on a worker.
  void Persist(scheduler::UniqueTask& task);

  const LocalNode own_;
  request::Admission* const admission_;
  connection::ClientRegistry* const clients_;
  scheduler::UniqueTask persist_task_;
  std::atomic<int64_t> check_interval_ms_{0};
  std::atomic<bool> auto_repair_{false};
  std::atomic<Outcome> outcome_{Outcome::kAgreed};
  std::atomic<bool> repairing_{false};
  std::atomic<bool> mark_failed_{false};
  std::atomic<bool> evidence_due_{false};  // Delays a repair until Persist has run.
  std::atomic<bool> proposing_{false};

  Mutex mu_;
  ChecksumJudge judge_ KIWI_GUARDED_BY(mu_);
  raft::StateTrust trust_ KIWI_GUARDED_BY(mu_) = raft::StateTrust::kTrusted;
  bool differed_from_log_ KIWI_GUARDED_BY(mu_) = false;
  size_t handovers_ KIWI_GUARDED_BY(mu_) = 0;
  // These times are monotonic.
  int64_t next_report_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t next_handover_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t leader_seen_ms_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> unchecked_since_ms_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
