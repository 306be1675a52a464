#include "base/display.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/split_args.h"

namespace kiwi {
namespace {

TEST(Display, KeepsText) {
  for (const char* const text : {"größe:1", "用户:7", "می\u200cخواهم", "👩\u200d💻"})
    EXPECT_EQ(QuoteText(text), text);
}

TEST(Display, EscapesWhatCouldMisleadTheReader) {
  EXPECT_EQ(EscapeText(std::string("é\x1b[2J\t\0", 8)), R"(é\x1b[2J\x09\x00)");
  EXPECT_EQ(EscapeText("\u009b"), R"(\xc2\x9b)");
  EXPECT_EQ(EscapeText(std::string("a\xe2\x80") + "\xae"), R"(a\xe2\x80\xae)") << "right to left";
  EXPECT_EQ(EscapeText("\u2028\u200b"), R"(\xe2\x80\xa8\xe2\x80\x8b)");
  EXPECT_EQ(EscapeText("caf\xe9 \xe2\x82"), R"(caf\xe9 \xe2\x82)");
}

TEST(Display, QuotedTextReadsBack) {
  for (const char* const text : {"", "é b", "\"'\\", "\\x41", "ü\xff\n"}) {
    std::vector<std::string> words;
    ASSERT_TRUE(SplitArgs(QuoteText(text), &words));
    EXPECT_EQ(words, std::vector<std::string>{text});
  }
}

TEST(Display, CountsColumns) {
  EXPECT_EQ(ColumnsOf("é用e\u0301"), 4U);
  EXPECT_EQ(FitToColumns("用户用户", 8), "用户用户");
  EXPECT_EQ(FitToColumns("用户用户", 6), "用...");
}

}  // namespace
}  // namespace kiwi
