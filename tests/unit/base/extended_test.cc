#include "base/extended.h"

#include <gtest/gtest.h>

#include <cerrno>
#include <cfloat>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>
#include <thread>

#include "base/random.h"

namespace kiwi {
namespace {

Extended Of(const std::string& text) {
  Extended value;
  EXPECT_TRUE(Extended::Parse(text, &value)) << text;
  return value;
}

std::string Sum(const std::string& a, const std::string& b) { return (Of(a) + Of(b)).ToString(); }

TEST(Extended, AddsAsRedisDoes) {
  // Taken from redis-server 7.0 on x86-64; binary64 and binary128 give other digits.
  EXPECT_EQ(Sum("10.5", "0.1"), "10.6");
  EXPECT_EQ(Sum("5.0e3", "2.0e2"), "5200");
  EXPECT_EQ(Sum("100000000", "0.1"), "100000000.09999999999854481");
  EXPECT_EQ(Sum("1234567890123", "0.7"), "1234567890123.70000004768371582");
  EXPECT_EQ(Sum("9007199254740993", "1"), "9007199254740994");
  EXPECT_EQ(Sum("18446744073709551615", "1"), "18446744073709551616");
  EXPECT_EQ(Sum("0.1", "-0.1"), "0");
  EXPECT_EQ(Sum("-1e-20", "0"), "0") << "never -0";
  EXPECT_EQ(Sum("1e20", "1e-20"), "100000000000000000000");
}

TEST(Extended, ParsesLikeRedis) {
  Extended value;
  for (const char* text : {"1", "-1.5", "+2", "1e3", ".5", "5.", "0x10", "0x1p4", "0X.8P+1", "inf",
                           "-INFINITY", "0e99999999999", "3.7e-4951"}) {
    EXPECT_TRUE(Extended::Parse(text, &value)) << text;
  }
  for (const char* text : {"", " 1", "1 ", "1x", "nan", "--1", "+-1", ".", "e5", "1e", "1e+", "0x",
                           "0x1p", "1.2.3", "1e5000", "-1e5000", "1e-5000", "1.7e-4951", "1_0"}) {
    EXPECT_FALSE(Extended::Parse(text, &value)) << text;
  }
  EXPECT_FALSE(Extended::Parse(std::string_view("1\0", 2), &value));
  EXPECT_FALSE(Extended::Parse(std::string(5 * 1024, '1'), &value));
  EXPECT_FALSE((Of("1.1e4932") + Of("1.1e4932")).finite());
  EXPECT_FALSE((Of("inf") + Of("-inf")).finite());
}

TEST(Extended, RejectsMpfrSyntaxExtensions) {
  Extended value;
  for (const char* text : {"\t1", "@inf@", "@nan@", "nan(x)", "1@2", "0x1@2", "0b1", "1p4", "ff"}) {
    EXPECT_FALSE(Extended::Parse(text, &value)) << text;
  }
}

TEST(Extended, HasTheX87RangeOnEveryThread) {
  const auto check_range = [] {
    Extended value;
    for (const char* text : {"0x1.fffffffffffffffefp16383", "0x1.00000000000000000001p-16446"}) {
      EXPECT_TRUE(Extended::Parse(text, &value)) << text;
    }
    for (const char* text : {"0x1.ffffffffffffffffp16383", "0x1p-16446", "1e99999999999999999999",
                             "1e-99999999999999999999"}) {
      EXPECT_FALSE(Extended::Parse(text, &value)) << text;
    }
  };
  check_range();
  std::thread(check_range).join();
}

#if LDBL_MANT_DIG == 64
// The x87 unit serves as the reference.

std::string Printed(long double value) {
  char buffer[6000];
  std::snprintf(buffer, sizeof(buffer), "%.17Lf", value);
  std::string text(buffer);
  text.erase(text.find_last_not_of('0') + 1);
  if (text.back() == '.') text.pop_back();
  return text == "-0" ? "0" : text;
}

std::string RandomDigits(Random& random, size_t most) {
  std::string digits;
  for (size_t n = random.Below(most + 1); n > 0; --n) {
    digits += random.OneIn(3) ? "059"[random.Below(3)] : static_cast<char>('0' + random.Below(10));
  }
  return digits;
}

std::string RandomNumber(Random& random) {
  std::string text(random.OneIn(3) ? "-" : "");
  if (random.OneIn(10)) {
    char hexadecimal[64];
    std::snprintf(hexadecimal, sizeof(hexadecimal), "0x%llx.%llxp%d",
                  static_cast<unsigned long long>(random.Next() >> random.Below(64)),
                  static_cast<unsigned long long>(random.Next()),
                  static_cast<int>(random.Below(200)) - 100);
    return text + hexadecimal;
  }
  const bool long_one = random.OneIn(50);
  text += "0" + RandomDigits(random, long_one ? 2000 : 22);
  if (!random.OneIn(4)) text += "." + RandomDigits(random, long_one ? 2000 : 20);
  if (random.OneIn(4)) {
    const int reach = random.OneIn(4) ? 10'000 : 40;
    text += "e" + std::to_string(static_cast<int>(random.Below(static_cast<uint64_t>(reach))) -
                                 reach / 2);
  }
  return text;
}

TEST(Extended, AgreesWithTheProcessor) {
  Random random(20);
  for (int i = 0; i < 20'000; ++i) {
    const std::string a = RandomNumber(random);
    const std::string b = RandomNumber(random);
    Extended ours[2];
    long double theirs[2];
    const std::string* const texts[2] = {&a, &b};
    bool both = true;
    for (int j = 0; j < 2; ++j) {
      errno = 0;
      theirs[j] = std::strtold(texts[j]->c_str(), nullptr);
      const bool taken = errno != ERANGE || (!std::isinf(theirs[j]) && theirs[j] != 0);
      ASSERT_EQ(Extended::Parse(*texts[j], &ours[j]), taken) << *texts[j];
      if (taken) {
        ASSERT_EQ(ours[j].ToString(), Printed(theirs[j])) << *texts[j];
      }
      both = both && taken;
    }
    if (!both) continue;
    const Extended sum = ours[0] + ours[1];
    ASSERT_EQ(sum.finite(), std::isfinite(theirs[0] + theirs[1])) << a << " + " << b;
    if (sum.finite()) {
      ASSERT_EQ(sum.ToString(), Printed(theirs[0] + theirs[1])) << a << " + " << b;
    }
  }
}
#endif

}  // namespace
}  // namespace kiwi
