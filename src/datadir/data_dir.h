// DataDir owns one node's data directory: its lock, its small files and its log.
//
// Raft is safe only if a node remembers every entry that it has acknowledged and every vote that it
// has cast. Open must therefore distinguish a first start from lost files, and lost files from a
// misconfiguration. It reads the identity file and the data label, opens the log while it loads
// the checkpoint, and checks each of them against the others. A misconfiguration is an
// error. If Open finds damage, it closes everything and tries once more, either after quarantining
// the data, or with an empty in-memory log and state.
//
// A node that may have lost entries records that in a loss mark before it runs, and does not vote
// while the mark is set. There are two loss marks: DataLabel::repairing is used after damage, and
// the run mark (log_summary.h) after a machine crash. README.md walks through a repair step by
// step.
//
// In the cache mode the directory is neither created nor locked. It holds at most a staged file and
// unnamed scratch files. State for the next start by exec is in storage/fs/process_files.h.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "datadir/data_label.h"
#include "datadir/identity.h"
#include "datadir/log_summary.h"
#include "datadir/options.h"
#include "datadir/repair.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "raft/core/storage.h"
#include "raft/identity/view.h"
#include "raft/log/durable_log.h"
#include "raft/node/entry_codec.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/directory_lock.h"

namespace kiwi::raft {
struct NodeStatus;
}

namespace kiwi::datadir {

// Encodes commands as the first log entry of a generation or a term. The entry has no timestamp,
// because earlier entries that are not applied yet may still change the replicated clock's offset.
raft::Payload EncodeFirstEntry(const std::vector<std::vector<std::string>>& commands,
                               uint64_t feature_level);

// Removes the files of a start that has adopted data, but has not reached DataDir::ConfirmAdoption.
// Call this before anything else reads the directory. Returns kBusy if that start is still running.
Status DiscardUnconfirmedAdoption(const DataDirOptions& options);

// The state that DataDir::Open has loaded, from which the Raft node starts.
struct LoadedState {
  std::shared_ptr<StateStore> store;
  std::unique_ptr<keyspace::Keyspace> keyspace;
  std::unique_ptr<keyspace::Checkpointer> checkpointer;  // Uses `store` and `keyspace`.
  StateOptions state_options;    // The options for opening further state directories.
  raft::EntryTime entry_time;    // The replicated clock of the checkpoint.
  bool vote_maybe_lost = false;  // A repair has discarded the log that held this node's vote.
  bool found_damage = false;
};

// Any thread may call the methods, unless they say otherwise.
class DataDir {
 public:
  // Locks the directory, carries out a pending identity::JoinToken, checks that the data belong to
  // this node (data_label.h), opens the log, and loads the last checkpoint.
  //
  // If a member's data are damaged, Open moves them to quarantine and continues without them
  // (repair.h). If the node is uninitialized, or no peer can repair the damage, Open provides an
  // empty in-memory log and state that belong to no cluster.
  //
  // Returns kBusy if another server holds the lock.
  static Result<std::unique_ptr<DataDir>> Open(DataDirOptions options, Clock* clock);
  // Transfers ownership of the loaded state. Call this once. The state must be destroyed before
  // this object, which holds the directory lock.
  LoadedState TakeLoadedState() { return std::move(loaded_); }

  const std::string& path() const { return dir_; }
  const std::string& log_path() const { return log_path_; }
  uint64_t disk_id() const { return disk_id_; }
  raft::DurableLog& log() { return *log_; }
  // Returns the last log index covered by the checkpoint that Open loaded.
  raft::LogIndex loaded_index() const { return loaded_index_; }
  // Returns the first index from `from` on whose entry may change ACL users or the state of a
  // shard, or raft::kNoLimit. Describes the log as Open left it.
  raft::LogIndex FindUserChange(raft::LogIndex from) const;
  // Returns false in the cache mode (DataDirOptions::cache_mode).
  bool persistent() const { return persistent_; }
  // Returns false if the log is only in memory: either persistent() is false, or Open has
  // substituted an empty log for an uninitialized or damaged one.
  bool log_on_disk() const { return shutdown_marker_.has_value(); }
  // Returns the log summary as Open left it. The Scrubber updates the file from then on.
  const LogSummary& initial_summary() const { return summary_; }
  // Returns the newest membership found at startup, in the log or in the other files.
  const raft::Membership& remembered_membership() const { return remembered_; }

  // --- Data that survived damage ---

  // Returns true if lost or damaged data have been detected, and the node has not caught up yet.
  bool repairing() const { return repairing_.load(); }
  // Loads the metadata items that surviving_metadata() returns. Call this after Open if repairing()
  // is true, before other threads start.
  Status LoadSurvivingMetadata();
  // Returns the items that survived disk damage: those of the surviving checkpoint,
  // updated with the newest known ACL users.
  const keyspace::Metadata& surviving_metadata() const { return surviving_.metadata; }
  // Opens the state directory of the newest checkpoint that survived damage. Returns
  // kInvalidArgument if there is none.
  Result<std::shared_ptr<StateStore>> OpenSurvivingCheckpoint() const;

  // --- Identity ---

  raft::NodeId configured_id() const { return configured_id_; }
  // Describes this disk for kiwi-ctl and for peers. `status` is the status of the local Raft node,
  // and `state_diverged` is StateStore::diverged(). Never blocks on disk I/O.
  identity::NodeView Describe(const raft::Member& self, const raft::NodeStatus& status,
                              bool state_diverged) const KIWI_EXCLUDES(identity_mu_);
  Identity identity() const KIWI_EXCLUDES(identity_mu_);
  // Writes the current identity to disk, encrypted with the current key.
  Status StoreIdentity() KIWI_EXCLUDES(label_mu_, identity_mu_);

  // After DataDirOptions::adopt, the identity on disk stays pending until ConfirmAdoption, so no
  // client may be served before. adopting() returns true meanwhile.
  Status ConfirmAdoption() KIWI_EXCLUDES(label_mu_, identity_mu_);
  bool adopting() const { return adopting_.load(); }

  // SetIdentity, RefreshStaged and the methods of staged() block on disk I/O, and must not be
  // called concurrently.

  // Replaces the identity and writes it to disk. The new identity takes effect even if the write
  // fails.
  Status SetIdentity(const Identity& identity) KIWI_EXCLUDES(identity_mu_);
  StagedFile& staged() { return staged_; }
  // Validates the staged file again, and returns its StagedFile::Name, which Describe reports from
  // now on. Removes the file if the node would be unable to read it at its next start.
  Result<std::string> RefreshStaged() KIWI_EXCLUDES(identity_mu_);

  // --- Encryption keys ---

  storage::Keyring& keys() { return *keys_; }
  std::shared_ptr<const storage::Keyring> shared_keys() const { return keys_; }
  // Returns the ids of the master keys needed to decrypt the stored data (DataLabel::keys). Never
  // blocks on disk I/O.
  std::vector<storage::KeyId> needed_keys() const KIWI_EXCLUDES(needed_keys_mu_);
  // Stores DataLabel::keys durably. Calls must not overlap.
  Status SetNeededKeys(std::vector<storage::KeyId> keys) KIWI_EXCLUDES(label_mu_, needed_keys_mu_);

  // --- Loss marks ---

  // Returns true if the disk records that this node may have lost log entries, and must not vote.
  bool loss_marked() const { return loss_marked_.load(std::memory_order_relaxed); }
  // Durably sets the loss mark if `lost` is true, meaning that this node may have lost log entries,
  // and otherwise clears it. Requires log_on_disk(). Blocks, and must not be called concurrently. A
  // failure is logged, and leaves loss_marked() unchanged.
  void PersistLossMark(bool lost);
  // Writes the run mark (log_summary.h) if Open could not because the disk was full. Nothing may be
  // written to the log until this succeeds. Requires log_on_disk().
  Status FlushRunMark() KIWI_EXCLUDES(label_mu_);
  // Records that the whole log is on disk. Call it last, after the Raft node has stopped and synced
  // its log. Requires log_on_disk().
  void MarkCleanShutdown();

  // --- Other files ---

  // A note is a small file for the node's next start, made by SmallFileFormat::Pack. It is durable
  // if persistent() is true, and otherwise survives only a restart by exec. ReadNote returns
  // nullopt if there is no such note. These methods may block.
  Result<std::optional<std::string>> ReadNote(const std::string& name) const;
  Status WriteNote(const std::string& name, std::string_view bytes) const;
  Status RemoveNote(const std::string& name) const;
  // Checks that the data and log directories still exist. May block.
  Status CheckFolders() const;
  // Returns kNoSpace if the disk is too full for the node to join or bootstrap a cluster at its
  // next start. May block.
  Status CheckFreeSpace() const;
  // Saves the bytes of a skipped poison record for a bug report, unless the data are encrypted.
  // Blocks.
  void SavePoisonRecord(std::string_view record) const;

 private:
  // Which files to treat as damaged if OpenData returns kCorruption. kNone means that the
  // checkpoint is intact but cannot be loaded. No repair is attempted in that case, because a copy
  // from another node would fail in the same way.
  enum class Suspect : uint8_t { kLog, kState, kNone };

  DataDir(const DataDirOptions& options, Clock* clock);
  Status ChooseIdentity(const DataDirOptions& options);
  Status BootstrapAlone(const DataDirOptions& options);
  Status BeginAdoption(const DataDirOptions& options);
  Status OpenData(const DataDirOptions& options);
  Status OpenEmpty(DataDirOptions* options, const Damage* damage);
  // Describes the damage that an error from OpenData indicates. Returns nullopt if the error is not
  // caused by damaged files.
  std::optional<Damage> FindDamage(const DataDirOptions& options, Status error) const;
  void FindSurvivingCheckpoint(const StateOptions& options);
  Status ClaimDirectory(const DataDirOptions& options);
  Result<keyspace::CheckpointMeta> OpenLogAndState(const DataDirOptions& options);
  Status OpenLog(const DataDirOptions& options);
  void NoteUserChange(const raft::Entry& entry);
  Status OpenState(const DataDirOptions& options, const std::string& name);
  Result<keyspace::CheckpointMeta> LoadState(const DataDirOptions& options,
                                             const std::string& name);
  Status MarkRun(const DataDirOptions& options);
  Status AdoptCheckpoint(const DataDirOptions& options, const keyspace::CheckpointMeta& loaded);
  Status BeginLog(const raft::SnapshotMeta& checkpoint);
  Status AlignLog(const raft::SnapshotMeta& checkpoint, raft::NodeId node_id);
  Status BeginGeneration();
  // Returns true if this start begins a new generation of the cluster.
  bool bootstraps() const { return identity_.pending && !first_membership_.voters.empty(); }

  Status MarkRepairing(bool repairing);
  Status ClearLossMarks();

  const std::string dir_;
  const std::string log_path_;
  const std::shared_ptr<storage::Keyring> keys_;
  Clock* const clock_;
  const raft::NodeId configured_id_;
  const uint64_t feature_level_;
  std::unique_ptr<storage::DirectoryLock> lock_;
  mutable Mutex identity_mu_;  // Guards the next two fields after Open.
  Identity identity_;
  std::string staged_name_;
  StagedFile staged_;
  std::unique_ptr<keyspace::Keyspace> adopted_;  // Set from BeginAdoption to LoadState.
  std::atomic<bool> adopting_{false};
  raft::Membership first_membership_;  // The membership with which a new log starts.
  raft::Membership remembered_;
  // Describes an uninitialized or damaged disk. Set only while the node runs on an empty in-memory
  // log and state instead of that disk.
  std::optional<identity::NodeView> unopened_;
  // The newest checkpoint that survived damage. It may be in quarantine.
  struct SurvivingCheckpoint {
    StateOptions options;
    std::string name;
    raft::SnapshotMeta meta;
    std::string metadata;
  };
  std::optional<SurvivingCheckpoint> surviving_checkpoint_;
  struct {
    keyspace::Metadata metadata;
    raft::Term term = 0;  // With `index`, the log position of the ACL users in `metadata`.
    raft::LogIndex index = 0;
  } surviving_;
  bool persistent_ = true;                     // False in the cache mode.
  std::vector<storage::FolderWatch> folders_;  // The data and log directories.
  Mutex label_mu_;  // Guards label_ after Open. Held while label_ or identity_ is written to disk.
  DataLabel label_;
  mutable Mutex needed_keys_mu_;
  // A copy of label_.keys that can be read while the label is being written.
  std::vector<storage::KeyId> needed_keys_ KIWI_GUARDED_BY(needed_keys_mu_);
  LogSummary summary_;
  Suspect suspect_ = Suspect::kLog;
  // Empty if nothing is stored on disk. Guarded by label_mu_ while the node runs.
  std::optional<UncleanShutdownMarker> shutdown_marker_;
  std::atomic<bool> loss_marked_{false};  // The disk records that this node must not vote.
  bool crashed_unsynced_ = false;  // Open found a machine crash whose loss raft.fsync accepts.
  // Set if label_.repairing is set, or if the damage cannot be repaired.
  std::atomic<bool> repairing_{false};
  std::unique_ptr<raft::DurableLog> log_;
  raft::InitialState initial_;                // The log's state when it was opened.
  std::vector<raft::LogIndex> user_changes_;  // Ascending; see FindUserChange.
  uint64_t disk_id_ = 0;                      // A copy of label_.disk_id.
  raft::LogIndex loaded_index_ = 0;
  LoadedState loaded_;  // Declared last, so that a failed Open closes the state before the log.
};

}  // namespace kiwi::datadir
