// Finds the control groups (v1 and v2) that limit this process. All functions read files below the
// folder `root`, which is empty except in tests.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace kiwi {

// Returns the folders of this process's groups for `controller`, such as "memory", each followed by
// its ancestors. Some may not exist, because a container sees its own group at the mount point.
std::vector<std::string> CgroupFolders(const std::string& controller, const std::string& root);

// Returns the tightest processor quota in cores, rounded up, or nullopt if there is none.
std::optional<unsigned> CgroupQuotaCores(const std::string& root = "");

}  // namespace kiwi
