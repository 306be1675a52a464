#include <gtest/gtest.h>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class SortTest : public CommandTest {};

TEST_F(SortTest, SortsNumbersAndText) {
  Run("SADD s 10 9 -1 2.5");
  EXPECT_EQ(Run("SORT s"), "[\"-1\", \"2.5\", \"9\", \"10\"]");
  EXPECT_EQ(Run("SORT s ALPHA DESC"), "[\"9\", \"2.5\", \"10\", \"-1\"]");
  EXPECT_EQ(Run("SORT_RO s LIMIT 1 2"), "[\"2.5\", \"9\"]");
  EXPECT_EQ(Run("SORT s LIMIT 5 2"), "[]");
  Run("SADD s x");
  EXPECT_EQ(Run("SORT s"), "-ERR One or more scores can't be converted into double");
}

TEST_F(SortTest, ReadsOtherKeys) {
  Run("SADD s 1 2 3");
  Run("MSET w1 30 w2 20");  // w3 counts as 0
  Run("HSET h1 name one");
  EXPECT_EQ(Run("SORT s BY w* GET # GET w* GET h*->name"),
            "[\"3\", nil, nil, \"2\", \"20\", nil, \"1\", \"30\", \"one\"]");
  EXPECT_EQ(Run("SORT s GET w"), "[nil, nil, nil]");
}

TEST_F(SortTest, KeepsTheOrderOfSortedSets) {
  Run("ZADD z 3 a 1 b 2 c");
  EXPECT_EQ(Run("SORT z BY nosort"), "[\"b\", \"c\", \"a\"]");
  EXPECT_EQ(Run("SORT z BY nosort DESC LIMIT 0 2"), "[\"a\", \"c\"]");
}

TEST_F(SortTest, StoresAList) {
  Run("RPUSH l 3 1 2");
  Run("SET w1 one");
  EXPECT_EQ(Run("SORT l DESC STORE l"), "3");
  EXPECT_EQ(Run("LRANGE l 0 -1"), "[\"3\", \"2\", \"1\"]");
  EXPECT_EQ(Run("SORT l LIMIT 0 2 GET w* GET # STORE d"), "4");
  EXPECT_EQ(Run("LRANGE d 0 -1"), "[\"one\", \"1\", \"\", \"2\"]");
  EXPECT_EQ(Run("SORT nosuch STORE d"), "0");
  EXPECT_EQ(Run("EXISTS d"), "0");
}

// A sort that stores nothing is a read, and one that reads other keys locks all stripes.
TEST_F(SortTest, KeysAndLocksFollowTheOptions) {
  const auto find = [](std::vector<std::string_view> args) {
    return CommandTable::Get().Find(args);
  };
  EXPECT_TRUE(find({"sort", "s"})->Is(kReadOnly));
  EXPECT_TRUE(find({"SORT", "s", "STORE", "d"})->Is(kWrite));
  EXPECT_TRUE(find({"georadius", "g", "1", "1", "1", "m"})->Is(kReadOnly));
  const std::vector<std::string_view> by = {"sort", "s", "by", "w*"};
  EXPECT_EQ(CommandTable::Stripes(*find(by), by).bits(), ~uint64_t{0});
  const std::vector<std::string_view> constant = {"sort", "s", "by", "x", "get", "#"};
  EXPECT_NE(CommandTable::Stripes(*find(constant), constant).bits(), ~uint64_t{0});
}

TEST_F(SortTest, DefersLargeSorts) {
  std::vector<std::string> add = {"SADD", "many"};
  for (int i = 0; i < 6000; ++i) add.push_back(std::to_string(i * 7 % 6000) + ".5");
  RunArgs(add);
  const std::string at_once = Run("SORT many DESC");
  ReadInSteps(true);
  EXPECT_EQ(Run("SORT many DESC"), at_once);
  EXPECT_GT(left(), 0);
}

}  // namespace
}  // namespace kiwi::commands
