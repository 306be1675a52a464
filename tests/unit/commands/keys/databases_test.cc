#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

using DatabasesTest = CommandTest;

TEST_F(DatabasesTest, FlushAndSwap) {
  Run("SET a 1");
  Select(1);
  Run("SET b 2");
  EXPECT_EQ(Run("DBSIZE"), "1");
  EXPECT_EQ(Run("SWAPDB 0 1"), "OK");
  EXPECT_EQ(Run("GET a"), "\"1\"");
  EXPECT_EQ(Run("FLUSHDB foo"), "-ERR syntax error");
  EXPECT_EQ(Run("FLUSHDB ASYNC"), "OK");
  EXPECT_EQ(Run("DBSIZE"), "0");
  Select(0);
  EXPECT_EQ(Run("DBSIZE"), "1");
  EXPECT_EQ(Run("FLUSHALL"), "OK");
  EXPECT_EQ(Run("DBSIZE"), "0");
  EXPECT_EQ(Run("SWAPDB x 1"), "-ERR invalid first DB index");
  EXPECT_EQ(Run("SWAPDB 0 x"), "-ERR invalid second DB index");
  EXPECT_EQ(Run("SWAPDB 0 99"), "-ERR DB index is out of range");
}

}  // namespace
}  // namespace kiwi::commands
