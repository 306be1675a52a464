#include "backup/cluster_archive.h"

#include <spdlog/fmt/fmt.h>

#include <functional>
#include <map>
#include <optional>
#include <string_view>
#include <utility>

#include "backup/location.h"
#include "backup/manifest.h"
#include "cluster/recovery/survey.h"
#include "cluster/shards/log/shard_state.h"
#include "raft/identity/view.h"

namespace kiwi::backup {
namespace {

constexpr std::string_view kShardFolderPrefix = "shard-";

// A folder that an operator has renamed, for example to `shard-2.damaged`, is no longer a part of
// the archive.
bool IsShardFolderName(std::string_view name) {
  return name.starts_with(kShardFolderPrefix) &&
         name.find_first_not_of("0123456789", kShardFolderPrefix.size()) == std::string_view::npos;
}

// Works like IsArchive, but reports the failure of a bucket.
Result<bool> HoldsArchive(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const Kind kind, KindOf(path));
  if (kind != Kind::kFolder) return false;
  const Status manifest = ReadManifest(path).status();
  if (IsStoreFailure(manifest)) return manifest;
  return manifest.ok() || IsArchive(path);
}

// Returns the folder above `path` if `path` is the ShardArchivePath of the archive in that folder.
std::optional<std::string> FindArchiveAbove(std::string path) {
  while (path.ends_with('/')) path.pop_back();
  const size_t slash = path.rfind('/');
  if (slash == std::string::npos || !path.substr(slash + 1).starts_with(kShardFolderPrefix))
    return std::nullopt;
  std::string dir = path.substr(0, slash);
  const Result<Manifest> manifest = ReadManifest(dir);
  if (!manifest.ok() || ShardArchivePath(dir, manifest->shard) != path) return std::nullopt;
  return dir;
}

struct ListedOrigin {
  std::string path;
  bool may_be_newer = false;  // One of several shards in a cluster's archive.
};

Result<std::vector<ListedOrigin>> ListOrigins(const std::vector<std::string>& paths) {
  std::vector<ListedOrigin> origins;
  for (const std::string& path : paths) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> archives, ListShardArchives(path));
    if (archives.empty()) origins.push_back({.path = path});
    for (const std::string& archive : archives)
      origins.push_back({.path = archive, .may_be_newer = archives.size() > 1});
  }
  return origins;
}

// Returns true if `generation` began in an earlier second than `unix_ms`.
bool BeganBefore(uint64_t generation, int64_t unix_ms) {
  constexpr int kTimeShift = identity::kGenerationRandomBits + identity::kGenerationCounterBits;
  return std::cmp_less(generation >> kTimeShift, unix_ms / 1000);
}

// Loads the archive in *path. If a time is before its first backup, loads the earlier generation
// that was running at that time instead, and stores its folder in *path.
Result<shards::ShardState> LoadGenerationAt(
    const Target& until, FunctionRef<Result<shards::ShardState>(const Origin&)> load,
    std::string* path) {
  Result<shards::ShardState> state = load({.path = *path, .until = until});
  if (state.status().code() != StatusCode::kNotFound || !until.unix_ms) return state;
  const Result<Manifest> current = ReadManifest(*path);
  if (!current.ok()) return state;
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> folders, ListEarlierArchives(*path));
  std::map<uint64_t, std::string, std::greater<>> newest_first;
  for (const std::string& folder : folders) {
    const Result<Manifest> manifest = ReadManifest(folder);
    if (manifest.ok()) newest_first[manifest->generation] = folder;
    if (IsStoreFailure(manifest.status())) return manifest.status();
  }
  uint64_t successor = current->generation;
  for (const auto& [generation, folder] : newest_first) {
    Result<shards::ShardState> earlier = load({.path = folder, .until = until});
    // The end of a generation must not stand in for a time at which its successor was running.
    if (earlier.status().code() == StatusCode::kUnavailable &&
        BeganBefore(successor, *until.unix_ms))
      break;
    if (earlier.status().code() != StatusCode::kNotFound) {
      *path = folder;
      return earlier;
    }
    successor = generation;
  }
  return state;
}

}  // namespace

std::string ShardArchivePath(const std::string& dir, shards::ShardId shard) {
  return fmt::format("{}{}{}{}", dir, dir.ends_with('/') ? "" : "/", kShardFolderPrefix, shard);
}

Result<std::vector<std::string>> ListShardArchives(const std::string& path) {
  std::vector<std::string> archives;
  KIWI_ASSIGN_OR_RETURN(const Kind kind, KindOf(path));
  if (kind == Kind::kNothing) {
    if (std::optional<std::string> above = FindArchiveAbove(path)) archives.push_back(*above);
  }
  if (kind != Kind::kFolder) return archives;
  std::vector<std::string> folders = {path};
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListFolder(path));
  for (const std::string& name : names) {
    if (IsShardFolderName(name)) folders.push_back(path + (path.ends_with('/') ? "" : "/") + name);
  }
  for (std::string& folder : folders) {
    KIWI_ASSIGN_OR_RETURN(const bool holds, HoldsArchive(folder));
    if (holds) archives.push_back(std::move(folder));
  }
  return archives;
}

void RankCopy(const shards::ShardState& state, shards::ShardId copy, shards::SlotMap* copies) {
  copies->Assign(recovery::SlotsHeld(state), copy, 1);
  for (const shards::SlotMap::Run& run : state.directory.slots.runs())
    copies->Assign(shards::SlotSet(run.range) & state.owned, copy, run.epoch + 2);
}

Status ForEachOrigin(const std::vector<std::string>& paths, const Target& until,
                     FunctionRef<Result<shards::ShardState>(const Origin&)> load) {
  KIWI_ASSIGN_OR_RETURN(std::vector<ListedOrigin> origins, ListOrigins(paths));
  if (until.position && origins.size() > 1) {
    return {StatusCode::kInvalidArgument,
            "each shard has its own log positions: give --until-time, or name one shard's "
            "archive, such as ARCHIVE/shard-1"};
  }
  Status early;
  Status skipped;
  bool reached = false;
  shards::SlotSet held;
  for (auto& [path, may_be_newer] : origins) {
    Result<shards::ShardState> state = LoadGenerationAt(until, load, &path);
    if (origins.size() == 1) return state.status();
    reached = reached || state.ok();
    if (state.status().code() == StatusCode::kUnavailable && !until.empty()) {
      early = state.status().WithContext(path);
      state = load({.path = path, .ends_early = true});
    }
    if (state.status().code() == StatusCode::kNotFound && may_be_newer) {
      if (skipped.ok()) skipped = state.status().WithContext(path);
      continue;
    }
    KIWI_RETURN_IF_ERROR(may_be_newer ? state.status().WithContext(path) : state.status());
    held = held | recovery::SlotsHeld(*state);
  }
  if (!skipped.ok() && held != shards::SlotSet::All()) return skipped;
  return reached ? Status() : early;
}

Result<MergedImage> LoadMerged(const MergeRequest& request, const Keys& keys,
                               uint64_t feature_level, Clock* clock) {
  std::optional<Image> merged;
  std::vector<std::string> ended_early;
  shards::SlotMap copies;
  shards::ShardId loaded = 0;
  shards::SlotSet held;
  const auto load = [&](const Origin& origin) -> Result<shards::ShardState> {
    if (merged && request.wanted) merged->DropSlots([](uint16_t) { return false; }, request.wanted);
    const RestoreSource source = {origin.path, origin.until, request.keep_ttl};
    KIWI_ASSIGN_OR_RETURN(Image image, Image::Load(source, keys, feature_level, clock));
    shards::ShardState state = commands::LoadShardState(image.keyspace().metadata());
    RankCopy(state, ++loaded, &copies);
    const shards::SlotSet taken = copies.SlotsOf(loaded);
    if (merged) {
      const shards::SlotSet kept = held - taken;
      merged->ForgetShard();
      merged->DropSlots([&kept](uint16_t slot) { return !kept.Contains(slot); });
      KIWI_RETURN_IF_ERROR(merged->Merge(image, taken, request.wanted));
    } else {
      merged.emplace(std::move(image));
    }
    held = held | taken;
    if (origin.ends_early) ended_early.push_back(origin.path);
    return state;
  };
  KIWI_RETURN_IF_ERROR(ForEachOrigin(request.paths, request.until, load));
  if (!merged) return Status(StatusCode::kNotFound, "there is no backup to load");
  return MergedImage{*std::move(merged), std::move(held), std::move(ended_early)};
}

}  // namespace kiwi::backup
