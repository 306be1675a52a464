#include "base/log_file.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <climits>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <utility>

namespace kiwi {
namespace {

bool IsSameFile(const struct stat& a, const struct stat& b) {
  return a.st_dev == b.st_dev && a.st_ino == b.st_ino;
}

// Returns true if a write of up to PIPE_BUF bytes would not block. Always true for regular files.
bool IsWritableNow(int fd) {
  pollfd waits{.fd = fd, .events = POLLOUT, .revents = 0};
  return poll(&waits, 1, 0) == 1 && (waits.revents & POLLOUT) != 0;
}

// Returns true if the file's last line is incomplete, as after a crash.
bool EndsWithinLine(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  char last = 0;
  return file.seekg(-1, std::ios::end) && file.get(last) && last != '\n';
}

}  // namespace

Result<std::unique_ptr<LogFile>> LogFile::Open(std::string path, unsigned mode) {
  std::unique_ptr<LogFile> file(new LogFile(std::move(path), mode));
  if (file->FollowPath() || errno == ENOSPC || errno == EDQUOT) return file;
  return Status(StatusCode::kIo,
                "cannot open the log file " + file->path_ + ": " + std::strerror(errno));
}

LogFile::~LogFile() {
  if (fd_ >= 0) close(fd_);
}

bool LogFile::FollowPath() {
  struct stat there{};
  struct stat open_one{};
  const bool exists = stat(path_.c_str(), &there) == 0;
  if (exists && fd_ >= 0 && fstat(fd_, &open_one) == 0 && IsSameFile(there, open_one)) return true;
  if (!exists) {
    std::error_code ignored;  // open() reports the error.
    std::filesystem::create_directories(std::filesystem::path(path_).parent_path(), ignored);
  }
  // Without O_NONBLOCK, opening a named pipe that has no reader would block the server.
  const int fd =
      open(path_.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NONBLOCK | O_NOCTTY, mode_);
  if (fd < 0) return false;
  if (fd_ >= 0) close(fd_);
  fd_ = fd;
  torn_ = exists && S_ISREG(there.st_mode) && EndsWithinLine(path_);
  return true;
}

bool LogFile::Write(std::string_view text) {
  // If the path cannot be opened, keep writing to the renamed file.
  if (!path_.empty()) (void)FollowPath();
  return Put(text) == text.size();
}

size_t LogFile::WriteLines(std::string_view lines) {
  if (!FollowPath()) return 0;
  // If no line was written completely, rfind returns npos, and npos + 1 wraps to 0.
  return lines.substr(0, Put(lines)).rfind('\n') + 1;
}

bool LogFile::Sync() {
  // EINVAL means a pipe or a terminal, which cannot be synced. That is not a failure.
  return !std::exchange(unsynced_, false) || fdatasync(fd_) == 0 || errno == EINVAL;
}

size_t LogFile::Put(std::string_view text) {
  const int fd = fd_ >= 0 ? fd_ : STDERR_FILENO;
  if (torn_ && (!IsWritableNow(fd) || write(fd, "\n", 1) != 1)) return 0;
  size_t done = 0;
  while (done < text.size() && IsWritableNow(fd)) {
    // A pipe writes up to PIPE_BUF bytes atomically, so end each piece at a line break.
    std::string_view piece = text.substr(done, PIPE_BUF);
    if (const size_t end = piece.rfind('\n'); end != std::string_view::npos)
      piece = piece.substr(0, end + 1);
    const ssize_t n = write(fd, piece.data(), piece.size());
    if (n < 0 && errno == EINTR) continue;
    if (n < 0) break;
    done += static_cast<size_t>(n);
  }
  torn_ = done > 0 && done < text.size() && text[done - 1] != '\n';
  unsynced_ |= done > 0;
  return done;
}

}  // namespace kiwi
