#include "server/stats/system_memory.h"

#include <sys/sysinfo.h>
#include <unistd.h>

#include <algorithm>
#include <fstream>
#include <string>

#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

// Lowers `limit` to the numbers in `file` of the group and its ancestors. The word "max" is no limit.
void ApplyLimits(const std::string& mount, std::string group, const char* file,
                 std::optional<uint64_t>* limit) {
  for (;; group = storage::ParentPath(group)) {
    if (uint64_t bytes = 0; std::ifstream(mount + group + "/" + file) >> bytes) {
      *limit = std::min(bytes, limit->value_or(bytes));
    }
    if (group.size() <= 1) return;
  }
}

}  // namespace

uint64_t ResidentBytes() {
  std::ifstream statm("/proc/self/statm");
  uint64_t size = 0;
  uint64_t resident = 0;
  statm >> size >> resident;
  return resident * static_cast<uint64_t>(sysconf(_SC_PAGESIZE));
}

uint64_t PhysicalBytes() {
  struct sysinfo system{};
  sysinfo(&system);
  return uint64_t{system.totalram} * system.mem_unit;
}

std::optional<uint64_t> AvailableBytes() {
  std::ifstream meminfo("/proc/meminfo");
  for (std::string word; meminfo >> word;) {
    if (uint64_t kib = 0; word == "MemAvailable:" && meminfo >> kib) return kib * 1024;
  }
  return std::nullopt;
}

std::optional<uint64_t> CgroupLimitBytes(const std::string& root) {
  std::optional<uint64_t> limit;
  // Each line is "number:controllers:path". The hierarchy of cgroup v2 names no controllers.
  std::ifstream groups(root + "/proc/self/cgroup");
  std::string number;
  std::string controllers;
  std::string path;
  while (std::getline(groups, number, ':') && std::getline(groups, controllers, ':') &&
         std::getline(groups, path)) {
    if (controllers.empty()) {
      ApplyLimits(root + "/sys/fs/cgroup", path, "memory.max", &limit);
    } else if (controllers == "memory") {
      ApplyLimits(root + "/sys/fs/cgroup/memory", path, "memory.limit_in_bytes", &limit);
    }
  }
  return limit;
}

}  // namespace kiwi::server
