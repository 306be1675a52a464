#include "config/rewrite.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <sys/stat.h>

#include <filesystem>
#include <fstream>

#include "config/config.h"
#include "config/file.h"
#include "testing/temp_dir.h"

namespace kiwi::config {
namespace {

using ::testing::HasSubstr;

using Pairs = std::vector<std::pair<std::string_view, std::string_view>>;

class ConfigRewrite : public ::testing::Test {
 protected:
  std::unique_ptr<Config> Started(std::string_view text) {
    std::ofstream(path_) << text;
    auto config = Config::Load(path_, {});
    EXPECT_TRUE(config.ok()) << config.status().message();
    return std::move(config).value();
  }
  std::string Rewritten(Config* config, const Pairs& pairs) {
    const auto error = config->Set(pairs);
    EXPECT_FALSE(error.has_value()) << error->ToString();
    const Status status = config->Rewrite();
    EXPECT_TRUE(status.ok()) << status.ToString();
    return ReadConfigFile(path_).value();
  }

  const kiwi::testing::TempDir folder_;
  const std::string path_ = folder_.Child("kiwi.conf");
};

TEST_F(ConfigRewrite, KeepsUnchangedLines) {
  const auto config = Started(
      "# mine\n[network]\nport = 7000 ; as agreed\n\n; sizes\nproto-max-bulk-len = 1mb\n"
      "timeout = 5 ; seconds\n\n[storage]\n  # deep\nmaxmemory = 2gb\n");
  EXPECT_EQ(Rewritten(config.get(), {{"timeout", "9"}, {"maxmemory", "1000"}}),
            "# mine\n[network]\nport = 7000 ; as agreed\n\n; sizes\nproto-max-bulk-len = 1mb\n"
            "timeout = 9 ; seconds\n\n[storage]\n  # deep\nmaxmemory = 1000\n");
}

TEST_F(ConfigRewrite, AddsKeysToTheirSections) {
  const auto config = Started("[network]\nport = 7000\n\n# last words\n[log]\n");
  EXPECT_EQ(Rewritten(config.get(), {{"timeout", "9"},
                                     {"slowlog-max-len", "3"},
                                     {"maxmemory", "5"},
                                     {"maxmemory-samples", "7"}}),
            "[network]\nport = 7000\ntimeout = 9\n\n# last words\n[log]\nslowlog-max-len = 3\n"
            "\n[storage]\nmaxmemory = 5\nmaxmemory-samples = 7\n");
}

TEST_F(ConfigRewrite, LeavesCurrentFileAlone) {
  const std::string text = "[network]\nport=7000\nproto-max-bulk-len =   1mb ; why\n[log]";
  const auto config = Started(text);
  EXPECT_EQ(Rewritten(config.get(), {}), text);
}

TEST_F(ConfigRewrite, WritesDefaultOverOldValue) {
  const auto config = Started("[network]\ntimeout = 5\n");
  EXPECT_EQ(Rewritten(config.get(), {{"timeout", "0"}}), "[network]\ntimeout = 0\n");
}

TEST_F(ConfigRewrite, OutputLoadsAgain) {
  const auto config = Started("[network]\nrequirepass = old\n[tls]\nnode-names =\n a\n b\n");
  std::string many;
  for (int i = 0; i < 60; ++i) many += "node" + std::to_string(i) + " ";
  Rewritten(config.get(), {{"requirepass", " x ; \"y\" \\ # "},
                           {"tls.node-names", many},
                           {"client-output-buffer-limit", "normal 1 2 3"}});
  const auto again = Config::Load(path_, {});
  ASSERT_TRUE(again.ok()) << again.status().message();
  EXPECT_EQ((*again)->List(), config->List());
  EXPECT_EQ((*again)->GetWords("tls.node-names").size(), 60U);
}

TEST_F(ConfigRewrite, LongPasswordsSurviveARestart) {
  const auto config = Started("[network]\nport = 7000\n");
  for (const std::string& part : {std::string("x"), std::string("a ; # \"b\" \\ \x01= ")}) {
    std::string password;
    while (password.size() < 10'000) password += part;
    Rewritten(config.get(), {{"requirepass", password}});
    const auto again = Config::Load(path_, {});
    ASSERT_TRUE(again.ok()) << again.status().message();
    EXPECT_EQ((*again)->GetText("requirepass"), password);
  }
}

TEST_F(ConfigRewrite, RefusesToWriteOversizedFile) {
  const std::string text =
      "[network]\nport = 7000\n# " + std::string(kMaxFileBytes - 1000, 'x') + "\n";
  const auto config = Started(text);
  EXPECT_FALSE(config->Set(Pairs{{"requirepass", std::string(2000, 'x')}}).has_value());
  const Status status = config->Rewrite();
  ASSERT_FALSE(status.ok());
  EXPECT_THAT(std::string(status.message()), HasSubstr("the server reads only 1048576"));
  EXPECT_EQ(ReadConfigFile(path_).value(), text);
}

TEST_F(ConfigRewrite, RefusesPasswordTooLongForAuth) {
  const auto config = Started("[network]\n");
  EXPECT_TRUE(config->Set(Pairs{{"requirepass", std::string(16385, 'x')}}).has_value());
}

TEST_F(ConfigRewrite, KeepsModeAndLeavesNoTemporaryFile) {
  const auto config = Started("[network]\n");
  ASSERT_EQ(::chmod(path_.c_str(), 0600), 0);
  Rewritten(config.get(), {{"timeout", "9"}});
  struct stat now = {};
  ASSERT_EQ(::stat(path_.c_str(), &now), 0);
  EXPECT_EQ(now.st_mode & 0777, 0600U);
  EXPECT_EQ(std::distance(std::filesystem::directory_iterator(folder_.path()), {}), 1);
}

TEST_F(ConfigRewrite, NeedsAFile) {
  Config config;
  const Status status = config.Rewrite();
  EXPECT_EQ(status.code(), StatusCode::kNotFound);
  const auto started = Started("[network]\n");
  EXPECT_FALSE(started->Set(Pairs{{"timeout", "9"}}).has_value());
  std::filesystem::remove_all(folder_.path());
  EXPECT_EQ(started->Rewrite().code(), StatusCode::kIo);
}

TEST_F(ConfigRewrite, WritesFlagsToo) {
  std::ofstream(path_) << "[network]\nport = 1\n";
  const std::vector<Override> overrides = {{"port", {"7000"}}, {"raft.fsync", {"no"}}};
  const auto config = Config::Load(path_, overrides);
  ASSERT_TRUE(config.ok());
  EXPECT_EQ(Rewritten(config->get(), {}), "[network]\nport = 7000\n\n[raft]\nfsync = no\n");
}

// The server's users replace the first `user` line.
TEST_F(ConfigRewrite, EachUserHasALine) {
  const std::string text = "[network]\nport = 7000\nuser = a on\n# more\nuser = b >\"x y\"\n";
  const auto config = Started(text);
  EXPECT_EQ(config->GetWords("user"), (std::vector<std::string>{"a on", "b >\"x y\""}));
  EXPECT_EQ(config->Find("user"), "") << "they hold passwords";
  EXPECT_EQ(Rewritten(config.get(), {}), text);
  std::vector<std::string> users = {"c off", "d on"};
  config->SetUsersInForce([&] { return users; });
  EXPECT_EQ(Rewritten(config.get(), {}),
            "[network]\nport = 7000\nuser = c off\nuser = d on\n# more\n");
  users.clear();
  EXPECT_EQ(Rewritten(config.get(), {}), "[network]\nport = 7000\n# more\n");
  users = {"e on"};
  EXPECT_EQ(Rewritten(config.get(), {}), "[network]\nport = 7000\nuser = e on\n# more\n");
}

}  // namespace
}  // namespace kiwi::config
