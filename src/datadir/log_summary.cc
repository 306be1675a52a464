#include "datadir/log_summary.h"

#include <fstream>

#include "datadir/small_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

// --- The log summary ---

namespace {

constexpr SmallFileFormat kSummaryFormat{.name = "log summary", .magic = "KIWI-SUM"};

}  // namespace

storage::Binding LogSummary::users_binding() const { return {storage::FileRole::kUsers, disk_id}; }

Result<LogSummary> ReadLogSummary(const std::string& dir, uint64_t disk_id) {
  const auto read = kSummaryFormat.Read<LogSummary>(dir + "/" + kLogSummaryFileName);
  if (!read.ok() && read.status().code() != StatusCode::kCorruption) return read.status();
  const std::optional<LogSummary> summary = read.ok() ? *read : std::nullopt;
  if (summary && summary->disk_id == disk_id) return *summary;
  return LogSummary{.disk_id = disk_id};
}

Status WriteLogSummary(const std::string& dir, const LogSummary& summary) {
  return storage::ReplaceFile(dir + "/" + kLogSummaryFileName, kSummaryFormat.Pack(summary));
}

Status CheckLogEnd(const LogSummary& summary, const std::string& log_path, raft::LogIndex last) {
  if (last >= summary.durable) return {};
  return {StatusCode::kCorruption, "the log in " + log_path + " ends at index " +
                                       std::to_string(last) + ", but it had reached " +
                                       std::to_string(summary.durable)};
}

const raft::Membership& NewerMembership(const raft::Membership& stored,
                                        const raft::Membership& remembered) {
  const bool older = stored.generation == remembered.generation && stored.index < remembered.index;
  return older ? remembered : stored;
}

// --- The run mark ---

namespace {

constexpr SmallFileFormat kMarkerFormat{.name = "run mark", .magic = "KIWI-RUN"};

}  // namespace

Result<std::string> MachineBootId() {
  std::ifstream file("/proc/sys/kernel/random/boot_id");
  std::string id;
  if (std::getline(file, id) && !id.empty()) return id;
  return Status(StatusCode::kUnavailable, "cannot read the boot id of this machine");
}

Result<std::optional<bool>> ReadLogMaybeTruncated(const std::string& dir,
                                                  const std::string& boot_id) {
  const auto read = kMarkerFormat.Read<ShutdownMarkerState>(dir + "/" + kShutdownMarkerFileName);
  if (read.status().code() == StatusCode::kCorruption) return std::optional(true);
  KIWI_RETURN_IF_ERROR(read.status());
  const std::optional<ShutdownMarkerState>& last = *read;
  if (!last) return std::optional<bool>();
  return std::optional(last->log_maybe_truncated || (last->running && last->boot_id != boot_id));
}

Result<UncleanShutdownMarker> UncleanShutdownMarker::Begin(const std::string& dir, bool lax,
                                                           const std::string& boot_id) {
  UncleanShutdownMarker mark(dir + "/" + kShutdownMarkerFileName);
  KIWI_ASSIGN_OR_RETURN(const std::optional<bool> lost, ReadLogMaybeTruncated(dir, boot_id));
  if (!lost && !lax) return mark;
  // The previous run's boot id can be dropped: opening the log syncs it, so from here on only this
  // run can lose writes.
  mark.state_ = {
      .running = lax, .log_maybe_truncated = lost.value_or(false), .boot_id = lax ? boot_id : ""};
  mark.postponed_ = true;
  if (Status status = mark.Flush(); !status.ok() && status.code() != StatusCode::kNoSpace)
    return status;
  return mark;
}

Status UncleanShutdownMarker::MarkLogComplete() {
  ShutdownMarkerState state = state_;
  state.log_maybe_truncated = false;
  return Store(state);
}

Status UncleanShutdownMarker::End() {
  return Store({.running = false, .log_maybe_truncated = state_.log_maybe_truncated});
}

Status UncleanShutdownMarker::Store(const ShutdownMarkerState& state) {
  KIWI_RETURN_IF_ERROR(storage::ReplaceFile(path_, kMarkerFormat.Pack(state)));
  state_ = state;
  postponed_ = false;
  return {};
}

}  // namespace kiwi::datadir
