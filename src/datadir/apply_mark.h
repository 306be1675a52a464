// The apply mark names the log record that the previous run was applying when it ended
// (raft/node/poison_tracker.h). This file reads the mark. engine::ApplyWatch writes it, possibly
// from a signal handler.
#pragma once

#include <array>
#include <cstdint>
#include <string>

#include "base/status.h"
#include "datadir/small_file.h"
#include "raft/node/poison_tracker.h"

namespace kiwi::datadir {

inline constexpr char kApplyMarkFileName[] = "apply-mark";

// The mark file is smaller than a sector and is overwritten in place, so a mark can be written on a
// full disk.
inline constexpr SmallFileFormat kApplyMarkFormat = {.name = "apply mark", .magic = "KIWI-MRK"};
enum ApplyMarkFlag : uint8_t { kMarkStuck = 1, kMarkReplaying = 2 };
using MarkedCommandName = std::array<char, 48>;

struct StoredMark {
  raft::ApplyMark mark;
  // The previous run ended while it was still replaying its log at startup.
  bool replaying = false;
  std::string command;

  // Returns "position=INDEX:RECORD command=NAME".
  std::string Describe() const;
};

// Reads the mark file in `dir`. Returns an empty mark if the file is missing or damaged, or belongs
// to another log.
StoredMark ReadApplyMark(const std::string& dir, uint64_t disk_id);
// Removes the file durably, if there is one.
Status RemoveApplyMark(const std::string& dir);

}  // namespace kiwi::datadir
