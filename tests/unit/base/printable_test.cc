#include <gtest/gtest.h>

#include <string>

#include "base/text.h"

namespace kiwi {
namespace {

TEST(Printable, KeepsValidText) {
  const std::string text = "a\tcaf\xc3\xa9 \xe2\x82\xac \xf0\x9f\xa5\x9d";
  EXPECT_EQ(Printable(text, 100), text);
}

TEST(Printable, EscapesControlCharactersAndInvalidBytes) {
  EXPECT_EQ(Printable(std::string("a\n\0\x1b\x7f", 5), 100), R"(a\x0a\x00\x1b\x7f)");
  EXPECT_EQ(Printable("caf\xe9 au lait", 100), R"(caf\xe9 au lait)");
  EXPECT_EQ(Printable("\xe2\x82", 100), R"(\xe2\x82)") << "cut off";
  EXPECT_EQ(Printable("\xc0\xaf", 100), R"(\xc0\xaf)") << "overlong";
  EXPECT_EQ(Printable("\xed\xa0\x80", 100), R"(\xed\xa0\x80)") << "a surrogate";
  EXPECT_EQ(Printable("\xf4\x90\x80\x80", 100), R"(\xf4\x90\x80\x80)") << "beyond Unicode";
}

TEST(Printable, CutsBetweenCharacters) {
  EXPECT_EQ(Printable("abc", 3), "abc");
  EXPECT_EQ(Printable("abcd", 3), "abc...");
  EXPECT_EQ(Printable("ab\xc3\xa9\xc3\xa9", 3), "ab\xc3\xa9...");
}

}  // namespace
}  // namespace kiwi
