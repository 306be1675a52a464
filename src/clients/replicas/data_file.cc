#include "clients/replicas/data_file.h"

#include <memory>
#include <string>
#include <utility>

#include "base/log.h"
#include "datadir/snapshot_keeper.h"
#include "keyspace/checkpoint_loader.h"
#include "keyspace/rdb/values/file_writer.h"
#include "raft/node/node.h"

namespace kiwi::replicas {
namespace {

constexpr char kName[] = "replica.rdb";
constexpr size_t kRdbPieceBytes = size_t{1} << 20;

// Ends with a sync, because the RocksDB and LevelDB engines cannot read an unsynced file.
Status WriteFile(const datadir::SnapshotKeeper::Checkpoint& checkpoint,
                 const ReplicaOptions& options, storage::FileWriter& file, bool* has_documents) {
  const auto write = [&](std::string_view bytes) -> Status {
    KIWI_RETURN_IF_ERROR(file.Append(bytes));
    return file.SyncPart();
  };
  KIWI_RETURN_IF_ERROR(ConvertToRdb(
      checkpoint, {.keys = options.keys, .functions = options.functions}, write, has_documents));
  return file.Sync();
}

}  // namespace

Status ConvertToRdb(const datadir::SnapshotKeeper::Checkpoint& checkpoint,
                    const RdbOptions& options, std::function<Status(std::string_view bytes)> write,
                    bool* has_documents) {
  const raft::EntryTime& clock = checkpoint.host.clock;
  const keyspace::AccessContext access{.now_ms = clock.now_ms,
                                       .unix_offset_ms = clock.unix_offset_ms};
  rdb::FileWriter writer(std::move(write));
  KIWI_RETURN_IF_ERROR(
      writer.Begin({.unix_s = access.ToUnixMs(access.now_ms) / 1000,
                    .has_expiring_fields = checkpoint.file->meta().has_expiring_fields,
                    .redis_dialect = options.redis_dialect,
                    .cluster_id = options.cluster_id}));
  keyspace::Keyspace part(checkpoint.file->meta().options);
  keyspace::CheckpointLoader loader(&part, checkpoint.file.get());
  bool first = true;
  const auto write_part = [&]() -> Status {
    if (std::exchange(first, false)) {
      return options.functions ? writer.AddFunctions(part) : Status();
    }
    for (int db = 0; options.keys && db < part.databases(); ++db) {
      KIWI_RETURN_IF_ERROR(writer.AddKeys(keyspace::Db(part, db, access)));
    }
    return {};
  };
  KIWI_RETURN_IF_ERROR(loader.LoadInParts(write_part));
  if (has_documents != nullptr) *has_documents = writer.has_documents();
  return writer.End();
}

DataFileMaker::DataFileMaker(raft::Node* node, datadir::SnapshotKeeper* snapshots)
    : node_(*node), snapshots_(*snapshots) {
  const Result<datadir::SnapshotKeeper::Checkpoint> last = snapshots_.OpenCheckpoint();
  if (last.ok()) (void)last->store->files().Remove(kName);
}

Result<DataFile> DataFileMaker::Make(const ReplicaOptions& options) {
  KIWI_RETURN_IF_ERROR(node_.applier().WaitCheckpoint());
  KIWI_ASSIGN_OR_RETURN(const datadir::SnapshotKeeper::Checkpoint checkpoint,
                        snapshots_.OpenCheckpoint());
  const auto files = checkpoint.store->FilesFor(storage::FileRole::kReplicaData);
  std::shared_ptr<const storage::FileReader> reader;
  bool has_documents = false;
  {
    MutexLock lock(mu_);
    Status status;
    {
      KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<storage::FileWriter> file, files->Create(kName));
      status = WriteFile(checkpoint, options, *file, &has_documents);
    }
    if (status.ok()) {
      KIWI_ASSIGN_OR_RETURN(reader, files->Open(kName));
    }
    // Remove the file now; the open reader can still access its contents.
    (void)files->Remove(kName);
    KIWI_RETURN_IF_ERROR(status);
  }
  KIWI_LOG(kInfo, "data file written for a replica index={} bytes={}", checkpoint.host.meta.index,
           reader->size());
  return DataFile{
      .index = checkpoint.host.meta.index,
      .bytes = reader->size(),
      .has_expiring_fields = checkpoint.file->meta().has_expiring_fields,
      .has_documents = has_documents,
      .read = [reader, store = checkpoint.store](uint64_t position) -> Result<std::string> {
        std::string piece(kRdbPieceBytes, '\0');
        KIWI_ASSIGN_OR_RETURN(const size_t size,
                              reader->Read(position, piece.size(), piece.data()));
        piece.resize(size);
        return piece;
      }};
}

}  // namespace kiwi::replicas
