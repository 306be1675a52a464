// Small files that belong to this process instead of a disk. They survive a restart by exec, and
// vanish when the process ends. A server without a disk keeps in them what its next start needs.
//
// A file is identified by a path, which need not exist. All functions are thread-safe.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi::storage {

// Creates or replaces the file. After an error, the file is unchanged.
Status WriteProcessFile(const std::string& path, std::string_view bytes);
// Returns nullopt if there is no such file.
Result<std::optional<std::string>> ReadProcessFile(const std::string& path);
void RemoveProcessFile(const std::string& path);

}  // namespace kiwi::storage
