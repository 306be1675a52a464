#pragma once

#include <cstdint>
#include <string>

#include "base/status.h"
#include "raft/storage/segment_format.h"
#include "storage/fs/sectors.h"

namespace kiwi::raft {

// Reads the frames of a segment in order, and tells a torn write after the last complete frame from
// damage. Not thread-safe.
class FrameReader {
 public:
  // `position` must be the start of a frame. Reads the file in pieces of about `window_bytes`.
  FrameReader(SegmentRef segment, uint64_t position, size_t window_bytes);

  // Returns false if no complete frame follows, possibly because of a torn write. Returns
  // kCorruption with file and offset for a damaged sector.
  Result<bool> Next();
  const FrameHead& head() const { return head_; }
  const std::string& items() const { return items_; }
  uint64_t begin() const { return begin_; }  // of the current frame
  uint64_t end() const { return end_; }

  // Call after Next() returned false. Returns kCorruption if a later frame proves that data at or
  // after end() had been durable, so that the gap is damage and not a torn write.
  Status CheckNothingFollows();

  // Returns true if any frame of the segment, complete or not, proves that all older segments were
  // durable.
  static Result<bool> AnyProvesOlderDurable(const SegmentRef& segment);

  // Returns a kCorruption status that names the file and the offset of `position`.
  Status Damage(uint64_t position, const std::string& what) const;

 private:
  Status SectorDamage() const;
  // Scans from end() on, across any gaps, for a frame head that `fits`. Returns its position, or 0.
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

}  // namespace kiwi::raft
