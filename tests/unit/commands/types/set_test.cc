#include <gtest/gtest.h>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class SetTest : public CommandTest {};

TEST_F(SetTest, AddsRemovesAndCounts) {
  EXPECT_EQ(Run("SADD s 3 1 2 3"), "3");
  EXPECT_EQ(Run("OBJECT ENCODING s"), "\"intset\"");
  EXPECT_EQ(Run("SMEMBERS s"), "[\"1\", \"2\", \"3\"]");
  EXPECT_EQ(Run("SADD s a 1"), "1");
  EXPECT_EQ(Run("OBJECT ENCODING s"), "\"listpack\"");
  Run("SADD long " + std::string(65, 'x'));
  EXPECT_EQ(Run("OBJECT ENCODING long"), "\"hashtable\"");
  EXPECT_EQ(Run("SMISMEMBER s 1 a b 01"), "[1, 1, 0, 0]");
  EXPECT_EQ(Run("SREM s 1 2 x"), "2");
  EXPECT_EQ(Run("SCARD s"), "2");
  EXPECT_EQ(Run("SREM s 3 a"), "2");
  EXPECT_EQ(Run("EXISTS s"), "0");
}

TEST_F(SetTest, AddingAMemberKeepsTheTimeToLive) {
  Run("SADD s 1 2");
  Run("EXPIRE s 100");
  EXPECT_EQ(Run("SADD s x"), "1");
  EXPECT_EQ(Run("TTL s"), "100");
  EXPECT_EQ(Run("SCARD s"), "3");
}

TEST_F(SetTest, IntegersOfAllWidths) {
  EXPECT_EQ(Run("SADD s 5 -70000 9223372036854775807 -9223372036854775808 32767 32768"), "6");
  EXPECT_EQ(Run("SMEMBERS s"),
            "[\"-9223372036854775808\", \"-70000\", \"5\", \"32767\", \"32768\", "
            "\"9223372036854775807\"]");
  EXPECT_EQ(Run("SISMEMBER s 32768"), "1");
  EXPECT_EQ(Run("SREM s 32768 5"), "2");
  EXPECT_EQ(Run("SCARD s"), "4");
}

TEST_F(SetTest, CombinesSets) {
  Run("SADD a 1 2 3 4");
  Run("SADD b 3 4 5 x");
  Run("SADD c 4 x");
  EXPECT_EQ(Run("SINTER a b c"), "[\"4\"]");
  EXPECT_EQ(Run("SDIFF a b c"), "[\"1\", \"2\"]");
  EXPECT_EQ(Run("SINTER a nosuch"), "[]");
  EXPECT_EQ(Run("SUNIONSTORE d a b c"), "6");
  EXPECT_EQ(Run("SCARD d"), "6");
  EXPECT_EQ(Run("SINTERSTORE d a nosuch"), "0");
  EXPECT_EQ(Run("EXISTS d"), "0");
  EXPECT_EQ(Run("SINTERCARD 2 a b LIMIT 1"), "1");
  EXPECT_EQ(Run("SINTERCARD 2 a b"), "2");
  EXPECT_EQ(Run("SINTERCARD 3 a b"), "-ERR Number of keys can't be greater than number of args");
}

TEST_F(SetTest, PopsAndMoves) {
  Run("SADD a 1 2 3");
  EXPECT_EQ(Run("SPOP a 0"), "[]");
  EXPECT_EQ(Run("SPOP a -1"), "-ERR value is out of range, must be positive");
  Run("SPOP a 2");
  EXPECT_EQ(Run("SCARD a"), "1");
  Run("SPOP a");
  EXPECT_EQ(Run("EXISTS a"), "0");
  Run("SADD a x");
  EXPECT_EQ(Run("SMOVE a b x"), "1");
  EXPECT_EQ(Run("SMOVE a b x"), "0");
  EXPECT_EQ(Run("SMEMBERS b"), "[\"x\"]");
}

TEST_F(SetTest, SurvivesDumpAndRestore) {
  Run("SADD ints 1 2 300000");
  Run("SADD words a b 7");
  for (const std::string name : {"ints", "words"}) {
    EXPECT_EQ(RunArgs({"RESTORE", "copy", "0", Bulk("DUMP " + name), "REPLACE"}), "OK");
    EXPECT_EQ(Run("SDIFF copy " + name), "[]");
    EXPECT_EQ(Run("SCARD copy"), "3");
  }
}

}  // namespace
}  // namespace kiwi::commands
