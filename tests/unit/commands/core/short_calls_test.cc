#include "commands/core/short_calls.h"

#include <gtest/gtest.h>

#include <vector>

namespace kiwi::commands {
namespace {

using Words = std::vector<std::string_view>;

TEST(ShortCallsTest, ReadsOfStreamsNeedASmallCount) {
  EXPECT_TRUE(AsksForFewEntries(Words{"XREAD", "BLOCK", "5", "COUNT", "1", "STREAMS", "s", "0"}));
  EXPECT_TRUE(AsksForFewEntries(
      Words{"XREADGROUP", "GROUP", "count", "c", "NOACK", "COUNT", "128", "STREAMS", "s", ">"}));
  EXPECT_FALSE(AsksForFewEntries(Words{"XREAD", "COUNT", "129", "STREAMS", "s", "0"}));
  EXPECT_FALSE(AsksForFewEntries(Words{"XREAD", "COUNT", "0", "STREAMS", "s", "0"})) << "all";
  EXPECT_FALSE(AsksForFewEntries(Words{"XREAD", "STREAMS", "count", "5"})) << "a key's name";
  EXPECT_FALSE(AsksForFewEntries(Words{"XREADGROUP", "GROUP", "count", "5", "STREAMS", "s", ">"}));
}

TEST(ShortCallsTest, RangesNeedFewRanksOrASmallLimit) {
  EXPECT_TRUE(AsksForFewRanks(Words{"LRANGE", "l", "0", "99"}));
  EXPECT_TRUE(AsksForFewRanks(Words{"ZRANGE", "z", "-10", "-1", "WITHSCORES"}));
  EXPECT_FALSE(AsksForFewRanks(Words{"LRANGE", "l", "0", "-1"}));
  EXPECT_FALSE(AsksForFewRanks(Words{"LRANGE", "l", "0", "128"}));
  EXPECT_FALSE(AsksForFewRanks(Words{"ZRANGE", "z", "0", "9", "BYSCORE"})) << "scores";
  EXPECT_TRUE(AsksForFewRanks(Words{"ZRANGE", "z", "0", "9", "BYSCORE", "LIMIT", "0", "10"}));
  EXPECT_FALSE(AsksForFewMembers(Words{"ZRANGEBYSCORE", "limit", "0", "9"}));
  EXPECT_FALSE(AsksForFewMembers(Words{"ZRANGEBYSCORE", "z", "0", "9", "LIMIT", "0", "-1"}));
}

}  // namespace
}  // namespace kiwi::commands
