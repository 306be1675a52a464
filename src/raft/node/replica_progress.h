// Counts the members that have reached a given log index, for WAIT, WAITAOF and
// min-replicas-to-write.
#pragma once

#include <cstddef>
#include <map>
#include <tuple>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/future.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/raft_driver.h"

namespace kiwi::raft {

// The log positions of the other members at one moment.
class Replicas {
 public:
  // Returns how many members have the log up to `index`. For index 0, returns how many are
  // connected.
  size_t With(LogIndex index) const;

 private:
  friend class ReplicaProgress;
  size_t connected_ = 0;
  size_t with_committed_ = 0;  // Every committed entry is on this many other members at least.
  std::vector<LogIndex> positions_;
};

// How much of the committed log a member has.
struct LogProgress {
  LogIndex synced = 0;
  LogIndex written = 0;

  static auto Fields(auto& p) { return std::tie(p.synced, p.written); }
};

// The condition that ends a WAIT or WAITAOF: how many nodes must have the log up to `index`.
struct ReplicaGoal {
  LogIndex index = 0;
  uint64_t replicas = 0;  // The number of other nodes.
  bool synced = false;    // The nodes must have synced the log to disk, not just written it.
  bool own = false;       // If `synced` is set, this node must have synced the log too.
};

// Thread-safe.
class ReplicaProgress {
 public:
  // The collaborators must outlive every call.
  ReplicaProgress(const NodeOptions& options, const RaftDriver* driver, LogWriter* writer,
                  runtime::Runtime* runtime)
      : options_(options), driver_(driver), writer_(writer), runtime_(runtime) {}
  // Call before the node starts.
  void SetPeers(Peers* peers) { peers_ = peers; }

  // Returns the log positions that the other members have written. The leader knows these from
  // Raft, and any other node from the answers to AskWritten. The result is valid only for committed
  // entries.
  Replicas Acknowledged() const KIWI_EXCLUDES(mu_);
  // Asks the other members how far they have written their logs. Skips members that are already
  // known to have written up to `wanted`. The leader need not call this.
  void AskWritten(LogIndex wanted) KIWI_EXCLUDES(mu_);
  // Returns the index of the last committed entry that this node has written to its log.
  LogIndex OwnWrittenIndex() const;
  // Returns the log positions that the other members have reported as synced, on their current
  // connections.
  Replicas Synced() const KIWI_EXCLUDES(mu_);
  // Asks the other members how far they have synced their logs. Skips members that are already
  // known to have synced up to `wanted`.
  void AskSynced(LogIndex wanted) KIWI_EXCLUDES(mu_);
  // Returns the index of the last committed entry that is synced on this node. If that index is
  // below `wanted`, also schedules a sync within a second, whatever the fsync mode.
  LogIndex OwnSyncedIndex(LogIndex wanted);
  // Returns true if a majority of the voters is known to have synced the log up to `index`, or if
  // the log is not on a disk. Otherwise asks the members, so that a later call can succeed. Call
  // before anything outside the cluster relies on an entry.
  bool MajoritySynced(LogIndex index) KIWI_EXCLUDES(mu_);
  bool Reached(const ReplicaGoal& goal) { return Reached(goal, Acknowledged(), Synced()); }
  // Asks the members until the goal is reached, or the future is cancelled.
  runtime::Future<Status> WhenReached(const ReplicaGoal& goal) KIWI_EXCLUDES(mu_);
  bool log_on_disk() const { return options_.log_on_disk; }

  void OnSyncedReply(NodeId from, LogProgress progress) KIWI_EXCLUDES(mu_);
  void OnLinkDown(NodeId peer) KIWI_EXCLUDES(mu_);

 private:
  using Waiter = std::pair<ReplicaGoal, runtime::Future<Status>>;

  bool Reached(const ReplicaGoal& goal, const Replicas& written, const Replicas& synced);
  void Ask(const ReplicaGoal& goal);
  // Checks all waiters, and repeats itself while any is left. `round` counts the repetitions.
  void Poll(uint64_t round) KIWI_EXCLUDES(mu_);
  std::vector<NodeId> OtherMembers() const;
  // Returns one position from the last answer of each connected member.
  Replicas Reported(LogIndex LogProgress::* position) const KIWI_EXCLUDES(mu_);
  // Returns the other members that have not reported `position` to be at least `wanted`.
  std::vector<NodeId> Lacking(LogIndex LogProgress::* position, LogIndex wanted) const
      KIWI_EXCLUDES(mu_);

  const NodeOptions& options_;
  const RaftDriver* const driver_;
  LogWriter* const writer_;
  runtime::Runtime* const runtime_;
  Peers* peers_ = nullptr;

  mutable Mutex mu_;
  std::map<NodeId, LogProgress> reported_ KIWI_GUARDED_BY(mu_);
  std::vector<Waiter> waiters_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
