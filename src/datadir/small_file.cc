#include "datadir/small_file.h"

#include <fcntl.h>
#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <array>
#include <cerrno>

#include "base/coding.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

using Contents = std::optional<std::string>;

// Keeps RestoreMirrored from undoing a concurrent write.
Mutex& MirrorMutex() {
  static Mutex mu;
  return mu;
}

bool PassesChecksum(std::string_view bytes) {
  if (bytes.size() <= sizeof(uint32_t)) return false;
  const std::string_view covered = bytes.substr(0, bytes.size() - sizeof(uint32_t));
  bytes.remove_prefix(covered.size());
  uint32_t crc = 0;
  return GetFixed(&bytes, &crc) && crc == ExtendCrc32c(0, covered);
}

Result<std::string> ReadToEnd(int fd, const std::string& path) {
  std::string bytes;
  std::array<char, 4096> buffer;
  for (;;) {
    const ssize_t n = read(fd, buffer.data(), buffer.size());
    if (n == 0) return bytes;
    if (n < 0 && errno != EINTR) return storage::ReadError(path);
    if (n > 0) bytes.append(buffer.data(), static_cast<size_t>(n));
  }
}

}  // namespace

std::string SmallFileFormat::Wrap(std::string_view body) const {
  std::string out(magic);
  PutFixed(&out, version);
  out += body;
  PutFixed<uint32_t>(&out, ExtendCrc32c(0, out));
  return out;
}

Result<std::string_view> SmallFileFormat::Unwrap(std::string_view bytes) const {
  if (!PassesChecksum(bytes)) return Damaged();
  bytes.remove_suffix(sizeof(uint32_t));
  if (!bytes.starts_with(magic)) return Damaged();
  bytes.remove_prefix(magic.size());
  uint8_t found = 0;
  if (!GetFixed(&bytes, &found)) return Damaged();
  if (found != 0 && found <= version) return bytes;
  return Status(StatusCode::kSerialization,
                fmt::format("{} of format {}; this build reads {}", name, found, version));
}

Result<Contents> ReadSmallFile(const std::string& path) {
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0 && (errno == ENOENT || errno == ENOTDIR)) return Contents();
  if (fd < 0) return storage::ReadError(path);
  Result<std::string> bytes = ReadToEnd(fd, path);
  close(fd);
  KIWI_RETURN_IF_ERROR(bytes.status());
  if (PassesChecksum(*bytes)) return Contents(*std::move(bytes));
  return Status(StatusCode::kCorruption, path + " is damaged: it fails its checksum");
}

Result<Contents> ReadMirrored(const std::string& path) {
  Result<Contents> first = ReadSmallFile(path);
  if (first.ok() ? first->has_value() : first.status().code() != StatusCode::kCorruption) {
    return first;
  }
  Result<Contents> second = ReadSmallFile(path + kMirrorSuffix);
  return first.ok() || (second.ok() && second->has_value()) ? second : first;
}

Status WriteMirrored(const std::string& path, std::string_view bytes) {
  MutexLock lock(MirrorMutex());
  KIWI_RETURN_IF_ERROR(storage::ReplaceFile(path, bytes));
  return storage::ReplaceFile(path + kMirrorSuffix, bytes);
}

Status RemoveMirrored(const std::string& path) {
  MutexLock lock(MirrorMutex());
  KIWI_RETURN_IF_ERROR(storage::RemoveAll(path + kMirrorSuffix));
  return storage::RemoveAll(path);
}

Result<bool> RestoreMirrored(const std::string& path) {
  MutexLock lock(MirrorMutex());
  KIWI_ASSIGN_OR_RETURN(const Contents good, ReadMirrored(path));
  if (!good) return false;
  for (const std::string& copy : {path, path + kMirrorSuffix}) {
    const Result<Contents> found = ReadSmallFile(copy);
    if (found.status().code() == StatusCode::kIo) return found.status();
    if (found.ok() && *found == good) continue;
    KIWI_RETURN_IF_ERROR(storage::ReplaceFile(copy, *good));
    return true;
  }
  return false;
}

}  // namespace kiwi::datadir
