// Bit operations on byte strings, a word at a time. Bit 0 is the top bit of the first byte, as for
// SETBIT.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace kiwi {

uint64_t CountBits(std::string_view bytes);

inline constexpr size_t kNoBit = ~size_t{0};
// Returns the position of the first bit at or after `begin` whose value is `set`, or kNoBit.
size_t FindBit(std::string_view bytes, bool set, size_t begin = 0);

}  // namespace kiwi
