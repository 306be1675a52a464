#include "ctl/offline/stored_checkpoint.h"

#include <utility>

#include "base/hash.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"
#include "shard/log/shard_state.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/backend_files.h"

namespace kiwi::ctl {
namespace {

// An engine writes while it opens a database, so a checkpoint in a database is read from a copy.
Result<std::unique_ptr<storage::Files>> OpenUnchanged(const std::string& folder,
                                                      const std::string& name,
                                                      std::unique_ptr<ScratchDir>* copy) {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::Files> files, storage::OpenFiles(folder, nullptr));
  KIWI_ASSIGN_OR_RETURN(const std::string database, storage::DatabaseFolderOf(*files, name));
  if (database.empty()) return files;
  KIWI_ASSIGN_OR_RETURN(*copy, ScratchDir::Create());
  KIWI_RETURN_IF_ERROR((*copy)->CopyFile(folder + "/" + name));
  KIWI_RETURN_IF_ERROR((*copy)->CopyFilesOf(folder + "/" + database, database));
  storage::BackendOptions options;
  options.path = (*copy)->path();
  return storage::OpenBackendFiles(options);
}

Result<StoredCheckpoint> ReadEnds(const std::string& path,
                                  const std::shared_ptr<const storage::Keyring>& keys,
                                  storage::FileOwner owner) {
  if (!storage::Exists(path)) return Status(StatusCode::kNotFound, "No such file or directory");
  if (!storage::IsRegularFile(path)) return Status(StatusCode::kNotFound, "it is not a file");
  StoredCheckpoint checkpoint;
  KIWI_ASSIGN_OR_RETURN(auto stored, OpenUnchanged(storage::ParentPath(path),
                                                   storage::FileName(path), &checkpoint.copy));
  const auto files =
      storage::WithEncryption(std::move(stored), keys, {storage::FileRole::kCheckpoint, owner});
  KIWI_ASSIGN_OR_RETURN(checkpoint.file,
                        keyspace::CheckpointFile::Open(*files, storage::FileName(path)));
  const keyspace::CheckpointFile& file = *checkpoint.file;
  KIWI_ASSIGN_OR_RETURN(checkpoint.host,
                        datadir::DecodeCheckpointHost(file.meta().applied_index, file.meta().host));

  // The loader does not read the empty last block, but a restore and a snapshot transfer do.
  KIWI_RETURN_IF_ERROR(file.Runs().status());
  std::string nothing;
  KIWI_RETURN_IF_ERROR(file.ReadContents(file.bytes() - keyspace::BlockHeader::kBytes, &nothing));
  return checkpoint;
}

uint64_t CountHiddenKeys(keyspace::Keyspace& part) {
  if (!part.slots().sharded()) return 0;
  const keyspace::Db db(part, 0, {});
  uint64_t keys = 0;
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
    if (part.slots().hides(slot)) keys += db.CountInSlot(slot);
  }
  return keys;
}

}  // namespace

Result<StoredCheckpoint> OpenCheckpoint(const std::string& path,
                                        const std::shared_ptr<const storage::Keyring>& keys,
                                        storage::FileOwner owner) {
  Result<StoredCheckpoint> checkpoint = ReadEnds(path, keys, owner);
  if (!checkpoint.ok()) return checkpoint.status().WithContext(path);
  return checkpoint;
}

Status CheckpointReport::Loads() const {
  if (unloadable.empty()) return {};
  std::string message = "keys cannot be loaded; docs/guides/salvage.md shows how to drop them";
  for (const keyspace::UnloadableKey& key : unloadable) message += "\nunloadable " + key.ToString();
  return {StatusCode::kCorruption, std::move(message)};
}

Result<CheckpointReport> InspectCheckpoint(const std::string& path,
                                           const std::shared_ptr<const storage::Keyring>& keys,
                                           storage::FileOwner owner) {
  KIWI_ASSIGN_OR_RETURN(const StoredCheckpoint checkpoint, OpenCheckpoint(path, keys, owner));
  CheckpointReport report;
  report.meta = checkpoint.host.meta;
  for (const auto& database : checkpoint.file->meta().databases) report.keys += database.keys;

  keyspace::Keyspace part(checkpoint.file->meta().options);
  keyspace::CheckpointLoader loader(&part, checkpoint.file.get());
  loader.DropUnloadable(&report.unloadable);
  const auto count = [&] {
    report.keys -= CountHiddenKeys(part);
    return Status();
  };
  KIWI_RETURN_IF_ERROR(loader.LoadInParts(count).WithContext(path));
  report.shard = commands::LoadShardState(part.records());
  if (const auto text = part.records().Find(kSalvageRecord)) report.salvage_record = *text;
  return report;
}

Result<std::optional<CheckpointReport>> VerifyBackup(
    const std::string& path, const std::shared_ptr<const storage::Keyring>& keys) {
  if (keys->source().empty()) {
    KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(storage::ParentPath(path), nullptr));
    KIWI_ASSIGN_OR_RETURN(const auto file, files->Open(storage::FileName(path)));
    KIWI_ASSIGN_OR_RETURN(const storage::KeyId key, storage::VerifySealedFile(*file));
    if (key != storage::kNoKey) return std::optional<CheckpointReport>();
  }
  KIWI_ASSIGN_OR_RETURN(CheckpointReport contents, InspectCheckpoint(path, keys));
  KIWI_RETURN_IF_ERROR(contents.Loads());
  return std::optional(std::move(contents));
}

}  // namespace kiwi::ctl
