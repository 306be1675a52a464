// Shards write their checkpoints at slightly different moments, so a slot that moved between shards
// in that time could be missing from every file. To prevent this, slot handovers are put on hold
// until every shard has written its checkpoint. The hold is a lease that can lapse, so the result
// is verified as well: the files together must contain the newest copy of every slot.
#include "ctl/backup.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cinttypes>
#include <cstdint>
#include <cstdio>
#include <functional>
#include <future>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <sstream>
#include <utility>
#include <vector>

#include "backup/location.h"
#include "backup/s3.h"
#include "base/fields.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "cluster/shards/core/generation.h"
#include "ctl/offline/stored_data.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- one file ---

namespace {

// Returns the error for an interrupted backup. It is never kUnknownOutcome, because a backup
// changes nothing on the server.
Status Incomplete(const Status& why) {
  return {StatusCode::kNetwork,
          "the backup is incomplete, and no file was saved: " + std::string(why.message())};
}

// A callback that decides whether to accept a backup file; returning an error rejects it. Receives
// the result of VerifyBackup and the node's shard number (0 if unsharded).
using BackupCheck = std::function<Status(const std::optional<CheckpointReport>&, int64_t shard)>;

Status UploadBackupFile(const std::string& path, const std::string& url) {
  KIWI_ASSIGN_OR_RETURN(const auto file, backup::OpenFile(path));
  return backup::s3::Upload(url, *file);
}

// Checks that a verified file is still there under its final name. A FUSE mount may lose track of a
// file that is renamed before its upload.
Status ReadBack(const std::string& path, uint64_t bytes) {
  const auto file = backup::OpenFile(path);
  const Result<std::string> end =
      file.ok() ? (*file)->ReadUpTo(bytes - 1, 2) : Result<std::string>(file.status());
  KIWI_RETURN_IF_ERROR(end.status().WithContext("the backup cannot be read back"));
  if (end->size() == 1) return {};
  return {StatusCode::kIo, "the backup cannot be read back: " + path + " has changed its size"};
}

// Calls `fetch` with the path of the file that it must write. That path is `location` itself,
// unless the file has to be uploaded to a bucket.
Result<BackupSummary> SaveTo(const std::string& location,
                             FunctionRef<Result<BackupSummary>(const std::string&)> fetch) {
  if (!backup::InBucket(location)) {
    KIWI_ASSIGN_OR_RETURN(const BackupSummary summary, fetch(location));
    KIWI_RETURN_IF_ERROR(ReadBack(location, summary.bytes));
    return summary;
  }
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(location));
  if (location.ends_with('/') || location.find('/', backup::s3::kScheme.size()) == location.npos)
    return Status(StatusCode::kInvalidArgument, "name the backup, as in s3://bucket/prefix/name");
  if (kind != backup::Kind::kNothing)
    return Status(StatusCode::kInvalidArgument, location + " exists already");
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<ScratchDir> scratch, ScratchDir::Create());
  const std::string path = scratch->path() + "/backup";
  KIWI_ASSIGN_OR_RETURN(const BackupSummary summary, fetch(path));
  KIWI_RETURN_IF_ERROR(UploadBackupFile(path, location).WithContext("cannot upload the backup"));
  return summary;
}

// Writes the backup to `file`, verifies it and commits the file. `reply` holds the first piece of
// the backup, and the remaining pieces are fetched from `client`. `client` may be null if `reply`
// is an error.
Result<BackupSummary> StoreBackup(Result<Value> reply, Client* client, storage::NewFile& file,
                                  const BackupKeys& keys, const BackupCheck& check) {
  uint64_t bytes = 0;
  while (reply.ok() && !reply->error && !(*reply)["piece"].text.empty()) {
    const std::string& piece = (*reply)["piece"].text;
    KIWI_RETURN_IF_ERROR(file.Append(piece));
    bytes += piece.size();
    reply = client->Command({"RAFT.FETCH_BACKUP", std::to_string(bytes)});
  }
  if (!reply.ok()) return Incomplete(reply.status());
  if (reply->error) return Status(StatusCode::kUnavailable, reply->text);
  if (bytes == 0) return Incomplete({StatusCode::kNetwork, "the node sent no data"});
  KIWI_RETURN_IF_ERROR(file.Flush());
  const Result<std::optional<CheckpointReport>> contents = VerifyBackup(file.partial_path(), keys);
  KIWI_RETURN_IF_ERROR(
      contents.status().WithContext("the backup does not load, and no file was saved"));
  if (check) KIWI_RETURN_IF_ERROR(check(*contents, (*reply)["shard"].number()));
  KIWI_RETURN_IF_ERROR(file.Commit());
  return BackupSummary{.index = static_cast<uint64_t>((*reply)["index"].number()),
                       .term = static_cast<uint64_t>((*reply)["term"].number()),
                       .bytes = bytes,
                       .node = client->address()};
}

// Fetches a backup from the first node that answers. Calls `on_begun` once that node has written
// its checkpoint.
Result<BackupSummary> FetchFromAny(ClusterClient* cluster, const std::string& path, bool stale,
                                   const BackupKeys& keys, const BackupCheck& check,
                                   const std::function<Status()>& on_begun = nullptr) {
  storage::NewFile file(path);
  KIWI_RETURN_IF_ERROR(file.Create());
  std::unique_ptr<Client> client;
  std::vector<std::string> begin = {"RAFT.FETCH_BACKUP", "0"};
  if (stale) begin.emplace_back("STALE");
  Result<Value> reply = cluster->SendToAny(begin, &client);
  if (on_begun && reply.ok() && !reply->error) KIWI_RETURN_IF_ERROR(on_begun());
  return StoreBackup(std::move(reply), client.get(), file, keys, check);
}

// Lets the cluster of `node` record a backup that is durable at `location`.
void ReportStored(const Address& node, const std::string& location,
                  const ClusterClientOptions& cluster) {
  constexpr int64_t kReportMs = 5000;
  const Result<Value> reply =
      AskNode(node, cluster.connect, kReportMs,
              {"RAFT.FETCH_BACKUP", "STORED", backup::AbsoluteLocation(location)});
  if (reply.ok() && !reply->error) return;
  PrintWarning("the backup is stored, but " + node.ToString() + " could not record that");
}

}  // namespace

Result<BackupSummary> FetchBackup(Client* leader, const ClusterClientOptions& cluster,
                                  const std::string& path, const BackupKeys& keys) {
  const auto ask_status = [&] {
    return ClusterClient(cluster, &SystemClock()).Status(/*any=*/false);
  };
  return SaveTo(path, [&](const std::string& local) -> Result<BackupSummary> {
    storage::NewFile file(local);
    KIWI_RETURN_IF_ERROR(file.Create());
    return StoreBackup(SendSlowCommand(leader, {"RAFT.FETCH_BACKUP", "0"}, ask_status), leader,
                       file, keys, nullptr);
  });
}

// --- a folder with all shards ---

namespace {

constexpr char kFolderManifest[] = "/shards";
constexpr char kShardFilePrefix[] = "shard-";
constexpr char kFolderHeading[] = "kiwi backup of shards 1";

std::string ShardFile(const std::string& folder, shards::ShardId id) {
  return fmt::format("{}/{}{}", folder, kShardFilePrefix, id);
}

struct ShardBackup {
  shards::ShardState state;
  uint64_t index = 0;
  uint64_t bytes = 0;
  Address node;
};

Result<shards::ShardState> DumpShard(const ClusterClientOptions& options,
                                     const std::string& cluster_id, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(options, clock).SendToLeader({"SHARD", "DUMP"}));
  if (reply.error) return Status(StatusCode::kInvalidArgument, reply.text);
  std::optional<shards::ShardDump> dump = kiwi::Decode<shards::ShardDump>(reply.text);
  if (!dump) return Status(StatusCode::kSerialization, "the reply to SHARD DUMP is malformed");
  if (std::to_string(dump->cluster_id) != cluster_id)
    return Status(StatusCode::kUnavailable, "another cluster answers at its address");
  return std::move(dump->state);
}

// Returns `after`, reduced to the slots that the shard also owned in `before` with the same epoch.
// Any checkpoint taken between the two states must contain these slots.
shards::ShardState HeldThroughout(const shards::ShardState& before, shards::ShardState after) {
  shards::SlotSet unchanged;
  for (const shards::SlotMap::Run& run : after.directory.slots.runs()) {
    for (const shards::SlotMap::Run& old : before.directory.slots.runs()) {
      if (old.epoch == run.epoch)
        unchanged = unchanged | (shards::SlotSet(old.range) & shards::SlotSet(run.range));
    }
  }
  after.owned = after.owned & before.owned & unchanged;
  after.imports.clear();
  after.exports.clear();
  return after;
}

// Fetches one shard's backup into `path`. Calls `on_begun` as soon as slot migrations can no longer
// affect the backup's contents.
Result<ShardBackup> FetchShard(const Shard& wanted, const std::string& cluster_id,
                               const ClusterClientOptions& options, const std::string& path,
                               const BackupKeys& keys, Clock* clock, FunctionRef<void()> on_begun) {
  const ClusterClientOptions access = OptionsFor(wanted, options);
  KIWI_ASSIGN_OR_RETURN(const shards::ShardState before, DumpShard(access, cluster_id, clock));
  shards::ShardState inside;
  // If the file is encrypted and we lack its key, we cannot read which slots it holds. Estimate
  // them from the shard's state before and after the checkpoint.
  const auto estimate = [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const shards::ShardState after, DumpShard(access, cluster_id, clock));
    inside = HeldThroughout(before, after);
    on_begun();
    return {};
  };
  const auto keep = [&inside](const std::optional<CheckpointReport>& contents, int64_t) {
    if (contents) inside = contents->shard;
    return Status();
  };
  ClusterClient cluster(access, clock);
  KIWI_ASSIGN_OR_RETURN(const BackupSummary summary,
                        FetchFromAny(&cluster, path, /*stale=*/false, keys, keep, estimate));
  if (inside.id != wanted.id)
    return Status(StatusCode::kUnavailable, "another shard answers at its address");
  return ShardBackup{.state = std::move(inside),
                     .index = summary.index,
                     .bytes = summary.bytes,
                     .node = summary.node};
}

// Returns the slots whose newest copy is in none of the files.
shards::SlotSet Uncovered(const std::vector<shards::ShardState>& states) {
  const shards::ShardState newest = {.directory = NewestDirectory(states),
                                     .owned = shards::SlotSet::All()};
  shards::SlotSet slots = newest.owned;
  for (const shards::ShardState& state : states)
    slots = slots - HeldThroughout(newest, state).owned;
  return slots;
}

bool HasAllShards(const std::vector<shards::ShardState>& states) {
  return std::ranges::all_of(NewestDirectory(states).shards, [&](const shards::ShardInfo& listed) {
    return std::ranges::count(states, listed.id, &shards::ShardState::id) != 0;
  });
}

// Uses SHARD HOLD to keep slots from changing owners. Running migrations continue to copy data, but
// cannot hand over. One thread per shard renews the hold at that shard's leader. The hold expires
// within seconds if this process dies, and lapses briefly after an election.
class MigrationHold {
 public:
  explicit MigrationHold(Clock* clock);
  // Releases the hold, and waits until the shards have been told.
  ~MigrationHold();

  // Sets the hold, and waits for any slot handovers in progress to finish. Call it only once.
  Status Acquire(const Topology& topology, const ClusterClientOptions& options);
  // Releases the hold without waiting for the shards to be told. Thread-safe.
  void Release() KIWI_EXCLUDES(mu_);

 private:
  Status SendHold(const ClusterClientOptions& shard, int64_t duration_ms) const;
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

constexpr int64_t kMigrationHoldMs = 10'000;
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
      result.set_value(SendHold(access, kMigrationHoldMs));
      RenewUntilReleased(std::move(access));
    };
    threads_.push_back(std::async(std::launch::async, std::move(hold)));
  }
  for (size_t i = 0; i < results.size(); ++i) {
    // Ignore kBusy, which means that a slot handover is stuck. The backup may still turn out
    // complete, and it is verified afterwards.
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

Status MigrationHold::SendHold(const ClusterClientOptions& shard, int64_t duration_ms) const {
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(shard, clock_)
                            .SendToLeader({"SHARD", "HOLD", id_, std::to_string(duration_ms)}));
  return reply.error ? Status(StatusCode::kInvalidArgument, reply.text) : Status();
}

void MigrationHold::RenewUntilReleased(ClusterClientOptions shard) {
  shard.timeout_ms = std::min(shard.timeout_ms, kMigrationHoldMs / 2);
  while (!AwaitRelease()) (void)SendHold(shard, kMigrationHoldMs);
  (void)SendHold(shard, 0);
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

  // Fetches a backup of every shard, and repeats until the files cover all slots. Another round is
  // needed only if a shard was added or an election took place.
  Status Run() {
    constexpr int kRoundsMax = 8;
    for (int round = 0; round < kRoundsMax; ++round) {
      runtime::Pause(round * 100ms);
      KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(options_, clock_));
      if (!topology.sharded()) return {StatusCode::kUnavailable, "the node reports no shards"};
      KIWI_RETURN_IF_ERROR(FetchAll(topology));
      std::vector<shards::ShardState> states;
      states.reserve(backups_.size());
      for (const auto& [id, backup] : backups_) states.push_back(backup.state);
      if (Uncovered(states).empty() && HasAllShards(states))
        return WriteManifest(NewestDirectory(states).slots);
      for (const auto& [id, backup] : backups_) std::remove(ShardFile(folder_, id).c_str());
      backups_.clear();
    }
    return {StatusCode::kUnavailable, "some slots are in no shard's backup; see kiwi-ctl status"};
  }

  // Tells the shards, and prints a line for each. Call it once the backup is at `location`.
  void Finish(const std::string& location) const {
    for (const auto& [id, backup] : backups_) ReportStored(backup.node, location, options_);
    Print(lines_, {{"shards", shards_}});
  }

 private:
  // Fetches several shards in parallel, to keep the migration hold short.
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

  Status WriteManifest(const shards::SlotMap& slots) {
    for (const auto& [id, backup] : backups_) {
      lines_ += fmt::format("shard {} index={} bytes={} slots={}\n", id, backup.index, backup.bytes,
                            slots.SlotsOf(id).ToString());
      shards_.push_back({{"id", id},
                         {"index", backup.index},
                         {"bytes", backup.bytes},
                         {"slots", slots.SlotsOf(id).ToString()}});
    }
    return storage::CreateFile(folder_ + kFolderManifest,
                               fmt::format("{}\n{}", kFolderHeading, lines_));
  }

  const ClusterClientOptions& options_;
  const std::string folder_;
  const BackupKeys keys_;
  Clock* const clock_;
  std::map<shards::ShardId, ShardBackup> backups_;
  std::string lines_;
  Json shards_ = Json::array();
};

// Returns no text if the manifest is missing.
Result<std::string> ReadFolderManifest(const std::string& folder) {
  const auto file = backup::OpenFile(folder + kFolderManifest);
  if (file.status().code() == StatusCode::kNotFound) return std::string();
  KIWI_RETURN_IF_ERROR(file.status());
  return (*file)->ReadUpTo(0, (*file)->size());
}

// Inspects the file that a line of the manifest describes.
Result<CheckpointReport> CheckListedShard(const std::string& folder, const std::string& line,
                                          const BackupKeys& keys) {
  shards::ShardId id = shards::kNoShard;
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
  Print(fmt::format("checkpoint {} index={} keys={}\n", path, index, report.keys),
        Listed("checkpoints",
               {{"path", path}, {"index", index}, {"keys", report.keys}, {"shard", id}}));
  return report;
}

// Returns true if `path` is safe to clear: it is not a symbolic link, and holds only files that a
// backup writes.
bool MayBeUnfinishedBackup(const std::string& path) {
  const std::string unlinked =
      storage::CanonicalPath(storage::ParentPath(path)) + "/" + storage::FileName(path);
  return storage::AbsolutePath(unlinked) == storage::CanonicalPath(path) &&
         std::ranges::all_of(storage::NamesIn(path), [&path](const std::string& name) {
           return storage::IsRegularFile(path + "/" + name) &&
                  (name == storage::DirectoryLock::kFileName || name.starts_with("shard"));
         });
}

// The object that marks a prefix as an unfinished backup, which a later run may clear.
constexpr char kUploadMark[] = "/shards.partial";

// Removes the shards' files of an interrupted upload. Fails if `url` is in use for anything else.
Status ClearUnfinishedUpload(const std::string& url) {
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(url));
  if (kind == backup::Kind::kNothing) return {};
  KIWI_ASSIGN_OR_RETURN(const bool begun, backup::s3::Exists(url + kUploadMark));
  KIWI_ASSIGN_OR_RETURN(const bool finished, backup::s3::Exists(url + kFolderManifest));
  if (!begun || finished) return {StatusCode::kInvalidArgument, url + " exists already"};
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, backup::ListFolder(url));
  for (const std::string& name : names) {
    if (name.starts_with(kShardFilePrefix))
      KIWI_RETURN_IF_ERROR(backup::s3::Delete(url + "/" + name));
  }
  return {};
}

// The manifest goes last, because it marks the backup as complete.
Status UploadBackupFolder(const std::string& folder, const std::string& url) {
  KIWI_RETURN_IF_ERROR(backup::s3::Put(url + kUploadMark, kFolderHeading).status());
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, storage::ListDirectory(folder));
  for (const std::string& name : names) {
    if (name.starts_with(kShardFilePrefix))
      KIWI_RETURN_IF_ERROR(UploadBackupFile(folder + "/" + name, url + "/" + name));
  }
  KIWI_RETURN_IF_ERROR(UploadBackupFile(folder + kFolderManifest, url + kFolderManifest));
  (void)backup::s3::Delete(url + kUploadMark);  // The mark has no effect beside the manifest.
  return {};
}

Status FetchFolderToBucket(const ClusterClientOptions& options, const std::string& url,
                           const BackupKeys& keys, Clock* clock) {
  KIWI_RETURN_IF_ERROR(ClearUnfinishedUpload(url));
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<ScratchDir> scratch, ScratchDir::Create());
  FolderFetcher fetcher(options, scratch->path(), keys, clock);
  KIWI_RETURN_IF_ERROR(fetcher.Run().WithContext("no backup was made"));
  KIWI_RETURN_IF_ERROR(
      UploadBackupFolder(scratch->path(), url).WithContext("cannot upload the backup"));
  fetcher.Finish(url);
  return {};
}

// Moves the files one by one, because a mount of a bucket cannot be trusted to rename a folder:
// rclone then fails to open the files that it has not uploaded yet. The manifest goes last, because
// it marks the backup as complete.
Status MoveBackupFiles(const std::string& from, const std::string& to) {
  const auto move = [&](const std::string& name) -> Status {
    KIWI_ASSIGN_OR_RETURN(auto file, backup::OpenFile(from + name));
    const uint64_t bytes = file->size();
    file.reset();  // SMB cannot rename an open file.
    KIWI_RETURN_IF_ERROR(storage::Move(from + name, to + name));
    return ReadBack(to + name, bytes);
  };
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(to));
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, storage::ListDirectory(from));
  for (const std::string& name : names) {
    if (name.starts_with(kShardFilePrefix)) KIWI_RETURN_IF_ERROR(move("/" + name));
  }
  return move(kFolderManifest);
}

Status FetchBackupFolder(const ClusterClientOptions& options, const std::string& path,
                         const BackupKeys& keys, Clock* clock) {
  if (backup::InBucket(path)) return FetchFolderToBucket(options, path, keys, clock);
  const std::string whole = storage::AbsolutePath(path);
  const std::string partial = whole + storage::kPartialSuffix;
  if (storage::Exists(whole)) return {StatusCode::kInvalidArgument, path + " exists already"};
  // Do not create a missing parent folder, because the cause may be a mistyped path or an unmounted
  // disk.
  if (!storage::IsDirectory(storage::ParentPath(whole))) {
    return {StatusCode::kNotFound, "cannot create " + path + ": its folder is missing"};
  }
  if (whole.ends_with(storage::kPartialSuffix)) {
    return {StatusCode::kInvalidArgument, path + " has the name of an unfinished backup"};
  }
  if (!MayBeUnfinishedBackup(partial)) {
    return {StatusCode::kInvalidArgument, partial + " exists, and is not an unfinished backup"};
  }
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(partial));
  KIWI_ASSIGN_OR_RETURN(auto lock, storage::DirectoryLock::Take(partial));
  // Remove the remains of an interrupted backup.
  for (const std::string& name : storage::NamesIn(partial)) {
    if (name == storage::DirectoryLock::kFileName) continue;
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(partial + "/" + name));
  }
  FolderFetcher fetcher(options, partial, keys, clock);
  Status status = fetcher.Run();
  if (status.ok() && storage::Exists(whole))
    status = {StatusCode::kInvalidArgument, path + " exists already"};
  if (status.ok()) {
    status = MoveBackupFiles(partial, whole);
    if (!status.ok()) (void)storage::RemoveAll(whole);
  }
  lock.reset();  // NFS cannot remove a folder with an open file.
  (void)storage::RemoveAll(partial);
  if (status.ok()) fetcher.Finish(path);
  return status.WithContext("no backup was made");
}

}  // namespace

Status Backup(const ClusterClientOptions& cluster, const BackupOptions& options, Clock* clock) {
  Report({{"path", options.path}});
  const bool whole = !options.local && !options.stale;
  Status why(StatusCode::kUnavailable, "the node reported no other shards");
  if (whole) {
    const Result<Topology> topology = ReadTopology(cluster, clock);
    if (topology.ok() && topology->sharded())
      return FetchBackupFolder(cluster, options.path, options.keys, clock);
    if (!topology.ok()) why = topology.status();
    // Continue if SHARD STATUS is refused. Backing up an unsharded cluster must not require
    // permission to run that command.
    if (!topology.ok() && why.code() != StatusCode::kInvalidArgument) return why;
  }
  // Take the shard number from the node's reply rather than from the file, which may be encrypted
  // with a key that we do not have.
  const auto check = [&](const std::optional<CheckpointReport>&, int64_t shard) -> Status {
    if (shard == 0) return {};
    const std::string part = "the backup holds only shard " + std::to_string(shard);
    if (whole) return why.WithContext(part);
    PrintNote(part);
    Report({{"shard", shard}});
    return {};
  };
  ClusterClient client(cluster, clock);
  const auto fetch = [&](const std::string& path) {
    return FetchFromAny(&client, path, options.stale, options.keys, check);
  };
  KIWI_ASSIGN_OR_RETURN(const BackupSummary summary, SaveTo(options.path, fetch));
  // A stale backup may lack writes, and its cluster may be unable to record anything.
  if (!options.stale) ReportStored(summary.node, options.path, cluster);
  Print(Table({{"path", options.path},
               {"index", std::to_string(summary.index)},
               {"term", std::to_string(summary.term)},
               {"bytes", std::to_string(summary.bytes)}}),
        {{"index", summary.index}, {"term", summary.term}, {"bytes", summary.bytes}});
  return {};
}

bool IsBackupFolder(const std::string& path) {
  return std::ranges::any_of(
      std::array{path + kFolderManifest, ShardFile(path, shards::kFirstShard)},
      [](const std::string& file) {
        const Result<backup::Kind> kind = backup::KindOf(file);
        return kind.ok() && *kind == backup::Kind::kFile;
      });
}

Status CheckBackupFolder(const std::string& path, const BackupKeys& keys) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, ReadFolderManifest(path));
  std::istringstream manifest(text);
  std::string line;
  uint64_t cluster_id = 0;
  std::vector<shards::ShardState> states;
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
  if (const shards::SlotSet slots = Uncovered(states); !slots.empty()) {
    return {StatusCode::kCorruption, "the backup is missing the slots " + slots.ToString()};
  }
  PrintLine("no damage found");
  return {};
}

Result<std::vector<std::string>> ExpandBackupFolders(const std::vector<std::string>& paths,
                                                     const BackupKeys& keys) {
  std::vector<std::string> files;
  for (const std::string& path : paths) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, backup::ListFolder(path));
    if (!IsBackupFolder(path)) {
      files.push_back(path);
      continue;
    }
    KIWI_RETURN_IF_ERROR(CheckBackupFolder(path, keys));
    for (const std::string& name : names) {
      if (name.starts_with(kShardFilePrefix)) files.push_back(path + "/" + name);
    }
  }
  return files;
}

Subcommand BackupSubcommand() {
  struct Values : BackupOptions {
    storage::KeySource key_source;
  };
  const auto v = std::make_shared<Values>();
  return {
      .name = "backup",
      .description = "Save a backup of the cluster",
      .flags =
          {
              Argument("file", &v->path,
                       "A new file, a new directory for shards, or s3://BUCKET/NAME")
                  .Required(),
              Switch("--local", &v->local, "Save only the shard of --node, into a file"),
              Switch("--stale", &v->stale,
                     "Back up the node's data even if it may lack acknowledged writes"),
              KeyFileFlag(&v->key_source),
              KeyCommandFlag(&v->key_source),
          },
      .run =
          [v](const Globals& globals) {
            return WithKeys(v->key_source, [&](const MasterKeys& keys) {
              v->keys = keys;
              VolunteerForOomKiller();
              return ExitCode(Backup(globals.cluster, *v, &SystemClock()));
            });
          },
  };
}

}  // namespace kiwi::ctl
