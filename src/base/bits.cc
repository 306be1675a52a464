#include "base/bits.h"

#include <bit>
#include <cstring>

namespace kiwi {
namespace {

constexpr size_t kWordBytes = sizeof(uint64_t);

uint64_t WordAt(const char* p) {
  uint64_t word;
  std::memcpy(&word, p, sizeof(word));
  return word;
}

[[gnu::always_inline]] inline uint64_t Count(std::string_view bytes) {
  const char* p = bytes.data();
  size_t n = bytes.size();
  uint64_t sums[4] = {};  // Independent sums, so that the additions can overlap.
  for (; n >= 4 * kWordBytes; n -= 4 * kWordBytes, p += 4 * kWordBytes) {
    for (size_t i = 0; i < 4; ++i) {
      sums[i] += static_cast<uint64_t>(__builtin_popcountll(WordAt(p + i * kWordBytes)));
    }
  }
  uint64_t count = sums[0] + sums[1] + sums[2] + sums[3];
  for (; n > 0; --n, ++p) {
    count += static_cast<uint64_t>(__builtin_popcount(static_cast<unsigned char>(*p)));
  }
  return count;
}

#if defined(__x86_64__)
__attribute__((target("popcnt"))) uint64_t CountByInstruction(std::string_view bytes) {
  return Count(bytes);
}
#endif

}  // namespace

uint64_t CountBits(std::string_view bytes) {
#if defined(__x86_64__)
  static const bool has_instruction = __builtin_cpu_supports("popcnt");
  if (has_instruction) return CountByInstruction(bytes);
#endif
  return Count(bytes);
}

size_t FindBit(std::string_view bytes, bool set, size_t begin) {
  const uint64_t skipped = set ? 0 : ~uint64_t{0};
  size_t at = begin / 8;
  // Returns a mask of the bits in bytes[at] that have the wanted value.
  const auto wanted = [&] {
    return static_cast<uint8_t>(static_cast<uint8_t>(bytes[at]) ^ skipped);
  };
  if (begin % 8 != 0 && at < bytes.size()) {
    const auto found = static_cast<uint8_t>(wanted() & (0xff >> (begin % 8)));
    if (found != 0) return at * 8 + static_cast<size_t>(std::countl_zero(found));
    ++at;
  }
  while (at + kWordBytes <= bytes.size() && WordAt(bytes.data() + at) == skipped) at += kWordBytes;
  for (; at < bytes.size(); ++at) {
    if (wanted() != 0) return at * 8 + static_cast<size_t>(std::countl_zero(wanted()));
  }
  return kNoBit;
}

}  // namespace kiwi
