#include "datadir/unclean_shutdown_marker.h"

#include <cstdint>
#include <fstream>

#include "base/coding.h"
#include "datadir/small_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr SmallFileFormat kMarkerFormat{.name = "run mark", .magic = "KIWI-RUN"};
constexpr uint8_t kRunning = 1;
constexpr uint8_t kLogMaybeTruncated = 2;

}  // namespace

std::string EncodeShutdownMarker(const ShutdownMarkerState& state) {
  std::string body;
  body.push_back(static_cast<char>((state.running ? kRunning : 0) |
                                   (state.log_maybe_truncated ? kLogMaybeTruncated : 0)));
  PutLengthPrefixed(&body, state.boot_id);
  return kMarkerFormat.Wrap(body);
}

Result<ShutdownMarkerState> DecodeShutdownMarker(std::string_view bytes) {
  KIWI_ASSIGN_OR_RETURN(std::string_view body, kMarkerFormat.Unwrap(bytes));
  uint8_t flags = 0;
  std::string_view boot_id;
  if (!GetFixed(&body, &flags) || (flags & ~(kRunning | kLogMaybeTruncated)) != 0 ||
      !GetLengthPrefixed(&body, &boot_id) || !body.empty()) {
    return kMarkerFormat.Damaged();
  }
  return ShutdownMarkerState{.running = (flags & kRunning) != 0,
                             .log_maybe_truncated = (flags & kLogMaybeTruncated) != 0,
                             .boot_id = std::string(boot_id)};
}

Result<std::string> MachineBootId() {
  std::ifstream file("/proc/sys/kernel/random/boot_id");
  std::string id;
  if (std::getline(file, id) && !id.empty()) return id;
  return Status(StatusCode::kUnavailable, "cannot read the boot id of this machine");
}

Result<std::optional<bool>> ReadLogMaybeTruncated(const std::string& dir,
                                                  const std::string& boot_id) {
  const Result<std::optional<std::string>> bytes =
      ReadSmallFile(dir + "/" + kShutdownMarkerFileName);
  if (bytes.ok() && !*bytes) return std::optional<bool>();
  const Result<ShutdownMarkerState> last =
      bytes.ok() ? DecodeShutdownMarker(**bytes) : bytes.status();
  if (last.status().code() == StatusCode::kCorruption) return std::optional(true);
  KIWI_RETURN_IF_ERROR(last.status());
  return std::optional(last->log_maybe_truncated || (last->running && last->boot_id != boot_id));
}

Result<UncleanShutdownMarker> UncleanShutdownMarker::Begin(const std::string& dir, bool lax,
                                                           const std::string& boot_id) {
  UncleanShutdownMarker mark(dir + "/" + kShutdownMarkerFileName);
  KIWI_ASSIGN_OR_RETURN(const std::optional<bool> lost, ReadLogMaybeTruncated(dir, boot_id));
  if (!lost && !lax) return mark;
  // Opening a log puts what it finds on the disk: from here on it is this run that matters.
  mark.state_ = {
      .running = lax, .log_maybe_truncated = lost.value_or(false), .boot_id = lax ? boot_id : ""};
  mark.postponed_ = true;
  if (Status status = mark.Flush(); !status.ok() && status.code() != StatusCode::kNoSpace)
    return status;
  return mark;
}

Status UncleanShutdownMarker::MarkLogMaybeTruncated() {
  ShutdownMarkerState state = state_;
  state.log_maybe_truncated = true;
  return Store(state);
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
  KIWI_RETURN_IF_ERROR(storage::ReplaceFile(path_, EncodeShutdownMarker(state)));
  state_ = state;
  postponed_ = false;
  return {};
}

}  // namespace kiwi::datadir
