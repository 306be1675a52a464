// Two small files that let a node detect that its Raft log has silently lost its newest entries
// (docs/formats.md).
//
// The log summary records, outside the log, how far the log has reached and who the members are. It
// also tells a node with a damaged log where its peers are. It lags the log by a few seconds.
//
// The run mark (UncleanShutdownMarker) is needed when raft.fsync is `everysec` or `no`. The latest
// writes are then only in the page cache, so they survive a process crash, but not a machine crash.
// Such a node stores the machine's boot id in the mark, and clears it on a clean shutdown. If the
// node finds a different boot id there at startup, it knows that writes may have been lost.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <tuple>
#include <utility>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::datadir {

// --- The log summary ---

inline constexpr char kLogSummaryFileName[] = "log-summary";

struct LogSummary {
  uint64_t disk_id = 0;        // Identifies the log.
  raft::LogIndex durable = 0;  // The last entry known to be committed and durable.
  raft::Membership membership;
  // The ACL users (encoded by commands::EncodeUsers, then encrypted by storage::SealText), or
  // empty. A node that has lost its data uses them to authenticate clients.
  std::string users;
  // The applied index at which `users` was captured. Unlike `durable`, it is not reset by a repair.
  raft::LogIndex users_index = 0;
  raft::Term users_term = 0;

  storage::Binding users_binding() const;
  static auto Fields(auto& s) {
    return std::tie(s.disk_id, s.durable, s.users_index, s.membership, s.users, s.users_term);
  }
  bool operator==(const LogSummary&) const = default;
};

// Returns an empty summary if the file is missing, is damaged or describes another log, because the
// summary is optional.
Result<LogSummary> ReadLogSummary(const std::string& dir, uint64_t disk_id);
// Durable on return. After a crash, either the old or the new summary exists.
Status WriteLogSummary(const std::string& dir, const LogSummary& summary);

// Returns kCorruption if the summary shows that the log has lost entries. `last` is the last index
// of the log in `log_path`.
Status CheckLogEnd(const LogSummary& summary, const std::string& log_path, raft::LogIndex last);

// Returns `remembered` if it has a higher index than `stored` and the same generation, and
// otherwise `stored`. The stored membership can be the older one after a node has installed an old
// snapshot.
const raft::Membership& NewerMembership(const raft::Membership& stored,
                                        const raft::Membership& remembered);

// --- The run mark ---

inline constexpr char kShutdownMarkerFileName[] = "run-mark";

struct ShutdownMarkerState {
  // Set while a node runs with raft.fsync other than `always`; cleared on a clean shutdown.
  bool running = false;
  // Set if a machine crash may have lost log writes; cleared once they have been restored.
  bool log_maybe_truncated = false;
  std::string boot_id;  // The machine's boot id. Set only while `running` is true.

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
  // Reads the previous run's marker file. If `lax` is true (raft.fsync is not `always`), also marks
  // this run as running. Call this with the directory locked, before the first log write. A
  // malformed file is treated as if writes were lost. If the disk is full, Begin still succeeds,
  // and Flush must write the file later.
  static Result<UncleanShutdownMarker> Begin(const std::string& dir, bool lax,
                                             const std::string& boot_id);

  // Writes the marker file if a full disk kept Begin from doing so. Nothing may be written to the
  // log until this succeeds.
  Status Flush() { return postponed_ ? Store(state_) : Status(); }

  bool running() const { return state_.running; }
  bool log_maybe_truncated() const { return state_.log_maybe_truncated; }
  // Records that any lost log writes have been restored and are on disk.
  Status MarkLogComplete();
  // Records a clean shutdown, with the whole log on disk.
  Status End();

 private:
  explicit UncleanShutdownMarker(std::string path) : path_(std::move(path)) {}
  Status Store(const ShutdownMarkerState& state);

  std::string path_;
  ShutdownMarkerState state_;
  bool postponed_ = false;
};

}  // namespace kiwi::datadir
