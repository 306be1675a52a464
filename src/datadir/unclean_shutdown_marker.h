#pragma once

#include <optional>
#include <string>
#include <tuple>
#include <utility>

#include "base/status.h"

namespace kiwi::datadir {

inline constexpr char kShutdownMarkerFileName[] = "run-mark";

struct ShutdownMarkerState {
  bool running = false;              // some writes may not be on disk
  bool log_maybe_truncated = false;  // writes may be lost, and no leader has restored them yet
  std::string boot_id;               // of the machine, while running

  static auto Fields(auto& s) { return std::tie(s.running, s.log_maybe_truncated, s.boot_id); }
  bool operator==(const ShutdownMarkerState&) const = default;
};

// Returns an id that changes with each boot of the machine, or kUnavailable if the system has none.
Result<std::string> MachineBootId();

// Returns whether the mark in `dir` shows that writes may be lost, given the current boot id.
// Returns nullopt if there is no mark.
Result<std::optional<bool>> ReadLogMaybeTruncated(const std::string& dir,
                                                  const std::string& boot_id);

// Not thread-safe.
class UncleanShutdownMarker {
 public:
  // Reads the mark of the last run, and marks this run if it is `lax` (raft.fsync is not always).
  // Call under the directory's lock, before the first write. A malformed file counts as lost
  // writes. A full disk only postpones the mark: see Flush.
  static Result<UncleanShutdownMarker> Begin(const std::string& dir, bool lax,
                                             const std::string& boot_id);

  // Stores a mark that Begin has postponed. Nothing may be written to the log until this succeeds.
  Status Flush() { return postponed_ ? Store(state_) : Status(); }

  bool running() const { return state_.running; }
  bool log_maybe_truncated() const { return state_.log_maybe_truncated; }
  // Records that the lost writes are restored and on disk.
  Status MarkLogComplete();
  // Records that the run ends with the whole log on disk.
  Status End();

 private:
  explicit UncleanShutdownMarker(std::string path) : path_(std::move(path)) {}
  Status Store(const ShutdownMarkerState& state);

  std::string path_;
  ShutdownMarkerState state_;
  bool postponed_ = false;
};

}  // namespace kiwi::datadir
