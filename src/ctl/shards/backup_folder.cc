#include "ctl/shards/backup_folder.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cinttypes>
#include <cstdint>
#include <cstdio>
#include <fstream>
#include <future>
#include <map>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "ctl/backup.h"
#include "ctl/offline/stored_checkpoint.h"
#include "ctl/shards/topology.h"
#include "shard/core/generation.h"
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

Result<shard::ShardState> DumpShard(const ClusterClientOptions& options,
                                    const std::string& cluster_id, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(options, clock).TellLeader({"SHARD", "DUMP"}));
  if (reply.error) return Status(StatusCode::kInvalidArgument, reply.text);
  std::optional<shard::ShardDump> dump = kiwi::Decode<shard::ShardDump>(reply.text);
  if (!dump) return Status(StatusCode::kSerialization, "the reply to SHARD DUMP is malformed");
  if (std::to_string(dump->cluster_id) != cluster_id)
    return Status(StatusCode::kUnavailable, "another cluster answers at its address");
  return std::move(dump->state);
}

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
Result<ShardBackup> FetchShard(const Shard& wanted, const std::string& cluster_id,
                               const ClusterClientOptions& options, const std::string& path,
                               const BackupKeys& keys, Clock* clock, FunctionRef<void()> on_begun) {
  const ClusterClientOptions access = OptionsFor(wanted, options);
  KIWI_ASSIGN_OR_RETURN(const shard::ShardState before, DumpShard(access, cluster_id, clock));
  shard::ShardState inside;
  // This estimate stays if the file is encrypted with a key that was not given.
  const auto estimate = [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const shard::ShardState after, DumpShard(access, cluster_id, clock));
    inside = HeldThroughout(before, after);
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
  if (inside.id != wanted.id)
    return Status(StatusCode::kUnavailable, "another shard answers at its address");
  return ShardBackup{.state = std::move(inside),
                     .index = static_cast<uint64_t>(report["index"].number()),
                     .bytes = static_cast<uint64_t>(report["bytes"].number())};
}

// Returns the slots whose newest copy is in none of the files.
shard::SlotSet Uncovered(const std::vector<shard::ShardState>& states) {
  const shard::ShardState newest = {.directory = NewestDirectory(states),
                                    .owned = shard::SlotSet::All()};
  shard::SlotSet slots = newest.owned;
  for (const shard::ShardState& state : states) slots = slots - HeldThroughout(newest, state).owned;
  return slots;
}

bool HasAllShards(const std::vector<shard::ShardState>& states) {
  return std::ranges::all_of(NewestDirectory(states).shards, [&](const shard::ShardInfo& listed) {
    return std::ranges::count(states, listed.id, &shard::ShardState::id) != 0;
  });
}

// Keeps all slots with their shards, by SHARD HOLD. Migrations go on copying meanwhile.
// A thread for each shard renews the hold with its leader. The hold expires within seconds if this process dies,
// and has a gap after an election.
class MigrationHold {
 public:
  explicit MigrationHold(Clock* clock);
  // Releases the hold, and waits until the shards have been told.
  ~MigrationHold();

  // Sets the hold, and waits until the handovers that have begun before have ended. Call it once.
  Status Acquire(const Topology& topology, const ClusterClientOptions& options);
  // Any thread may call this. It does not wait.
  void Release() KIWI_EXCLUDES(mu_);

 private:
  Status Tell(const ClusterClientOptions& shard, int64_t duration_ms) const;
  void RenewUntilReleased(ClusterClientOptions shard);
  // Waits until the hold is released or due for renewal. Returns true if it is released.
  bool AwaitRelease() KIWI_EXCLUDES(mu_);

  Clock* const clock_;
  const std::string id_;
  Mutex mu_;
  CondVar changed_;
  bool released_ KIWI_GUARDED_BY(mu_) = false;
  std::vector<std::future<void>> threads_;
};

constexpr int64_t kHoldMs = 10'000;
constexpr int64_t kHoldRenewalMs = 1000;

MigrationHold::MigrationHold(Clock* clock)
    : clock_(clock), id_(std::to_string(EntropySeed() >> 1)) {}

MigrationHold::~MigrationHold() {
  Release();
  for (const std::future<void>& thread : threads_) thread.wait();
}

Status MigrationHold::Acquire(const Topology& topology, const ClusterClientOptions& options) {
  std::vector<std::future<Status>> results;
  for (const Shard& shard : topology.shards) {
    std::promise<Status> result;
    results.push_back(result.get_future());
    auto hold = [this, access = OptionsFor(shard, options), result = std::move(result)]() mutable {
      result.set_value(Tell(access, kHoldMs));
      RenewUntilReleased(std::move(access));
    };
    threads_.push_back(std::async(std::launch::async, std::move(hold)));
  }
  for (size_t i = 0; i < results.size(); ++i) {
    // The backup may be complete even if a handover is stuck.
    if (const Status status = results[i].get(); status.code() != StatusCode::kBusy)
      KIWI_RETURN_IF_ERROR(status.WithContext(topology.shards[i].Label()));
  }
  return {};
}

void MigrationHold::Release() {
  MutexLock lock(mu_);
  released_ = true;
  changed_.NotifyAll();
}

Status MigrationHold::Tell(const ClusterClientOptions& shard, int64_t duration_ms) const {
  KIWI_ASSIGN_OR_RETURN(
      const Value reply,
      ClusterClient(shard, clock_).TellLeader({"SHARD", "HOLD", id_, std::to_string(duration_ms)}));
  return reply.error ? Status(StatusCode::kInvalidArgument, reply.text) : Status();
}

void MigrationHold::RenewUntilReleased(ClusterClientOptions shard) {
  shard.timeout_ms = std::min(shard.timeout_ms, kHoldMs / 2);
  while (!AwaitRelease()) (void)Tell(shard, kHoldMs);
  (void)Tell(shard, 0);
}

bool MigrationHold::AwaitRelease() {
  MutexLock lock(mu_);
  if (!released_) changed_.WaitFor(mu_, std::chrono::milliseconds(kHoldRenewalMs));
  return released_;
}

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
      if (Uncovered(states).empty() && HasAllShards(states))
        return WriteManifest(NewestDirectory(states).slots);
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
          return FetchShard(*wanted, topology.cluster_id, options_, ShardFile(folder_, wanted->id),
                            keys_, clock_, on_begun);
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

// Inspects the file that a line of the manifest describes.
Result<CheckpointReport> CheckListedShard(const std::string& folder, const std::string& line,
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
  return report;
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
  uint64_t cluster_id = 0;
  std::vector<shard::ShardState> states;
  if (std::getline(manifest, line) && line == kFolderHeading) {
    while (std::getline(manifest, line)) {
      KIWI_ASSIGN_OR_RETURN(CheckpointReport report, CheckListedShard(path, line, keys));
      if (states.empty()) cluster_id = report.meta.membership.cluster_id;
      if (report.meta.membership.cluster_id != cluster_id)
        return {StatusCode::kCorruption, path + " has files of different clusters"};
      states.push_back(std::move(report.shard));
    }
  }
  if (states.empty() || !HasAllShards(states)) {
    return {StatusCode::kCorruption,
            path + kFolderManifest + " is missing, damaged or lacks a shard"};
  }
  if (const shard::SlotSet slots = Uncovered(states); !slots.empty()) {
    return {StatusCode::kCorruption, "the backup lacks the slots " + slots.ToString()};
  }
  fmt::print("no damage found\n");
  return {};
}

}  // namespace kiwi::ctl
