// The error of cluster commands where cluster-enabled is no.
#pragma once

#include <string_view>

namespace kiwi::commands {

inline constexpr std::string_view kClusterDisabled =
    "ERR This instance has cluster support disabled";

}  // namespace kiwi::commands
