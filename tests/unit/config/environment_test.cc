#include "config/environment.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>
#include <set>

#include "config/config.h"
#include "config/file.h"
#include "testing/temp_dir.h"

namespace kiwi::config {
namespace {

class Variables : public ::testing::Test {
 protected:
  ~Variables() override {
    for (const char* name : names_) unsetenv(name);
  }

  void Export(const char* name, const std::string& text) {
    setenv(name, text.c_str(), 1);
    names_.push_back(name);
  }
  std::string Write(const std::string& name, const std::string& text) const {
    std::ofstream(folder_.Child(name)) << text;
    return folder_.Child(name);
  }
  Result<std::unique_ptr<Config>> Load(const std::string& text = "",
                                       const std::vector<Override>& overrides = {}) const {
    return Config::Load(Write("kiwi.conf", text), overrides);
  }

 private:
  const kiwi::testing::TempDir folder_;
  std::vector<const char*> names_;
};

TEST_F(Variables, HaveDistinctNames) {
  // These belong to kiwi-ctl, the systemd unit and the key command.
  std::set<std::string> names = {"KIWI_KEY_FILE", "KIWI_IMPORT_AUTH", "KIWI_ARGS",
                                 "KIWI_SHELL_COMMAND"};
  for (size_t i = 0; i < Options().size(); ++i) {
    EXPECT_TRUE(names.insert(VariableName(i)).second || Options()[i].Has(kNoEffect))
        << VariableName(i);
  }
}

TEST_F(Variables, RankBetweenFileAndCommandLine) {
  Export("KIWI_PORT", "2");
  Export("KIWI_RAFT_NODE_ID", "2");
  Export("KIWI_TIMEOUT", "");
  const auto config = Load("port 1\nraft.node-id 1\ntimeout 1\n", {{"port", {"3"}}}).value();
  EXPECT_EQ(config->GetNumber("port"), 3);
  EXPECT_EQ(config->GetNumber("raft.node-id"), 2);
  EXPECT_EQ(config->GetNumber("timeout"), 1);
}

TEST_F(Variables, AreReadLikeOneArgument) {
  Export("KIWI_BIND", "* -::*");
  Export("KIWI_DIR", "/my data");
  Export("KIWI_PROTECTED_MODE", "false");
  Export("KIWI_REQUIREPASS_FILE", Write("password", "hush\n"));
  const auto config = Load().value();
  EXPECT_THAT(config->GetWords("bind"), ::testing::ElementsAre("*", "-::*"));
  EXPECT_EQ(config->GetText("dir"), "/my data");
  EXPECT_FALSE(config->GetNumber("protected-mode"));
  EXPECT_EQ(config->GetText("requirepass"), "hush");
}

TEST_F(Variables, AddLinesToRepeatableOptions) {
  Export("KIWI_USER", "bert on\n\ncarl on\n");
  EXPECT_THAT(Load("", {{"user", {"anna on"}}}).value()->GetWords("user"),
              ::testing::ElementsAre("anna on", "bert on", "carl on"));
}

TEST_F(Variables, RefusalNamesTheVariable) {
  Export("KIWI_RAFT_FSYNC", "sometimes");
  EXPECT_THAT(
      std::string(Load().status().message()),
      ::testing::StartsWith("environment variable KIWI_RAFT_FSYNC: [raft] fsync = sometimes: "));
}

TEST_F(Variables, ForeignOnesAreIgnored) {
  Export("KIWI_PORT", "tcp://10.0.0.1:6379");
  Export("KIWI_METRICS_PORT", "tcp://10.0.0.2:9121");
  Export("KIWI_TLS_PORT_6380_TCP_ADDR", "10.0.0.3");
  Export("KIWI_CTL_PASSWORD", "hush");
  for (const char* name : {"KIWI_SERVICE_HOST", "KIWI_SERVICE_PORT", "KIWI_PORT_6379_TCP_PORT",
                           "KIWI_NAME", "KIWI_ENV_KIWI_PORT", "KIWI_IMPORT_AUTH", "KIWI_CTL",
                           "KIWI_ARGS", "KIWI_KEY_FILE", "KIWI_CTL_TIMEOUT", "KIWI_"}) {
    Export(name, "1");
  }
  ErrorList errors;
  const Environment environment = ReadEnvironment(&errors);
  EXPECT_TRUE(errors.empty());
  EXPECT_TRUE(environment.variables.empty());
  EXPECT_THAT(environment.warnings, ::testing::IsEmpty());
}

TEST_F(Variables, UnknownOneThatShouldProtectStopsTheStart) {
  for (const char* name :
       {"KIWI_REQUIRE_PASS", "KIWI_REQUIREPAS", "KIWI_PASSWORD", "KIWI_PASSWORD_FILE", "KIWI_AUTH",
        "KIWI_RAFT_SECERT", "KIWI_SECRET", "KIWI_ACL_FILE", "KIWI_TLS", "KIWI_TLS_PORT_NUMBER",
        "KIWI_ENCRYPTION_KEY", "KIWI_MASTER_KEY", "KIWI_requirepass", "KIWI_BIND_ADDRESS",
        "KIWI_ALLOWED_IPS", "KIWI_IP_WHITELIST"}) {
    Export(name, "hush");
    EXPECT_THAT(
        std::string(Load().status().message()),
        ::testing::StartsWith("environment variable " + std::string(name) + ": names no option"));
    unsetenv(name);
  }
}

TEST_F(Variables, UnknownOneCausesWarning) {
  Export("KIWI_NOTHING_OF_THE_KIND", "hush");
  Export("KIWI_RAFT_CHECKPOINT_BYTS", "1");
  for (const char* name :
       {"KIWI_HOST", "KIWI_KEY_PREFIX", "KIWI_BYPASS", "KIWI_AUTHOR", "KIWI_URL", "KIWI_USERNAME"})
    Export(name, "app");
  EXPECT_THAT(Load().value()->warnings(),
              ::testing::IsSupersetOf({::testing::EndsWith("name=KIWI_HOST"),
                                       ::testing::EndsWith("name=KIWI_NOTHING_OF_THE_KIND"),
                                       ::testing::EndsWith("nearest=KIWI_RAFT_CHECKPOINT_BYTES")}));
}

TEST_F(Variables, WorkWithAndWithoutTheSection) {
  Export("KIWI_NETWORK_REQUIREPASS_FILE", Write("password", "hush\n"));
  Export("KIWI_FSYNC", "no");
  Export("KIWI_STORAGE_MAXMEMORY", "1Gi");
  Export("KIWI_MAXMEMORY", "1Gi");
  const auto config = Load().value();
  EXPECT_EQ(config->GetText("requirepass"), "hush");
  EXPECT_EQ(config->GetText("raft.fsync"), "no");
  EXPECT_EQ(config->GetNumber("maxmemory"), 1 << 30);
  Export("KIWI_MAXMEMORY", "2Gi");
  EXPECT_THAT(std::string(Load().status().message()), ::testing::HasSubstr("another value"));
}

TEST_F(Variables, RewriteDoesNotCopyThem) {
  Export("KIWI_TIMEOUT", "2");
  Export("KIWI_MAXCLIENTS", "2");
  const auto config = Load("[network]\ntimeout = 1\n").value();
  const std::vector<std::pair<std::string_view, std::string_view>> changes = {
      {"tcp-keepalive", "3"}};
  ASSERT_FALSE(config->Set(changes).has_value());
  ASSERT_TRUE(config->Rewrite().ok());
  EXPECT_EQ(ReadConfigFile(config->file()).value(), "[network]\ntimeout = 1\ntcp-keepalive = 3\n");
}

}  // namespace
}  // namespace kiwi::config
