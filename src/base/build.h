// Which program this is.
#pragma once

#include <string>
#include <string_view>

namespace kiwi {

// The version of the CMake project: major.minor.patch.
extern const std::string_view kKiwiVersion;

// 16 hexadecimal digits, from the linker's build id: two builds of one version have different ones
// unless they are the same, byte for byte. "0" if the program was linked without.
const std::string& BuildId();

}  // namespace kiwi
