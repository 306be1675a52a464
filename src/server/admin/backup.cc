#include "server/admin/backup.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <string_view>

#include "archive/replay.h"
#include "base/hash.h"
#include "base/log.h"
#include "commands/cluster/shard_state.h"
#include "datadir/checkpoint_host.h"
#include "datadir/data_label.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/confchange.h"
#include "raft/storage/open_log.h"
#include "shard/core/reconnect.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

constexpr size_t kChunkBytes = size_t{1} << 20;

// Makes the backup the checkpoint of `store`. A backup is a checkpoint under another name.
Result<keyspace::StoredMeta> CopyBackup(const std::string& path,
                                        std::shared_ptr<const storage::Keyring> keys,
                                        datadir::StateStore& store) {
  keyspace::CheckpointCopy copy(&store.files());
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::Files> stored,
                        storage::OpenFiles(storage::ParentPath(path), nullptr));
  const auto files =
      storage::WithEncryption(std::move(stored), std::move(keys), storage::kBackupBinding);
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<keyspace::CheckpointFile> backup,
                        keyspace::CheckpointFile::Open(*files, storage::FileName(path)));
  while (copy.position() < backup->bytes()) {
    const Result<std::string> blocks = backup->Read(copy.position(), kChunkBytes);
    const Status status = blocks.ok() ? copy.Write(*blocks) : blocks.status();
    if (status.code() == StatusCode::kInvalidArgument) {
      return Status(StatusCode::kCorruption,
                    "the backup is damaged: " + std::string(status.message()));
    }
    KIWI_RETURN_IF_ERROR(status);
  }
  if (!copy.complete()) return Status(StatusCode::kCorruption, "the backup is cut short");
  KIWI_RETURN_IF_ERROR(copy.Finish());
  return copy.meta();
}

// Returns nothing if the path names a single backup.
Result<std::optional<archive::Reader>> OpenArchive(const RestoreOptions& restore,
                                                   const archive::Keys& keys) {
  if (restore.until.empty() && !storage::IsDirectory(restore.path))
    return std::optional<archive::Reader>();
  if (storage::Exists(restore.path + "/shard-1")) {
    return Status(StatusCode::kInvalidArgument,
                  restore.path +
                      " is a backup of several shards: restore each of its files into a "
                      "cluster of its own, and then run kiwi-ctl shard reconnect");
  }
  KIWI_ASSIGN_OR_RETURN(archive::Reader reader, archive::Reader::Open(restore.path, keys));
  return std::optional(std::move(reader));
}

// Returns a text that is equal for two restores only if they give the same data. Two restores from an archive may begin
// with different backups.
std::string NameOfData(const RestoreOptions& restore, const datadir::CheckpointHost& host,
                       std::optional<uint64_t> backup_id) {
  const uint64_t record = restore.until.position ? restore.until.position->record : 0;
  const std::string name = backup_id ? std::to_string(*backup_id)
                                     : fmt::format("{} {}:{} {}", host.meta.membership.cluster_id,
                                                   host.meta.index, record, host.clock.now_ms);
  return restore.keep_ttl ? name + " keep-ttl" : name;
}

// The restored shard must neither reach its former deployment, nor serve slots that have migrated since. The
// caller holds all stripes.
Status DetachRestoredShard(keyspace::Keyspace& keyspace, const RestoreOptions& restore,
                           const raft::SnapshotMeta& meta) {
  shard::ShardState state = commands::LoadShardState(keyspace.records());
  if (!state.sharded()) return {};
  if (!restore.may_be_shard) {
    return {StatusCode::kConfig,
            fmt::format("the data are those of shard {} of a sharded cluster: set cluster-enabled "
                        "and raft.port",
                        state.id)};
  }
  Detach(state, meta.membership.cluster_id);
  commands::StoreShardState(keyspace, state, meta.index);
  KIWI_LOG(kWarn,
           "restoring one shard, which serves nothing until kiwi-ctl shard reconnect shard={}",
           state.id);
  return {};
}

// Fills a new state from the source and proves that it loads. Its cluster is a new one, of which no member
// of the old one takes notice. Initial members that restore the same data find the same id for it.
Result<raft::SnapshotMeta> StageBackup(const request::EngineOptions& options,
                                       datadir::StateStore& store, const RestoreOptions& restore,
                                       Clock* clock) {
  keyspace::StoredMeta stored;
  const auto copy = [&](const std::string& path) {
    const Result<keyspace::StoredMeta> meta = CopyBackup(path, options.keys, store);
    if (meta.ok()) stored = *meta;
    return meta.status().WithContext(path);
  };
  KIWI_ASSIGN_OR_RETURN(const std::optional<archive::Reader> source,
                        OpenArchive(restore, options.keys));
  KIWI_RETURN_IF_ERROR(source ? archive::ChooseBackup(*source, restore.until, copy)
                              : copy(restore.path));
  KIWI_ASSIGN_OR_RETURN(datadir::CheckpointHost host,
                        datadir::DecodeCheckpointHost(stored.applied_index, stored.host));
  const uint64_t feature_level = options.node.feature_level;
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(host.meta.membership.FeatureLevel(), feature_level));
  keyspace::Keyspace keyspace(options.keyspace);
  keyspace::Checkpointer checkpointer(&keyspace, &store.files());
  KIWI_RETURN_IF_ERROR(checkpointer.Load(options.load_threads).status());
  if (source) {
    KIWI_LOG(kInfo, "replaying the archive path={} backup_index={}", restore.path, host.meta.index);
    KIWI_RETURN_IF_ERROR(
        archive::Replay(*source, restore.until, feature_level, &keyspace, &checkpointer, &host));
  }

  const std::string name =
      NameOfData(restore, host, source ? std::nullopt : std::optional(stored.id));
  host.meta.membership = options.bootstrap.membership;
  host.meta.membership.cluster_id = Hash64(name, options.bootstrap.membership.cluster_id) | 1;
  // A start advances the replicated clock to the wall clock minus this offset.
  if (restore.keep_ttl) host.clock.unix_offset_ms = clock->WallMs() - host.clock.now_ms;
  keyspace::StripeSet all;
  all.AddAll();
  {
    const keyspace::StripeLock lock(keyspace, all, keyspace::LockMode::kExclusive);
    KIWI_RETURN_IF_ERROR(DetachRestoredShard(keyspace, restore, host.meta));
    checkpointer.Begin(
        {.applied_index = host.meta.index, .host = datadir::EncodeCheckpointHost(host)});
  }
  KIWI_RETURN_IF_ERROR(checkpointer.Run());
  return host.meta;
}

// The log that names the state and begins behind it.
Status BeginLog(const request::EngineOptions& options, const raft::SnapshotMeta& meta,
                const std::string& state_dir, uint64_t incarnation) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<raft::DurableLog> log,
                        raft::OpenLog(request::LogOptionsOf(options)));
  // Its own vote, if it is alone: it owes nobody the silence of a follower.
  const bool alone = meta.membership.voters.size() == 1;
  const raft::HardState hard_state{.term = meta.term,
                                   .vote = alone ? options.node.core.id : raft::kNoNode,
                                   .commit = meta.index};
  raft::LogBatch batch;
  batch.hard_state = &hard_state;
  batch.snapshot = &meta;
  batch.state_dir = &state_dir;
  batch.incarnation = &incarnation;
  return log->Write(batch);
}

Result<raft::SnapshotMeta> FillDataDir(const request::EngineOptions& options,
                                       const RestoreOptions& restore, uint64_t incarnation,
                                       Clock* clock) {
  raft::SnapshotMeta meta;
  const std::string state_dir = datadir::NewStateDirName();
  {
    KIWI_ASSIGN_OR_RETURN(
        const std::shared_ptr<datadir::StateStore> store,
        datadir::StateStore::Open(request::StateOptionsOf(options, incarnation), state_dir));
    KIWI_ASSIGN_OR_RETURN(meta, StageBackup(options, *store, restore, clock));
  }
  KIWI_RETURN_IF_ERROR(BeginLog(options, meta, state_dir, incarnation));
  return meta;
}

}  // namespace

Result<std::string> BackupPath(const std::string& folder, const std::string& name) {
  constexpr size_t kMaxName = 200;
  const bool plain = !name.empty() && name.size() <= kMaxName && name[0] != '.' &&
                     std::all_of(name.begin(), name.end(), [](char c) {
                       return c != '/' && c != 0x7f && static_cast<unsigned char>(c) >= ' ';
                     });
  if (plain) return folder + "/" + name;
  return Status(StatusCode::kInvalidArgument,
                "backups are written into " + folder +
                    " (storage.backup-dir): give a plain file name, which has no / and does not "
                    "begin with a dot. To store a backup elsewhere, run kiwi-ctl backup FILE");
}

Result<BackupInfo> WriteBackup(datadir::SnapshotKeeper& snapshots, const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<raft::SnapshotReader> reader,
                        snapshots.OpenBackup(kChunkBytes));
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(storage::ParentPath(path)));
  storage::NewFile file(path);
  KIWI_RETURN_IF_ERROR(file.Create());
  BackupInfo info{.path = path, .index = reader->meta().index, .term = reader->meta().term};
  for (;;) {
    KIWI_ASSIGN_OR_RETURN(const std::string chunk, reader->Read(info.bytes));
    if (chunk.empty()) break;
    KIWI_RETURN_IF_ERROR(file.Append(chunk));
    info.bytes += chunk.size();
  }
  KIWI_RETURN_IF_ERROR(file.Commit());
  KIWI_LOG(kInfo, "backup written path={} index={} bytes={}", path, info.index, info.bytes);
  return info;
}

Status RestoreBackup(const request::EngineOptions& options, const RestoreOptions& restore,
                     Clock* clock) {
  if (options.log_engine == "memory") {
    return {StatusCode::kConfig, "a restore needs an engine on disk (storage.backend)"};
  }
  const datadir::DataPlace place = request::PlaceOf(options);
  KIWI_ASSIGN_OR_RETURN(const auto lock, datadir::LockDataDir(options.dir));
  KIWI_ASSIGN_OR_RETURN(std::optional<datadir::DataLabel> label,
                        datadir::ReadDataLabel(options.dir));
  if (label &&
      label->phase == datadir::DataLabel::Phase::kRestoring) {  // what an earlier try has left
    KIWI_RETURN_IF_ERROR(datadir::RemoveData(options.dir, place.log_path));
  }
  if (datadir::HoldsFiles(options.dir) || datadir::HoldsFiles(place.log_path)) {
    return {StatusCode::kInvalidArgument,
            "a backup can only be restored into an empty data directory, and " + options.dir +
                (datadir::HoldsFiles(options.dir) ? " is not empty"
                                                  : " has a log in " + place.log_path)};
  }
  label = datadir::NewDataLabel(place, datadir::DataLabel::Phase::kRestoring);
  KIWI_RETURN_IF_ERROR(datadir::WriteDataLabel(options.dir, *label));
  const Result<raft::SnapshotMeta> meta = FillDataDir(options, restore, label->incarnation, clock);
  if (!meta.ok()) {
    if (const Status s = datadir::RemoveData(options.dir, place.log_path); !s.ok()) {
      KIWI_LOG(kWarn,
               "cannot remove the files of the failed restore, the next restore removes them "
               "error=\"{}\"",
               s.ToString());
    }
    return meta.status().WithContext("cannot restore");
  }
  KIWI_RETURN_IF_ERROR(datadir::CompleteDataLabel(place, &*label));
  KIWI_LOG(kInfo, "backup restored path={} index={} term={}", restore.path, meta->index,
           meta->term);
  return {};
}

}  // namespace kiwi::server
