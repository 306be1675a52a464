#include "ctl/shards/backup_folder.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cinttypes>
#include <cstdio>
#include <fstream>
#include <future>
#include <map>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "ctl/backup.h"
#include "ctl/offline/stored_checkpoint.h"
#include "ctl/shards/migration_hold.h"
#include "ctl/shards/shard_dump.h"
#include "ctl/shards/topology.h"
#include "shard/core/reconnect.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

using BackupKeys = std::shared_ptr<const storage::Keyring>;

constexpr char kFolderManifest[] = "/shards";
constexpr char kFolderHeading[] = "kiwi backup of shards 1";

std::string ShardFile(const std::string& folder, shard::ShardId id) {
  return fmt::format("{}/shard-{}", folder, id);
}

struct ShardBackup {
  shard::ShardState state;
  uint64_t index = 0;
  uint64_t bytes = 0;
};

// Returns the state, but without the slots and the copies that `before` lacks. The checkpoint of a moment
// between the two has at least the rest.
shard::ShardState HeldThroughout(const shard::ShardState& before, shard::ShardState after) {
  shard::SlotSet unchanged;
  for (const shard::SlotMap::Run& run : after.directory.slots.runs()) {
    for (const shard::SlotMap::Run& old : before.directory.slots.runs()) {
      if (old.epoch == run.epoch)
        unchanged = unchanged | (shard::SlotSet(old.range) & shard::SlotSet(run.range));
    }
  }
  after.owned = after.owned & before.owned & unchanged;
  after.imports.clear();
  after.exports.clear();
  return after;
}

// Calls `on_begun` once later migrations cannot affect the result.
Result<ShardBackup> FetchShard(const Shard& wanted, const ClusterClientOptions& options,
                               const std::string& path, const BackupKeys& keys, Clock* clock,
                               FunctionRef<void()> on_begun) {
  const ClusterClientOptions access = OptionsFor(wanted, options);
  KIWI_ASSIGN_OR_RETURN(const shard::ShardDump before, DumpShard(access, clock));
  shard::ShardState inside;
  // This estimate stays if the file is encrypted with a key that was not given.
  const auto estimate = [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const shard::ShardDump after, DumpShard(access, clock));
    inside = HeldThroughout(before.state, after.state);
    on_begun();
    return {};
  };
  const auto keep = [&inside](const std::optional<CheckpointReport>& contents, int64_t) {
    if (contents) inside = contents->shard;
    return Status();
  };
  ClusterClient cluster(access, clock);
  KIWI_ASSIGN_OR_RETURN(const Value report,
                        FetchBackup(&cluster, path, /*stale=*/false, keys, keep, estimate));
  if (report.error) return Status(StatusCode::kUnavailable, report.text);
  if (inside.id != wanted.id || inside.detached()) {
    return Status(StatusCode::kUnavailable,
                  "it is not connected to the others; see kiwi-ctl shard reconnect");
  }
  return ShardBackup{.state = std::move(inside),
                     .index = static_cast<uint64_t>(report["index"].number()),
                     .bytes = static_cast<uint64_t>(report["bytes"].number())};
}

// Returns the slots whose newest copy is in none of the files.
shard::SlotSet Uncovered(const shard::SlotSurvey& survey) { return survey.lost | survey.outdated; }

class FolderFetcher {
 public:
  FolderFetcher(const ClusterClientOptions& options, std::string folder, BackupKeys keys,
                Clock* clock)
      : options_(options), folder_(std::move(folder)), keys_(std::move(keys)), clock_(clock) {}

  // A round fails only if shards were added during it, or an election has interrupted the hold.
  Status Run() {
    constexpr int kRoundsMax = 8;
    for (int round = 0; round < kRoundsMax; ++round) {
      std::this_thread::sleep_for(std::chrono::milliseconds(100 * round));
      KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(options_, clock_));
      if (!topology.sharded()) return {StatusCode::kUnavailable, "the node knows no shards"};
      KIWI_RETURN_IF_ERROR(FetchAll(topology));
      std::vector<shard::ShardState> states;
      states.reserve(backups_.size());
      for (const auto& [id, backup] : backups_) states.push_back(backup.state);
      const shard::SlotSurvey survey = SurveySlots(states);
      if (survey.whole() && MissingShards(states).empty()) return WriteManifest(survey.slots);
      for (const auto& [id, backup] : backups_) std::remove(ShardFile(folder_, id).c_str());
      backups_.clear();
    }
    return {StatusCode::kUnavailable, "some slots are in no shard's backup; see kiwi-ctl status"};
  }

 private:
  // Fetches several shards at once, so that the hold is short.
  Status FetchAll(const Topology& topology) {
    constexpr size_t kParallelMax = 16;
    MigrationHold hold(clock_);
    KIWI_RETURN_IF_ERROR(hold.Acquire(topology, options_));
    std::atomic<size_t> begun = 0;
    const auto on_begun = [&] {
      if (++begun == topology.shards.size()) hold.Release();
    };
    for (auto next = topology.shards.begin(); next != topology.shards.end();) {
      std::vector<std::pair<const Shard*, std::future<Result<ShardBackup>>>> fetches;
      for (; next != topology.shards.end() && fetches.size() < kParallelMax; ++next) {
        fetches.emplace_back(&*next, std::async(std::launch::async, [&, wanted = &*next] {
          return FetchShard(*wanted, options_, ShardFile(folder_, wanted->id), keys_, clock_,
                            on_begun);
        }));
      }
      for (auto& [wanted, fetch] : fetches) {
        Result<ShardBackup> backup = fetch.get();
        KIWI_RETURN_IF_ERROR(backup.status().WithContext(wanted->Label()));
        backups_[wanted->id] = *std::move(backup);
      }
    }
    return {};
  }

  Status WriteManifest(const shard::SlotMap& slots) const {
    std::string lines;
    for (const auto& [id, backup] : backups_) {
      lines += fmt::format("shard {} index={} bytes={} slots={}\n", id, backup.index, backup.bytes,
                           slots.SlotsOf(id).ToString());
    }
    KIWI_RETURN_IF_ERROR(storage::CreateFile(folder_ + kFolderManifest,
                                             fmt::format("{}\n{}", kFolderHeading, lines)));
    fmt::print("{}", lines);
    return {};
  }

  const ClusterClientOptions& options_;
  const std::string folder_;
  const BackupKeys keys_;
  Clock* const clock_;
  std::map<shard::ShardId, ShardBackup> backups_;
};

// Returns the state in the file that a line of the manifest describes.
Result<shard::ShardState> CheckListedShard(const std::string& folder, const std::string& line,
                                           const BackupKeys& keys) {
  shard::ShardId id = shard::kNoShard;
  uint64_t index = 0;
  if (std::sscanf(line.c_str(), "shard %" SCNu32 " index=%" SCNu64, &id, &index) != 2) {
    return Status(StatusCode::kCorruption, folder + kFolderManifest + " is damaged");
  }
  const std::string path = ShardFile(folder, id);
  KIWI_ASSIGN_OR_RETURN(CheckpointReport report, InspectCheckpoint(path, keys));
  KIWI_RETURN_IF_ERROR(report.Loads().WithContext(path));
  if (report.shard.id != id || report.meta.index != index) {
    return Status(StatusCode::kCorruption, path + " belongs to another backup");
  }
  fmt::print("checkpoint {} index={} keys={}\n", path, index, report.keys);
  return std::move(report.shard);
}

// Returns false for a link, and for a folder with files that no backup has written.
bool MayBeUnfinishedBackup(const std::string& path) {
  const std::string unlinked =
      storage::CanonicalPath(storage::ParentPath(path)) + "/" + storage::FileName(path);
  return storage::AbsolutePath(unlinked) == storage::CanonicalPath(path) &&
         std::ranges::all_of(storage::NamesIn(path), [&path](const std::string& name) {
           return storage::IsRegularFile(path + "/" + name) &&
                  (name == storage::DirectoryLock::kFileName || name.starts_with("shard"));
         });
}

}  // namespace

Status FetchBackupFolder(const ClusterClientOptions& options, const std::string& path,
                         const BackupKeys& keys, Clock* clock) {
  const std::string whole = storage::AbsolutePath(path);
  const std::string partial = whole + storage::kPartialSuffix;
  if (storage::Exists(whole)) return {StatusCode::kInvalidArgument, path + " exists already"};
  // As for a single file, a missing folder may be a mistyped path or a disk that is not mounted.
  if (!storage::IsDirectory(storage::ParentPath(whole))) {
    return {StatusCode::kNotFound, "cannot create " + path + ": its folder is missing"};
  }
  if (whole.ends_with(storage::kPartialSuffix)) {
    return {StatusCode::kInvalidArgument, path + " has the name of an unfinished backup"};
  }
  if (!MayBeUnfinishedBackup(partial)) {
    return {StatusCode::kInvalidArgument, partial + " exists, and is no unfinished backup"};
  }
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(partial));
  KIWI_ASSIGN_OR_RETURN(const auto lock, storage::DirectoryLock::Take(partial));
  // An interrupted backup has left these.
  for (const std::string& name : storage::NamesIn(partial)) {
    if (name == storage::DirectoryLock::kFileName) continue;
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(partial + "/" + name));
  }
  Status status = FolderFetcher(options, partial, keys, clock).Run();
  if (status.ok()) status = storage::Move(partial, whole);
  if (status.ok()) return storage::RemoveAll(whole + "/" + storage::DirectoryLock::kFileName);
  (void)storage::RemoveAll(partial);
  return status.WithContext("no backup was made");
}

bool IsBackupFolder(const std::string& path) {
  return storage::Exists(path + kFolderManifest) ||
         storage::Exists(ShardFile(path, shard::kFirstShard));
}

Status CheckBackupFolder(const std::string& path, const BackupKeys& keys) {
  std::ifstream manifest(path + kFolderManifest);
  std::string line;
  std::vector<shard::ShardState> states;
  if (std::getline(manifest, line) && line == kFolderHeading) {
    while (std::getline(manifest, line)) {
      KIWI_ASSIGN_OR_RETURN(shard::ShardState state, CheckListedShard(path, line, keys));
      states.push_back(std::move(state));
    }
  }
  if (states.empty() || !MissingShards(states).empty()) {
    return {StatusCode::kCorruption,
            path + kFolderManifest + " is missing, damaged or lacks a shard"};
  }
  if (const shard::SlotSet slots = Uncovered(SurveySlots(states)); !slots.empty()) {
    return {StatusCode::kCorruption, "the backup lacks the slots " + slots.ToString()};
  }
  fmt::print("no damage found\n");
  return {};
}

}  // namespace kiwi::ctl
