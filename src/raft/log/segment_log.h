// The default log engine: fixed-size segment files that are recycled and overwritten in place
// (segment_format.h). The files' disk blocks are already allocated and written, so a synced Write()
// is a single write to the file. It needs no metadata update, no separate write-ahead log and no
// background compaction.
//
// Each mutation is one frame; an incomplete frame counts as never written. Each segment starts with
// a copy of all records (hard state, membership and so on), so older segments are needed only for
// their entries.
//
// Open and Resume copy all segments that may not be durable into a new segment. As a result, the
// log never appends after a torn write, and never relies on data that may exist only in the page
// cache. If the disk is too full for the copy, the log opens in a failed state: it can be read, but
// accepts writes only after a Resume().
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "raft/log/durable_log.h"
#include "raft/log/segment_format.h"
#include "raft/log/segment_pool.h"
#include "storage/fs/block_folder.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/sectors.h"
#include "storage/kv/failure_latch.h"
#include "storage/kv/io_meter.h"

namespace kiwi::raft {

inline constexpr char kSegmentsEngine[] = "segments";

struct SegmentLogOptions {
  std::string path;  // the folder; it must exist
  // Size of a segment file. Compaction frees only whole segments. A frame that exceeds this size
  // gets a larger segment that fits it.
  uint64_t segment_bytes = uint64_t{16} << 20;
  uint64_t cache_bytes = uint64_t{16} << 20;  // as in LogStorageOptions
  // Not owned; must outlive the log. Null: the operating system's files.
  storage::FaultInjectionFs* fault_fs = nullptr;
  bool must_exist = false;  // If true, a folder without segments counts as damaged.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  EntryVisitor visit = nullptr;  // Called only during the opening.
};

class SegmentLog final : public DurableLog {
 public:
  // Reads and checks everything, like LogStorage::Open. Returns kBusy if another process uses the
  // folder. On damage, returns kCorruption with the file and offset, and leaves the folder
  // unchanged.
  static Result<std::unique_ptr<SegmentLog>> Open(const SegmentLogOptions& options);
  ~SegmentLog() override;

  bool WriteMayWait(uint64_t bytes) const override;
  Status Sync() override;
  Status ReleaseSpace() override { return pool_.Settle(); }
  Status ReleaseAllSpace() override;
  Status Verify(Pace pace) const override;
  storage::Stats GetStats() const override;
  std::string_view EngineName() const override { return kSegmentsEngine; }

 private:
  using Writers = std::vector<std::shared_ptr<storage::SectorWriter>>;

  SegmentLog(const SegmentLogOptions& options, std::unique_ptr<storage::DirectoryLock> lock,
             std::unique_ptr<storage::BlockFolder> folder);

  // If `failure` is an error, opens the log read-only, as if a write had failed with it. Otherwise
  // opens it normally.
  static Result<std::unique_ptr<SegmentLog>> OpenAs(const SegmentLogOptions& options,
                                                    const Status& failure);

  Status Recover(LogState* state) override;
  Status ResumeDisk() override;
  Status Store(const LogBatch& batch, const LogState::Plan& plan, LogIndex first,
               LogIndex last) override;
  Status StoreSnapshot(const SnapshotMeta& meta) override;
  Status StoreBase(const LogBase& base, LogIndex first) override;
  Status StoreAnew(const LogState& state, const std::vector<Entry>& entries,
                   LogIndex first) override;
  Status ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const override;

  // Recovery (segment_recovery.cc).
  struct Found;  // the files in the folder
  Status ReadFolder(LogState* state);
  // Loads the log like ReadFolder, but rewrites nothing. Used when the disk is too full at Open.
  Status ReadOnly(LogState* state);
  Result<Found> FindSegments() const;
  // Replays found->chain into *state and places_. Returns how many of its oldest segments are known
  // to be durable.
  Result<size_t> Replay(Found* found, LogState* state);
  // Keeps the first `kept` segments, which are durable, and rewrites the others into one durable
  // segment.
  Status Rewrite(size_t kept, const LogState& state, SegmentFile file, uint64_t number);
  Status CopyEntries(uint64_t from, const SegmentRef& to, LogIndex first, LogIndex last,
                     storage::SectorWriter* writer, EntryPlaces* places) const;
  Status ReplaceFiles(const LogState& state, const std::vector<Entry>& entries,
                      const SegmentFile& file);
  // Syncs the frames in `writer` and the header of `next`, and makes `next` the newest segment. Of
  // the existing segments, the oldest `kept` stay in the log; the others are removed from it and
  // returned.
  Result<std::vector<SegmentRef>> Publish(size_t kept, const SegmentRef& next,
                                          const std::shared_ptr<storage::SectorWriter>& writer,
                                          EntryPlaces places);
  // Sets SegmentHeader::sealed in the second-newest segment, so that recovery can tell if the
  // newest segment has gone missing.
  Status SealPrevious(bool sync);
  // Verifies the segment up to position `end`. Reopens the file by name, in order to notice if it
  // was deleted or replaced.
  Status VerifySegment(const Segment& segment, uint64_t end, Pace pace) const;

  // Writes records_ and the entries of `batch` (which may be null) as one frame.
  Status WriteFrame(const LogBatch* batch, size_t skip, uint8_t flags, bool sync);
  Status AppendFrame(const LogBatch* batch, size_t skip, uint64_t item_bytes, FrameHead head,
                     bool sync);
  // Syncs the writers in order.
  Status SyncAll(const Writers& writers);
  // Switches to a new segment with room for a frame of `frame_bytes`. `unsynced` is that frame's
  // FrameHead::kUnsynced bit.
  Status BeginSegment(uint64_t frame_bytes, uint8_t unsynced);
  template <typename Record>
  void AddRecord(std::string_view key, const Record& record);
  std::shared_ptr<storage::SectorWriter> writer() const;
  // Gives the oldest segments back to the pool once none of their entries is in the log.
  void FreeSegments();

  const SegmentLogOptions options_;
  const std::unique_ptr<storage::DirectoryLock> lock_;
  const storage::FolderWatch watch_;
  const std::unique_ptr<storage::BlockFolder> folder_;
  storage::FailureLatch failure_;
  SegmentPool pool_;
  storage::IoMeter meter_;

  // The log's segments, oldest first; the last one is being written. Only the mutating thread
  // changes the list, and it holds places_mu_ to do so. Other threads need that lock to read the
  // list; the mutating thread does not.
  std::deque<SegmentRef> segments_;

  // Used only by the mutating thread.
  bool seal_due_ = false;     // Call SealPrevious once the newest segment is durable.
  std::string records_;       // the next frame's items, except for entries
  uint64_t frame_begin_ = 0;  // position of the last frame

  mutable Mutex places_mu_;
  EntryPlaces places_ KIWI_GUARDED_BY(places_mu_);
  std::shared_ptr<storage::SectorWriter> writer_ KIWI_GUARDED_BY(places_mu_);
  // Writers for full segments whose last writes may not be durable yet, oldest first. They are
  // synced before writer_.
  Writers full_ KIWI_GUARDED_BY(places_mu_);
  uint64_t segment_bytes_ KIWI_GUARDED_BY(places_mu_) = 0;  // total size of segments_
};

}  // namespace kiwi::raft
