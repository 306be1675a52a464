// Names the release of Redis whose behaviour Kiwi follows. HELLO, INFO and RDB files report it, and
// clients choose their features by it.
#pragma once

#include <string_view>

namespace kiwi {

inline constexpr std::string_view kRedisVersion = "7.0.15";

}  // namespace kiwi
