// Format of the log's segments (docs/formats.md), and the code that finds and reads entries in
// them.
//
// A segment is a file with one stream of bytes (storage/fs/sectors.h). Copies of a header fill the
// first block, and frames follow. A frame is one atomic mutation of the log: a head, then items,
// which are the keys and values of log_record.h.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/fs/block_folder.h"
#include "storage/fs/sectors.h"

namespace kiwi::raft {

inline constexpr uint8_t kSegmentFormatVersion = 1;
inline constexpr uint64_t kFramesBegin = storage::kBlockContentBytes;
inline constexpr char kSegmentSuffix[] = ".segment";

struct SegmentHeader {
  uint64_t number = 0;  // orders the segments
  uint64_t epoch = 0;  // random; distinguishes this use of the file from earlier ones
  uint64_t previous = 0;  // number of the preceding segment; 0 if none is needed
  uint64_t previous_end = 0;  // end position of the preceding segment
  // The log's last entry when the segment was begun.
  LogIndex last_index = 0;
  Term last_term = 0;
  uint64_t file_bytes = 0;  // file size when the segment was begun; 0: unknown
  bool sealed = false;      // A later segment is durable, so this one cannot be the newest.
  bool operator==(const SegmentHeader&) const = default;

  uint32_t mark() const { return static_cast<uint32_t>(epoch); }
};

// Content of the first block.
std::string EncodeSegmentHeader(const SegmentHeader& header);
// Decodes one copy of the header. Returns kCorruption if it is invalid, and kSerialization for
// another format version.
Result<SegmentHeader> DecodeSegmentHeader(std::string_view bytes);

struct Segment {
  std::string name;  // of the file
  std::shared_ptr<storage::BlockFile> file;
  SegmentHeader header;
};
using SegmentRef = std::shared_ptr<const Segment>;

// Replaces the first block of the file. A crash leaves each copy of the header old or new.
Status WriteSegmentHeader(const std::shared_ptr<storage::BlockFile>& file,
                          const SegmentHeader& header, bool sync);
// Returns kCorruption if the file is shorter than its header says.
Status CheckSegmentSize(const Segment& segment);

struct FrameHead {
  static constexpr size_t kBytes = 25;
  enum Flag : uint8_t {
    kState = 1,  // holds all records; the first frame of a segment
    kReplacesLog = 2,   // the log is replaced by a snapshot; entries may follow
    kUnsynced = 4,      // written without a sync
    kOlderDurable = 8,  // all older segments were durable when it was written
  };

  uint64_t bytes = 0;  // of the items
  // Everything before this position was durable when the frame was written.
  uint64_t durable = 0;
  uint8_t flags = 0;

  bool Has(Flag flag) const { return (flags & flag) != 0; }
  // True if all older segments were durable when this frame was written: its flag says so, part of
  // its own segment was durable, or it was synced (a sync covers older segments first).
  bool ProvesOlderDurable() const { return Has(kOlderDurable) || durable > 0 || !Has(kUnsynced); }
};

// The checksum covers epoch and position, so that stale or copied bytes never pass for a frame.
std::string EncodeFrameHead(const FrameHead& head, uint64_t epoch, uint64_t position);
bool DecodeFrameHead(std::string_view bytes, uint64_t epoch, uint64_t position, FrameHead* head);

// Precedes the value of an item.
void PutItemHead(std::string_view key, uint64_t value_bytes, std::string* out);
// Takes the next item from *in. Returns false if it is malformed.
bool GetItem(std::string_view* in, std::string_view* key, std::string_view* value);

}  // namespace kiwi::raft
