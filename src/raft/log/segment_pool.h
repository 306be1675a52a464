// Supplies the files for the log's next segments, so that writes do not wait for them. Compacted
// segments are reused, because their blocks are already allocated and written. A background thread
// prepares new files, and syncs full segments. New files are filled with zeros only once the log
// has filled a segment slowly. Otherwise they are only allocated: zeroing would delay a start, or
// compete with a quickly growing log for the disk.
//
// A free file has an empty first block, so its old content is never mistaken for a segment.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "storage/fs/block_folder.h"
#include "storage/fs/sectors.h"
#include "storage/kv/failure_latch.h"

namespace kiwi::raft {

struct SegmentFile {
  std::string name;
  std::shared_ptr<storage::BlockFile> file;
};

// Thread-safe.
class SegmentPool {
 public:
  // New files have `file_bytes` bytes, unless a caller asks for more. Errors of SyncSoon go to
  // `failures`. `folder` and `failures` must outlive the pool.
  SegmentPool(storage::BlockFolder* folder, uint64_t file_bytes, storage::FailureLatch* failures);
  ~SegmentPool();
  SegmentPool(const SegmentPool&) = delete;
  SegmentPool& operator=(const SegmentPool&) = delete;

  // A new pool is stopped. Stop() waits for the background thread and forgets all files, so that
  // recovery can scan the folder. Start() resumes with the files in `free`, and gives new files
  // numbers above `last_number`.
  void Stop();
  Status Start(std::vector<SegmentFile> free, uint64_t last_number);
  // Returns a file of at least this size: a free one if possible, and otherwise a new one.
  Result<SegmentFile> Take(uint64_t bytes);
  // Creates a new file of at least this size, even if free files are available.
  Result<SegmentFile> TakeNew(uint64_t bytes);
  // Takes back a file that the log does not need. Its first block is emptied in the background.
  void Give(SegmentFile file);
  // Syncs a full segment in the background.
  void SyncSoon(std::shared_ptr<storage::SectorWriter> full);
  // Removes surplus free files. Call after each compaction. The pool keeps N + 1 files, where N is
  // the number of files taken in the busier of the last two intervals between calls.
  void Shrink();
  // Removes all free files but one.
  void Trim();
  // Waits until the background thread is idle. Returns the error if it could not create a spare
  // file.
  Status Settle();

  uint64_t free_bytes() const;

 private:
  void Run();
  bool HasWork() const KIWI_REQUIRES(mu_);
  void PrepareReturned(SegmentFile file) KIWI_REQUIRES(mu_);
  void CreateSpare() KIWI_REQUIRES(mu_);
  void RemoveSurplus() KIWI_REQUIRES(mu_);
  Result<SegmentFile> Create(uint64_t number, uint64_t bytes, storage::BlockFolder::Blocks blocks);

  storage::BlockFolder& folder_;
  storage::FailureLatch& failures_;
  const uint64_t file_bytes_;

  mutable Mutex mu_;
  CondVar wanted_;  // signals new work, or ending_
  CondVar done_;    // signals a finished piece of work
  std::deque<SegmentFile> free_ KIWI_GUARDED_BY(mu_);
  std::deque<SegmentFile> returned_ KIWI_GUARDED_BY(mu_);  // first block not yet emptied
  std::deque<std::shared_ptr<storage::SectorWriter>> unsynced_ KIWI_GUARDED_BY(mu_);
  uint64_t last_number_ KIWI_GUARDED_BY(mu_) = 0;  // number in the newest file's name
  size_t taken_ KIWI_GUARDED_BY(mu_) = 0;          // files taken since the last Shrink
  size_t taken_before_ KIWI_GUARDED_BY(mu_) = 0;   // files taken between the last two Shrinks
  size_t surplus_ KIWI_GUARDED_BY(mu_) = 0;        // free files to remove
  bool stopped_ KIWI_GUARDED_BY(mu_) = true;
  bool busy_ KIWI_GUARDED_BY(mu_) = false;
  bool ending_ KIWI_GUARDED_BY(mu_) = false;
  int64_t taken_ns_ KIWI_GUARDED_BY(mu_) = 0;  // time of the last Take or Start
  bool grows_slowly_ KIWI_GUARDED_BY(mu_) = false;
  // True while the background thread is zeroing a new file, or syncing a full segment.
  bool in_slow_io_ KIWI_GUARDED_BY(mu_) = false;
  Status failure_ KIWI_GUARDED_BY(mu_);  // result of the last attempt to create a file
  runtime::Service thread_{"kiwi-segments"};
};

}  // namespace kiwi::raft
