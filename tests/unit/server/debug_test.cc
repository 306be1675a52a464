#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

using DebugTest = ServerCommandTest;

TEST_F(DebugTest, DigestAndObjectDescribeTheData) {
  const std::string empty(40, '0');
  EXPECT_EQ(Do("DEBUG DIGEST"), empty);
  Run("SET a 1");
  EXPECT_NE(Do("DEBUG DIGEST"), empty);
  EXPECT_EQ(Do("DEBUG DIGEST-VALUE nokey"), "[" + empty + "]");
  EXPECT_NE(Do("DEBUG OBJECT a").find(" encoding:int "), std::string::npos);
  EXPECT_EQ(Do("DEBUG OBJECT nokey"), "-ERR no such key");
  EXPECT_EQ(Do("DEBUG FOO"),
            "-ERR unknown subcommand or wrong number of arguments for 'FOO'. Try DEBUG HELP.");
}

TEST_F(DebugTest, PopulateWritesOnlyMissingKeys) {
  Run("SET p:1 mine");
  EXPECT_EQ(Do("DEBUG POPULATE 3 p 10"), "OK");
  ASSERT_EQ(server.keyspace.written.size(), 1u);
  const auto& mset = server.keyspace.written[0];
  ASSERT_EQ(mset.size(), 5u);
  EXPECT_EQ(mset[1], "p:0");
  EXPECT_EQ(mset[2], std::string("value:0\0\0\0", 10));
  EXPECT_EQ(mset[3], "p:2");
}

}  // namespace
}  // namespace kiwi::commands
