#include <gtest/gtest.h>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class ListTest : public CommandTest {
 protected:
  // Fills a list with "0 element", "1 element" and so on until it is large. One element exceeds a
  // block.
  void Fill(const std::string& key, int count) {
    std::vector<std::string> push = {"RPUSH", key};
    for (int i = 0; i < count; ++i) push.push_back(std::to_string(i) + " element");
    push.push_back(std::string(10000, 'x'));
    RunArgs(push);
  }
};

TEST_F(ListTest, PushesAndPopsAtBothEnds) {
  EXPECT_EQ(Run("LPUSHX l a"), "0");
  EXPECT_EQ(Run("RPUSH l a 17 -70000"), "3");
  EXPECT_EQ(Run("LPUSH l b c"), "5");
  EXPECT_EQ(Run("LRANGE l 0 -1"), "[\"c\", \"b\", \"a\", \"17\", \"-70000\"]");
  EXPECT_EQ(Run("OBJECT ENCODING l"), "\"listpack\"");
  EXPECT_EQ(Run("RPOP l 2"), "[\"-70000\", \"17\"]");
  EXPECT_EQ(Run("LPOP l"), "\"c\"");
  EXPECT_EQ(Run("LPOP l 0"), "[]");
  EXPECT_EQ(Run("LPOP l 1 2"), "-ERR wrong number of arguments for 'lpop' command");
  EXPECT_EQ(Run("LMPOP 2 no l RIGHT COUNT 9"), "[\"l\", [\"a\", \"b\"]]");
  EXPECT_EQ(Run("EXISTS l"), "0");
}

TEST_F(ListTest, FindsAndChangesElements) {
  Run("RPUSH l a b c a b c a");
  EXPECT_EQ(Run("LPOS l a RANK -1 COUNT 2"), "[6, 3]");
  EXPECT_EQ(Run("LPOS l a RANK 2 COUNT 0 MAXLEN 4"), "[3]");
  EXPECT_EQ(Run("LPOS l x"), "nil");
  EXPECT_EQ(Run("LINSERT l AFTER b x"), "8");
  EXPECT_EQ(Run("LSET l -1 last"), "OK");
  EXPECT_EQ(Run("LSET l 8 x"), "-ERR index out of range");
  EXPECT_EQ(Run("LREM l -1 b"), "1");
  EXPECT_EQ(Run("LRANGE l 0 -1"), "[\"a\", \"b\", \"x\", \"c\", \"a\", \"c\", \"last\"]");
  EXPECT_EQ(Run("LTRIM l 1 -3"), "OK");
  EXPECT_EQ(Run("LRANGE l -100 100"), "[\"b\", \"x\", \"c\", \"a\"]");
}

TEST_F(ListTest, ALongListIsCutInTheMiddle) {
  for (const bool in_steps : {false, true}) {
    ReadInSteps(in_steps);
    Fill("l", 9000);
    EXPECT_EQ(Run("LLEN l"), "9001");
    EXPECT_EQ(Run("LINDEX l 5000"), "\"5000 element\"");
    EXPECT_EQ(RunArgs({"LPOS", "l", "8999 element"}), "8999");
    EXPECT_EQ(RunArgs({"LINSERT", "l", "BEFORE", "5000 element", std::string(5000, 'y')}), "9002");
    EXPECT_EQ(Run("LINDEX l 4999"), "\"4999 element\"");
    EXPECT_EQ(Run("LINDEX l 5001"), "\"5000 element\"");
    EXPECT_EQ(Run("LTRIM l 4998 -3000"), "OK");
    EXPECT_EQ(Run("LLEN l"), "1005");
    EXPECT_EQ(Run("LINDEX l 0"), "\"4998 element\"");
    EXPECT_EQ(Run("LINDEX l -1"), "\"6001 element\"");
    EXPECT_EQ(Run("COPY l m"), "1");
    EXPECT_EQ(Run("DEL l"), "1");
    EXPECT_EQ(Run("LINDEX m -1"), "\"6001 element\"");
    Run("DEL m");
  }
}

// Rotating a list of one element must not delete the key in between.
TEST_F(ListTest, RotationKeepsTheTimeToLive) {
  Run("RPUSH l a");
  Run("EXPIRE l 100");
  EXPECT_EQ(Run("RPOPLPUSH l l"), "\"a\"");
  EXPECT_EQ(Run("LMOVE l l LEFT LEFT"), "\"a\"");
  EXPECT_EQ(Run("TTL l"), "100");
  Run("RPUSH l b c");
  EXPECT_EQ(Run("LMOVE l l LEFT RIGHT"), "\"a\"");
  EXPECT_EQ(Run("RPOPLPUSH l l"), "\"a\"");
  EXPECT_EQ(Run("LRANGE l 0 -1"), "[\"a\", \"b\", \"c\"]");
  EXPECT_EQ(Run("LMOVE l m LEFT LEFT"), "\"a\"");
  EXPECT_EQ(Run("LRANGE l 0 -1"), "[\"b\", \"c\"]");
}

TEST_F(ListTest, SurvivesDumpAndRestore) {
  Run("RPUSH small a 7 -5000 70000 9223372036854775807");
  Fill("large", 1000);
  for (const std::string name : {"small", "large"}) {
    EXPECT_EQ(RunArgs({"RESTORE", "copy", "0", Bulk("DUMP " + name), "REPLACE"}), "OK");
    EXPECT_EQ(Run("LRANGE copy 0 -1"), Run("LRANGE " + name + " 0 -1"));
  }
}

TEST_F(ListTest, WaitsForTheFirstKeyThatExists) {
  EXPECT_EQ(Run("BLPOP a b 0"), "nil");
  EXPECT_EQ(Run("BLPOP a b -1"), "-ERR timeout is negative");
  EXPECT_EQ(Run("BLPOP a b inf"), "-ERR timeout is out of range");
  EXPECT_FALSE(Ready({"BLPOP", "a", "b", "0"}));
  EXPECT_TRUE(Ready({"BLPOP", "a", "b", "x"}));
  Run("RPUSH b 1 2 3 4");
  EXPECT_TRUE(Ready({"BLPOP", "a", "b", "0"}));
  EXPECT_TRUE(Ready({"BLMPOP", "0", "2", "a", "b", "LEFT"}));
  EXPECT_FALSE(Ready({"BLMPOP", "0", "1", "a", "LEFT"}));
  EXPECT_FALSE(Ready({"BLMOVE", "a", "b", "LEFT", "LEFT", "0"}));
  EXPECT_TRUE(Ready({"BRPOPLPUSH", "b", "a", "0"}));
  EXPECT_EQ(Run("BRPOP a b 0"), "[\"b\", \"4\"]");
  EXPECT_EQ(Run("BLMPOP 0.1 2 a b LEFT COUNT 2"), "[\"b\", [\"1\", \"2\"]]");
  EXPECT_EQ(Run("BRPOPLPUSH b a 0"), "\"3\"");
  Run("SET s x");
  EXPECT_EQ(Run("BLPOP b s a 0"),
            "-WRONGTYPE Operation against a key holding the wrong kind of value");
}

}  // namespace
}  // namespace kiwi::commands
