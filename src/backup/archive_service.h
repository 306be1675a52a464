// Serves committed entries to `kiwi-ctl archive`, and follows the replicated state of the backups
// (state.h), from which log compaction, the conditions and the statistics learn of the archive.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "backup/state.h"
#include "base/clock.h"
#include "base/health/conditions.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/metadata.h"
#include "raft/core/types.h"

namespace kiwi::engine {
class Engine;
}
namespace kiwi::raft {
class Node;
}

namespace kiwi::backup {

// The next committed entries for an archiver.
struct ArchivePiece {
  uint64_t commit_index = 0;
  int64_t unix_ms = 0;  // A time before `commit_index` was read.
  bool leads = false;
  bool compacted = false;  // The entry that the archiver needs next has been compacted away.
  bool complete = false;   // With the frame, the archive has every write up to `commit_index`.
  std::string stamp;       // The node's build id, feature level and encryption key id.
  std::string frame;       // See backup/frame.h. Empty if there is nothing to send.
};

// Thread-safe. Only the const methods may be called on a thread that must not wait.
class ArchiveService final : private keyspace::MetadataListener {
 public:
  // The arguments must outlive the service. Create the service before the node starts, because a
  // running node may compact entries that the archiver still needs.
  ArchiveService(engine::Engine* engine, Clock* clock);

  // Returns the entries after `index`, or kMismatch if the archive was made from a different log
  // history than this node's.
  //
  // Once `index` has reached `goal`, the archiver's own reports wait for another write. Otherwise
  // storing one report would cause the next.
  Result<ArchivePiece> Fetch(uint64_t generation, raft::LogIndex index, raft::LogIndex goal);

  // These methods change the state through the log, and wait for that.
  Status Report(uint64_t generation, ArchiveState archive);
  Status NoteBackup(std::string location);
  Status Forget();

  State state() const KIWI_EXCLUDES(mu_);
  void CheckConditions(health::ConditionList& out) const KIWI_EXCLUDES(mu_);
  void AddStats(metrics::Report& out) const;

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;
  // Reads the metadata item. The caller holds all stripes.
  void Load(uint64_t generation) KIWI_EXCLUDES(mu_);
  Status Change(const StateChange& change);

  Status CheckArchiver(uint64_t generation) const;
  // Encodes the entries after `index`. Returns kCompacted if the log no longer has entry `index`,
  // and an empty string if they are not yet committed and synced on a majority.
  Result<std::string> MakeFrame(uint64_t generation, raft::LogIndex index,
                                const std::vector<raft::Entry>& entries);

  engine::Engine& engine_;
  raft::Node& node_;
  Clock* const clock_;
  // The archive lacks only reports up to this index, as this node has seen in a fetch.
  std::atomic<raft::LogIndex> covered_{0};

  mutable Mutex mu_;
  State state_ KIWI_GUARDED_BY(mu_);
  // The monotonic time at which the archive was last reported as complete, or of the start.
  int64_t complete_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::backup
