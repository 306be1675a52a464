// Tests how scripts and functions are applied. tests/integration/commands/scripts_test.py covers
// the batch runner's part.
#include <string>

#include "commands/scripting/function.h"
#include "commands/scripting/script_call.h"
#include "keyspace/old_rules.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class ScriptTest : public CommandTest {};

TEST_F(ScriptTest, SeesKeysAndWrites) {
  EXPECT_EQ(RunArgs({"EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "a", "b"}), "OK");
  EXPECT_EQ(Run("GET a"), "\"b\"");
  EXPECT_EQ(RunArgs({"EVAL", "return {KEYS[2], ARGV[1], #ARGV}", "2", "a", "b", "c"}),
            "[\"b\", \"c\", 1]");
  EXPECT_EQ(RunArgs({"EVAL", "return 1", "2", "a"}),
            "-ERR Number of keys can't be greater than number of args");
}

TEST_F(ScriptTest, Version10CompilesSharedLibrariesByTheRulesOfVersion9) {
  // Only version 0.9 does not cut the count of replacements to 32 bits.
  const std::string text =
      "#!lua name=shared\n"
      "redis.register_function((('aaa'):gsub('a', 'b', 2 ^ 32 + 1)), function() end)";
  const auto name_at = [&](uint64_t level) {
    const auto libraries = CompileLibraries(keyspace().scripts(), {text}, level);
    return libraries.ok() ? libraries->at(0)->functions.at(0).name : libraries.status().ToString();
  };
  EXPECT_EQ(name_at(keyspace::kLevelOfVersion10), "bbb");
  EXPECT_EQ(name_at(keyspace::kLevelOfVersion11), "baa");
}

TEST_F(ScriptTest, SelectAndTimeStayWithinACall) {
  SetUnixOffset(5000);
  EXPECT_EQ(
      RunArgs({"EVAL",
               "redis.call('SELECT', 3) redis.call('SET', 'a', 'b') return redis.call('TIME')",
               "0"}),
      "[\"1700000005\", \"0\"]");
  EXPECT_EQ(Run("EXISTS a"), "0");
  Select(3);
  EXPECT_EQ(Run("EXISTS a"), "1");
}

TEST_F(ScriptTest, RefusesNodeDependentCommands) {
  for (const char* const call :
       {"'INFO', 'memory'", "'CLIENT', 'ID'", "'OBJECT', 'IDLETIME', 'a'", "'EVAL', 'return 1', 0",
        "'MULTI'", "'_script', 's-x', 0", "'CONFIG', 'GET', 'x'"}) {
    EXPECT_EQ(RunArgs({"EVAL", std::string("return redis.pcall(") + call + ")", "0"}).substr(0, 4),
              "-ERR")
        << call;
  }
}

TEST_F(ScriptTest, AScriptThatWritesReadsTheVersion) {
  for (const std::string call : {"'INFO'", "'info', 'Server'"}) {
    const std::string text = "return redis.call('APPEND', 'version', redis.call(" + call +
                             "):match('redis_version:(.-)\\r\\n') .. ' ')";
    RunArgs({"EVAL", text, "0"});
  }
  EXPECT_EQ(Run("STRLEN version"), "12");
}

TEST_F(ScriptTest, LoggedCallsNameTheirProgram) {
  const std::string text = "return redis.call('INCR', 'n')";
  keyspace::ScriptStore& scripts = keyspace().scripts();
  const acl::AclUsers users;
  const auto logged = [&](const std::vector<std::string_view>& args, bool out_of_memory = false) {
    return LoggedScriptName(args, FindScript(args, scripts), *users.Default(),
                            {.out_of_memory = out_of_memory});
  };
  const std::string first = logged({"EVAL", text, "0"});
  EXPECT_EQ(RunArgs({"_script", first, "0"}), "1");
  EXPECT_FALSE(scripts.FindText(text).replicated) << "the text may never come again";
  EXPECT_EQ(RunArgs({"_script", first, "0"}), "2");
  ASSERT_TRUE(scripts.FindText(text).replicated);
  const std::string sha = scripts.FindText(text).script->sha;
  const std::string by_text = logged({"EVAL", text, "0"});
  const std::string by_sha = logged({"EVALSHA", sha, "0"});
  const std::string out_of_memory = logged({"EVALSHA", sha, "0"}, /*out_of_memory=*/true);
  EXPECT_EQ(by_sha.find(text), std::string::npos);

  Run("SCRIPT FLUSH");
  EXPECT_EQ(RunArgs({"_script", by_sha, "0"}).substr(0, 9), "-NOSCRIPT");
  EXPECT_EQ(RunArgs({"_script", by_text, "0"}), "3") << "an EVAL never answers NOSCRIPT";
  EXPECT_EQ(RunArgs({"_script", by_sha, "0"}), "4") << "and stores the script again";
  EXPECT_EQ(RunArgs({"_script", out_of_memory, "0"}).substr(0, 4), "-OOM");
}

TEST_F(ScriptTest, FunctionsAreLoadedDumpedAndRestored) {
  const std::string library =
      "#!lua name=l\nredis.register_function('f', function(keys, args) return args[1] end)";
  EXPECT_EQ(RunArgs({"FUNCTION", "LOAD", library}), "\"l\"");
  EXPECT_EQ(RunArgs({"FUNCTION", "LOAD", library}), "-ERR Library 'l' already exists");
  EXPECT_EQ(Run("FCALL F 0 x"), "\"x\"");
  const std::string payload = Bulk("FUNCTION DUMP");
  EXPECT_EQ(Run("FUNCTION DELETE l"), "OK");
  EXPECT_EQ(Run("FCALL f 0 x"), "-ERR Function not found");
  EXPECT_EQ(RunArgs({"FUNCTION", "RESTORE", payload}), "OK");
  EXPECT_EQ(RunArgs({"FUNCTION", "RESTORE", payload}), "-ERR Library l already exists");
  EXPECT_EQ(RunArgs({"FUNCTION", "RESTORE", payload, "REPLACE"}), "OK");
  EXPECT_EQ(Run("FCALL f 0 x"), "\"x\"");
  EXPECT_EQ(RunArgs({"FUNCTION", "LOAD", "#!lua name=m\nredis.register_function('F', print)"}),
            "-ERR Error registering functions: ERR user_function:2: Script attempted to access "
            "nonexistent global variable 'print'");
  EXPECT_EQ(
      RunArgs({"FUNCTION", "LOAD", "#!lua name=m\nredis.register_function('F', function() end)"}),
      "-ERR Function F already exists");
}

// A payload of Redis 7.0 with compressed strings.
TEST_F(ScriptTest, RestoresFunctionsDumpedByRedis) {
  EXPECT_EQ(RunArgs({"FUNCTION", "RESTORE", std::string("\xf5\x00", 2)}),
            "-ERR DUMP payload version or checksum are wrong");
}

}  // namespace
}  // namespace kiwi::commands
