#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>

#include "config/command_line.h"
#include "config/config.h"
#include "config/file.h"
#include "testing/temp_dir.h"

namespace kiwi::config {
namespace {

using ::testing::AllOf;
using ::testing::ContainsRegex;
using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::Not;

class Secrets : public ::testing::Test {
 protected:
  ~Secrets() override {
    unsetenv("KIWI_REQUIREPASS");
    unsetenv("KIWI_RAFT_SECRET");
  }

  std::string Write(const std::string& name, const std::string& text) const {
    std::ofstream(folder_.Child(name)) << text;
    return folder_.Child(name);
  }
  Result<std::unique_ptr<Config>> Load(const std::string& text,
                                       const std::vector<Override>& overrides = {}) const {
    return Config::Load(Write("kiwi.conf", text), overrides);
  }
  std::string WhyRefused(const std::string& text) const {
    return std::string(Load(text).status().message());
  }

 private:
  const kiwi::testing::TempDir folder_;
};

TEST_F(Secrets, EachHasAFileOption) {
  for (size_t i = 0; i < Options().size(); ++i) {
    if (!HasFileOption(Options()[i])) continue;
    EXPECT_EQ(FindOption(std::string(Options()[i].shown_name()) + "-file"), i + 1);
  }
}

TEST_F(Secrets, ComeFromFiles) {
  const std::string a(32, 'a'), b(32, 'b'), c(32, 'c');
  const auto config =
      Load("[network]\nrequirepass-file = " + Write("one", "\xef\xbb\xbftwo \"words\r\n \r\n") +
           "\n[raft]\nbind = 10.0.0.1\nport = 1\nsecret-file = " +
           Write("many", a + " " + b + "\n" + c + "\n"))
          .value();
  EXPECT_EQ(config->GetText("requirepass"), "two \"words");
  EXPECT_THAT(config->GetWords("raft.secret"), ElementsAre(a, b, c));
}

TEST_F(Secrets, EnvironmentRanksBetweenFileAndCommandLine) {
  const std::string text = "[network]\nrequirepass = file\n";
  setenv("KIWI_REQUIREPASS", "", 1);
  EXPECT_EQ(Load(text).value()->GetText("requirepass"), "file");
  setenv("KIWI_REQUIREPASS", "variable", 1);
  EXPECT_EQ(Load(text).value()->GetText("requirepass"), "variable");
  EXPECT_EQ(Load(text, {{"requirepass", {"line"}}}).value()->GetText("requirepass"), "line");
  EXPECT_STREQ(std::getenv("KIWI_REQUIREPASS"), "variable") << "a restart needs it";
}

TEST_F(Secrets, UnusableFileStopsTheStart) {
  const std::string head = "[network]\nrequirepass-file = ";
  EXPECT_THAT(WhyRefused(head + "/no/such/file"), HasSubstr("cannot be read"));
  EXPECT_THAT(WhyRefused(head + Write("empty", "\n")), HasSubstr("holds no secret"));
  EXPECT_THAT(WhyRefused(head + Write("one", "a") + "\nrequirepass = b"),
              HasSubstr("one of the two"));
}

TEST_F(Secrets, StrayBlankOrLineNeverJoinsAPassword) {
  for (const char* text : {"\nhush \n", "\n\thush", "# the password\nhush\n", "\nh\xfcsh"}) {
    EXPECT_THAT(WhyRefused("requirepass-file " + Write("one", text)),
                AllOf(ContainsRegex("one(: line |:)2"), Not(HasSubstr("hush"))));
  }
}

TEST_F(Secrets, PartOfOneIsNoSecret) {
  const std::string line(64, 'Z');
  for (const std::string& text :
       {std::string("correct horse"), "# token\n" + line, std::string(40, '#') + "\n" + line,
        line + "\n" + line.substr(20) + "\n"}) {
    EXPECT_THAT(WhyRefused("metrics.token-file " + Write("many", text)), HasSubstr("line 1 "));
  }
  for (const std::string& text : {"= " + line, line + " # why", std::string("correct horse")})
    EXPECT_THAT(WhyRefused("port 1\nraft.secret " + text), HasSubstr("a secret by itself"));
  EXPECT_THAT(Load("metrics.token \"a b\" 'c'").value()->GetWords("metrics.token"),
              ElementsAre("a b", "c"));
  EXPECT_THAT(
      Load("metrics.token-file " + Write("many", " short \r")).value()->GetWords("metrics.token"),
      ElementsAre("short"));
}

TEST_F(Secrets, RefusalsDoNotRepeatThem) {
  for (const std::string lines :
       {"requirepass = hush hush", "requirepass = \"hush", "requirepass =\xc2\xa0hush",
        "port = 1\n requirepass hush", "user anna on >hush ~cache:*",
        "requirepass = hush\nrequirepass-file = /s"}) {
    EXPECT_THAT(WhyRefused("[network]\n" + lines),
                AllOf(HasSubstr("kiwi.conf:"), Not(HasSubstr("hush"))));
  }
}

TEST_F(Secrets, RewriteDoesNotCopyThem) {
  setenv("KIWI_RAFT_SECRET", "hush-hush-hush-hush-hush-hush-hush", 1);
  const std::string text = "[raft]\nbind = 10.0.0.1\nport = 1\nsecret = stale\n[network]\n" +
                           ("requirepass-file = " + Write("one", "hush") + "\n");
  const auto config = Load(text).value();
  const std::vector<std::pair<std::string_view, std::string_view>> changes = {
      {"requirepass", "changed"}, {"maxclients", "77"}};
  ASSERT_FALSE(config->Set(changes).has_value());
  ASSERT_TRUE(config->Rewrite().ok());
  EXPECT_EQ(ReadConfigFile(config->file()).value(), text + "maxclients = 77\n");
}

TEST_F(Secrets, AreMaskedAmongArguments) {
  const std::vector<std::string> args = {"k.conf", "--RequirePass", "-a", "--port=1", "--secret=b",
                                         "c",      "--user",        "d",  "--dir",    "e"};
  EXPECT_THAT(MaskSecrets(args), ElementsAre("k.conf", "--RequirePass", "*", "--port=1",
                                             "--secret=*", "*", "--user", "*", "--dir", "e"));
}

}  // namespace
}  // namespace kiwi::config
