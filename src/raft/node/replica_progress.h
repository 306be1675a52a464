// Counts the members that have a log position, for WAIT, WAITAOF and min-replicas-to-write.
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

  // Returns the other members' acknowledged log positions. Only the leader knows them. Other nodes
  // report half of the voters as up to date, because at least that many replicas have every
  // committed entry.
  Replicas Acknowledged() const;
  // Returns the log positions that the other members have reported as synced, on their current
  // connections.
  Replicas Synced() const KIWI_EXCLUDES(mu_);
  // Requests the synced position of each member that is not known to have synced the log up to
  // `wanted`.
  void AskSynced(LogIndex wanted) KIWI_EXCLUDES(mu_);
  // Returns the index of the last committed entry that is synced on this node. If it is below
  // `wanted`, also schedules a sync within a second, in every fsync mode.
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
