// The internal writes by which the replicated settings change (keyspace/settings.h).
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "keyspace/settings.h"

namespace kiwi::commands {

// _config name value …: all of them, or none with an error.
inline constexpr std::string_view kConfigCommand = "_config";
// The same, but without any effect once somebody has set any: what the first leader of a new cluster
// says.
inline constexpr std::string_view kFirstConfigCommand = "_config-first";

// Of the settings in which `wanted` differs from `present`; nothing but the name if there are none.
std::vector<std::string> MakeConfigCommand(std::string_view name,
                                           const keyspace::KeyspaceOptions& present,
                                           const keyspace::KeyspaceOptions& wanted);

}  // namespace kiwi::commands
