#include "commands/core/key_events.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class KeyEventsTest : public CommandTest, private keyspace::ChangeListener {
 protected:
  KeyEventsTest() {
    keyspace().SetChangeListener(this);
    keyspace().FollowCommands(true);
  }

  // Runs a command, and returns its events as "class:event:key ...".
  std::string Events(std::string_view line) {
    events_.clear();
    Run(line);
    return events_;
  }

 private:
  void OnKeyChanged(const keyspace::KeyChange& change) override { AddChange(change, &changed_); }
  void OnDatabaseChanged(int) override {}
  void OnCommandDone(const keyspace::Db& db) override {
    ForEachKeyEvent(std::exchange(changed_, {}), *db.access().cause,
                    [&](const ChangedKey& change, KeyEvent event) {
                      if (!events_.empty()) events_ += ' ';
                      events_ += std::string{event.event_class, ':'}.append(event.name);
                      events_ += ":" + change.key;
                    });
  }

  std::vector<ChangedKey> changed_;
  std::string events_;
};

TEST_F(KeyEventsTest, FollowFromTheRowAndTheStateOfTheKey) {
  EXPECT_EQ(Events("LPUSH k a b"), "n:new:k l:lpush:k");
  EXPECT_EQ(Events("LPOP k"), "l:lpop:k");
  EXPECT_EQ(Events("LPOP k"), "l:lpop:k g:del:k");
  Run("MSET a 1 b 1 c 1 d 1");
  EXPECT_EQ(Events("SINTERSTORE b none"), "g:del:b");
  EXPECT_EQ(Events("EXPIRE c -1"), "x:expired:c");
  EXPECT_EQ(Events("SET d v PXAT 1"), "x:expired:d");
  EXPECT_EQ(Events("RENAME a a"), "");
  EXPECT_EQ(Events("RENAME a b"), "n:new:b g:rename_from:a g:rename_to:b");
  EXPECT_EQ(Events("MOVE b 1"), "n:new:b g:move_from:b g:move_to:b");
  Run("SADD s m");
  EXPECT_EQ(Events("SMOVE s t m"), "s:srem:s g:del:s n:new:t s:sadd:t");
}

TEST_F(KeyEventsTest, HandlersReportEventsThatDependOnArguments) {
  Run("RPUSH l a b");
  EXPECT_EQ(Events("LMOVE l l LEFT RIGHT"), "l:rpush:l l:lpop:l");
  EXPECT_EQ(Events("BLMPOP 0 1 l RIGHT"), "l:rpop:l");
  EXPECT_EQ(Events("ZADD z INCR 1 a"), "n:new:z z:zincr:z");
  EXPECT_EQ(Events("ZADD z 2 incr"), "z:zadd:z") << "the member is no option";
  EXPECT_EQ(Events("ZMPOP 1 z MAX"), "z:zpopmax:z");
  EXPECT_EQ(Events("SET k v EX 10"), "n:new:k $:set:k g:expire:k");
  EXPECT_EQ(Events("GETEX k PERSIST"), "g:persist:k");
}

// A new command that writes keys must declare its events, or be listed here.
TEST_F(KeyEventsTest, EveryWriteDeclaresItsEvents) {
  const std::vector<std::string_view> without = {
      "flushall", "flushdb",     "swapdb",      "xack",          "pfdebug",
      "debug",    "pfselftest",  "migrate",     "ft.create",     "ft.dropindex",
      "ft.alter", "ft.aliasadd", "ft.aliasdel", "ft.aliasupdate"};
  for (const Command& command : CommandTable::Get().commands()) {
    if (!command.Is(kWrite) || command.Is(kInternal | kScript)) continue;
    if (command.spec->handler == nullptr || std::ranges::count(without, command.full_name))
      continue;
    EXPECT_NE(command.spec->events.event_class, 0) << command.full_name;
  }
}

}  // namespace
}  // namespace kiwi::commands
