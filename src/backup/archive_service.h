// Serves committed entries to `kiwi-ctl archive`, and remembers the archiver's position and the
// time of this node's last backup. Both values are saved in the file `backup-mark`, so that the
// conditions still reveal a dead archiver after this node restarts.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>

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
  bool compacted = false;  // The entry that the archiver needs next has been compacted away.
  std::string stamp;       // The node's build id, feature level and encryption key id.
  std::string frame;       // See backup/frame.h. Empty if there is nothing to send.
};

// Thread-safe. Only the const methods may be called on a thread that must not
// wait for the disk.
class ArchiveService {
 public:
  // The arguments must outlive the service. Create the service before the node starts, because a
  // running node may compact entries that the archiver still needs.
  ArchiveService(request::Engine* engine, Clock* clock);

  // Fetch and Mark record that the archive is complete up to `index`, so that log compaction keeps
  // the later entries for a while. Fetch also returns the next entries. Both return kMismatch if
  // the archive was made from a different log history than this node's. An archiver that keeps
  // running promises its next mark within `next_mark_ms`, and any other passes 0.
  Result<ArchivePiece> Fetch(uint64_t generation, raft::LogIndex index) KIWI_EXCLUDES(mu_);
  Status Mark(uint64_t generation, raft::LogIndex index, int64_t next_mark_ms) KIWI_EXCLUDES(mu_);
  Status Forget() KIWI_EXCLUDES(mu_);

  // Records the current time as last_backup_unix_s(). Call it once a backup is stored.
  void NoteBackup() KIWI_EXCLUDES(mu_);

  // Returns 0 if this node has served no backup that was stored.
  int64_t last_backup_unix_s() const { return last_backup_unix_s_.load(); }
  // Returns the number of committed entries that have not been archived yet, or 0 if there is no
  // archiver.
  uint64_t lag_entries() const;
  // Says how far the archive reaches if a promised mark is overdue, and is otherwise empty.
  std::string DescribeSilence() const;

 private:
  void Load();
  Status CheckArchiver(uint64_t generation) const;
  // Encodes a frame of the entries after `index`, going no further than `last`. Returns kCompacted
  // if the log no longer has them, and an empty string if they are not yet committed and synced on
  // a majority.
  Result<std::string> ReadFrame(uint64_t generation, raft::LogIndex index, raft::LogIndex last);
  void SetArchived(raft::LogIndex index) KIWI_REQUIRES(mu_);
  // Writes the file `backup-mark`. If that fails, also logs the error.
  Status Store() KIWI_REQUIRES(mu_);

  request::Engine& engine_;
  raft::Node& node_;
  Clock* const clock_;
  std::atomic<int64_t> last_backup_unix_s_{0};
  std::atomic<int64_t> next_mark_ms_{0};
  std::atomic<int64_t> marked_ns_;  // Monotonic time of the last mark, or of the start.

  Mutex mu_;  // Serializes changes. Held while the file is written.
  raft::LogIndex stored_index_ KIWI_GUARDED_BY(mu_) = 0;
  std::optional<int64_t> stored_ns_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::backup
