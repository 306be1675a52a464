
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <fstream>

#include "config/config.h"
#include "config/file.h"
#include "testing/temp_dir.h"

namespace kiwi::config {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::IsEmpty;
using ::testing::Not;

class RedisConf : public ::testing::Test {
 protected:
  std::string Write(const std::string& name, std::string_view text) {
    std::ofstream(folder_.Child(name)) << text;
    return folder_.Child(name);
  }
  std::unique_ptr<Config> Started(std::string_view text, const std::vector<Override>& flags = {}) {
    auto config = Config::Load(Write("redis.conf", text), flags);
    EXPECT_TRUE(config.ok()) << config.status().message();
    return std::move(config).value();
  }
  std::string WhyRefused(std::string_view text) {
    return std::string(Config::Load(Write("redis.conf", text), {}).status().message());
  }
  std::string Rewritten(Config& config,
                        const std::vector<std::pair<std::string_view, std::string_view>>& pairs) {
    EXPECT_FALSE(config.Set(pairs).has_value());
    const Status status = config.Rewrite();
    EXPECT_TRUE(status.ok()) << status.ToString();
    return ReadConfigFile(config.file()).value();
  }

  const kiwi::testing::TempDir folder_;
};

TEST_F(RedisConf, FirstSettingDecidesTheForm) {
  for (const char* text : {"", "# [a]\n", "\n port 1\n", "requirepass a=b", "requirepass =b"})
    EXPECT_TRUE(IsRedisConf(text)) << text;
  for (const char* text : {"# a\n[log]\n", "; a\n", "port = 1", "port=1", "\xef\xbb\xbf[log]"})
    EXPECT_FALSE(IsRedisConf(text)) << text;
}

TEST_F(RedisConf, ReadsQuotesUnitsAndRepeatedDirectives) {
  const auto config = Started(
      "# it's a comment\r\n  PORT 1\r\nport\t2\nmaxmemory 2G\nrequirepass \"a\\x41 ; # b\"\n"
      "bind \"* -::*\"\nsave 900 1\nsave 60 5\nreplicaof NO ONE\nraft.fsync no\n"
      "client-output-buffer-limit normal 1 2 3\nclient-output-buffer-limit pubsub 1kb 0 0\n"
      "user a on #00\nuser b '>x y'\nmetrics.token 'a b'\n");
  EXPECT_EQ(config->GetNumber("port"), 2);
  EXPECT_EQ(config->GetNumber("maxmemory"), 2'000'000'000);
  EXPECT_EQ(config->GetText("requirepass"), "aA ; # b");
  EXPECT_THAT(config->GetWords("bind"), ElementsAre("*", "-::*"));
  EXPECT_EQ(config->Find("save"), "900 1 60 5");
  EXPECT_EQ(config->GetText("raft.fsync"), "no");
  EXPECT_EQ(config->Find("client-output-buffer-limit"),
            "normal 1 2 3 slave 268435456 67108864 60 pubsub 1024 0 0");
  EXPECT_THAT(config->GetWords("user"), ElementsAre("a on #00", "b '>x y'"));
  EXPECT_THAT(config->GetWords("metrics.token"), ElementsAre("a b"));
  EXPECT_EQ(Started("save 1 1\n", {{"save", {""}}, {"save", {"2", "2"}}})->Find("save"), "2 2");
}

TEST_F(RedisConf, RefusesUnsupportedDirectives) {
  EXPECT_THAT(WhyRefused("\nprot 1\n"),
              HasSubstr("redis.conf:2: prot: unknown option; did you mean"));
  EXPECT_THAT(WhyRefused("requirepass\n"), HasSubstr("wrong number of arguments"));
  EXPECT_THAT(WhyRefused("requirepass hunter2 x\n"), Not(HasSubstr("hunter2")));
  EXPECT_THAT(WhyRefused("logfile \"a\n"), HasSubstr("unbalanced quotes"));
  EXPECT_THAT(WhyRefused("loadmodule a.so\n"), HasSubstr("cannot load modules"));
  EXPECT_THAT(WhyRefused("sentinel monitor a b 1 2\n"), HasSubstr("sentinel-port"));
  EXPECT_THAT(WhyRefused("slaveof a 1\n"), HasSubstr("kiwi-ctl import"));
  EXPECT_THAT(WhyRefused("import-mode yes"), HasSubstr("; must be "));
}

TEST_F(RedisConf, OneWarningListsTheOptionsWithoutEffect) {
  const auto config =
      Started("bind ::1\nappendonly no\nsave \"\"\nappendfsync no\n", {{"hz", {"10"}}});
  EXPECT_THAT(
      config->warnings(),
      ElementsAre(HasSubstr("storage.backend=memory options=\"appendfsync appendonly hz\"")));
  EXPECT_THAT(Started("bind ::1\nappendonly no\n")->warnings(),
              ElementsAre(HasSubstr("raft.fsync=always options=\"appendonly\"")));
  EXPECT_THAT(Started("bind ::1\n")->warnings(), IsEmpty());
  EXPECT_THAT(Started("port 1\n")->warnings(), ElementsAre(HasSubstr("bind is not set")));
}

TEST_F(RedisConf, IncludesFilesInOrder) {
  Write("b.part", "timeout 2\n");
  Write("a.part", "timeout 1\nport 1\nmaxclients 1\n");
  Write("own.ini", "[raft]\nfsync = no\n[network]\ntimeout = 3\n");
  const std::string parts = "port 9\ninclude " + folder_.Child("*.part") + "\nmaxclients 9\n";
  const auto config = Started(parts + "include /nonexistent/*.conf\n");
  EXPECT_EQ(config->GetNumber("timeout"), 2);
  EXPECT_EQ(config->GetNumber("port"), 1);
  EXPECT_EQ(config->GetNumber("maxclients"), 9);
  EXPECT_EQ(Started(parts, {{"include", {folder_.Child("own.ini")}}})->GetNumber("timeout"), 3);
}

TEST_F(RedisConf, RefusesMissingFilesAndCycles) {
  EXPECT_THAT(WhyRefused("include /nonexistent/a.conf\n"), HasSubstr("cannot be read"));
  const std::string other = Write("other.conf", "include " + folder_.Child("./redis.conf"));
  EXPECT_THAT(WhyRefused("include " + other), HasSubstr("redis.conf includes itself"));
  EXPECT_THAT(WhyRefused("include " + folder_.Child("r*.conf")), HasSubstr("includes itself"));
}

TEST_F(RedisConf, PathsStartFromDir) {
  Write("more.conf", "aclfile users.acl\n");
  const auto config = Started("logfile a.log\ndir " + folder_.Child("") + "\ninclude more.conf\n");
  EXPECT_EQ(config->GetText("logfile"), folder_.Child("a.log"));
  EXPECT_EQ(config->GetText("aclfile"), folder_.Child("users.acl"));
  EXPECT_THAT(Rewritten(*config, {{"tls-cert-file", "a.pem"}}), HasSubstr(folder_.Child("a.pem")));
  EXPECT_EQ(Started("[log]\nlogfile = a.log\n", {{"dir", {"/d"}}})->GetText("logfile"), "a.log");
}

TEST_F(RedisConf, RewriteKeepsTheForm) {
  const auto config = Started(
      "# mine\ntimeout 1\nMaxMemory 1gb\ntimeout 2\nsave 1 1\nsave 2 2\nrename-command KEYS ''\n",
      {{"rename-command", {"FLUSHALL", ""}}, {"raft.fsync", {"no"}}});
  const std::string expected =
      "# mine\nMaxMemory 1gb\ntimeout 3\nsave \"\"\nrename-command KEYS ''\nrequirepass \"a b\"\n"
      "raft.fsync no\n";
  EXPECT_EQ(Rewritten(*config, {{"timeout", "3"}, {"save", ""}, {"requirepass", "a b"}}), expected);
  EXPECT_EQ(Rewritten(*config, {}), expected);
}

TEST_F(RedisConf, RewriteOverridesIncludedFiles) {
  const std::string include =
      "include " + Write("more.conf", "timeout 2\nsave 1 1\nrequirepass x\nuser b on\n") + "\n";
  const auto config = Started("timeout 1\nsave 5 5\nuser a on\n" + include);
  config->SetUsersInForce([] { return std::vector<std::string>{"a off", "b off"}; });
  const std::string text = Rewritten(*config, {{"timeout", "3"}, {"save", "9 9"}});
  EXPECT_EQ(text, include + "timeout 3\nuser a off\nuser b off\nsave \"\"\nsave 9 9\n");
  EXPECT_THAT(Started(text)->GetWords("user"), ElementsAre("a off", "b off"));
  config->SetUsersInForce([] { return std::vector<std::string>{"a off"}; });
  EXPECT_FALSE(config->Rewrite().ok()) << "the deleted user would come back";
}

}  // namespace
}  // namespace kiwi::config
