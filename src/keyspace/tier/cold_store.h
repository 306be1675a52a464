// The cold store holds the values that have left memory, one immutable row each. Like swap space it
// is disposable: nothing is synced, and every start begins with an empty store.
//
// Row ids ascend and are never reused. A new row waits in a buffer until Flush writes it, and reads
// look there first. Rows are sealed with a key that is never stored, so the files reveal nothing,
// and a damaged or misplaced row cannot pass as a value.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <list>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "storage/crypt/cipher.h"
#include "storage/fs/directory_lock.h"
#include "storage/kv/backend.h"

namespace kiwi::keyspace {

using RowId = uint64_t;

// Thread-safe. Only Add, Free, Pin, Unpin and the accessors never wait for the disk.
class ColdStore {
 public:
  // Opens an empty store in the directory `options.path`, which it locks. Removes the rows of an
  // earlier run. Returns kConfig if the directory holds files, but is not a cold store.
  static Result<std::unique_ptr<ColdStore>> Open(storage::BackendOptions options);
  // Removes the rows that a killed process has left in `path`, if that is a cold store and unused.
  static void RemoveLeftovers(const std::string& path);
  ~ColdStore() { Close(); }
  // Removes the rows from the disk. Afterwards, only Free may be called. Idempotent.
  void Close();

  RowId Add(std::string_view row) KIWI_EXCLUDES(mu_);
  // Schedules the deletion of a row of `size` bytes.
  void Free(RowId id, size_t size) KIWI_EXCLUDES(mu_);
  // Rows that are freed between Pin and Unpin stay readable until then. Pins may overlap.
  void Pin() KIWI_EXCLUDES(mu_);
  void Unpin() KIWI_EXCLUDES(mu_);

  // Writes the buffer, and some of the deletions that are due. After an error the rows stay in the
  // buffer, and failure() is set until the store has resumed, which it tries once a second.
  Status Flush() KIWI_EXCLUDES(flush_mu_, mu_);
  // Returns kNotFound if the row has been deleted, and kCorruption if it is damaged.
  Status Read(RowId id, std::string* row) KIWI_EXCLUDES(mu_);
  // Reads many rows in one sequential scan. `ids` must ascend. Calls `visit` with the position in
  // `ids` and the row, or with the error of Read. Stops at the first error that `visit` returns.
  Status Scan(std::span<const RowId> ids,
              FunctionRef<Status(size_t, const Result<std::string_view>&)> visit)
      KIWI_EXCLUDES(mu_);

  // Returns how many calls of this method the oldest running Read has lasted. A watchdog that
  // counts its own calls does not mistake a suspended process for a hung disk.
  int64_t AgeReads() KIWI_EXCLUDES(mu_);

  bool failed() const { return failed_.load(std::memory_order_relaxed); }
  Status failure() const KIWI_EXCLUDES(mu_);
  bool out_of_space() const { return failed() && failure().code() == StatusCode::kNoSpace; }
  // Returns true if somebody has removed the files, so that the store can never resume.
  bool HasVanished() const;
  // Returns true if recent reads have waited for the device, so that parallel ones pay off.
  bool reads_are_slow() const;
  int running_reads() const KIWI_EXCLUDES(mu_);
  uint64_t buffered_bytes() const { return buffered_bytes_.load(std::memory_order_relaxed); }
  // Returns the memory of the buffer, and of the engine's write buffers, cache and indexes.
  uint64_t memory_bytes() const {
    return buffered_bytes() + engine_bytes_.load(std::memory_order_relaxed);
  }
  uint64_t live_rows() const { return live_rows_.load(std::memory_order_relaxed); }
  // Returns the space on disk that the rows in use would take in a new store.
  uint64_t live_bytes() const KIWI_EXCLUDES(mu_);
  uint64_t disk_bytes() const { return disk_bytes_.load(std::memory_order_relaxed); }

 private:
  // Consecutive rows, and the deletions that are written after them.
  struct Buffer {
    bool Holds(RowId id) const { return id >= first && id - first < ends.size(); }
    std::string_view RowAt(size_t i) const;

    RowId first = 1;
    std::string bytes;
    std::vector<size_t> ends;
    std::vector<RowId> deleted;
  };

  explicit ColdStore(const storage::BackendOptions& options);
  Status Write(const Buffer& buffer) KIWI_REQUIRES(flush_mu_);
  // Writes writing_, if there is one.
  Status FinishWriting() KIWI_REQUIRES(flush_mu_) KIWI_EXCLUDES(mu_);
  void SetFailure(const Status& status) KIWI_REQUIRES(mu_);
  void ApproveDeletions() KIWI_REQUIRES(mu_);
  Status Unseal(RowId id, std::string_view stored, std::string* row) KIWI_EXCLUDES(mu_);
  // Resumes after a failure, writes the deletions, and compacts. Runs once a second on thread_.
  void Maintain() KIWI_EXCLUDES(flush_mu_, mu_);
  void CompactIfDue(const storage::Stats& stats) KIWI_EXCLUDES(mu_);

  const std::string rows_path_;
  const uint64_t engine_bytes_min_;
  // Constant from Open to Close.
  std::unique_ptr<storage::DirectoryLock> lock_;
  std::unique_ptr<storage::Backend> backend_;
  storage::SecretKey data_key_;

  Mutex flush_mu_;  // Lock order: before mu_.
  std::unique_ptr<storage::Sealer> sealer_ KIWI_GUARDED_BY(flush_mu_);

  mutable Mutex mu_;  // Acquired while stripe locks are held.
  Buffer open_ KIWI_GUARDED_BY(mu_);
  std::shared_ptr<const Buffer> writing_ KIWI_GUARDED_BY(mu_);  // Kept after a failed write.
  Status failure_ KIWI_GUARDED_BY(mu_);
  std::deque<RowId> freed_ KIWI_GUARDED_BY(mu_);
  size_t deletable_ KIWI_GUARDED_BY(mu_) = 0;  // The leading part of freed_ that no pin holds.
  // The size on disk of the rows in use, and of the part of freed_ that is not yet deletable.
  uint64_t live_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t freed_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  bool deleted_since_compaction_ KIWI_GUARDED_BY(mu_) = false;
  int pins_ KIWI_GUARDED_BY(mu_) = 0;
  std::vector<std::unique_ptr<storage::Unsealer>> idle_unsealers_ KIWI_GUARDED_BY(mu_);
  std::list<int64_t> read_ages_ KIWI_GUARDED_BY(mu_);  // One for each running Read, oldest first.

  std::atomic<bool> failed_{false};
  std::atomic<int64_t> average_read_ns_{0};
  std::atomic<uint64_t> buffered_bytes_{0};
  std::atomic<uint64_t> engine_bytes_;
  std::atomic<uint64_t> live_rows_{0};
  std::atomic<uint64_t> disk_bytes_{0};
  bool compaction_failed_ = false;  // Used only by thread_.
  runtime::Service thread_{"kiwi-cold"};
};

}  // namespace kiwi::keyspace
