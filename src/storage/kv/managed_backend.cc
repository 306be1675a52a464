#include "storage/kv/managed_backend.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {
namespace {

Status ClosedError() {
  return {StatusCode::kIo, "storage is closed: it could not be opened again after an error"};
}

class ClosedIterator final : public Iterator {
 public:
  bool Valid() const override { return false; }
  void SeekToFirst() override {}
  void Seek(std::string_view) override {}
  void Next() override {}
  std::string_view key() const override { return {}; }
  std::string_view value() const override { return {}; }
  Status status() const override { return ClosedError(); }
};

// The stand-in that GetSnapshot returns while the engine is closed. It holds a View so that
// Resume() fails while the stand-in exists, because a reopened engine could not use it as a
// snapshot.
class ClosedSnapshot final : public Snapshot {
 public:
  explicit ClosedSnapshot(std::atomic<int>* views) : view_(views) {}

 private:
  View view_;
};

// Checks that the disk has enough space to open the engine, which rewrites its write-ahead logs and
// creates small files.
Status CheckSpaceToOpen(const DiskFiles& files, uint64_t leftover_bytes) {
  uint64_t bytes = uint64_t{1} << 20;
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, files.List());
  for (const std::string& name : names) {
    if (!IsWalPath(name)) continue;
    if (const Result<uint64_t> size = files.Size(name); size.ok()) bytes += *size;
  }
  return files.ProveWritable(bytes - std::min(bytes, leftover_bytes));
}

}  // namespace

Result<std::unique_ptr<Backend>> ManagedBackend::Open(const EngineKind& kind,
                                                      const BackendOptions& options) {
  std::unique_ptr<ManagedBackend> backend(new ManagedBackend(kind, options));
  KIWI_ASSIGN_OR_RETURN(backend->lock_, DirectoryLock::Take(options.path));
  backend->watch_.emplace(options.path);
  {
    WriterLock lock(backend->gate_);
    KIWI_RETURN_IF_ERROR(backend->OpenEngine());
  }
  return std::unique_ptr<Backend>(std::move(backend));
}

ManagedBackend::~ManagedBackend() {
  KIWI_CHECK(views_ == 0, "a backend outlives its snapshots and iterators");
  // Do an empty write to store the final sync note (wal_order.h). Without that note, damage to the
  // last writes would be mistaken for a torn write.
  if (options_.profile == Profile::kLog && failure_.ok() && engine_ && watch_->Check().ok()) {
    (void)engine_->Write({.sync = true}, kind_.new_batch().get());
  }
}

Status ManagedBackend::OpenEngine() {
  engine_.reset();
  overlay_.reset();
  Result<std::unique_ptr<DiskEngine>> opened = kind_.open(options_, &views_);
  const Status writable = opened.status();
  if (writable.code() == StatusCode::kNoSpace) {
    const DiskFiles files(options_.path, options_.fault_fs);
    KIWI_RETURN_IF_ERROR(files.SyncAll());
    overlay_ = std::make_unique<FaultInjectionFs>();
    overlay_->faults().LieAboutAllSyncs(true);
    // The cold store is new at every start, and a start must not need space.
    const bool exists = DiskFiles(options_.path, overlay_.get()).Size("CURRENT").ok();
    if (!exists && options_.profile != Profile::kCold) return writable;
    BackendOptions in_memory = options_;
    in_memory.fault_fs = overlay_.get();
    opened = kind_.open(in_memory, &views_);
    // Forbid further writes to the overlay, or compactions would fill up the memory.
    overlay_->faults().LimitSpace(0);
  }
  KIWI_ASSIGN_OR_RETURN(engine_, std::move(opened));
  failure_.Reset();
  (void)failure_.Record(writable);
  return {};
}

Status ManagedBackend::Write(const WriteOptions& options, WriteBatch* batch) {
  ReaderLock lock(gate_);
  if (!failure_.ok()) return failure_.Get();
  DiskEngine& engine = *engine_;  // Thread-safety analysis cannot see the lock in the lambda.
  Status status = meter_.Measure(options.sync, batch->SizeBytes(), [&]() -> Status {
    KIWI_RETURN_IF_ERROR(engine.Write(options, batch));
    return options.sync ? ConfirmSync(options_.path) : Status();
  });
  // An invalid batch leaves the engine unchanged, so that error does not block later writes.
  return status.code() == StatusCode::kInvalidArgument ? status
                                                       : failure_.Record(std::move(status));
}

Status ManagedBackend::Sync() {
  ReaderLock lock(gate_);
  if (!failure_.ok()) return failure_.Get();
  DiskEngine& engine = *engine_;
  return failure_.Record(meter_.Measure(true, 0, [&]() -> Status {
    KIWI_RETURN_IF_ERROR(engine.Sync());
    return ConfirmSync(options_.path);
  }));
}

Status ManagedBackend::RecordCleanup(Status status) {
  // Reads wait for Resume, and clients wait for those of the cold store, which compacts by itself.
  if (status.code() == StatusCode::kNoSpace && options_.profile != Profile::kCold)
    compaction_due_ = true;
  return failure_.Record(std::move(status));
}

Status ManagedBackend::Flush() {
  ReaderLock lock(gate_);
  if (!failure_.ok()) return failure_.Get();
  return RecordCleanup(engine_->Flush());
}

Status ManagedBackend::Compact() {
  ReaderLock lock(gate_);
  if (!failure_.ok()) return failure_.Get();
  return RecordCleanup(engine_->Compact());
}

Status ManagedBackend::Get(const ReadOptions& options, std::string_view key,
                           std::string* value) const {
  ReaderLock lock(gate_);
  return engine_ ? engine_->Get(options, key, value) : ClosedError();
}

std::unique_ptr<Iterator> ManagedBackend::NewIterator(const ReadOptions& options) const {
  ReaderLock lock(gate_);
  if (!engine_) return std::make_unique<ClosedIterator>();
  return engine_->NewIterator(options);
}

std::unique_ptr<const Snapshot> ManagedBackend::GetSnapshot() const {
  ReaderLock lock(gate_);
  if (!engine_) return std::make_unique<ClosedSnapshot>(&views_);
  return engine_->GetSnapshot();
}

Stats ManagedBackend::GetStats() const {
  ReaderLock lock(gate_);
  Stats stats = engine_ ? engine_->GetStats() : Stats();
  meter_.FillIn(&stats);
  return stats;
}

Status ManagedBackend::Resume() {
  WriterLock lock(gate_);
  if (failure_.ok()) return {};
  if (views_ != 0) {
    return {StatusCode::kBusy, "cannot resume while iterators or snapshots are open"};
  }
  // Refuse if the folder was deleted or replaced, because the engine would open it as an empty
  // database.
  KIWI_RETURN_IF_ERROR(watch_->Check().WithContext("cannot resume"));
  const bool full = engine_ && failure_.Get().code() == StatusCode::kNoSpace;
  KIWI_RETURN_IF_ERROR(CheckSpaceToOpen(DiskFiles(options_.path, options_.fault_fs),
                                        full ? engine_->LeftoverBytes() : 0)
                           .WithContext("cannot resume, the disk still fails"));
  KIWI_RETURN_IF_ERROR(OpenEngine().WithContext("cannot resume"));
  // Retry the compaction that failed on a full disk. Reopening the engine has flushed the
  // deletions, so the compaction may now need less space.
  if (failure_.ok() && compaction_due_.exchange(false)) return failure_.Record(engine_->Compact());
  return failure_.Get();
}

}  // namespace kiwi::storage
