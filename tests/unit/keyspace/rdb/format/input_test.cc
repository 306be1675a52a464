#include <gtest/gtest.h>

#include "keyspace/rdb/format/encoding.h"

namespace kiwi::rdb {
namespace {

using namespace std::string_literals;

TEST(Input, ReadsLengthsAndStringsAcrossChunks) {
  const uint64_t lengths[] = {0, 63, 64, 16383, 16384, UINT32_MAX, uint64_t{1} << 32, UINT64_MAX};
  const std::string strings[] = {"", "-128", "128", "32768", "2147483648", "007"};
  std::string bytes;
  for (const uint64_t length : lengths) PutLength(&bytes, length);
  for (const std::string& text : strings) PutString(&bytes, text);
  bytes += "\xc3\5\5\1zz\x20\0"s;

  size_t at = 0;
  Input in([&]() -> Result<std::string_view> { return std::string_view(bytes).substr(at++, 1); });
  for (const uint64_t expected : lengths) {
    uint64_t length = 0;
    ASSERT_TRUE(in.ReadLength(&length));
    EXPECT_EQ(length, expected);
  }
  std::string text;
  for (const std::string& expected : strings) {
    ASSERT_TRUE(in.ReadString(&text));
    EXPECT_EQ(text, expected);
  }
  ASSERT_TRUE(in.ReadString(&text));
  EXPECT_EQ(text, "zzzzz");
  EXPECT_EQ(in.offset(), bytes.size());
}

TEST(Input, KeepsTheErrorOfItsSource) {
  Input in([]() -> Result<std::string_view> { return Status(StatusCode::kIo, "unplugged"); });
  EXPECT_FALSE(in.SkipString());
  EXPECT_EQ(in.status().code(), StatusCode::kIo);
}

}  // namespace
}  // namespace kiwi::rdb
