// Counts the members that have reached a given log index, for WAIT, WAITAOF and
// min-replicas-to-write.
#pragma once

#include <cstddef>
#include <map>
#include <vector>

#include "base/mutex.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/raft_driver.h"
#include "raft/node/read_queue.h"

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
  std::vector<LogIndex> positions_;
};

// Thread-safe.
class ReplicaProgress {
 public:
  // The collaborators must outlive every call.
  ReplicaProgress(const NodeOptions& options, const RaftDriver* driver,
                  const ReadIndexTracker* reads, LogWriter* writer)
      : options_(options), driver_(driver), reads_(reads), writer_(writer) {}
  // Call before the node starts.
  void SetPeers(Peers* peers) { peers_ = peers; }

  // Returns the log positions that the other members have acknowledged. Only the leader knows
  // these. On any other node, the result shows half of the voters as up to date, because at least
  // that many replicas have every committed entry.
  Replicas Acknowledged() const;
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
  bool log_on_disk() const { return options_.log_on_disk; }

  void OnSyncedReply(NodeId from, LogIndex index) KIWI_EXCLUDES(mu_);
  void OnLinkDown(NodeId peer) KIWI_EXCLUDES(mu_);

 private:
  std::vector<NodeId> OtherMembers() const;

  const NodeOptions& options_;
  const RaftDriver* const driver_;
  const ReadIndexTracker* const reads_;
  LogWriter* const writer_;
  Peers* peers_ = nullptr;

  mutable Mutex mu_;
  std::map<NodeId, LogIndex> synced_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
