#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

using IntrospectionTest = ServerCommandTest;

TEST_F(IntrospectionTest, DescribesEveryCommand) {
  EXPECT_EQ(Do("COMMAND INFO dbsize nosuch"),
            "[[\"dbsize\", 1, [readonly, fast], 0, 0, 0, [@keyspace, @read, @fast], "
            "[\"request_policy:all_shards\", \"response_policy:agg_sum\"], [], []], nil]");
  EXPECT_EQ(Do("COMMAND DOCS time"),
            "[\"time\", [\"summary\", \"Returns the server's clock as Unix seconds and "
            "microseconds.\", \"since\", \"2.6.0\", \"group\", \"server\", \"complexity\", "
            "\"O(1)\"]]");
  EXPECT_EQ(Do("COMMAND LIST FILTERBY PATTERN config|*et"), "[\"config|get\", \"config|set\"]");
  EXPECT_EQ(Do("COMMAND LIST FILTERBY MODULE x"), "[]");
  EXPECT_EQ(Do("COMMAND LIST FILTERBY foo x"), "-ERR syntax error");
  EXPECT_EQ(Do("COMMAND GETKEYS MSET a 1 b 2"), "[\"a\", \"b\"]");
  EXPECT_EQ(Do("COMMAND GETKEYS MEMORY USAGE k"), "[\"k\"]");
  EXPECT_EQ(Do("COMMAND GETKEYS nosuch x"), "-ERR Invalid command specified");
  EXPECT_EQ(Do("COMMAND GETKEYS ECHO x"), "-ERR The command has no key arguments");
  EXPECT_EQ(Do("COMMAND GETKEYS SET a"), "-ERR Invalid number of arguments specified for command");
  EXPECT_EQ(Do("COMMAND GETKEYSANDFLAGS SET a b"), "[[\"a\", [OW, update]]]");
  EXPECT_EQ(Do("COMMAND GETKEYSANDFLAGS GET a"), "[[\"a\", [RO, access]]]");
  for (const Command& command : CommandTable::Get().commands()) {
    if (command.Is(kInternal)) continue;
    EXPECT_FALSE(command.spec->summary.empty()) << command.full_name;
    EXPECT_FALSE(command.spec->since.empty()) << command.full_name;
  }
}

}  // namespace
}  // namespace kiwi::commands
