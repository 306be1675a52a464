#include "keyspace/rdb/values/packed.h"

#include <gtest/gtest.h>

namespace kiwi::rdb {
namespace {

using namespace std::string_literals;

TEST(Listpack, EveryWidthOfElement) {
  // The block holds 5, "ab", and -2 in 13, 16, 24, 32 and 64 bits.
  const std::string block =
      "\x29\0\0\0\x07\0"
      "\x05\x01"
      "\x82\x61\x62\x03"
      "\xdf\xfe\x02"
      "\xf1\xfe\xff\x03"
      "\xf2\xfe\xff\xff\x04"
      "\xf3\xfe\xff\xff\xff\x05"
      "\xf4\xfe\xff\xff\xff\xff\xff\xff\xff\x09"
      "\xff"s;
  std::vector<std::string> elements;
  ASSERT_TRUE(Unpack(Packing::kListpack, block, &elements));
  EXPECT_EQ(elements, (std::vector<std::string>{"5", "ab", "-2", "-2", "-2", "-2", "-2"}));
}

TEST(Intset, ChecksWidthAndCount) {
  std::vector<std::string> elements;
  ASSERT_TRUE(Unpack(Packing::kIntset, "\2\0\0\0\2\0\0\0\xfe\xff\7\0"s, &elements));
  EXPECT_EQ(elements, (std::vector<std::string>{"-2", "7"}));
  EXPECT_FALSE(Unpack(Packing::kIntset, "\2\0\0\0\2\0\0\0\7\0"s, &elements));
  EXPECT_FALSE(Unpack(Packing::kIntset, "\0\0\0\0\2\0\0\0"s, &elements));
}

}  // namespace
}  // namespace kiwi::rdb
