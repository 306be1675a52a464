// Reads the frames of a segment in order, and decides what lies behind the last complete one.
#pragma once

#include <cstdint>
#include <string>

#include "base/status.h"
#include "raft/storage/segment_format.h"
#include "storage/fs/sectors.h"

namespace kiwi::raft {

// Used by one thread.
class FrameReader {
 public:
  // `position` must be the begin of a frame. Reads the file in pieces of about `window_bytes`.
  FrameReader(SegmentRef segment, uint64_t position, size_t window_bytes);

  // False: there is no further complete frame. A write may have been torn there. kCorruption names
  // the file and the offset of a damaged sector.
  Result<bool> Next();
  const FrameHead& head() const { return head_; }
  const std::string& items() const { return items_; }
  uint64_t begin() const { return begin_; }  // of the frame
  uint64_t end() const { return end_; }

  // After Next() returned false: kCorruption if a later frame proves that something at or behind
  // end() was durable before. Then it is damaged, not torn.
  Status CheckNothingFollows();

  // Whether any frame of the segment, complete or not, proves that all older segments were durable.
  static Result<bool> AnyProvesOlderDurable(const SegmentRef& segment);

  // Returns kCorruption that names the file and the offset of a position.
  Status Damage(uint64_t position, const std::string& what) const;

 private:
  Status SectorDamage() const;
  // Looks for a head that fits, from end() on, whatever lies between. Returns its position; 0: there is none.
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
