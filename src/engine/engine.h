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
#include "engine/applier.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "raft/core/storage.h"
#include "raft/node/node.h"

namespace kiwi::datadir {
class DiskReserve;
class Scrubber;
}  // namespace kiwi::datadir

namespace kiwi::engine {

class Engine {
 public:
  // Opens the data directory (see datadir::DataDir::Open), and creates the Raft node without
  // starting it. `clock` must outlive the engine.
  static Result<std::unique_ptr<Engine>> Open(const datadir::DataDirOptions& options, Clock* clock);
  ~Engine();  // Stops the node.

  // Closes the node, stops the scrubber, and records a clean shutdown if the log is synced.
  // Idempotent. Must not run concurrently with PersistLossMark.
  void Close();

  datadir::DataDir& disk() { return *disk_; }
  const datadir::DataDir& disk() const { return *disk_; }
  keyspace::Keyspace& keyspace() { return *keyspace_; }
  keyspace::Checkpointer& checkpointer() { return *checkpointer_; }
  raft::Node& node() { return *node_; }
  Applier& applier() { return *applier_; }
  datadir::SnapshotKeeper& snapshots() { return *snapshots_; }

  // Returns true if the log's datadir::DiskReserve also serves the cold store.
  bool ReservesForColdStore() const;

  // Describes the disk and the Raft node for kiwi-ctl and the peers. Never waits for the disk.
  identity::NodeView Describe(const raft::Member& self) const;
  // Copies this node's data to the staged file, from which a cluster can be bootstrapped. A fenced
  // node applies its whole log first; a damaged node copies whichever checkpoint has survived.
  // Blocks, and must not run concurrently with other uses of DataDir::staged.
  Status StageOwn();

  // Sets the commands that this node logs first if it becomes leader while the keyspace is not yet
  // settled (see KeyspaceOptions::settled). The commands must have no effect on a settled keyspace.
  // Call this before the node starts.
  void SetFirstCommands(const std::vector<std::vector<std::string>>& commands,
                        uint64_t feature_level);

  // Returns the newest ACL users that this node knows, encoded as the answer to
  // identity::kReadUsers. May block.
  Result<std::string> ReadUsers();
  // Returns commands::EncodeDefinitions. A fenced node first applies its whole log.
  std::string ReadDefinitions();
  // Rewrites the identity file and the log summary, encrypted with the current master key. Returns
  // kAborted once the node is closed.
  Status ResealUsers() KIWI_EXCLUDES(scrubber_mu_);
  // Starts the ApplyWatch, which restarts this program with `restart_args` if applying a record
  // crashes or hangs.
  void StartWatch(std::vector<std::string> restart_args);
  // Starts the datadir::Scrubber, which runs only if the log is on disk.
  Status StartScrubber(std::function<void()> restart);
  // Returns true if PersistLossMark must be called, because the node has just detected lost log
  // entries or has recovered from such a loss. While entries are missing and no leader is known,
  // also logs advice for the operator. Call this a few times a second, from a single thread. Never
  // blocks.
  bool CheckLossMark();
  // Records on disk whether this node may vote after a restart. Blocks, and calls must not overlap.
  // On failure it logs the error, and CheckLossMark returns true again so that the caller retries.
  void PersistLossMark();
  // Leaks the keyspace on purpose before the process exits, because freeing a large one key by key
  // would take seconds.
  void LeaveMemory();
  void AddStats(metrics::Report& out);

 private:
  Engine(std::unique_ptr<datadir::DataDir> disk, Clock* clock);
  void CreateNode(const datadir::DataDirOptions& options, datadir::LoadedState loaded);
  void ApplyLogIfFenced();
  void StopScrubber();
  // Makes the log writable again after a failed write. Also writes the run mark, if that could not
  // be done at startup.
  Status ResumeLog();
  // Checks that all directories in use still exist. Any thread that may block can call this.
  Status CheckFolders() const;

  // Counts the keys in all databases without blocking. For a stripe that is currently locked, uses
  // the count from an earlier call.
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
  raft::Payload first_entry_;
  std::unique_ptr<raft::Node> node_;
  std::unique_ptr<datadir::DiskReserve> reserve_;  // Null if nothing is stored on disk.
  Mutex scrubber_mu_;  // Keeps StopScrubber from destroying the scrubber during ResealUsers.
  std::unique_ptr<datadir::Scrubber> scrubber_;  // Null if nothing is stored on disk.
  std::array<std::atomic<uint64_t>, keyspace::kStripeCount> key_counts_{};  // See CountKeys.
};

// Replays the ACL user changes in the log after the loaded checkpoint onto `metadata`. This yields
// the newest ACL users even if the node cannot apply those entries. Call this before the node
// starts. Reads from disk, and returns any error from reading the log. Sets `*sharded` if an entry
// changes the state of a shard.
Status ApplyUserChanges(datadir::DataDir& disk, keyspace::Metadata& metadata, bool* sharded);

}  // namespace kiwi::engine
