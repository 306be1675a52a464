// The format of log segments (docs/formats.md), and the code that finds and reads entries in them.
//
// A segment is a file that holds one byte stream (storage/fs/sectors.h). Its first block is filled
// with copies of the segment header, and frames follow. A frame is one atomic mutation of the log.
// It consists of a head followed by items, which are the key-value pairs defined in log_record.h.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/log/log_state.h"
#include "storage/fs/block_folder.h"
#include "storage/fs/sectors.h"

namespace kiwi::raft {

inline constexpr uint8_t kSegmentFormatVersion = 1;
inline constexpr uint64_t kFramesBegin = storage::kBlockContentBytes;
inline constexpr char kSegmentSuffix[] = ".segment";

struct SegmentHeader {
  uint64_t number = 0;        // sequence number of the segment
  uint64_t epoch = 0;         // random; tells this segment from old contents of a recycled file
  uint64_t previous = 0;      // number of the preceding segment; 0 if none is needed
  uint64_t previous_end = 0;  // end position of the preceding segment
  // The log's last entry when the segment was begun.
  LogIndex last_index = 0;
  Term last_term = 0;
  uint64_t file_bytes = 0;  // file size when the segment was begun; 0: unknown
  bool sealed = false;      // Set once a later segment is durable, so this one is not the newest.
  bool operator==(const SegmentHeader&) const = default;

  uint32_t mark() const { return static_cast<uint32_t>(epoch); }
};

// Returns the content of a segment's first block: one copy of the header in each sector.
std::string EncodeSegmentHeader(const SegmentHeader& header);
// Decodes one copy of the header. Returns kCorruption if it is invalid, and kSerialization for
// another format version.
Result<SegmentHeader> DecodeSegmentHeader(std::string_view bytes);

struct Segment {
  std::string name;  // file name
  std::shared_ptr<storage::BlockFile> file;
  SegmentHeader header;
};
using SegmentRef = std::shared_ptr<const Segment>;

// Rewrites the header copies in the file's first block. After a crash, each copy is either entirely
// old or entirely new.
Status WriteSegmentHeader(const std::shared_ptr<storage::BlockFile>& file,
                          const SegmentHeader& header, bool sync);
// Returns kCorruption if the file is shorter than its header says.
Status CheckSegmentSize(const Segment& segment);

struct FrameHead {
  static constexpr size_t kBytes = 25;
  enum Flag : uint8_t {
    kState = 1,         // first frame of a segment; holds a copy of all records
    kReplacesLog = 2,   // the log is replaced by a snapshot; entries may follow
    kUnsynced = 4,      // written without a sync
    kOlderDurable = 8,  // all older segments were durable when it was written
  };

  uint64_t bytes = 0;  // total size of the frame's items
  // Everything before this position was durable when the frame was written.
  uint64_t durable = 0;
  uint8_t flags = 0;

  bool Has(Flag flag) const { return (flags & flag) != 0; }
  // Returns true if all older segments were durable when this frame was written. Any of three facts
  // proves this: the frame has kOlderDurable, part of its own segment was already durable, or the
  // frame was synced (a sync covers older segments first).
  bool ProvesOlderDurable() const { return Has(kOlderDurable) || durable > 0 || !Has(kUnsynced); }
};

// The head's checksum covers the segment's `epoch` and the frame's `position`, so that bytes from
// an earlier use of the file, or from another offset, never pass for a frame.
std::string EncodeFrameHead(const FrameHead& head, uint64_t epoch, uint64_t position);
bool DecodeFrameHead(std::string_view bytes, uint64_t epoch, uint64_t position, FrameHead* head);

// Appends an item's key and the length of its value to *out. The value must follow.
void PutItemHead(std::string_view key, uint64_t value_bytes, std::string* out);
// Takes the next item from *in. Returns false if it is malformed.
bool GetItem(std::string_view* in, std::string_view* key, std::string_view* value);

// Reads the frames of a segment in order. Where the complete frames end, it determines whether the
// cause is a torn write or damage. Not thread-safe.
class FrameReader {
 public:
  // `position` must be the start of a frame. Reads the file in pieces of about `window_bytes`.
  FrameReader(SegmentRef segment, uint64_t position, size_t window_bytes);

  // Advances to the next frame. Returns false if no complete frame follows, possibly because of a
  // torn write. If a sector is damaged, returns kCorruption with the file name and offset.
  Result<bool> Next();
  const FrameHead& head() const { return head_; }
  const std::string& items() const { return items_; }
  uint64_t begin() const { return begin_; }  // start position of the current frame
  uint64_t end() const { return end_; }

  // Call after Next() has returned false. Returns kCorruption if a later frame proves that data at
  // or after end() had been durable, which means that the gap is damage and not a torn write.
  Status CheckNothingFollows();

  // Returns true if any frame of the segment, complete or not, proves that all older segments were
  // durable.
  static Result<bool> AnyProvesOlderDurable(const SegmentRef& segment);

  // Returns a kCorruption status that names the file and the offset of `position`.
  Status Damage(uint64_t position, const std::string& what) const;

 private:
  Status SectorDamage() const;
  // Scans forward from end(), across any gaps, for a frame head for which `fits` returns true.
  // Returns its position, or 0 if there is none.
  template <typename Fits>
  Result<uint64_t> FindHead(const Fits& fits);

  const SegmentRef segment_;
  storage::SectorReader sectors_;
  FrameHead head_;
  std::string items_;
  std::string buffer_;
  uint64_t begin_;
  uint64_t end_;
};

// A run of consecutive frames in one segment. It holds the entries from `first` up to, but
// excluding, the next region's `first`. If its frames contain entries beyond that, those have since
// been truncated from the log.
struct LogRegion {
  LogIndex first = 0;
  SegmentRef segment;
  uint64_t begin = 0;  // stream positions, at frame boundaries
  uint64_t end = 0;
};

// An index from log entries to their positions in the segments. Consecutive frames are merged into
// regions of about 64 KB, which keeps the index small and each read contiguous. Guarded by its
// owner's lock.
class EntryPlaces {
 public:
  // Adds a frame whose entries start at `first`, right after the last known entry.
  void Add(LogIndex first, const SegmentRef& segment, uint64_t begin, uint64_t end);
  void Truncate(LogIndex from);  // Drops `from` and all later entries.
  // Drops regions whose entries are all at or below `index`. `last` is the log's last index.
  void Compact(LogIndex index, LogIndex last);
  void Clear() { regions_.clear(); }

  // Returns the regions that contain the entries in [lo, end).
  std::vector<LogRegion> Find(LogIndex lo, LogIndex end) const;
  const std::deque<LogRegion>& regions() const { return regions_; }

 private:
  std::deque<LogRegion> regions_;
  // Set by Truncate, so that Add starts a new region instead of extending the last.
  bool cut_ = false;
};

uint64_t EntryItemBytes(const Entry& entry);
void AppendEntryItem(const Entry& entry, storage::SectorWriter* writer);
// Encodes all records of `state` (hard state, membership and so on) as the items of a segment's
// first frame.
std::string StateItems(const LogState& state);

// Reads the entries in [lo, end), which must lie in the region, and appends them to *entries.
// Returns kCorruption if one is missing.
Status ReadRegion(const LogRegion& region, LogIndex lo, LogIndex end, std::vector<Entry>* entries);

}  // namespace kiwi::raft
