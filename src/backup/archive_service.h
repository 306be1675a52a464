// Serves committed entries to `kiwi-ctl archive`, and remembers the archiver's position and the
// time of this node's last backup. The file `backup-mark` keeps both across restarts, so that the
// metrics still reveal an archiver that has died.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::request {
class Engine;
}
namespace kiwi::raft {
class Node;
}

namespace kiwi::backup {

// The next committed entries for an archiver.
struct ArchivePiece {
  uint64_t commit_index = 0;
  bool leads = false;
  bool compacted = false;  // This node no longer has the next entry.
  std::string stamp;       // The node's build, feature level and key.
  std::string frame;       // See backup/frame.h. Empty if there is nothing to send.
};

// Thread-safe. Only last_backup_unix_s() and lag_entries() may be called on a thread that must not
// wait for the disk.
class ArchiveService {
 public:
  // The arguments must outlive the service. Create it before the node starts and can compact its
  // log.
  ArchiveService(request::Engine* engine, Clock* clock);

  // Fetch and Mark record that the archive reaches `index`, so that compaction keeps the later
  // entries for a while. Fetch also returns the next entries. Both return kMismatch if the archive
  // is not from this node's log history.
  Result<ArchivePiece> Fetch(uint64_t generation, raft::LogIndex index) KIWI_EXCLUDES(mu_);
  Status Mark(uint64_t generation, raft::LogIndex index) KIWI_EXCLUDES(mu_);
  Status Forget() KIWI_EXCLUDES(mu_);

  // Records the current time as last_backup_unix_s(). Call it when a backup is complete.
  void NoteBackup() KIWI_EXCLUDES(mu_);

  // Returns 0 if this node has served no backup.
  int64_t last_backup_unix_s() const { return last_backup_unix_s_.load(); }
  // Returns the number of committed entries that the archiver has not stored, or 0 without an
  // archiver.
  uint64_t lag_entries() const;

 private:
  void Load();
  Status CheckGeneration(uint64_t generation) const;
  // Encodes the entries after `index`, up to `last` at most, or returns kCompacted. Returns an
  // empty string if those entries are not yet committed and synced on a majority.
  Result<std::string> ReadFrame(uint64_t generation, raft::LogIndex index, raft::LogIndex last);
  void SetArchived(raft::LogIndex index) KIWI_REQUIRES(mu_);
  // Writes the file `backup-mark`, and logs a failure.
  Status Store() KIWI_REQUIRES(mu_);

  request::Engine& engine_;
  raft::Node& node_;
  Clock* const clock_;
  std::atomic<int64_t> last_backup_unix_s_{0};

  Mutex mu_;  // Serializes changes. Held while the file is written.
  raft::LogIndex stored_index_ KIWI_GUARDED_BY(mu_) = 0;
  std::optional<int64_t> stored_ns_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::backup
