// Replays a log's segments at startup. segment_recovery.cc also implements the recovery methods of
// SegmentLog.
#pragma once

#include <cstdint>
#include <optional>

#include "base/status.h"
#include "raft/log/log_record.h"
#include "raft/log/log_state.h"
#include "raft/log/segment_format.h"

namespace kiwi::raft {

// Replays the log's segments, oldest first, to rebuild its state and the index of entry positions.
class SegmentReplay {
 public:
  // `state` and `places` must be empty.
  SegmentReplay(LogState* state, EntryPlaces* places) : state_(state), places_(places) {}

  // Replays one segment. `end` is its end position according to the next segment's header, or
  // nullopt for the newest segment, whose last write may be torn. On damage, returns kCorruption
  // with the file name and offset. If ended_early() is true after that error, the segment may
  // merely have lost its unsynced tail in a power failure. That counts as damage only if a later
  // segment proves that the tail was durable.
  Status Add(const SegmentRef& segment, std::optional<uint64_t> end);
  // Drops compacted entries, and checks that nothing is missing. Call after the last Add.
  Status Finish();

  uint64_t end() const { return end_; }  // position after the last complete frame
  bool ended_early() const { return ended_early_; }
  // Returns true if the segment added last proves that all older ones are durable.
  bool proves_older_durable() const { return proves_older_; }

 private:
  Status BeginSegment(const SegmentRef& segment, FrameReader* frames);
  Status AddFrame(const SegmentRef& segment, const FrameReader& frames);
  Status AddItem(std::string_view key, std::string_view value, bool replaces_log);
  Status AddEntry(const Entry& entry);

  LogState* const state_;
  EntryPlaces* const places_;
  bool begun_ = false;
  LogBase base_;
  LogIndex frame_first_ = 0;  // first entry of the current frame; 0: none yet
  uint64_t end_ = 0;
  bool ended_early_ = false;
  bool proves_older_ = false;
};

}  // namespace kiwi::raft
