// Files for the log's next segments, and a thread that spares the log waiting for them. Compacted segments are
// used again, because their blocks were written before. The thread prepares new ones, and syncs full segments.
// While the log grows quickly, new files are only reserved: writing them first would take the disk from it.
//
// A free file has an empty first block: whatever else it holds is never taken for a segment.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/mutex.h"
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
  // Files have this size, apart from those for a frame that needs a larger one.
  // The log's own failures get those of SyncSoon. Both must outlive the pool.
  SegmentPool(storage::BlockFolder* folder, uint64_t file_bytes, storage::FailureLatch* failures);
  ~SegmentPool();
  SegmentPool(const SegmentPool&) = delete;
  SegmentPool& operator=(const SegmentPool&) = delete;

  // A new pool is stopped. Stop() waits for the background thread and forgets all files, so that the
  // folder can be read. Start() goes on with these free files; new ones get numbers above
  // `last_number`.
  void Stop();
  void Start(std::vector<SegmentFile> free, uint64_t last_number);
  // Returns a file of at least this size, which is free or new.
  Result<SegmentFile> Take(uint64_t bytes);
  // Creates a file of at least this size, and leaves the free ones alone.
  Result<SegmentFile> TakeNew(uint64_t bytes);
  // Takes a file that the log no longer needs, or never did. Its first block is emptied in the
  // background.
  void Give(SegmentFile file);
  // Syncs a segment that is full, in the background.
  void SyncSoon(std::shared_ptr<storage::SectorWriter> full);
  // Keeps as many free files as were taken since the last two calls, and removes the others. Called
  // when the log is compacted.
  void Shrink();
  // Removes all free files but one.
  void Trim();
  // Waits until the background thread has done all that was asked for. An error says what it could
  // not do.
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
  CondVar wanted_;  // there is work, or the pool ends
  CondVar done_;    // a piece of work is done
  std::deque<SegmentFile> free_ KIWI_GUARDED_BY(mu_);
  std::deque<SegmentFile> returned_ KIWI_GUARDED_BY(mu_);  // their first block is not empty
  std::deque<std::shared_ptr<storage::SectorWriter>> unsynced_ KIWI_GUARDED_BY(mu_);
  uint64_t last_number_ KIWI_GUARDED_BY(mu_) = 0;  // in the newest file's name
  size_t taken_ KIWI_GUARDED_BY(mu_) = 0;          // since the last Shrink
  size_t taken_before_ KIWI_GUARDED_BY(mu_) = 0;   // between the last two
  size_t surplus_ KIWI_GUARDED_BY(mu_) = 0;        // so many free files are to be removed
  bool stopped_ KIWI_GUARDED_BY(mu_) = true;
  bool busy_ KIWI_GUARDED_BY(mu_) = false;
  bool ending_ KIWI_GUARDED_BY(mu_) = false;
  int64_t taken_ns_ KIWI_GUARDED_BY(mu_) = 0;  // when a file was taken last
  bool grows_quickly_ KIWI_GUARDED_BY(mu_) = false;
  bool takes_long_ KIWI_GUARDED_BY(mu_) =
      false;                             // the thread writes zeros into a new file, or syncs one
  Status failure_ KIWI_GUARDED_BY(mu_);  // of the last file that was to be created
  std::thread thread_;
};

}  // namespace kiwi::raft
