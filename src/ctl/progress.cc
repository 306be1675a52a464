#include "ctl/progress.h"

#include <spdlog/fmt/fmt.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>

#include "base/clock.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kRedrawNs = 100 * kNsPerMs;
constexpr int64_t kProgressLineNs = 5000 * kNsPerMs;
constexpr uint64_t kBarColumns = 20;
constexpr char kEraseLine[] = "\r\x1b[K";

size_t TerminalColumns() {
  winsize size = {};
  return ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col != 0 ? size.ws_col : 80;
}

}  // namespace

ProgressBar::ProgressBar()
    : terminal_(isatty(STDERR_FILENO) == 1), shown_ns_(SystemClock().MonotonicNs()) {}

ProgressBar::~ProgressBar() {
  if (drawn_) (void)std::fputs(kEraseLine, stderr);
}

void ProgressBar::Show(const std::string& text, uint64_t done_bytes, uint64_t total_bytes) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (now_ns - shown_ns_ < (terminal_ ? kRedrawNs : kProgressLineNs)) return;
  shown_ns_ = now_ns;
  std::string line = text;
  if (total_bytes != 0) {
    total_bytes = std::max(total_bytes, done_bytes);  // The total may be an estimate.
    line = fmt::format("[{:<{}}] {} of {}, {}",
                       std::string(done_bytes / (total_bytes / kBarColumns + 1), '#'), kBarColumns,
                       DescribeSize(static_cast<int64_t>(done_bytes)),
                       DescribeSize(static_cast<int64_t>(total_bytes)), text);
  }
  if (!terminal_) return PrintNote(line);
  (void)std::fputs((kEraseLine + line.substr(0, TerminalColumns() - 1)).c_str(), stderr);
  drawn_ = true;
}

}  // namespace kiwi::ctl
