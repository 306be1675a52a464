// The engine is the part of a server that keeps the data. It owns the data directory with its log
// and checkpoints, the keyspace in memory, and the Raft node. It does no networking.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/status.h"
#include "config/option.h"
#include "datadir/data_label.h"
#include "datadir/disk_reserve.h"
#include "datadir/identity.h"
#include "datadir/log_summary.h"
#include "datadir/repair.h"
#include "datadir/scrubber.h"
#include "datadir/snapshot_keeper.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/records.h"
#include "raft/core/storage.h"
#include "raft/log/durable_log.h"
#include "raft/log/open_log.h"
#include "raft/node/node.h"
#include "request/applier.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/directory_lock.h"

namespace kiwi::request {

struct EngineOptions {
  // This node's entry in the membership. A node without data and without a raft port bootstraps a
  // cluster of its own.
  raft::Member self;
  bool cluster_enabled = false;
  std::string dir = "data";
  std::string log_dir;  // The default is <dir>/log.
  // The storage engine of the log and the checkpoints. With "memory", nothing is stored on disk.
  std::string log_engine = "segments";
  // The write buffer of the storage backend, if the log engine uses one.
  size_t log_buffer_bytes = 32 << 20;
  uint64_t log_cache_bytes = 4 << 20;  // The cache of the newest entries.
  datadir::ScrubOptions scrub;
  std::shared_ptr<storage::Keyring> keys = storage::Keyring::Plain();
  int max_open_files = 256;
  int background_threads = 2;
  int load_threads = 2;
  // The id of the machine's current boot. If empty, the engine asks the system.
  std::string boot_id;
  storage::FaultInjectionFs* fault_fs = nullptr;  // For tests. Must outlive the engine.
  std::function<void()> restart_now;              // See SnapshotKeeperOptions::restart_now.
  keyspace::KeyspaceOptions keyspace;
  raft::NodeOptions node;
};

// Returns the configuration options for EngineOptions, except for `keyspace` and `node`, which
// define their own.
config::Rows EngineRows(EngineOptions& o);
config::Rows KeySourceRows(storage::KeySource& o);

// The options of the log, the state and the data directory, derived from EngineOptions.
raft::OpenLogOptions LogOptionsOf(const EngineOptions& options);
datadir::StateOptions StateOptionsOf(const EngineOptions& options, uint64_t disk_id);
datadir::DataPlace PlaceOf(const EngineOptions& options);

class Engine {
 public:
  // Locks the data directory, carries out a pending order to join or bootstrap a cluster
  // (identity::JoinToken), checks that the data belong to this node (data_label.h), opens the log,
  // and loads the last checkpoint. The Raft node is created but not started.
  //
  // A member moves damaged data to quarantine and opens without them (repair.h). An uninitialized
  // node, or one with damage that no peer can repair, gets an empty engine in memory that belongs
  // to no cluster.
  //
  // Returns kBusy if another server holds the lock. `clock` must outlive the engine.
  static Result<std::unique_ptr<Engine>> Open(EngineOptions options, Clock* clock);
  ~Engine();  // Stops the node.

  keyspace::Keyspace& keyspace() { return *keyspace_; }
  keyspace::Checkpointer& checkpointer() { return *checkpointer_; }
  raft::Node& node() { return *node_; }
  Applier& applier() { return *applier_; }
  raft::DurableLog& log() { return *log_; }
  datadir::SnapshotKeeper& snapshots() { return *snapshots_; }
  const std::string& dir() const { return dir_; }
  // Returns the last entry that the checkpoint loaded by Open contains.
  raft::LogIndex loaded_index() const { return applied_index_; }
  bool log_on_disk() const { return shutdown_marker_.has_value(); }
  // Returns true from the detection of lost or damaged data until the node has caught up.
  bool repairing() const { return repairing_.load(); }
  // Returns the newest membership known at the start, from the log or from other files.
  const raft::Membership& remembered_membership() const { return remembered_; }
  raft::NodeId configured_id() const { return configured_id_; }
  // Describes the disk and the Raft node for kiwi-ctl and the peers. Never waits for the disk.
  identity::NodeView Describe(const raft::Member& self) const KIWI_EXCLUDES(identity_mu_);
  datadir::Identity identity() const KIWI_EXCLUDES(identity_mu_);

  // SetIdentity, staged, StageOwn and RefreshStaged wait for the disk, and their calls must not
  // overlap.

  // Replaces the identity and writes it to disk. The new identity takes effect even if the write
  // fails.
  Status SetIdentity(const datadir::Identity& identity) KIWI_EXCLUDES(identity_mu_);
  datadir::StagedFile& staged() { return staged_; }
  // Copies this node's data to the staged file, from which a cluster can be bootstrapped. A node
  // that is fenced from its cluster applies its whole log first. A damaged node copies its
  // surviving checkpoint.
  Status StageOwn();
  // Reads the name of the staged file again and returns it. Describe reports it from now on.
  Result<std::string> RefreshStaged() KIWI_EXCLUDES(identity_mu_);

  // Sets the commands that this node logs before any others if it becomes leader while the keyspace
  // is not settled (KeyspaceOptions::settled). They must have no effect on a settled keyspace. Call
  // it before the node starts.
  void SetFirstCommands(std::vector<std::vector<std::string>> commands) {
    first_commands_ = std::move(commands);
  }

  // Returns kNoSpace if the disk is too full for the next start to join or bootstrap a cluster. May
  // block.
  Status CheckFreeSpace() const;
  // Returns the keyspace records that survived disk damage: those of the surviving checkpoint,
  // updated with the newest known ACL users.
  const keyspace::Records& surviving_records() const { return surviving_.records; }
  // See identity::ReadUsers. May block.
  Result<std::string> ReadUsers();
  storage::Keyring& keys() { return *keys_; }
  std::shared_ptr<const storage::Keyring> shared_keys() const { return keys_; }
  // Returns the ids of the master keys that the stored data need (DataLabel::keys). Never waits for
  // the disk.
  std::vector<storage::KeyId> needed_keys() const KIWI_EXCLUDES(needed_keys_mu_);
  // Stores DataLabel::keys durably. Calls must not overlap.
  Status SetNeededKeys(std::vector<storage::KeyId> keys) KIWI_EXCLUDES(label_mu_, needed_keys_mu_);
  // Rewrites the identity file and the log summary under the current key. Returns kAborted after
  // StopScrubber.
  Status ResealUsers() KIWI_EXCLUDES(scrubber_mu_);
  // Starts the ApplyWatch, which restarts this program with `restart_args` if applying a record
  // crashes or hangs.
  void StartWatch(std::vector<std::string> restart_args);
  // Saves the bytes of a skipped poison record for a bug report, unless the data are encrypted.
  // Blocks.
  void SavePoisonRecord(std::string_view record) const;
  // See Scrubber::Start and Scrubber::Stop. Stop the scrubber before the applier's collaborators
  // are destroyed.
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
  // The files that count as damaged if OpenData returns kCorruption. kNone means that the
  // checkpoint is intact but cannot be loaded. A copy from another node would fail in the same way,
  // so no repair is tried.
  enum class Suspect : uint8_t { kLog, kState, kNone };

  Engine(const EngineOptions& options, Clock* clock);
  Status ChooseIdentity(const EngineOptions& options);
  Status OpenData(const EngineOptions& options);
  Status OpenEmpty(EngineOptions* options, const datadir::Damage* damage);
  void FindSurvivingCheckpoint(const datadir::StateOptions& options);
  Status LoadSurvivingRecords();
  void ApplyLogIfFenced();
  Status StoreIdentity() KIWI_EXCLUDES(label_mu_, identity_mu_);
  Status ClaimDirectory(const EngineOptions& options);
  // Returns nullopt unless this error of OpenData means that files are damaged.
  std::optional<datadir::Damage> FindDamage(const EngineOptions& options, Status error) const;
  void CreateNode(const EngineOptions& options);
  Status OpenLog(const EngineOptions& options);
  Status OpenState(const EngineOptions& options);
  Status Load(const EngineOptions& options);
  Status BeginLog(const raft::SnapshotMeta& checkpoint);
  Status AlignLog(const raft::SnapshotMeta& checkpoint, raft::NodeId node_id);
  Status BeginGeneration();

  // Writes shutdown_marker_ if that failed at startup, and makes a failed log writable again.
  Status ResumeLog();
  Status FlushRunMark() KIWI_EXCLUDES(label_mu_);
  Status MarkRun(const EngineOptions& options);
  Status MarkRepairing(bool repairing);
  Status ClearLossMarks();
  // Checks that all directories in use still exist. Any thread that may block can call this.
  Status CheckFolders() const;

  // Counts the keys of all databases without waiting. For a locked stripe, it reuses the previous
  // count.
  uint64_t CountKeys();
  void AddKeyspaceStats(metrics::Report& out);
  void AddPersistenceStats(metrics::Report& out);
  void AddStorageStats(metrics::Report& out);
  void AddApplyStats(metrics::Report& out);

  std::string dir_;
  const std::string log_path_;
  const std::shared_ptr<storage::Keyring> keys_;
  Clock* clock_ = nullptr;
  const raft::NodeId configured_id_;
  const uint64_t feature_level_;
  std::unique_ptr<storage::DirectoryLock> lock_;
  mutable Mutex identity_mu_;  // Guards the next two fields after Open.
  datadir::Identity identity_;
  std::string staged_name_;
  datadir::StagedFile staged_;
  raft::Membership first_membership_;  // The first membership of a new log.
  raft::Membership remembered_;
  // The description of an uninitialized or damaged disk. Set if an empty engine in memory stands in
  // for it.
  std::optional<identity::NodeView> unopened_;
  // The newest checkpoint that survived damage. It may be in quarantine.
  struct SurvivingCheckpoint {
    datadir::StateOptions options;
    std::string name;
    raft::SnapshotMeta meta;
    std::string records;
  };
  std::optional<SurvivingCheckpoint> surviving_checkpoint_;
  struct {
    keyspace::Records records;
    raft::Term term = 0;  // The position at which the users were read.
    raft::LogIndex index = 0;
  } surviving_;
  bool persistent_ = true;                     // The configured engine uses the disk.
  std::vector<storage::FolderWatch> folders_;  // The data and log directories.
  Mutex label_mu_;  // Guards label_ after Open. Held while label_ or identity_ is stored.
  datadir::DataLabel label_;
  mutable Mutex needed_keys_mu_;
  // A copy of label_.keys.
  std::vector<storage::KeyId> needed_keys_ KIWI_GUARDED_BY(needed_keys_mu_);
  datadir::LogSummary summary_;  // The scrubber keeps its own copy up to date.
  Suspect suspect_ = Suspect::kLog;
  // Empty if nothing is stored on disk. Guarded by label_mu_ while the node runs.
  std::optional<datadir::UncleanShutdownMarker> shutdown_marker_;
  std::atomic<bool> loss_marked_{false};  // The disk records that this node must not vote.
  std::atomic<bool> repairing_{false};    // A copy of label_.repairing.
  int64_t advised_ns_ = 0;  // When CheckLossMark last logged its advice or saw a leader.
  std::unique_ptr<raft::DurableLog> log_;
  raft::InitialState initial_;                  // The log's state when it was opened.
  std::shared_ptr<datadir::StateStore> store_;  // Moved to snapshots_ by Open.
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
  uint64_t applied_index_ = 0;
  raft::EntryTime entry_time_;  // The replicated clock of the loaded checkpoint.
};

// --- users in the log ---
//
// Finds the newest ACL users in entries that a node has not applied, or cannot apply.

// Applies a logged command to `records` if it changes users, and ignores it otherwise.
void ApplyUserChange(const std::vector<std::string>& command, keyspace::Records& records);
// Applies the changes of users in the log from index `next` on. Reads the disk, and returns the
// log's errors.
Status ApplyUserChanges(const raft::LogReader& log, raft::LogIndex next,
                        keyspace::Records& records);

}  // namespace kiwi::request
