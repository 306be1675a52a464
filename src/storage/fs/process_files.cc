// Each file is a memfd that stays open across exec. The next program finds it by its name, which
// /proc/self/fd shows.
#include "storage/fs/process_files.h"

#include <spdlog/fmt/fmt.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstddef>
#include <string>
#include <utility>

#include "base/hash.h"
#include "base/mutex.h"
#include "storage/fs/filesystem.h"

namespace kiwi::storage {
namespace {

Mutex& ProcessFilesMutex() {
  static Mutex mu;
  return mu;
}

// The name of a memfd is limited to 249 bytes, so it contains only a checksum of the directory.
std::string MemfdNameOf(const std::string& path) {
  return fmt::format("kiwi-{}-{:08x}", FileName(path), ExtendCrc32c(0, path));
}

// Returns the file's descriptor, or -1.
int FindMemfd(const std::string& path) {
  const std::string wanted = "/memfd:" + MemfdNameOf(path) + " (deleted)";
  for (const std::string& number : NamesIn("/proc/self/fd")) {
    std::array<char, 300> target;
    const ssize_t size =
        readlink(("/proc/self/fd/" + number).c_str(), target.data(), target.size());
    if (size > 0 && std::string_view(target.data(), static_cast<size_t>(size)) == wanted)
      return std::stoi(number);
  }
  return -1;
}

}  // namespace

Status WriteProcessFile(const std::string& path, std::string_view bytes) {
  const std::string description = FileName(path) + " in memory";
  MutexLock lock(ProcessFilesMutex());
  const int old = FindMemfd(path);
  const int fd = memfd_create(MemfdNameOf(path).c_str(), /*flags=*/0);
  if (fd < 0) return FileError("create", description);
  Status written = WriteAll(fd, bytes, description);
  const Descriptor unneeded(written.ok() ? old : fd);
  return written;
}

Result<std::optional<std::string>> ReadProcessFile(const std::string& path) {
  MutexLock lock(ProcessFilesMutex());
  const int fd = FindMemfd(path);
  if (fd < 0) return std::optional<std::string>();
  std::string bytes(static_cast<size_t>(std::max<off_t>(0, lseek(fd, 0, SEEK_END))), '\0');
  if (pread(fd, bytes.data(), bytes.size(), 0) != std::ssize(bytes))
    return FileError("read", FileName(path) + " in memory");
  return std::optional<std::string>(std::move(bytes));
}

void RemoveProcessFile(const std::string& path) {
  MutexLock lock(ProcessFilesMutex());
  const Descriptor unneeded(FindMemfd(path));
}

}  // namespace kiwi::storage
