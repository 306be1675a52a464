#include <gtest/gtest.h>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class ZsetPopTest : public CommandTest {};

TEST_F(ZsetPopTest, BlockingPopsReturnExistingMembers) {
  EXPECT_EQ(Run("BZPOPMIN z 0"), "nil");
  Run("ZADD z 1 a 2 b 3 c");
  EXPECT_EQ(Run("BZPOPMIN nosuch z 0"), "[\"z\", \"a\", \"1\"]");
  EXPECT_EQ(Run("BZMPOP 0 2 nosuch z MAX COUNT 5"), "[\"z\", [[\"c\", \"3\"], [\"b\", \"2\"]]]");
  EXPECT_EQ(Run("EXISTS z"), "0");
  EXPECT_EQ(Run("BZPOPMAX z -1"), "-ERR timeout is negative");
  EXPECT_EQ(Run("BZPOPMAX z x"), "-ERR timeout is not a float or out of range");
}

TEST_F(ZsetPopTest, WaitsOnlyIfThereIsNoReplyYet) {
  EXPECT_FALSE(Ready({"bzpopmin", "a", "z", "0"}));
  EXPECT_TRUE(Ready({"bzpopmin", "a", "z", "x"}));
  EXPECT_FALSE(Ready({"bzmpop", "0", "2", "a", "z", "min"}));
  EXPECT_TRUE(Ready({"bzmpop", "0", "2", "a", "z", "middle"}));
  Run("ZADD z 1 m");
  EXPECT_TRUE(Ready({"bzpopmin", "a", "z", "0"}));
  EXPECT_TRUE(Ready({"bzmpop", "0", "2", "a", "z", "min"}));
}

TEST_F(ZsetPopTest, RanksComeWithScores) {
  Run("ZADD z 1 a 2 b");
  EXPECT_EQ(Run("ZRANK z b WITHSCORE"), "[1, \"2\"]");
  EXPECT_EQ(Run("ZREVRANK z b withscore"), "[0, \"2\"]");
  EXPECT_EQ(Run("ZRANK z b x"), "-ERR syntax error");
}

}  // namespace
}  // namespace kiwi::commands
