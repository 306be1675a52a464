#include "commands/core/args.h"

#include <gtest/gtest.h>

#include <optional>
#include <string_view>

namespace kiwi::commands {
namespace {

TEST(ArgParserTest, EatsAKeywordOnlyWithItsValues) {
  const std::string_view args[] = {"command", "COUNT", "7", "count"};
  ArgParser parser(args, 1);
  EXPECT_FALSE(parser.Eat("count", 3));
  EXPECT_TRUE(parser.Eat("count", 1));
  EXPECT_EQ(parser.Int(), 7);
  EXPECT_FALSE(parser.Eat("count", 1));
  EXPECT_TRUE(parser.Eat("count"));
  EXPECT_TRUE(parser.done() && parser.ok());
}

TEST(ArgParserTest, KeepsTheFirstErrorAndStaysWithinTheArguments) {
  const std::string_view args[] = {"x", "y"};
  ArgParser parser(args, 0);
  EXPECT_EQ(parser.IntAtLeast(1, "ERR first"), 1);
  EXPECT_FALSE(parser.More());
  EXPECT_TRUE(parser.Take(UINT64_MAX).empty());
  EXPECT_EQ(parser.Next(), "y");
  EXPECT_EQ(parser.Next(), "");
  EXPECT_EQ(parser.error(), "ERR first");
  EXPECT_TRUE(ArgParser(args, 5).done());
}

TEST(ArgParserTest, AnExclusiveOptionMayOnlyBeRepeated) {
  static constexpr Keyword<bool> kConditions[] = {{"nx", false}, {"xx", true}};
  const std::string_view args[] = {"NX", "nx", "xx"};
  ArgParser parser(args, 0);
  std::optional<bool> chosen;
  EXPECT_TRUE(parser.EatExclusive(kConditions, &chosen));
  EXPECT_TRUE(parser.EatExclusive(kConditions, &chosen));
  EXPECT_TRUE(parser.ok());
  EXPECT_TRUE(parser.EatExclusive(kConditions, &chosen));
  EXPECT_EQ(parser.error(), kSyntaxError);
}

}  // namespace
}  // namespace kiwi::commands
