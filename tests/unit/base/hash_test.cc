#include "base/hash.h"

#include <gtest/gtest.h>

#include <string>

#include "base/random.h"

namespace kiwi {
namespace {

// Bit by bit, as the Redis cluster specification defines it.
uint16_t SlotOfWhole(std::string_view key) {
  unsigned crc = 0;
  for (const char c : key) {
    crc ^= static_cast<unsigned>(static_cast<unsigned char>(c)) << 8;
    for (int bit = 0; bit < 8; ++bit) crc = (crc & 0x8000) != 0 ? (crc << 1) ^ 0x1021 : crc << 1;
    crc &= 0xffff;
  }
  return static_cast<uint16_t>(crc % kSlotCount);
}

TEST(KeySlotTest, IsTheCrcOfKeysOfAnyLength) {
  EXPECT_EQ(KeySlot("123456789"), 0x31c3);
  Random random(1);
  for (int i = 0; i < 20'000; ++i) {
    std::string key(random.Below(100), ' ');
    for (char& c : key) {
      c = static_cast<char>(random.Below(256));
      if (c == '{') c = '|';  // differs from '{' in only a few bits
    }
    ASSERT_EQ(KeySlot(key), SlotOfWhole(key)) << "length " << key.size();
  }
}

TEST(KeySlotTest, HashTagDecidesAtAnyPosition) {
  for (size_t before = 0; before < 80; ++before) {
    for (const size_t after : {0, 1, 7, 8, 9, 40}) {
      const std::string key = std::string(before, 'a') + "{tag}" + std::string(after, 'b');
      ASSERT_EQ(KeySlot(key), SlotOfWhole("tag")) << key;
    }
  }
  for (const std::string key : {"{}", "a{}b{c}", "a{b", "longer than eight {", "}{"}) {
    EXPECT_EQ(KeySlot(key), SlotOfWhole(key)) << key;
  }
}

TEST(Crc64, HasTheKnownCheckValue) {
  EXPECT_EQ(Crc64Jones("123456789"), 0xe9c6d914c4b8d9caULL);
  EXPECT_EQ(Crc64Jones(""), 0u);
}

TEST(Crc64, ContinuesAtAnyPosition) {
  std::string bytes;
  for (int i = 0; i < 1000; ++i) bytes.push_back(static_cast<char>(i % 251));
  for (size_t split = 0; split <= bytes.size(); ++split) {
    const uint64_t head = Crc64Jones(bytes.substr(0, split));
    ASSERT_EQ(Crc64Jones(bytes.substr(split), head), 0x530f3f630e88e45bULL) << split;
  }
}

TEST(SameSecretTest, NeedsEqualBytesAndLength) {
  EXPECT_TRUE(SameSecret("secret", "secret"));
  EXPECT_TRUE(SameSecret("", ""));
  for (const char* wrong : {"", "secre", "secrets", "Secret", "secreT", "secretsecret"}) {
    EXPECT_FALSE(SameSecret(wrong, "secret")) << wrong;
    EXPECT_FALSE(SameSecret("secret", wrong)) << wrong;
  }
}

}  // namespace
}  // namespace kiwi
