// The identity of this build, and the versions of Redis and Valkey that it reports.
#pragma once

#include <string>
#include <string_view>

namespace kiwi {

// The version of the CMake project: major.minor.patch.
extern const std::string_view kKiwiVersion;

// Returns 16 hex digits of the linker's build id, which differs between any two different binaries.
// Returns "0" if the program was linked without one.
const std::string& BuildId();

// The releases of Redis and Valkey that Kiwi reports in HELLO, INFO, RDB files and scripts. Clients
// use them to decide which features are available. Below 7.4, libraries leave out the TTLs of
// fields.
inline constexpr std::string_view kRedisVersion = "7.4.0";
inline constexpr int kRedisVersionNumber = 0x070400;
inline constexpr std::string_view kServerName = "valkey";
inline constexpr std::string_view kValkeyVersion = "9.1.0";
inline constexpr int kValkeyVersionNumber = 0x090100;

}  // namespace kiwi
