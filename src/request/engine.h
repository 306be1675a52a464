// The engine is the part of a server that keeps the data. It connects the data directory, the
// keyspace in memory and the Raft node. It does no networking.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/status.h"
#include "datadir/data_dir.h"
#include "datadir/snapshot_keeper.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/records.h"
#include "raft/core/storage.h"
#include "raft/node/node.h"
#include "request/applier.h"

namespace kiwi::datadir {
class DiskReserve;
class Scrubber;
}  // namespace kiwi::datadir

namespace kiwi::request {

class Engine {
 public:
  // Opens the data directory (see datadir::DataDir::Open), and creates the Raft node without
  // starting it. `clock` must outlive the engine.
  static Result<std::unique_ptr<Engine>> Open(const datadir::DataDirOptions& options, Clock* clock);
  ~Engine();  // Stops the node.

  datadir::DataDir& disk() { return *disk_; }
  const datadir::DataDir& disk() const { return *disk_; }
  keyspace::Keyspace& keyspace() { return *keyspace_; }
  keyspace::Checkpointer& checkpointer() { return *checkpointer_; }
  raft::Node& node() { return *node_; }
  Applier& applier() { return *applier_; }
  datadir::SnapshotKeeper& snapshots() { return *snapshots_; }

  // Describes the disk and the Raft node for kiwi-ctl and the peers. Never waits for the disk.
  identity::NodeView Describe(const raft::Member& self) const;
  // Copies this node's data to the staged file, from which a cluster can be bootstrapped. A node
  // that is fenced from its cluster applies its whole log first. A damaged node copies its
  // surviving checkpoint. Blocks, and must not overlap with other uses of DataDir::staged.
  Status StageOwn();

  // Sets the commands that this node logs before any others if it becomes leader while the keyspace
  // is not settled (KeyspaceOptions::settled). They must have no effect on a settled keyspace. Call
  // it before the node starts.
  void SetFirstCommands(std::vector<std::vector<std::string>> commands) {
    first_commands_ = std::move(commands);
  }

  // Returns the newest ACL users that this node knows, encoded as the answer to
  // identity::ReadUsers. May block.
  Result<std::string> ReadUsers();
  // Rewrites the identity file and the log summary under the current key. Returns kAborted after
  // StopScrubber.
  Status ResealUsers() KIWI_EXCLUDES(scrubber_mu_);
  // Starts the ApplyWatch, which restarts this program with `restart_args` if applying a record
  // crashes or hangs.
  void StartWatch(std::vector<std::string> restart_args);
  // Start and stop the datadir::Scrubber, if the log is on disk. Stop it before the applier's
  // collaborators are destroyed.
  Status StartScrubber(std::function<void()> restart);
  void StopScrubber();
  // Returns true if the caller must call PersistLossMark, because the node has detected a loss of
  // log entries or has recovered from one. Also logs advice for the operator while entries are
  // missing and no leader is known. One thread calls this a few times a second. Never blocks.
  bool CheckLossMark();
  // Records whether this node may vote after a restart. It blocks, and calls must not overlap. A
  // failure is logged, and CheckLossMark then returns true again.
  void PersistLossMark();
  // Leaks the keyspace on purpose before the process exits, because freeing a large one key by key
  // would take seconds.
  void LeaveMemory();
  void AddStats(metrics::Report& out);

 private:
  Engine(std::unique_ptr<datadir::DataDir> disk, Clock* clock);
  void CreateNode(const datadir::DataDirOptions& options, datadir::LoadedState loaded);
  void ApplyLogIfFenced();
  // Writes the run mark if that failed at startup, and makes a failed log writable again.
  Status ResumeLog();
  // Checks that all directories in use still exist. Any thread that may block can call this.
  Status CheckFolders() const;

  // Counts the keys of all databases without waiting. A stripe that is locked contributes its
  // previous count.
  uint64_t CountKeys();
  void AddKeyspaceStats(metrics::Report& out);
  void AddPersistenceStats(metrics::Report& out);
  void AddStorageStats(metrics::Report& out);
  void AddApplyStats(metrics::Report& out);

  const std::unique_ptr<datadir::DataDir> disk_;  // First, so that its lock is released last.
  Clock* const clock_;
  int64_t advised_ns_ = 0;  // When CheckLossMark last logged its advice or saw a leader.
  std::unique_ptr<keyspace::Keyspace> keyspace_;
  std::unique_ptr<keyspace::Checkpointer> checkpointer_;
  std::unique_ptr<datadir::SnapshotKeeper> snapshots_;
  std::unique_ptr<Applier> applier_;
  std::vector<std::vector<std::string>> first_commands_;
  std::unique_ptr<raft::Node> node_;
  std::unique_ptr<datadir::DiskReserve> reserve_;  // Null if nothing is stored on disk.
  Mutex scrubber_mu_;  // Keeps StopScrubber from destroying the scrubber during ResealUsers.
  std::unique_ptr<datadir::Scrubber> scrubber_;  // Null if nothing is stored on disk.
  std::array<std::atomic<uint64_t>, keyspace::kStripeCount> key_counts_{};  // See CountKeys.
};

// Applies the changes of ACL users in the log, from index `next` on, to `records`. This finds the
// newest users in entries that a node has not applied, or cannot apply. Reads the disk, and returns
// the log's errors.
Status ApplyUserChanges(const raft::LogReader& log, raft::LogIndex next,
                        keyspace::Records& records);

}  // namespace kiwi::request
