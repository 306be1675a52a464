// Reads the operating system's figures of memory. Any thread may call these functions.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace kiwi::server {

// Returns the size of this process's pages in RAM.
uint64_t ResidentBytes();
// Returns the size of the machine's RAM.
uint64_t PhysicalBytes();
// Returns how much RAM the machine can give to processes without swapping, or nullopt if that is unknown.
std::optional<uint64_t> AvailableBytes();
// Returns the lowest memory limit of this process's control group and its ancestors, in bytes, or nullopt if
// there is none. Containers and systemd units set such limits. /proc and /sys are looked up below `root`.
std::optional<uint64_t> CgroupLimitBytes(const std::string& root = "");

}  // namespace kiwi::server
