// The state machine's side of Raft snapshots: reads the last checkpoint for sending, stores an
// incoming snapshot in a new state directory (a raft::SnapshotStage), and installs it. The switch
// to that directory becomes durable when the log records its name (raft::LogBatch::state_dir).
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/keyspace.h"
#include "keyspace/lazy_free.h"
#include "raft/node/state_machine.h"

namespace kiwi::datadir {

struct SnapshotKeeperOptions {
  StateOptions state;
  keyspace::KeyspaceOptions keyspace;
  // Restarts the process immediately, without a clean shutdown. If unset, the process aborts
  // instead.
  std::function<void()> restart_now;
};

// Thread-safe. Must outlive the SnapshotReader and SnapshotStage objects that it returns. Each of
// those objects may be used by only one thread at a time.
class SnapshotKeeper {
 public:
  // `checkpointer` and its keyspace must outlive the keeper. The checkpointer uses the files of
  // `store`.
  SnapshotKeeper(SnapshotKeeperOptions options, std::shared_ptr<StateStore> store,
                 keyspace::Checkpointer* checkpointer);

  // An open handle to the latest checkpoint. Holding `store` keeps its directory from being
  // removed.
  struct Checkpoint {
    std::shared_ptr<StateStore> store;
    std::unique_ptr<keyspace::CheckpointFile> file;
    CheckpointHost host;
  };
  // Returns kUnavailable if there is no checkpoint yet, or if this node's data are known to differ
  // from the cluster's.
  Result<Checkpoint> OpenCheckpoint() const;

  // See raft::StateMachine.
  Result<std::unique_ptr<raft::SnapshotReader>> OpenSnapshot(size_t chunk_bytes);
  Result<std::unique_ptr<raft::SnapshotStage>> StageSnapshot();
  Status InstallSnapshot(raft::SnapshotStage& stage);
  // Makes current and future calls of SnapshotStage::Finish return kAborted promptly. Call this at
  // shutdown.
  void CancelStaging() { cancelled_.store(true); }
  // Returns true while a SnapshotStage from StageSnapshot exists, that is, while a snapshot is
  // being received.
  bool staging() const { return staging_.load(); }
  // Like OpenSnapshot, but returns the bytes as stored, so they may be encrypted. OpenSnapshot
  // always decrypts them, because the receiving node has its own encryption keys.
  Result<std::unique_ptr<raft::SnapshotReader>> OpenBackup(size_t chunk_bytes);

  std::shared_ptr<StateStore> store() const KIWI_EXCLUDES(mu_);
  // Marks the data as disputed, meaning that they differ from a peer's and it is unknown which copy
  // is correct. OpenCheckpoint then succeeds although the state is marked as diverged, so that a
  // backup can be taken. Disputed data must not be sent to peers.
  void SetDisputed(bool on) { disputed_.store(on); }
  bool disputed() const { return disputed_.load(); }

  uint64_t disk_bytes() const { return store()->disk_bytes(); }  // The size of the checkpoint.
  // See StateStore::CheckFolder.
  Status CheckFolder() const KIWI_EXCLUDES(mu_);
  // Returns true if the checkpoint has been opened for a peer or a backup since the last call. The
  // scrubber then verifies the checkpoint immediately, because the code that sends it does not
  // verify its blocks.
  bool TakeOffered() { return offered_.exchange(false); }

 private:
  class Stage;
  [[noreturn]] void RestartUnloaded(StateStore& store, const Status& error) const;

  const SnapshotKeeperOptions options_;
  keyspace::Checkpointer* const checkpointer_;
  std::atomic<bool> staging_{false};
  std::atomic<bool> cancelled_{false};
  std::atomic<bool> disputed_{false};
  std::atomic<bool> offered_{false};

  mutable Mutex mu_;
  std::shared_ptr<StateStore> store_ KIWI_GUARDED_BY(mu_);
  keyspace::LazyFree lazy_free_;  // Closes and removes replaced states in the background.
};

}  // namespace kiwi::datadir
