// Parses the point at which a restore stops. The write at that point is itself excluded, so to undo
// a bad command, an operator can simply pass the position or time that `kiwi-ctl log` shows for it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/node/entry_codec.h"

namespace kiwi::backup {

// At most one field is set. If none is, the restore goes to the end of the archive.
struct Target {
  std::optional<raft::RecordPosition> position;
  std::optional<int64_t> unix_ms;

  bool empty() const { return !position && !unix_ms; }
};

// Parses the arguments of --until-index and --until-time, which are empty if they were not given.
// Errors are kInvalidArgument.
Result<Target> ParseTarget(std::string_view until_index, std::string_view until_time);

// Parses a time such as 2026-03-01T12:00:00Z into Unix milliseconds. The seconds may have a
// fraction.
Result<int64_t> ParseUtc(std::string_view text);
std::string FormatUtc(int64_t unix_ms);

inline int64_t UnixMs(const raft::EntryTime& time) { return time.now_ms + time.unix_offset_ms; }

}  // namespace kiwi::backup
