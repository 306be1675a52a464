#include "commands/core/key_events.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {
namespace {

// "g:del", as the change of `key` by the command raises them.
std::string Events(const std::vector<std::string_view>& args, std::string_view key, bool exists,
                   bool created = false) {
  const keyspace::Cause cause{.command = args[0], .args = args};
  std::string events;
  const ChangedKey changes[] = {{.key = std::string(key), .created = created, .exists = exists}};
  ForEachKeyEvent(changes, cause, [&](const ChangedKey&, char event_class, std::string_view event) {
    events += (events.empty() ? "" : " ") + std::string(1, event_class) + ":";
    events += event;
  });
  return events;
}

TEST(KeyEventsTest, FollowTheCommandAndWhatIsLeft) {
  EXPECT_EQ(Events({"lpush", "k", "a"}, "k", true, true), "n:new l:lpush");
  EXPECT_EQ(Events({"lpop", "k"}, "k", true), "l:lpop");
  EXPECT_EQ(Events({"lpop", "k"}, "k", false), "l:lpop g:del");
  EXPECT_EQ(Events({"sinterstore", "k", "a"}, "k", false), "g:del");
  EXPECT_EQ(Events({"expire", "k", "-1"}, "k", false), "x:expired");
  EXPECT_EQ(Events({"set", "k", "v", "pxat", "1"}, "k", false), "x:expired");
  EXPECT_EQ(Events({"rename", "a", "b"}, "a", false), "g:rename_from");
  EXPECT_EQ(Events({"rename", "a", "b"}, "b", true), "n:new g:rename_to");
  EXPECT_EQ(Events({"rename", "a", "a"}, "a", true), "");
  EXPECT_EQ(Events({"smove", "a", "b", "m"}, "a", false), "s:srem g:del");
  EXPECT_EQ(Events({"smove", "a", "b", "m"}, "b", true), "s:sadd");
  EXPECT_EQ(Events({"lmove", "a", "a", "left", "right"}, "a", true), "l:rpush l:lpop");
  EXPECT_EQ(Events({"zmpop", "1", "k", "max"}, "k", true), "z:zpopmax");
  EXPECT_EQ(Events({"_config", "x", "1"}, "k", true), "");
}

// Whoever adds a command that writes keys decides which events it raises.
TEST(KeyEventsTest, EveryWriteHasEventsOrIsKnownToHaveNone) {
  const std::vector<std::string_view> without = {
      "flushall",   "flushdb",        "swapdb",  "xack",  "xclaim",     "xautoclaim",
      "xreadgroup", "restore-asking", "pfdebug", "debug", "pfselftest", "migrate"};
  for (const Command& command : CommandTable::Get().commands()) {
    if (!command.Is(kWrite) || command.Is(kInternal) || command.spec->handler == nullptr) continue;
    if (std::find(without.begin(), without.end(), command.full_name) != without.end()) continue;
    const std::vector<std::string_view> args = {command.full_name, "1", "k", "k", "left", "left"};
    EXPECT_NE(Events(args, "k", true) + Events(args, "k", false), "") << command.full_name;
  }
}

}  // namespace
}  // namespace kiwi::commands
