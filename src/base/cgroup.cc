#include "base/cgroup.h"

#include <algorithm>
#include <climits>
#include <cstdint>
#include <fstream>

namespace kiwi {

std::vector<std::string> CgroupFolders(const std::string& controller, const std::string& root) {
  const std::string mount_v2 = root + "/sys/fs/cgroup";
  const std::string mount_v1 = mount_v2 + "/" + controller;
  const std::string listed = "," + controller + ",";
  std::vector<std::string> folders;
  // Each line is "number:controllers:path". For cgroup v2, the controllers field is empty.
  std::ifstream groups(root + "/proc/self/cgroup");
  std::string number;
  std::string controllers;
  std::string path;
  while (std::getline(groups, number, ':') && std::getline(groups, controllers, ':') &&
         std::getline(groups, path)) {
    const bool v2 = controllers.empty();
    if (!v2 && ("," + controllers + ",").find(listed) == std::string::npos) continue;
    for (;; path.resize(path.rfind('/'))) {
      folders.push_back((v2 ? mount_v2 : mount_v1) + path);
      if (path.find('/') == std::string::npos) break;
    }
  }
  return folders;
}

std::optional<unsigned> CgroupQuotaCores(const std::string& root) {
  int64_t cores = UINT_MAX;
  for (const std::string& folder : CgroupFolders("cpu", root)) {
    // A group without a quota shows "max" in v2, and -1 in v1.
    int64_t quota_us = 0;
    int64_t period_us = 0;
    std::ifstream(folder + "/cpu.max") >> quota_us >> period_us;
    std::ifstream(folder + "/cpu.cfs_quota_us") >> quota_us;
    std::ifstream(folder + "/cpu.cfs_period_us") >> period_us;
    if (quota_us > 0 && period_us > 0) cores = std::min(cores, (quota_us - 1) / period_us + 1);
  }
  if (cores == UINT_MAX) return std::nullopt;
  return static_cast<unsigned>(cores);
}

}  // namespace kiwi
