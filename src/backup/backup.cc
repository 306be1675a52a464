#include "backup/backup.h"

#include <memory>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/cluster_archive.h"
#include "base/function_ref.h"
#include "base/log.h"
#include "commands/acl/file_record.h"
#include "commands/shared_state.h"
#include "datadir/identity.h"
#include "engine/engine.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

constexpr size_t kPieceBytes = size_t{1} << 20;

// Gives a clone the users of its own configuration in place of those of the source's. The default
// user stays unless `configured` defines it, and all users stay if `configured` is null.
void SetUsersOfClone(const acl::AclUserTable* configured, keyspace::Metadata& metadata) {
  metadata.Set(acl::kPasswordFileItem, "");
  if (configured == nullptr) return acl::ForgetFiles(metadata);
  acl::AclUserTable users = *configured;
  users.try_emplace(std::string(acl::kDefaultUser),
                    acl::UserInMetadata(metadata, acl::kDefaultUser)->rules);
  commands::ApplyUserChange(acl::MakeUsersCommand(acl::kFileUsersCommand, users), metadata);
  // The clone's feature level is not known yet, so its leader begins the record.
  metadata.Remove(acl::kFileRecordItem);
}

Status WriteClone(const datadir::DataDirOptions& options, const RestoreSource& source,
                  const acl::AclUserTable* users, const std::string& path, Clock* clock) {
  const MergeRequest request = {
      .paths = {source.path}, .until = source.until, .keep_ttl = source.keep_ttl};
  KIWI_ASSIGN_OR_RETURN(MergedImage merged,
                        LoadMerged(request, options.keys, options.node.feature_level, clock));
  for (const std::string& archive : merged.ended_early)
    KIWI_LOG(kWarn, "the archive of a shard ends before the target path={}", archive);
  if (merged.slots != shards::SlotSet::All())
    KIWI_LOG(kWarn, "the source holds only some slots slots=\"{}\"", merged.slots.ToString());
  Image& image = merged.image;
  image.MakeClone();
  SetUsersOfClone(users, image.keyspace().metadata());
  KIWI_RETURN_IF_ERROR(image.Save(path, options.keys));
  KIWI_LOG(kInfo, "backup restored path={} index={} term={}", source.path, image.host().meta.index,
           image.host().meta.term);
  return {};
}

Status Stage(const datadir::DataDirOptions& options,
             FunctionRef<Status(const std::string& path)> write) {
  KIWI_ASSIGN_OR_RETURN(const auto lock, datadir::LockDataDir(options.dir));
  datadir::StagedFile staged(options.dir, options.keys);
  const Result<datadir::Identity> stored = datadir::ReadIdentity(options.dir);
  const bool pending = stored.ok() && stored->pending;
  // Nothing to do: an earlier start has restored the backup, and was interrupted while
  // bootstrapping the cluster from it.
  if (pending && stored->token.value().staged.starts_with(identity::kClonePrefix)) return {};
  const datadir::DataPlace place = datadir::PlaceOf(options);
  if (pending || !datadir::IsUninitialized(place)) {
    return {StatusCode::kInvalidArgument,
            "a backup can only be restored into an empty data directory, and " + options.dir +
                " or the log directory " + place.log_path +
                " is not empty. If an earlier restore has filled it, start kiwi-server --dir " +
                options.dir + "; kiwi-ctl recover restores a cluster that runs"};
  }
  KIWI_RETURN_IF_ERROR(staged.Remove());
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(staged.workplace()));
  Status written = write(staged.path());
  if (!written.ok()) (void)staged.Remove();
  return written;
}

}  // namespace

Status StageClone(const datadir::DataDirOptions& options, const RestoreSource& source,
                  const acl::AclUserTable* users, Clock* clock) {
  return Stage(options, [&](const std::string& path) -> Status {
    // A cache leaves no data behind, so a supervisor that repeats the command line would bring old
    // values back after every crash.
    const std::string mark = options.dir + "/restored";
    if (options.cache_mode() && storage::Exists(mark)) {
      return {StatusCode::kInvalidArgument,
              "this cache has been restored before, and the backup may be stale by now; start it "
              "without --restore-from, or remove " +
                  mark};
    }
    Status written = WriteClone(options, source, users, path, clock);
    if (written.ok() && options.cache_mode()) written = storage::ReplaceFile(mark, "");
    return written.WithContext("cannot restore");
  });
}

Status BackupFetches::Begin(uint64_t client_id) {
  Drop(client_id);
  {
    MutexLock lock(mu_);
    if (fetches_.size() >= kFetchesMax) {
      return {StatusCode::kBusy,
              std::to_string(kFetchesMax) + " clients are already fetching backups"};
    }
    // Reserve the entry now, so that it counts against kFetchesMax while Open() runs.
    fetches_[client_id] = {};
  }
  Result<std::unique_ptr<raft::SnapshotReader>> reader = Open();
  MutexLock lock(mu_);
  const auto it = fetches_.find(client_id);
  if (it == fetches_.end()) return {StatusCode::kAborted, "the client has disconnected"};
  if (!reader.ok()) {
    fetches_.erase(it);
    return reader.status();
  }
  it->second = {.reader = std::move(*reader), .used_ns = clock_->MonotonicNs()};
  return {};
}

Result<std::unique_ptr<raft::SnapshotReader>> BackupFetches::Open() {
  KIWI_RETURN_IF_ERROR(engine_->node().applier().WaitCheckpoint());
  return engine_->snapshots().OpenBackup(kPieceBytes);
}

Result<BackupPiece> BackupFetches::Read(uint64_t client_id, uint64_t position) {
  if (position == 0) KIWI_RETURN_IF_ERROR(Begin(client_id));
  std::shared_ptr<raft::SnapshotReader> reader;
  {
    MutexLock lock(mu_);
    const auto it = fetches_.find(client_id);
    if (it == fetches_.end() || it->second.reader == nullptr) {
      return Status(
          StatusCode::kInvalidArgument,
          "this connection is not fetching a backup, or has paused for too long: start again at 0");
    }
    it->second.used_ns = clock_->MonotonicNs();
    reader = it->second.reader;
  }
  KIWI_ASSIGN_OR_RETURN(std::string bytes, reader->Read(position));
  if (bytes.empty()) Drop(client_id);
  return BackupPiece{
      .index = reader->meta().index, .term = reader->meta().term, .bytes = std::move(bytes)};
}

void BackupFetches::Drop(uint64_t client_id) {
  MutexLock lock(mu_);
  const auto it = fetches_.find(client_id);
  if (it == fetches_.end()) return;
  lazy_free_.Discard(std::move(it->second.reader));
  fetches_.erase(it);
}

void BackupFetches::DropIdle() {
  const int64_t oldest_ns = clock_->MonotonicNs() - kIdleMs * 1'000'000;
  MutexLock lock(mu_);
  for (auto it = fetches_.begin(); it != fetches_.end();) {
    if (it->second.reader == nullptr || it->second.used_ns >= oldest_ns) {
      ++it;
      continue;
    }
    lazy_free_.Discard(std::move(it->second.reader));
    it = fetches_.erase(it);
  }
}

Backups::Backups(engine::Engine* open_engine, const config::Config* config, Clock* clock)
    : engine(*open_engine),
      fetches(&engine, clock),
      archive(&engine, clock),
      files(*config, engine.disk().path(), engine.disk().remembered_membership().cluster_id),
      saver(&engine, &files, clock),
      key_rotation(&engine),
      key_watch(&engine) {}

void Backups::AddStats(metrics::Report& out) {
  saver.AddStats(out);
  archive.AddStats(out);
  const metrics::Rows rows(out, metrics::kPageStorage);
  if (!rows) return;
  rows.Gauge({"kiwi_encryption_key_source_failed",
              "1 while the key file or command fails or lacks a needed key, so that the node would "
              "fail to restart."},
             !key_watch.fault().empty());
}

}  // namespace kiwi::backup
