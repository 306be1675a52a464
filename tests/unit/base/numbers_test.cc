#include "base/numbers.h"

#include <gtest/gtest.h>

#include <cmath>
#include <cstdio>
#include <cstring>
#include <limits>
#include <string>

#include "base/random.h"

namespace kiwi {
namespace {

TEST(Numbers, IntegersHaveOneSpelling) {
  int64_t v = 0;
  for (const char* text : {"0", "1", "-1", "42", "9223372036854775807", "-9223372036854775808"}) {
    ASSERT_TRUE(ParseInt64(text, &v)) << text;
    EXPECT_EQ(std::to_string(v), text);
  }
  v = 77;
  for (const char* text : {"", "-", "+1", " 1", "1 ", "01", "-0", "-01", "00", "1.0", "0x1", "a",
                           "9223372036854775808", "-9223372036854775809", "99999999999999999999"}) {
    EXPECT_FALSE(ParseInt64(text, &v)) << text;
  }
  EXPECT_EQ(v, 77);
  uint64_t u = 0;
  EXPECT_TRUE(ParseUint64("18446744073709551615", &u));
  EXPECT_EQ(u, std::numeric_limits<uint64_t>::max());
  EXPECT_FALSE(ParseUint64("18446744073709551616", &u));
  EXPECT_FALSE(ParseUint64("-1", &u));
}

TEST(Numbers, DoubleParsingIsStricterThanStrtod) {
  double v = 0;
  for (const char* text : {"1", "-1.5", "+2", "1e3", ".5", "5.", "3.0e-2"}) {
    ASSERT_TRUE(ParseDouble(text, &v)) << text;
    EXPECT_EQ(v, std::strtod(text, nullptr)) << text;
  }
  ASSERT_TRUE(ParseDouble("-INF", &v));
  EXPECT_EQ(v, -std::numeric_limits<double>::infinity());
  ASSERT_TRUE(ParseDouble("+infinity", &v));
  EXPECT_TRUE(std::isinf(v));
  ASSERT_TRUE(ParseDouble("4.9e-324", &v));  // A denormal is not an underflow.
  EXPECT_GT(v, 0);
  for (const char* text : {"", " 1", "1 ", "1x", "nan", "-nan", "1e400", "1e-400", "abc", "--1"}) {
    EXPECT_FALSE(ParseDouble(text, &v)) << text;
  }
  EXPECT_FALSE(ParseDouble("0x10", &v));
  EXPECT_FALSE(ParseDouble(std::string_view("1\0", 2), &v));
}

std::string Formatted(double v) {
  char buffer[kMaxDoubleChars];
  return {buffer, FormatDouble(buffer, v)};
}

TEST(Numbers, DoublesPrintWithTheFewestDigits) {
  EXPECT_EQ(Formatted(3), "3");
  EXPECT_EQ(Formatted(-0.0), "-0");
  EXPECT_EQ(Formatted(0.1), "0.1");
  EXPECT_EQ(Formatted(1e17), "100000000000000000");
  EXPECT_EQ(Formatted(0x1p63), "9223372036854776000");
  EXPECT_EQ(Formatted(1e19), "1e+19");
  EXPECT_EQ(Formatted(0.000001), "0.000001");
  EXPECT_EQ(Formatted(-1e-7), "-1e-7");
  EXPECT_EQ(Formatted(0.0012345678), "0.0012345678");
  EXPECT_EQ(Formatted(12345.1234567), "1.23451234567e+4");
  EXPECT_EQ(Formatted(std::numeric_limits<double>::infinity()), "inf");
  EXPECT_EQ(Formatted(-std::numeric_limits<double>::infinity()), "-inf");
  EXPECT_EQ(Formatted(std::numeric_limits<double>::quiet_NaN()), "nan");
  Random random(3);
  for (int i = 0; i < 20000; ++i) {
    const uint64_t bits = random.Next();
    double v = 0;
    std::memcpy(&v, &bits, sizeof(v));
    if (i % 2 == 0) v = static_cast<double>(static_cast<int64_t>(bits) >> random.Below(63));
    if (std::isnan(v)) continue;
    double read = 0;
    EXPECT_TRUE(ParseDouble(Formatted(v), &read) && read == v) << Formatted(v);
  }
}

TEST(Numbers, MemorySizes) {
  uint64_t v = 0;
  const std::pair<const char*, uint64_t> good[] = {{"0", 0},
                                                   {"100", 100},
                                                   {"1b", 1},
                                                   {"1k", 1000},
                                                   {"1kb", 1024},
                                                   {"100mb", 100ULL << 20},
                                                   {"1M", 1000000},
                                                   {"1Gb", 1ULL << 30},
                                                   {"2G", 2000000000},
                                                   {"1Gi", 1ULL << 30},
                                                   {"512MiB", 512ULL << 20}};
  for (const auto& [text, bytes] : good) {
    ASSERT_TRUE(ParseMemorySize(text, &v)) << text;
    EXPECT_EQ(v, bytes) << text;
  }
  for (const char* text :
       {"", "mb", "-1", "1.5gb", "1 mb", "1tb", "99999999999999999999", "18446744073709551615gb"}) {
    EXPECT_FALSE(ParseMemorySize(text, &v)) << text;
  }
}

}  // namespace
}  // namespace kiwi
