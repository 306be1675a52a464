#pragma once

#include <cstdint>
#include <deque>
#include <vector>

#include "raft/core/types.h"
#include "raft/storage/segment_format.h"

namespace kiwi::raft {

// A range of frames with the entries from `first` up to the next region's first. Any later entries
// in it have been replaced.
struct LogRegion {
  LogIndex first = 0;
  SegmentRef segment;
  uint64_t begin = 0;  // stream positions, at frame boundaries
  uint64_t end = 0;
};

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
  bool cut_ = false;  // The last region ends with replaced entries.
};

}  // namespace kiwi::raft
