#include "server/idle_cores.h"

#include <sched.h>
#include <unistd.h>

#include <algorithm>
#include <ctime>
#include <fstream>
#include <sstream>
#include <string>

#include "base/thread.h"

namespace kiwi::server {
namespace {

// Returns how long the cores in this process's affinity mask have been idle, or 0 if unknown.
double IdleSecondsOfOwnCores() {
  cpu_set_t allowed{};
  if (sched_getaffinity(0, sizeof(allowed), &allowed) != 0) return 0;
  std::ifstream file("/proc/stat");
  std::string line;
  std::getline(file, line);  // The first line sums all cores.
  uint64_t ticks = 0;
  while (std::getline(file, line) && line.starts_with("cpu")) {
    std::istringstream fields(line.substr(3));
    size_t core = 0;
    uint64_t user = 0, nice = 0, system = 0, idle = 0, io_wait = 0;
    fields >> core >> user >> nice >> system >> idle >> io_wait;
    if (fields && CPU_ISSET(core, &allowed)) ticks += idle + io_wait;
  }
  return static_cast<double>(ticks) / static_cast<double>(sysconf(_SC_CLK_TCK));
}

}  // namespace

IdleCores::IdleCores() : cores_(CoreCount()) {}

double IdleCores::Measure(int64_t now_ns) {
  // The kernel counts in ticks of 10 ms, so the time since the last call would be too short.
  constexpr int64_t kStepNs = 500'000'000;
  const Sample now = {.at_ns = now_ns,
                      .own_s = static_cast<double>(std::clock()) / CLOCKS_PER_SEC,
                      .idle_s = IdleSecondsOfOwnCores()};
  if (!older_) older_ = newer_ = now;
  if (now_ns - newer_.at_ns >= kStepNs) {
    older_ = newer_;
    newer_ = now;
  }
  const double passed_s = static_cast<double>(now_ns - older_->at_ns) / 1e9;
  if (passed_s <= 0) return 0;
  const double unused = cores_ - (now.own_s - older_->own_s) / passed_s;
  return now.idle_s == 0 ? unused : std::min(unused, (now.idle_s - older_->idle_s) / passed_s);
}

}  // namespace kiwi::server
