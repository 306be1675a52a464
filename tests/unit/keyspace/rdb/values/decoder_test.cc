#include "keyspace/rdb/values/decoder.h"

#include <gtest/gtest.h>

namespace kiwi::rdb {
namespace {

using namespace std::string_literals;

TEST(DecodeValue, RefusesInvalidContentInValidLayouts) {
  for (const std::string& body : {
           "\2\2\1x\1x"s,   // The set repeats a member.
           "\3\1\1x\xfd"s,  // The score is NaN.
           "\3\1\1x\1y"s,   // The score is not a number.
           "\x12\1\3\1x"s,  // The list node has an unknown kind.
           "\7\1\0"s,       // The value belongs to a module.
       }) {
    DecodedValue value;
    EXPECT_FALSE(DecodeValue(body, &value)) << ::testing::PrintToString(body);
  }
}

TEST(RestoredBytesMax, CountsOnlyPossibleDecompression) {
  EXPECT_GE(RestoredBytesMax("\0\xc3\4\x43\xe8wxyz"s), 1000u);
  EXPECT_LT(RestoredBytesMax("\0\xc3\1\x43\xe8w"s), 1000u);
}

}  // namespace
}  // namespace kiwi::rdb
