// The destination of log lines. A write never blocks: a full disk, a closed terminal or a stalled
// reader loses lines, but does not stop the server.
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi {

// Not thread-safe.
class LogFile {
 public:
  // Writes to standard error.
  LogFile() = default;
  // Opens the file for appending, and creates it and its folder if necessary. If the disk is too
  // full to create the file, lines go to standard error until creating it succeeds. Returns kIo for
  // any other failure.
  static Result<std::unique_ptr<LogFile>> Open(std::string path, unsigned mode = 0644);
  ~LogFile();
  LogFile(const LogFile&) = delete;
  LogFile& operator=(const LogFile&) = delete;

  // Returns false unless all of the text was written. Reopens the path first if the file was
  // renamed or deleted, so log rotation needs no signal.
  bool Write(std::string_view text);
  // Appends `lines`, or writes nothing if the path cannot be opened. Returns the total size in
  // bytes of the completely written lines, so that the caller can retry the rest.
  size_t WriteLines(std::string_view lines);
  // Waits until the written bytes are durable. Returns false if the disk has failed.
  bool Sync();

 private:
  LogFile(std::string path, unsigned mode) : path_(std::move(path)), mode_(mode) {}
  // Reopens the path if it no longer names the open file. Returns false on failure.
  bool FollowPath();
  // Returns the number of bytes of `text` that were written.
  size_t Put(std::string_view text);

  const std::string path_;  // empty: standard error
  const unsigned mode_ = 0;
  int fd_ = -1;        // -1: standard error
  bool torn_ = false;  // The last write ended in the middle of a line.
  bool unsynced_ = false;
};

}  // namespace kiwi
