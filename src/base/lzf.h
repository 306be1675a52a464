// LZF from liblzf. Redis compresses long strings with it in RDB files and DUMP payloads.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kiwi {

// One compressed byte never expands to more bytes than this.
inline constexpr size_t kLzfGrowthMax = 264;

// Replaces *out with the decompressed block. Returns false, and leaves *out unspecified, if the
// block is damaged or does not expand to `size` bytes.
bool DecompressLzf(std::string_view block, size_t size, std::string* out);

}  // namespace kiwi
