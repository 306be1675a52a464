#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "commands/core/blocking.h"
#include "keyspace/types/stream_value.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class StreamTest : public CommandTest {
 protected:
  void Add(const std::string& key, int first, int last) {
    for (int i = first; i <= last; ++i) {
      Run("XADD " + key + " " + std::to_string(i) + "-0 f " + std::to_string(i));
    }
  }
};

TEST_F(StreamTest, IdsGoUpWhateverTheClockDoes) {
  EXPECT_EQ(Run("XADD s * f v"), "\"1700000000000-0\"");
  EXPECT_EQ(Run("XADD s * f v"), "\"1700000000000-1\"");
  SetUnixOffset(-5000);
  EXPECT_EQ(Run("XADD s * f v"), "\"1700000000000-2\"");
  SetUnixOffset(5000);
  EXPECT_EQ(Run("XADD s * f v"), "\"1700000005000-0\"");
  EXPECT_EQ(Run("XADD s 1700000005000-* f v"), "\"1700000005000-1\"");
  EXPECT_EQ(Run("XADD s 5-5 f v"),
            "-ERR The ID specified in XADD is equal or smaller than the target stream top item");
  EXPECT_EQ(Run("XLEN s"), "5");
}

TEST_F(StreamTest, RangesAcrossLeaves) {
  Add("s", 1, 1000);
  EXPECT_EQ(Run("XRANGE s 499 (501-0"),
            "[[\"499-0\", [\"f\", \"499\"]], [\"500-0\", [\"f\", \"500\"]]]");
  EXPECT_EQ(Run("XREVRANGE s 101 - COUNT 2"),
            "[[\"101-0\", [\"f\", \"101\"]], [\"100-0\", [\"f\", \"100\"]]]");
  EXPECT_EQ(Run("XDEL s 500 500 777-1"), "1");
  EXPECT_EQ(Run("XRANGE s 500 500"), "[]");
  EXPECT_EQ(Run("XTRIM s MAXLEN 3"), "996");
  EXPECT_EQ(Run("XRANGE s - + COUNT 1"), "[[\"998-0\", [\"f\", \"998\"]]]");
  EXPECT_EQ(Run("XTRIM s MINID 1000"), "2");
  EXPECT_EQ(Run("XDEL s 1000"), "1");
  EXPECT_EQ(Run("XLEN s"), "0");
  EXPECT_EQ(Run("EXISTS s"), "1");
}

TEST_F(StreamTest, DeletionsAtBothEndsKeepTheRestReachable) {
  Add("s", 1, 250);
  EXPECT_EQ(Run("XDEL s 3 1 2 250 5"), "5");
  EXPECT_EQ(Run("XRANGE s - 6"), "[[\"4-0\", [\"f\", \"4\"]], [\"6-0\", [\"f\", \"6\"]]]");
  for (int i = 4; i <= 124; ++i) {
    Run("XDEL s " + std::to_string(i) + " " + std::to_string(253 - i));
    const keyspace::Stream& stream = keyspace::StreamOf(*keyspace::Db(keyspace(), 0, {}).Find("s"));
    ASSERT_EQ(stream.first_entry().ms, i == 4 ? 6 : i + 1);
    ASSERT_EQ(stream.last_entry().ms, 252 - i);
  }
  EXPECT_EQ(Run("XDEL s 1 124 125 126 127 128"), "4");
  EXPECT_EQ(Run("XRANGE s - +"), "[]");
}

TEST_F(StreamTest, ApproximateTrimmingRemovesWholeLeaves) {
  Add("s", 1, 250);
  EXPECT_EQ(Run("XTRIM s MAXLEN ~ 60"), "100");
  EXPECT_EQ(Run("XADD s MAXLEN ~ 60 LIMIT 99 251 f v"), "\"251-0\"");
  EXPECT_EQ(Run("XLEN s"), "151");
  EXPECT_EQ(Run("XTRIM s MINID ~ 200"), "0");
  EXPECT_EQ(Run("XTRIM s MINID ~ 201"), "100");
}

TEST_F(StreamTest, ClaimsMoveEntriesBetweenConsumers) {
  Add("s", 1, 3);
  EXPECT_EQ(Run("XGROUP CREATE s g 0"), "OK");
  EXPECT_EQ(Run("XREADGROUP GROUP g a COUNT 2 STREAMS s >"),
            "[[\"s\", [[\"1-0\", [\"f\", \"1\"]], [\"2-0\", [\"f\", \"2\"]]]]]");
  Sleep(1000);
  EXPECT_EQ(Run("XPENDING s g - + 10"), "[[\"1-0\", \"a\", 1000, 1], [\"2-0\", \"a\", 1000, 1]]");
  EXPECT_EQ(Run("XCLAIM s g b 1001 1-0 JUSTID"), "[]");
  EXPECT_EQ(Run("XCLAIM s g b 1000 1-0 JUSTID"), "[\"1-0\"]");
  EXPECT_EQ(Run("XDEL s 2"), "1");
  EXPECT_EQ(Run("XAUTOCLAIM s g b 500 -"), "[\"0-0\", [], [\"2-0\"]]");
  EXPECT_EQ(Run("XPENDING s g"), "[1, \"1-0\", \"1-0\", [[\"b\", \"1\"]]]");
  EXPECT_EQ(Run("XREADGROUP GROUP g b STREAMS s 0"), "[[\"s\", [[\"1-0\", [\"f\", \"1\"]]]]]");
  EXPECT_EQ(Run("XACK s g 1-0 2-0"), "1");
  EXPECT_EQ(Run("XREADGROUP GROUP g b STREAMS s 0"), "[[\"s\", []]]");
  EXPECT_EQ(Run("XGROUP DELCONSUMER s g a"), "0");
  EXPECT_EQ(Run("XGROUP DESTROY s g"), "1");
}

TEST_F(StreamTest, ARepeatedKeyGetsTheRemainingEntries) {
  Add("s", 1, 3);
  Run("XGROUP CREATE s g 0");
  EXPECT_EQ(Run("XREADGROUP GROUP g a COUNT 2 STREAMS s s s > > >"),
            "[[\"s\", [[\"1-0\", [\"f\", \"1\"]], [\"2-0\", [\"f\", \"2\"]]]], "
            "[\"s\", [[\"3-0\", [\"f\", \"3\"]]]]]");
}

TEST_F(StreamTest, DumpAndRestoreKeepTheGroups) {
  Add("s", 1, 250);
  Run("XDEL s 7");
  Run("XADD s 300 other fields x y");
  Run("XGROUP CREATE s g 0");
  Run("XREADGROUP GROUP g a COUNT 50 STREAMS s >");
  Run("XREADGROUP GROUP g b COUNT 50 STREAMS s >");
  EXPECT_EQ(RunArgs({"RESTORE", "copy", "0", Bulk("DUMP s")}), "OK");
  EXPECT_EQ(Run("XINFO STREAM copy FULL COUNT 0"), Run("XINFO STREAM s FULL COUNT 0"));
  EXPECT_EQ(Run("COPY s other"), "1");
  Run("XACK s g 1 2 3");
  Run("XDEL s 9");
  EXPECT_EQ(Run("XINFO STREAM copy FULL COUNT 0"), Run("XINFO STREAM other FULL COUNT 0"));
}

TEST_F(StreamTest, TellsWhetherABlockingReadCanAnswer) {
  Run("XADD s 5 f v");
  EXPECT_TRUE(Ready({"xread", "block", "0", "streams", "s", "4"}));
  EXPECT_FALSE(Ready({"xread", "block", "0", "streams", "s", "5"}));
  EXPECT_TRUE(Ready({"xread", "streams", "s", "5"})) << "it never waits";
  EXPECT_TRUE(Ready({"xreadgroup", "group", "g", "c", "block", "0", "streams", "s", ">"}));
  Run("XGROUP CREATE s g $");
  EXPECT_TRUE(Ready({"xreadgroup", "group", "g", "c", "block", "0", "streams", "s", ">"}));
  Run("XGROUP CREATECONSUMER s g c");
  EXPECT_FALSE(Ready({"xreadgroup", "group", "g", "c", "block", "0", "streams", "s", ">"}));
  EXPECT_TRUE(Ready({"xreadgroup", "group", "g", "c", "block", "0", "streams", "s", "0"}));
  Run("XADD s 6 f v");
  EXPECT_TRUE(Ready({"xreadgroup", "group", "g", "c", "block", "0", "streams", "s", ">"}));
  const keyspace::Db db(keyspace(), 0, {.now_ms = now_ms()});
  const std::vector<std::string_view> args = {"xread", "block", "7", "streams", "s",
                                              "s",     "t",     "$", "+",       "$"};
  const Blocking& blocking = *CommandTable::Get().Find(args)->spec->blocking;
  EXPECT_EQ(blocking.timeout_ms(args), 7);
  EXPECT_EQ(blocking.resolve(args, db),
            (std::vector<std::string>{"xread", "block", "7", "streams", "s", "s", "t", "6-0", "+",
                                      "0-0"}));
}

TEST_F(StreamTest, AnEmptyReadNotesItsConsumerOnceASecond) {
  const auto expect_times = [&](int pending, int idle_ms, int inactive_ms) {
    EXPECT_EQ(Run("XINFO CONSUMERS s g"), "[[\"name\", \"c\", \"pending\", " +
                                              std::to_string(pending) + ", \"idle\", " +
                                              std::to_string(idle_ms) + ", \"inactive\", " +
                                              std::to_string(inactive_ms) + "]]");
  };
  const auto read_after = [&](int ms) {
    Sleep(ms);
    Run("XREADGROUP GROUP g c STREAMS s >");
  };
  Run("XGROUP CREATE s g $ MKSTREAM");
  read_after(0);
  expect_times(0, 0, -1);
  Add("s", 1, 1);
  read_after(5);
  read_after(999);
  expect_times(1, 999, 999);
  read_after(1);
  expect_times(1, 0, 1000);
}

TEST_F(StreamTest, DumpKeepsTheActiveTimeOfConsumers) {
  SetUnixOffset(-70);
  Add("s", 1, 1);
  Run("XGROUP CREATE s g 0");
  Run("XREADGROUP GROUP g active STREAMS s >");
  Sleep(10);
  Run("XREADGROUP GROUP g active STREAMS s 0");
  Run("XAUTOCLAIM s g never 1000 0");
  EXPECT_EQ(Run("XGROUP CREATECONSUMER s g never"), "0");
  EXPECT_EQ(RunArgs({"RESTORE", "copy", "0", Bulk("DUMP s")}), "OK");
  EXPECT_EQ(Run("XINFO CONSUMERS copy g"), Run("XINFO CONSUMERS s g"));
}

}  // namespace
}  // namespace kiwi::commands
