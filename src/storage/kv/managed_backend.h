// Turns an on-disk Engine into a Backend.
//
// After the first failed write or sync, the backend writes nothing more. No engine can safely
// continue after such an error: the operating system may have dropped the data of a failed sync and
// marked its pages as clean. So Resume() checks that the disk is writable, closes the engine and
// opens it again. The engine then reads and checks its files, and writes the data to new files with
// new syncs.
//
// An engine writes when it opens. If the disk is too full for that, it is opened on a file layer
// that keeps all changes in memory, and the backend counts as failed until Resume().
#pragma once

#include <atomic>
#include <memory>
#include <optional>

#include "base/mutex.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/fs/folder_watch.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"
#include "storage/kv/engine.h"
#include "storage/kv/failure_latch.h"
#include "storage/kv/io_meter.h"

namespace kiwi::storage {

class ManagedBackend final : public Backend {
 public:
  static Result<std::unique_ptr<Backend>> Open(const EngineKind& kind,
                                               const BackendOptions& options);
  ~ManagedBackend() override;

  std::unique_ptr<WriteBatch> NewBatch() const override { return kind_.new_batch(); }
  Status Write(const WriteOptions& options, WriteBatch* batch) override;
  Status Sync() override;
  Status Flush() override;
  Status Compact() override;
  Status Get(const ReadOptions& options, std::string_view key, std::string* value) const override;
  std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const override;
  std::unique_ptr<const Snapshot> GetSnapshot() const override;
  Stats GetStats() const override;
  // kBusy while iterators or snapshots are open. If the disk is writable but the engine cannot be
  // opened, reads fail as well, until a later Resume() succeeds.
  Status Resume() override;
  std::string_view Name() const override { return kind_.name; }

 private:
  ManagedBackend(const EngineKind& kind, const BackendOptions& options)
      : kind_(kind), options_(options) {}
  // Opens the engine. Sets failure_ if it cannot write, and resets it otherwise.
  Status OpenEngine() KIWI_REQUIRES(gate_);
  // Records the result of a flush or compaction.
  Status RecordCleanup(Status status);

  const EngineKind kind_;
  const BackendOptions options_;
  std::unique_ptr<DirectoryLock> lock_;
  std::optional<FolderWatch> watch_;
  FailureLatch failure_;
  std::atomic<bool> compaction_due_{false};  // A flush or compaction found the disk full.
  IoMeter meter_;
  mutable std::atomic<int> views_{0};
  // Shared while the engine is used, exclusive while it is replaced.
  mutable SharedMutex gate_;
  // The files of an engine that was opened on a full disk.
  std::unique_ptr<FaultInjectionFs> overlay_ KIWI_GUARDED_BY(gate_);
  // Null after a failed attempt to reopen it.
  std::unique_ptr<Engine> engine_ KIWI_GUARDED_BY(gate_);
};

}  // namespace kiwi::storage
