// Lets the next run of the process learn what a thread was doing when it crashed.
#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <string>
#include <string_view>
#include <utility>

namespace kiwi {

// If the calling thread crashes within this scope, `text` is written to the file `path`. Scopes may
// nest. Both arguments must outlive the scope.
class CrashNote {
 public:
  CrashNote(const std::string& path, std::string_view text)
      : path_(path), text_(text), outer_(std::exchange(current_, this)) {}
  ~CrashNote() { current_ = outer_; }
  CrashNote(const CrashNote&) = delete;
  CrashNote& operator=(const CrashNote&) = delete;

  // Writes the calling thread's note, if it has one. For the handler of fatal signals.
  static void Write() {
    const CrashNote* const note = std::exchange(current_, nullptr);
    if (note == nullptr) return;
    const int fd = open(note->path_.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return;
    [[maybe_unused]] const ssize_t written = write(fd, note->text_.data(), note->text_.size());
    close(fd);
  }

 private:
  static inline thread_local const CrashNote* current_ = nullptr;

  const std::string& path_;
  const std::string_view text_;
  const CrashNote* const outer_;
};

}  // namespace kiwi
