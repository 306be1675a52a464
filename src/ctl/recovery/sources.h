// Makes the one file from which a recovered shard begins. It is filled slot by slot, because slots may have moved between
// the shards since a backup. A cluster without shards counts as one shard that owns all slots.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "backup/restore.h"
#include "ctl/offline/scratch_dir.h"
#include "ctl/recovery/recover.h"
#include "identity/recovery.h"
#include "shard/core/state.h"

namespace kiwi::ctl {

// A backup, or the data of an archive at the target.
struct SourceFile {
  std::string origin;  // The path that the operator has given.
  std::string path;    // A backup with the same data.
  std::string name;    // See backup::Image::name.
  int64_t unix_ms = 0;
  bool ends_early = false;  // The archive has no entry from the target on.
  raft::SnapshotMeta meta;
  shard::ShardState state;
  bool has_other_databases = false;  // It has keys outside of database 0.
};

// Says where the slots of a shard get their keys.
struct SlotSources {
  std::vector<shard::SlotSet> of_file;  // In the order of Sources::files.
  shard::SlotSet kept;                  // The survivor keeps these.
  shard::SlotSet later;                 // These come from the end of the shard's archive.
  shard::SlotSet emptied;
};

// A node whose data may be used. The pointer is null if there is none.
struct Survivor {
  const identity::Surveyed* node = nullptr;
  shard::SlotSet slots;     // It has the keys of these.
  shard::SlotSet arriving;  // A part of them, which another shard is handing over.
};

// Returns the slots whose keys are complete in data with this state.
shard::SlotSet SlotsHeld(const shard::ShardState& state);

// The class is not thread-safe. It keeps at most two files' data in memory.
class Sources {
 public:
  // Reads and verifies everything that `options` names, which must outlive the result.
  static Result<Sources> Read(const RecoverOptions& options);

  // They belong to one cluster, and to different shards.
  const std::vector<SourceFile>& files() const { return files_; }
  // Returns true if the files come from another cluster than the group.
  bool IsForeign(const raft::Membership& group) const;

  Result<SlotSources> Assign(const raft::Membership& group, const shard::SlotSet& owned,
                             const Survivor& survivor);
  // Builds the file, stages it at the plan's donor, and names it in the record. There must be a file or a survivor.
  Status Stage(identity::Nodes& nodes, const SlotSources& slots, const Survivor& survivor,
               identity::RecoveryPlan* plan);

 private:
  explicit Sources(const RecoverOptions* options) : options_(options) {}
  Result<SourceFile> ReadFile(const std::string& origin, const backup::Target& until);
  Result<backup::Image> Load(const std::string& path, bool keep_ttl) const;
  Result<backup::Image> Assemble(const raft::Membership& group, const SlotSources& slots,
                                 const std::string& survivor_file) const;

  const RecoverOptions* options_;
  std::unique_ptr<ScratchDir> scratch_;
  std::vector<SourceFile> files_;
  std::map<shard::ShardId, SourceFile> ends_;  // The archives at their ends, once they are needed.
  int saved_ = 0;                              // Numbers the files in scratch_.
};

}  // namespace kiwi::ctl
