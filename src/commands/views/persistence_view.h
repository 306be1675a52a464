// Lets commands save the data: as a checkpoint, as a backup, for a replica, or before a shutdown.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "commands/views/replica_view.h"

namespace kiwi::commands {

struct ShutdownRequest {
  enum class Save : uint8_t { kAsConfigured, kNo, kYes };
  Save save = Save::kAsConfigured;
  bool now = false;    // do not wait for clients' replies to drain
  bool force = false;  // go on when a last checkpoint fails
};

// Describes a backup file.
struct BackupReport {
  std::string path;
  uint64_t index = 0;  // The backup covers the log up to this entry.
  uint64_t term = 0;
  uint64_t bytes = 0;
};

// Holds one piece of a backup that a client fetches. An empty piece marks the end.
struct BackupPiece {
  uint64_t index = 0;  // The backup covers the log up to this entry.
  uint64_t term = 0;
  std::string bytes;
};

// Holds the next committed entries for an archiver.
struct ArchivePiece {
  uint64_t commit_index = 0;
  bool leads = false;
  bool compacted = false;  // This node no longer has the next entry.
  std::string stamp;       // It names the node's build, feature level and key.
  std::string frame;       // See archive/frame.h. It is empty if there is nothing to send.
};

// Describes a node's encryption keys by their ids.
struct KeyReport {
  std::string key;       // The node's data need only this key.
  std::string unneeded;  // The key source also has these, separated by commas.
};

// Implementations are thread-safe.
class PersistenceView {
 public:
  virtual ~PersistenceView() = default;

  // Blocks until this node has applied every write that any node acknowledged before the call.
  // Returns kBusy if no leader confirms that in time. The other methods save what is applied.
  virtual Status CatchUp() = 0;
  // Starts a checkpoint. With `wait`, it blocks until the checkpoint is durable. Without, it returns
  // kBusy if one is already running.
  virtual Status Checkpoint(bool wait) = 0;
  // Writes a backup, and blocks until it is durable. Returns
  // kInvalidArgument if `name` is not a plain file name or the file exists.
  virtual Result<BackupReport> Backup(std::string_view name) = 0;
  // Returns the piece of the client's backup at byte `position`. Position 0 starts a new backup.
  // Returns kBusy if the client should try again later.
  virtual Result<BackupPiece> FetchBackup(uint64_t client_id, uint64_t position) = 0;
  // Records that the archive of a cluster reaches `index`, so that compaction keeps the later entries for a while.
  // FetchEntries also returns the first of them. Both return kConfig if this node does not continue that archive.
  virtual Result<ArchivePiece> FetchEntries(uint64_t generation, uint64_t index) = 0;
  virtual Status MarkArchived(uint64_t generation, uint64_t index) = 0;
  virtual Status ForgetArchive() = 0;
  // Writes the current data to a file for a replica. The call may block for minutes.
  virtual Result<DataFile> MakeDataFile(const ReplicaOptions& options) = 0;
  // Reads the encryption keys again, and blocks until the data need only the first one. Returns kBusy if the
  // client should try again later.
  virtual Result<KeyReport> RotateKey() = 0;
  // Writes a last checkpoint if `request` asks for one, and starts the shutdown. On success the
  // caller must not reply.
  virtual Status RequestShutdown(const ShutdownRequest& request) = 0;
};

}  // namespace kiwi::commands
