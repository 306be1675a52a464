// The releases of Redis and Valkey that Kiwi reports in HELLO, INFO, RDB files and scripts. Clients
// choose their features by them. The Redis version is the one that Valkey reports.
#pragma once

#include <string_view>

namespace kiwi {

inline constexpr std::string_view kRedisVersion = "7.2.4";
inline constexpr int kRedisVersionNumber = 0x070204;
inline constexpr std::string_view kServerName = "valkey";
inline constexpr std::string_view kValkeyVersion = "9.1.0";
inline constexpr int kValkeyVersionNumber = 0x090100;

}  // namespace kiwi
