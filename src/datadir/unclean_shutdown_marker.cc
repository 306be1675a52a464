#include "datadir/unclean_shutdown_marker.h"

#include <cstdint>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "base/coding.h"
#include "base/crc32c.h"
#include "config/rewrite.h"

namespace kiwi::datadir {
namespace {

constexpr std::string_view kMarkerMagic = "KIWI-RUN";
constexpr uint8_t kMarkerFormat = 1;
constexpr uint8_t kRunning = 1;
constexpr uint8_t kLogMaybeTruncated = 2;

Status DamagedMarker() { return {StatusCode::kCorruption, "damaged run mark"}; }

}  // namespace

std::string EncodeShutdownMarker(const ShutdownMarkerState& state) {
  std::string out(kMarkerMagic);
  out.push_back(static_cast<char>(kMarkerFormat));
  out.push_back(static_cast<char>((state.running ? kRunning : 0) |
                                  (state.log_maybe_truncated ? kLogMaybeTruncated : 0)));
  PutLengthPrefixed(&out, state.boot_id);
  PutFixed<uint32_t>(&out, ExtendCrc32c(0, out));
  return out;
}

Result<ShutdownMarkerState> DecodeShutdownMarker(std::string_view bytes) {
  if (bytes.size() < kMarkerMagic.size() + 2 + sizeof(uint32_t) ||
      !bytes.starts_with(kMarkerMagic)) {
    return DamagedMarker();
  }
  std::string_view body = bytes.substr(0, bytes.size() - sizeof(uint32_t));
  std::string_view tail = bytes.substr(body.size());
  uint32_t crc = 0;
  if (!GetFixed(&tail, &crc) || crc != ExtendCrc32c(0, body)) return DamagedMarker();
  body.remove_prefix(kMarkerMagic.size());
  uint8_t format = 0;
  uint8_t flags = 0;
  std::string_view boot_id;
  if (!GetFixed(&body, &format)) return DamagedMarker();
  if (format != kMarkerFormat) {
    return Status(StatusCode::kSerialization, "run mark of format " + std::to_string(format) +
                                                  "; this build reads " +
                                                  std::to_string(kMarkerFormat));
  }
  if (!GetFixed(&body, &flags) || (flags & ~(kRunning | kLogMaybeTruncated)) != 0 ||
      !GetLengthPrefixed(&body, &boot_id) || !body.empty()) {
    return DamagedMarker();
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

Result<UncleanShutdownMarker> UncleanShutdownMarker::Begin(const std::string& dir, bool lax,
                                                           const std::string& boot_id) {
  UncleanShutdownMarker mark(dir + "/" + kShutdownMarkerFileName);
  std::error_code error;
  const bool found = std::filesystem::exists(mark.path_, error);
  if (!found && !error && !lax) return mark;
  ShutdownMarkerState last;
  if (found) {
    std::ifstream file(mark.path_, std::ios::binary);
    const std::string bytes((std::istreambuf_iterator<char>(file)),
                            std::istreambuf_iterator<char>());
    if (!file) return Status(StatusCode::kIo, "cannot read " + mark.path_);
    Result<ShutdownMarkerState> read = DecodeShutdownMarker(bytes);
    if (read.status().code() == StatusCode::kSerialization) return read.status();
    last = read.ok() ? *std::move(read) : ShutdownMarkerState{.running = true};
  }
  const bool lost = last.running && last.boot_id != boot_id;
  // Opening a log puts what it finds on the disk: from here on it is this run that matters.
  KIWI_RETURN_IF_ERROR(mark.Store({.running = lax,
                                   .log_maybe_truncated = last.log_maybe_truncated || lost,
                                   .boot_id = lax ? boot_id : ""}));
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
  KIWI_RETURN_IF_ERROR(config::ReplaceFile(path_, EncodeShutdownMarker(state)));
  state_ = state;
  return {};
}

}  // namespace kiwi::datadir
