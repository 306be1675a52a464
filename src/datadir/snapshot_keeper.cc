#include "datadir/snapshot_keeper.h"

#include <cstdlib>
#include <utility>

#include "base/function_ref.h"
#include "base/log.h"
#include "keyspace/checkpoint_loader.h"

namespace kiwi::datadir {
namespace {

constexpr char kUnloadableName[] = "checkpoint.unloadable";

class Reader : public raft::SnapshotReader {
 public:
  Reader(std::shared_ptr<StateStore> store, std::unique_ptr<keyspace::CheckpointFile> file,
         raft::SnapshotMeta meta, size_t chunk_bytes)
      : store_(std::move(store)),
        file_(std::move(file)),
        meta_(std::move(meta)),
        chunk_bytes_(chunk_bytes) {}

  const raft::SnapshotMeta& meta() const override { return meta_; }
  uint64_t id() const override { return file_->id(); }
  uint64_t estimated_bytes() const override { return file_->bytes(); }
  Result<std::string> Read(uint64_t position) override {
    return file_->Read(position, chunk_bytes_);
  }

 protected:
  const storage::FileReader& stored() const { return file_->stored(); }
  size_t chunk_bytes() const { return chunk_bytes_; }

 private:
  const std::shared_ptr<StateStore> store_;  // Keeps the directory from being removed.
  const std::unique_ptr<keyspace::CheckpointFile> file_;
  const raft::SnapshotMeta meta_;
  const size_t chunk_bytes_;
};

class BackupReader final : public Reader {
 public:
  using Reader::Reader;

  uint64_t estimated_bytes() const override { return stored().size(); }
  Result<std::string> Read(uint64_t position) override {
    if (position >= stored().size()) return std::string();
    KIWI_ASSIGN_OR_RETURN(std::string chunk, stored().ReadUpTo(position, chunk_bytes()));
    if (chunk.empty()) return Status(StatusCode::kCorruption, "the checkpoint is cut short");
    return chunk;
  }
};

// Reads the checkpoint back and decodes every key, but holds only a small part in memory at a time.
Status CheckLoads(const storage::Files& files, const keyspace::KeyspaceOptions& options,
                  const std::atomic<bool>& cancelled, FunctionRef<void()> progressed) {
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(files));
  keyspace::Keyspace part(options);
  return keyspace::CheckpointLoader(&part, file.get()).LoadInParts([&cancelled, progressed] {
    progressed();
    return cancelled.load() ? Status(StatusCode::kAborted, "the server is shutting down")
                            : Status();
  });
}

}  // namespace

class SnapshotKeeper::Stage final : public raft::SnapshotStage {
 public:
  Stage(SnapshotKeeper* keeper, std::shared_ptr<StateStore> store)
      : keeper_(*keeper), store_(std::move(store)), copy_(&store_->files()) {}
  ~Stage() override {
    if (!finished_) store_->Retire();
    keeper_.staging_.store(false);
  }

  Status Write(std::string_view chunk) override {
    KIWI_RETURN_IF_ERROR(copy_.Write(chunk));
    if (host_.meta.index != 0) return {};
    const keyspace::StoredMeta& stored = copy_.meta();
    Result<CheckpointHost> host = DecodeCheckpointHost(stored.applied_index, stored.host);
    if (!host.ok()) return {StatusCode::kSerialization, std::string(host.status().message())};
    host_ = std::move(*host);
    return {};
  }
  uint64_t position() const override { return copy_.position(); }
  uint64_t id() const override { return copy_.meta().id; }
  const raft::SnapshotMeta& meta() const override { return host_.meta; }
  raft::EntryTime clock() const override { return host_.clock; }
  bool complete() const override { return copy_.complete(); }
  const std::string& state_dir() const override { return store_->name(); }

  Status Finish(FunctionRef<void()> progressed) override {
    KIWI_RETURN_IF_ERROR(copy_.Finish());
    KIWI_RETURN_IF_ERROR(
        CheckLoads(store_->files(), keeper_.options_.keyspace, keeper_.cancelled_, progressed));
    finished_ = true;
    return {};
  }
  void NotTaken() override { finished_ = false; }

 private:
  friend class SnapshotKeeper;
  SnapshotKeeper& keeper_;
  std::shared_ptr<StateStore> store_;
  keyspace::CheckpointCopy copy_;
  CheckpointHost host_;
  bool finished_ = false;
};

SnapshotKeeper::SnapshotKeeper(SnapshotKeeperOptions options, std::shared_ptr<StateStore> store,
                               keyspace::Checkpointer* checkpointer)
    : options_(std::move(options)), checkpointer_(checkpointer), store_(std::move(store)) {}

std::shared_ptr<StateStore> SnapshotKeeper::store() const {
  MutexLock lock(mu_);
  return store_;
}

Status SnapshotKeeper::CheckFolder() const { return store()->CheckFolder(); }

Result<SnapshotKeeper::Checkpoint> SnapshotKeeper::OpenCheckpoint() const {
  std::shared_ptr<StateStore> from = store();
  if (from->diverged() && !disputed()) {
    return Status(StatusCode::kUnavailable, "this node's data differ from those of its cluster");
  }
  Result<std::unique_ptr<keyspace::CheckpointFile>> file =
      keyspace::CheckpointFile::Open(from->files());
  if (file.status().code() == StatusCode::kNotFound) {
    return Status(StatusCode::kUnavailable, "there is no checkpoint yet");
  }
  KIWI_RETURN_IF_ERROR(file.status());
  const keyspace::StoredMeta& stored = (*file)->meta();
  KIWI_ASSIGN_OR_RETURN(CheckpointHost host,
                        DecodeCheckpointHost(stored.applied_index, stored.host));
  return Checkpoint{.store = std::move(from), .file = std::move(*file), .host = std::move(host)};
}

Result<std::unique_ptr<raft::SnapshotReader>> SnapshotKeeper::OpenSnapshot(size_t chunk_bytes) {
  offered_ = true;
  KIWI_ASSIGN_OR_RETURN(Checkpoint last, OpenCheckpoint());
  return std::unique_ptr<raft::SnapshotReader>(std::make_unique<Reader>(
      std::move(last.store), std::move(last.file), std::move(last.host.meta), chunk_bytes));
}

Result<std::unique_ptr<raft::SnapshotReader>> SnapshotKeeper::OpenBackup(size_t chunk_bytes) {
  offered_ = true;
  KIWI_ASSIGN_OR_RETURN(Checkpoint last, OpenCheckpoint());
  return std::unique_ptr<raft::SnapshotReader>(std::make_unique<BackupReader>(
      std::move(last.store), std::move(last.file), std::move(last.host.meta), chunk_bytes));
}

Result<std::unique_ptr<raft::SnapshotStage>> SnapshotKeeper::StageSnapshot() {
  if (staging_.exchange(true)) {
    return Status(StatusCode::kBusy, "another snapshot is being staged");
  }
  const std::string name = NewStateDirName();
  Result<std::shared_ptr<StateStore>> store = StateStore::Open(options_.state, name);
  if (!store.ok()) {
    // Remove the new directory. Otherwise each of the sender's many retries would leave one behind.
    if (!options_.state.scratch) (void)RemoveStateDir(options_.state.data_dir, name);
    staging_.store(false);
    return store.status().WithContext("cannot stage a snapshot");
  }
  return std::unique_ptr<raft::SnapshotStage>(std::make_unique<Stage>(this, std::move(*store)));
}

Status SnapshotKeeper::InstallSnapshot(raft::SnapshotStage& snapshot) {
  Stage& stage = static_cast<Stage&>(snapshot);
  KIWI_CHECK(stage.finished_ && stage.store_ != store(), "a finished stage is installed once");
  KIWI_LOG(kInfo, "loading a snapshot, reads wait meanwhile index={}", stage.meta().index);
  keyspace::Keyspace loaded(options_.keyspace);
  keyspace::Checkpointer next(&loaded, &stage.store_->files());
  checkpointer_->TakeOver(next, [&] {
    const Result<keyspace::CheckpointMeta> meta = next.Load(keyspace::LoadThreads());
    if (!meta.ok()) RestartUnloaded(*stage.store_, meta.status());
    if (meta->applied_index != stage.meta().index) {
      RestartUnloaded(*stage.store_, {StatusCode::kCorruption, "the checkpoint has disappeared"});
    }
  });
  std::shared_ptr<StateStore> old;
  {
    MutexLock lock(mu_);
    old = std::exchange(store_, stage.store_);
  }
  KIWI_LOG(kInfo, "snapshot installed index={} term={} state={}", stage.meta().index,
           stage.meta().term, stage.store_->name());
  old->Retire();
  lazy_free_.Discard(std::move(old));
  return {};
}

// Restarts the process after a snapshot has failed to load. The node cannot continue, because the
// old keyspace is gone and the log already refers to the snapshot. If the error was transient, the
// restarted node loads the snapshot again. If the checkpoint is corrupt, it is renamed first, so
// that the restarted node detects damage and is repaired by the leader.
void SnapshotKeeper::RestartUnloaded(StateStore& store, const Status& error) const {
  KIWI_LOG(kError, "cannot load a snapshot that has passed its check state={} error=\"{}\"",
           store.name(), error.ToString());
  if (error.code() == StatusCode::kCorruption) {
    (void)store.files().Replace(keyspace::kCheckpointName, kUnloadableName);
  }
  if (options_.restart_now) options_.restart_now();
  FlushLog();
  std::abort();
}

}  // namespace kiwi::datadir
