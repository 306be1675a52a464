// The identity of this build.
#pragma once

#include <string>
#include <string_view>

namespace kiwi {

// The version of the CMake project: major.minor.patch.
extern const std::string_view kKiwiVersion;

// Returns 16 hex digits of the linker's build id, which differs between any two different binaries.
// Returns "0" if the program was linked without one.
const std::string& BuildId();

}  // namespace kiwi
