// The durable half of a server: the data directory with its log and its checkpoints, the keyspace in
// memory, and the Raft node that drives it. No network.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "datadir/data_label.h"
#include "datadir/snapshot_keeper.h"
#include "datadir/state_store.h"
#include "datadir/unclean_shutdown_marker.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "raft/storage/durable_log.h"
#include "raft/storage/open_log.h"
#include "request/apply/applier.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/folder_watch.h"

namespace kiwi::request {

// The initial state of a node with an empty directory.
struct InitialCluster {
  InitialCluster() { membership.voters = {1}; }
  // No voters: it was joined to a cluster, and waits for a snapshot. Nothing at all: it waits to join one.
  raft::Membership membership;
  uint64_t hash_seed = 0;  // equal on all that begin together; 0: random, for a group of one
};

struct EngineOptions {
  InitialCluster bootstrap;
  std::string dir = "data";
  std::string log_dir;                       // empty: <dir>/log
  std::string log_engine = "segments";       // raft::OpenLogOptions; "memory": nothing is on a disk
  size_t log_buffer_bytes = 32 << 20;        // memory of a storage backend, if that is the engine
  uint64_t log_cache_bytes = 4 << 20;        // newest entries kept in memory
  uint64_t checkpoint_bytes_per_second = 0;  // 0: without a limit
  int max_open_files = 256;
  int background_threads = 2;
  int load_threads = 2;
  uint64_t accepted_loss = 0;  // DataPlace::accepted_loss
  // "<node id>@<cluster id>": if it is this one's, the node leaves its cluster and goes on alone.
  std::string recover_as_new_cluster;
  std::string boot_id;                            // of the machine; empty: as the system tells
  storage::FaultInjectionFs* fault_fs = nullptr;  // for tests; outlives the engine
  keyspace::KeyspaceOptions keyspace;
  raft::NodeOptions node;
};

// Return the options for opening the log and the state of such an engine.
raft::OpenLogOptions LogOptionsOf(const EngineOptions& options);
datadir::StateOptions StateOptionsOf(const EngineOptions& options);
datadir::DataPlace PlaceOf(const EngineOptions& options);

class Engine {
 public:
  // Locks the directory (kBusy: another server has it), checks whose data it holds (data_label.h),
  // opens the log and the state that it names, loads the last checkpoint, removes what a crash has
  // left of other states. The node is made and not yet started. Errors name what is wrong and where.
  static Result<std::unique_ptr<Engine>> Open(const EngineOptions& options, Clock* clock);
  ~Engine();  // stops the node

  keyspace::Keyspace& keyspace() { return *keyspace_; }
  keyspace::Checkpointer& checkpointer() { return *checkpointer_; }
  raft::Node& node() { return *node_; }
  Applier& applier() { return *applier_; }
  raft::DurableLog& log() { return *log_; }
  datadir::SnapshotKeeper& snapshots() { return *snapshots_; }
  const std::string& dir() const { return dir_; }
  bool log_on_disk() const { return shutdown_marker_.has_value(); }
  bool HoldsKeys();  // in any database
  // A few times a second, one thread; never waits. True: the log is whole again, and PersistLogComplete is to
  // be called. Tells an operator who has to decide that it is not.
  bool CheckLogComplete();
  // Puts the log on the disk and writes down that it is whole. One call at a time, on a thread that
  // may wait; what fails is logged, and CheckLogComplete asks for it again.
  void PersistLogComplete();
  // Before the process ends: the system takes its memory back as a whole. To free a large keyspace
  // piece by piece would take seconds.
  void LeaveMemory();
  // An operator takes the log for what it is, although it may have lost acknowledged writes.
  Status AcceptLoss();

 private:
  Engine() = default;
  Status OpenLog(const EngineOptions& options);
  Status CheckInitialMembers(const EngineOptions& options) const;
  Status MaybeRecover(const EngineOptions& options);
  Status OpenState(const EngineOptions& options);
  Result<std::string> ChooseState(const EngineOptions& options) const;
  Status Load(const EngineOptions& options);
  Status BeginLog(const raft::Membership& membership, const std::string* state_dir);
  Status BeginLogBehind(const raft::SnapshotMeta& snapshot, raft::NodeId node_id,
                        const std::string* state_dir);

  Status MarkRun(const EngineOptions& options);
  // Checks that all folders in use still exist. Any thread that may wait for the disk.
  Status CheckFolders() const;

  std::string dir_;
  Clock* clock_ = nullptr;
  std::unique_ptr<storage::DirectoryLock> lock_;
  std::vector<storage::FolderWatch> folders_;  // of the directory and of the log
  datadir::DataLabel label_;
  std::optional<datadir::UncleanShutdownMarker>
      shutdown_marker_;  // none: nothing is on a disk. After Open PersistLogComplete's
  std::atomic<bool> truncation_marked_{false};
  int64_t told_ns_ = 0;  // of CheckLogComplete
  std::unique_ptr<raft::DurableLog> log_;
  raft::InitialState initial_;                  // of the log as it was opened
  std::shared_ptr<datadir::StateStore> store_;  // as it was opened; later the keeper knows
  std::unique_ptr<keyspace::Keyspace> keyspace_;
  std::unique_ptr<keyspace::Checkpointer> checkpointer_;
  std::unique_ptr<datadir::SnapshotKeeper> snapshots_;
  std::unique_ptr<Applier> applier_;
  std::unique_ptr<raft::Node> node_;
  uint64_t applied_index_ = 0;
  raft::EntryTime entry_time_;  // the replicated clock of the checkpoint
};

}  // namespace kiwi::request
