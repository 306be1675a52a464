// The state directories, which hold checkpoints.
//
// A new node uses the directory `state`. A snapshot from another node is received into a directory
// named `state-` plus 16 hex digits, and the log records this name when the snapshot replaces the
// state. Names are never reused.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/state_machine.h"
#include "storage/crypt/keyring.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/files.h"
#include "storage/kv/backend.h"

namespace kiwi::datadir {

// The Raft part of a checkpoint: its log position, the membership and the replicated clock. Stored
// in CheckpointMeta::host (docs/formats.md).
struct CheckpointHost {
  raft::SnapshotMeta meta;  // The index is stored in CheckpointMeta itself.
  raft::EntryTime clock;    // The replicated clock at that index.

  static auto Fields(auto& h) {
    return std::tie(h.meta.term, h.clock.now_ms, h.clock.unix_offset_ms, h.meta.membership);
  }
};

std::string EncodeCheckpointHost(const CheckpointHost& host);
Result<CheckpointHost> DecodeCheckpointHost(uint64_t applied_index, std::string_view bytes);
// Returns the encoded keyspace::Metadata in the file, or an empty string.
Result<std::string> ReadMetadata(const keyspace::CheckpointFile& file);

inline constexpr char kFirstStateDir[] = "state";
// This file in a state directory marks its data as diverged.
inline constexpr char kDivergedName[] = "diverged";

std::string NewStateDirName();
// Returns true for `state`, and for `state-` followed by 16 hex digits. Directories with other
// names are never opened or removed as state directories.
bool IsStateDirName(const std::string& name);
// Returns the existing state directories, sorted.
std::vector<std::string> ListStateDirs(const std::string& data_dir);
Status RemoveStateDir(const std::string& data_dir, const std::string& name);

struct StateOptions {
  std::string data_dir;
  bool scratch = false;  // Use storage::OpenScratchFiles, and create no state directory.
  storage::FaultInjectionFs* fault_fs = nullptr;  // For tests. Must outlive the store.
  // The storage engine for checkpoints, or nullopt for plain files. StateStore fills in the
  // engine's path and fault_fs.
  std::optional<storage::BackendOptions> backend = std::nullopt;
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  uint64_t owner = 0;  // The disk id, to which encrypted files are bound.
};

// One state directory. The checkpointer's owner and any outgoing snapshots share this object, and
// the directory is closed when the last of them releases it.
class StateStore {
 public:
  static Result<std::shared_ptr<StateStore>> Open(const StateOptions& options,
                                                  const std::string& name);
  ~StateStore();
  StateStore(const StateStore&) = delete;
  StateStore& operator=(const StateStore&) = delete;

  // The files that hold checkpoints, encrypted if the keyring has a key.
  storage::Files& files() { return *files_; }
  // Like files(), but binds encrypted files to `role` instead of kCheckpoint. The result must not
  // outlive the store.
  std::unique_ptr<storage::Files> FilesFor(storage::FileRole role) const;
  uint64_t disk_bytes() const;  // The size of the checkpoint.
  // Creates the folder again if it was deleted.
  Status RestoreFolder() const;
  const std::string& name() const { return name_; }
  // Checks that the folder still exists. Thread-safe; may wait for the disk.
  Status CheckFolder() const { return watch_->Check(); }
  // Marks the directory for removal when the store is closed. Thread-safe.
  void Retire() { retired_.store(true); }

  // The diverged mark says that this state differs from the cluster's. It is a file in the state
  // directory, so it disappears when a snapshot replaces the state. The methods in this group are
  // thread-safe; SyncDiverged and KeepEvidence block on disk I/O.
  bool diverged() const { return diverged_.load(); }
  void SetDiverged(bool on) { diverged_.store(on); }
  // Creates or removes the file kDivergedName, to match diverged().
  Status SyncDiverged() KIWI_EXCLUDES(mark_mu_);
  // Preserves a diverged checkpoint for analysis by hard-linking it into the data directory,
  // replacing any checkpoint preserved earlier. Returns the link's path.
  Result<std::string> KeepEvidence() const;

 private:
  StateStore(const StateOptions& options, std::string name)
      : options_(options), name_(std::move(name)) {}

  const StateOptions options_;
  const std::string name_;
  std::atomic<bool> retired_{false};
  std::atomic<bool> diverged_{false};
  Mutex mark_mu_;                           // Serialises SyncDiverged.
  std::shared_ptr<storage::Files> stored_;  // The raw files beneath the encryption layer of files_.
  std::unique_ptr<storage::Files> files_;
  std::optional<storage::FolderWatch> watch_;
};

}  // namespace kiwi::datadir
