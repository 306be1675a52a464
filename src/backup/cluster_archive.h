// Reads the archives or backups of several shards as one source.
//
// A cluster's archive is a folder with one archive for each shard, in the subfolder `shard-N`. If
// the archive was begun for a single shard, or before the cluster had shards, that shard's archive
// stays in the folder itself.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "backup/frame.h"
#include "backup/restore.h"
#include "backup/target.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"

namespace kiwi::backup {

std::string ShardArchivePath(const std::string& dir, shards::ShardId shard);
// Returns the paths of the shards' archives in `path`, or nothing if `path` is no archive.
// ShardArchivePath selects one shard, even if that shard's archive is in the folder itself.
Result<std::vector<std::string>> ListShardArchives(const std::string& path);

// Gives the number `copy` those slots in *copies of which `state` has the newest version. The copy
// that owns a slot at the highest epoch wins, and one to which it was still migrating ranks lowest.
void RankCopy(const shards::ShardState& state, shards::ShardId copy, shards::SlotMap* copies);

// One shard's backup or archive, and the point up to which it is replayed.
struct Origin {
  std::string path;
  Target until = {};
  bool ends_early = false;  // The archive ends before the target, so `until` is empty.
};

// Calls `load` for each shard in `paths`, which are backup files and archives. `load` returns the
// shard's state at the restored point, or the error of Image::Load.
//
// The archive of an idle or removed shard may end before `until`, and is then loaded up to its end.
// The archive of a shard that was added later has no backup from before `until`, and is skipped.
// Both are errors if no archive reaches `until`, or if the other shards lack some slots.
Status ForEachOrigin(const std::vector<std::string>& paths, const Target& until,
                     FunctionRef<Result<shards::ShardState>(const Origin&)> load);

struct MergeRequest {
  std::vector<std::string> paths;  // As for ForEachOrigin.
  Target until = {};
  bool keep_ttl = false;
  // Keys for which this returns false need not be in the result, which saves memory.
  KeyFilter wanted = nullptr;
};

struct MergedImage {
  Image image;
  shards::SlotSet slots;                 // The slots whose keys are all present.
  std::vector<std::string> ended_early;  // The archives that end before the target.
};

// Loads the shards one after the other into one image, taking each slot from its newest owner. See
// Image::Load for the other arguments and the errors.
Result<MergedImage> LoadMerged(const MergeRequest& request, const Keys& keys,
                               uint64_t feature_level, Clock* clock);

}  // namespace kiwi::backup
