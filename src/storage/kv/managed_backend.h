// Turns a DiskEngine into a Backend.
//
// After the first failed write or sync, the backend writes nothing more. No engine can safely
// continue after such an error: the operating system may have dropped the data of a failed sync and
// marked its pages as clean. So Resume() checks that the disk is writable, closes the engine and
// opens it again. The engine then reads and checks its files, rewrites the data to new files, and
// syncs those.
//
// Opening an engine requires writing to disk. If the disk is too full for that, the engine is
// opened on a FaultInjectionFs that keeps all changes in memory, and the backend stays in the
// failed state until Resume() succeeds.
#pragma once

#include <atomic>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/status.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/backend.h"
#include "storage/kv/failure_latch.h"
#include "storage/kv/io_meter.h"

namespace kiwi::storage {

// --- engines ---

// Increments *views on construction and decrements it on destruction. Every iterator and snapshot
// holds a View, because the engine must not be closed while any of them exists.
class View {
 public:
  explicit View(std::atomic<int>* views) : views_(views) { views_->fetch_add(1); }
  ~View() { views_->fetch_sub(1); }
  View(const View&) = delete;
  View& operator=(const View&) = delete;

 private:
  std::atomic<int>* views_;
};

// The adapter of an on-disk engine. Its methods have the same contracts as those of Backend.
// ManagedBackend adds the directory lock, the failed state, Resume and write statistics, so an
// engine does not have to remember a failure or recover from it while it is open.
class DiskEngine {
 public:
  virtual ~DiskEngine() = default;
  virtual Status Write(const WriteOptions& options, WriteBatch* batch) = 0;
  virtual Status Sync() = 0;
  virtual Status Flush() = 0;
  virtual Status Compact() = 0;
  virtual Status Get(const ReadOptions& options, std::string_view key,
                     std::string* value) const = 0;
  virtual std::unique_ptr<Iterator> NewIterator(const ReadOptions& options) const = 0;
  virtual std::unique_ptr<const Snapshot> GetSnapshot() const = 0;
  virtual Stats GetStats() const = 0;
  // Returns the total size of the leftover files that the engine will delete the next time it
  // opens, before it writes anything.
  virtual uint64_t LeftoverBytes() const { return 0; }
};

// Describes one kind of engine.
struct EngineKind {
  std::string_view name;
  // Opens the engine in a directory that the caller has locked. Returns kCorruption for damaged
  // data. `views` outlives the engine.
  Result<std::unique_ptr<DiskEngine>> (*open)(const BackendOptions& options,
                                              std::atomic<int>* views);
  // Creates a batch that is not tied to one instance of the engine, so it stays usable after Resume
  // reopens the engine.
  std::unique_ptr<WriteBatch> (*new_batch)();
};

// --- helpers ---
//
// For the adapters of RocksDB and LevelDB, whose APIs are nearly identical.

// With Profile::kCold, a table of deletions spans all keys, so each read would search it.
inline constexpr int kBloomBitsPerKey = 10;

template <typename Slice>
Slice ToSlice(std::string_view s) {
  return Slice(s.data(), s.size());
}

template <typename Slice>
std::string_view ToView(const Slice& s) {
  return {s.data(), s.size()};
}

// Detects a locked directory by the error's text. LevelDB and RocksDB both report it as an I/O
// error on their LOCK file.
inline bool SaysLocked(std::string_view message) {
  return message.find("LOCK") != std::string_view::npos &&
         message.find("lock ") != std::string_view::npos;
}

// Detects a full disk by the error's text: LevelDB has no code for it, and RocksDB loses the code
// when it wraps an error.
inline bool SaysNoSpace(std::string_view message) {
  return message.find("No space left on device") != std::string_view::npos;
}

inline Status LockedError(const std::string& path) {
  return {StatusCode::kBusy, "the directory " + path +
                                 " is in use by another process or instance; stop that one, or "
                                 "choose another directory"};
}

// --- the backend ---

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
  // Returns kBusy while iterators or snapshots are open. If the disk is writable but the engine
  // cannot be reopened, reads fail as well, until a later Resume() succeeds.
  Status Resume() override;
  std::string_view Name() const override { return kind_.name; }

 private:
  ManagedBackend(const EngineKind& kind, const BackendOptions& options)
      : kind_(kind), options_(options) {}
  // Opens the engine. Sets failure_ if the engine cannot write, and clears failure_ otherwise.
  Status OpenEngine() KIWI_REQUIRES(gate_);
  // Records the result of a flush or compaction in failure_. After kNoSpace, the next Resume()
  // compacts again.
  Status RecordCleanup(Status status);

  const EngineKind kind_;
  const BackendOptions options_;
  std::unique_ptr<DirectoryLock> lock_;
  std::optional<FolderWatch> watch_;
  FailureLatch failure_;
  std::atomic<bool> compaction_due_{false};  // A flush or compaction found the disk full.
  IoMeter meter_;
  mutable std::atomic<int> views_{0};
  // Held shared while the engine is in use, and exclusively while it is being replaced.
  mutable SharedMutex gate_;
  // An in-memory overlay that holds the engine's changes if it was opened on a full disk. Otherwise
  // null.
  std::unique_ptr<FaultInjectionFs> overlay_ KIWI_GUARDED_BY(gate_);
  // Null if the last attempt to reopen the engine failed.
  std::unique_ptr<DiskEngine> engine_ KIWI_GUARDED_BY(gate_);
};

}  // namespace kiwi::storage
