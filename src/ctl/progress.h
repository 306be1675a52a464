// Shows the progress of a long step on standard error.
#pragma once

#include <cstdint>
#include <string>

namespace kiwi::ctl {

// At a terminal, redraws one line, which it erases at the end. Otherwise it prints a line every few
// seconds, so that a quick step prints nothing. Not thread-safe.
class ProgressBar {
 public:
  ProgressBar();
  ~ProgressBar();
  ProgressBar(const ProgressBar&) = delete;
  ProgressBar& operator=(const ProgressBar&) = delete;

  // Shows `text`, with a bar unless `total_bytes` is 0.
  void Show(const std::string& text, uint64_t done_bytes = 0, uint64_t total_bytes = 0);

 private:
  const bool terminal_;
  int64_t shown_ns_;
  bool drawn_ = false;
};

}  // namespace kiwi::ctl
