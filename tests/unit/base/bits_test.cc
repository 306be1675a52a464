#include "base/bits.h"

#include <gtest/gtest.h>

#include <string>

#include "base/random.h"

namespace kiwi {
namespace {

bool BitOf(const std::string& bytes, size_t i) {
  return (static_cast<uint8_t>(bytes[i / 8]) >> (7 - i % 8) & 1) != 0;
}

TEST(Bits, CountAndFindMatchABitByBitLoop) {
  Random random(1);
  for (int round = 0; round < 2000; ++round) {
    std::string bytes(random.Below(80), random.OneIn(2) ? '\0' : '\xff');
    for (uint64_t i = random.Below(4); i > 0 && !bytes.empty(); --i) {
      bytes[random.Below(bytes.size())] = static_cast<char>(random.Next());
    }
    uint64_t count = 0;
    for (size_t i = 0; i < bytes.size() * 8; ++i) count += BitOf(bytes, i);
    EXPECT_EQ(CountBits(bytes), count);
    for (const bool set : {false, true}) {
      const size_t begin = random.Below(20);
      size_t i = begin;
      while (i < bytes.size() * 8 && BitOf(bytes, i) != set) ++i;
      EXPECT_EQ(FindBit(bytes, set, begin), i < bytes.size() * 8 ? i : kNoBit);
    }
  }
}

}  // namespace
}  // namespace kiwi
