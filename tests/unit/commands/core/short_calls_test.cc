// Tests CommandSpec::is_short, which decides from a call's arguments whether a net loop may run it.
#include <gtest/gtest.h>

#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {
namespace {

bool IsShortCall(const std::vector<std::string_view>& args) {
  const Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr || command->spec->is_short == nullptr ||
      !CommandTable::ArityOk(*command, args.size())) {
    ADD_FAILURE() << args[0] << " is unknown, has no is_short, or has the wrong arity";
    return false;
  }
  return command->spec->is_short(args);
}

TEST(ShortCallsTest, StreamReadsNeedASmallCount) {
  EXPECT_TRUE(IsShortCall({"XREAD", "BLOCK", "5", "COUNT", "1", "STREAMS", "s", "0"}));
  EXPECT_TRUE(IsShortCall(
      {"XREADGROUP", "GROUP", "count", "c", "NOACK", "COUNT", "128", "STREAMS", "s", ">"}));
  EXPECT_FALSE(IsShortCall({"XREAD", "COUNT", "129", "STREAMS", "s", "0"}));
  // COUNT 0 asks for all entries.
  EXPECT_FALSE(IsShortCall({"XREAD", "COUNT", "0", "STREAMS", "s", "0"}));
  // A key or a group that is named "count" is not the COUNT option.
  EXPECT_FALSE(IsShortCall({"XREAD", "STREAMS", "count", "5"}));
  EXPECT_FALSE(IsShortCall({"XREADGROUP", "GROUP", "count", "5", "STREAMS", "s", ">"}));
}

TEST(ShortCallsTest, RangesNeedFewRanksOrASmallLimit) {
  EXPECT_TRUE(IsShortCall({"LRANGE", "l", "0", "99"}));
  EXPECT_TRUE(IsShortCall({"ZRANGE", "z", "-10", "-1", "WITHSCORES"}));
  EXPECT_FALSE(IsShortCall({"LRANGE", "l", "0", "-1"}));
  EXPECT_FALSE(IsShortCall({"LRANGE", "l", "0", "128"}));
  // A small range of scores may hold any number of members.
  EXPECT_FALSE(IsShortCall({"ZRANGE", "z", "0", "9", "BYSCORE"}));
  EXPECT_TRUE(IsShortCall({"ZRANGE", "z", "0", "9", "BYSCORE", "LIMIT", "0", "10"}));
  EXPECT_FALSE(IsShortCall({"ZRANGEBYSCORE", "limit", "0", "9"}));
  EXPECT_FALSE(IsShortCall({"ZRANGEBYSCORE", "z", "0", "9", "LIMIT", "0", "-1"}));
}

}  // namespace
}  // namespace kiwi::commands
