#include "config/config.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <atomic>
#include <filesystem>
#include <map>
#include <sstream>
#include <thread>

#include "config/command_line.h"
#include "config/file.h"
#include "keyspace/settings.h"
#include "testing/source_dir.h"

namespace kiwi::config {
namespace {

using ::testing::Contains;
using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::Pair;

using Pairs = std::vector<std::pair<std::string_view, std::string_view>>;

std::unique_ptr<Config> Parsed(std::string_view text) {
  auto config = Config::Parse(text, "k.conf", {});
  EXPECT_TRUE(config.ok()) << config.status().message();
  return std::move(config).value();
}

// Returns the reason why the server would not start.
std::string Refusal(std::string_view text, std::span<const Override> overrides = {}) {
  const auto config = Config::Parse(text, "k.conf", overrides);
  EXPECT_FALSE(config.ok());
  EXPECT_EQ(config.status().code(), StatusCode::kConfig);
  return std::string(config.status().message());
}

std::string SetReply(Config* config, const Pairs& pairs) {
  const auto error = config->Set(pairs);
  return error ? error->ToString() : "OK";
}

TEST(Config, DefaultsByType) {
  const Config config;
  EXPECT_EQ(config.GetNumber("port"), 6379);
  EXPECT_TRUE(config.GetNumber("protected-mode"));
  EXPECT_EQ(config.GetText("raft.fsync"), "always");
  EXPECT_EQ(config.GetNumber("proto-max-bulk-len"), 512 << 20);
  EXPECT_THAT(config.GetWords("bind"), ElementsAre("127.0.0.1", "-::1"));
  EXPECT_EQ(DefaultValues()[IndexOf("client-output-buffer-limit")].limits.replica.soft_seconds, 60);
  EXPECT_EQ(config.GetText("requirepass"), "");
}

TEST(Config, CommandLineOverridesFile) {
  const std::vector<Override> overrides = {{"port", {"7000"}},
                                           {"raft.fsync", {"no"}},
                                           {"port", {"7001"}},
                                           {"bind", {"10.0.0.1", "10.0.0.2"}},
                                           {"requirepass", {"a b"}}};
  const auto config = Config::Parse(
      "[network]\nport = 6000\ntimeout = 5\nrequirepass = \"x y\"\n[storage]\nmaxmemory = 1gb\n",
      "k.conf", overrides);
  ASSERT_TRUE(config.ok()) << config.status().message();
  const Config& c = **config;
  EXPECT_EQ(c.GetNumber("port"), 7001);
  EXPECT_EQ(c.GetNumber("timeout"), 5);
  EXPECT_EQ(c.GetNumber("maxmemory"), 1 << 30);
  EXPECT_EQ(c.GetText("raft.fsync"), "no");
  EXPECT_THAT(c.GetWords("bind"), ElementsAre("10.0.0.1", "10.0.0.2"));
  EXPECT_EQ(c.GetText("requirepass"), "a b");
}

TEST(Config, ErrorNamesPlaceAndAllowedValues) {
  EXPECT_EQ(Refusal("[network]\n\nport = 99999\n"),
            "k.conf:3: [network] port = 99999: must be an integer from 0 to 65535");
  EXPECT_EQ(Refusal("[raft]\nfsync = maybe\n"),
            "k.conf:2: [raft] fsync = maybe: must be one of always, everysec, no");
  EXPECT_EQ(Refusal("", std::vector<Override>{{"port", {"x"}}}),
            "command line: --port x: [network] port: must be an integer from 0 to 65535");
  EXPECT_THAT(Refusal("", std::vector<Override>{{"port", {}}}), HasSubstr("wrong number of"));
  EXPECT_THAT(Refusal("[network]\nport = 1 2\n"), HasSubstr("wrong number of arguments"));
  EXPECT_THAT(Refusal("[log]\nlogfile = \"a\n"), HasSubstr("k.conf:2: [log] logfile"));
}

TEST(Config, UnknownNameGetsSuggestion) {
  EXPECT_EQ(Refusal("[network]\nprot = 1\n"),
            "k.conf:2: [network] prot: unknown key; did you mean \"port\"?");
  EXPECT_EQ(Refusal("[netwrok]\nport = 1\n"),
            "k.conf:2: unknown section [netwrok]; did you mean \"network\"?");
  EXPECT_EQ(Refusal("[raft]\nmaxclients = 1\n"),
            "k.conf:2: [raft] maxclients: this key belongs to section [network]");
  EXPECT_EQ(Refusal("port = 1\n"), "k.conf:1: port is not in a [section]");
  EXPECT_EQ(Refusal("", std::vector<Override>{{"raft.fsnc", {"no"}}}),
            "command line: --raft.fsnc: unknown option; did you mean \"raft.fsync\"?");
}

TEST(Config, ErrorCausesNoFurtherErrors) {
  EXPECT_EQ(Refusal("[netwrok]\nport = 1\ntimeout = 1\n[raft]\nport = x\njoin = a:1\n"),
            "k.conf:2: unknown section [netwrok]; did you mean \"network\"?\n"
            "k.conf:5: [raft] port = x: must be an integer from 0 to 65535");
}

// Nodes with several initial members start with the keyspace's defaults. Other nodes start with the
// configured values.
TEST(Config, ReplicatedSettingsHaveOneDefault) {
  const keyspace::KeyspaceOptions configured = Config().Read(keyspace::SettingRows);
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    EXPECT_TRUE(setting.IsDefaultIn(configured)) << setting.name;
  }
}

TEST(Config, IniTakesTheUsualSpellings) {
  const auto config = Parsed(
      "[network]\nprotected-mode = False # it's safe\nread-only = true\nenable-debug-command = "
      "true\n"
      "requirepass = \"a ; b # c\" ; why\n[log]\nloglevel = 'info' #why\n");
  EXPECT_FALSE(config->GetNumber("protected-mode"));
  EXPECT_TRUE(config->GetNumber("network.read-only"));
  EXPECT_EQ(config->GetText("enable-debug-command"), "yes");
  EXPECT_EQ(config->GetText("requirepass"), "a ; b # c");
  EXPECT_EQ(config->GetText("loglevel"), "info");
  EXPECT_THAT(SetReply(config.get(), {{"network.read-only", "true"}}), HasSubstr("'yes' or 'no'"));
}

TEST(Config, IniCommentsNeverSwallowAPassword) {
  const auto config = Parsed("[network]\nrequirepass = #true\nuser = a on #0123 -get # why\n");
  EXPECT_EQ(config->GetText("requirepass"), "#true");
  EXPECT_THAT(config->GetWords("user"), ElementsAre("a on #0123 -get"));
}

TEST(Config, IniRefusesRepeatedKey) {
  EXPECT_EQ(Refusal("[network]\nport = 1\n[log]\n[network]\nport = 2\n"),
            "k.conf:5: [network] port: set twice, first at k.conf:2");
  EXPECT_THAT(Refusal("[storage]\nhash-max-listpack-value = 1\nhash-max-ziplist-value = 2\n"),
              HasSubstr("set twice"));
}

TEST(Config, OldNameMayHaveAnotherSection) {
  EXPECT_EQ(Parsed("[raft]\nlog-engine = leveldb\n")->GetText("storage.backend"), "leveldb");
  EXPECT_EQ(Parsed("")->Find("raft.log-engine"), "segments");
  EXPECT_THAT(Refusal("[storage]\nbackend = leveldb\n[raft]\nlog-engine = leveldb\n"),
              HasSubstr("set twice"));
}

TEST(Config, RefusesConflictingValues) {
  EXPECT_EQ(Refusal("[runtime]\nnetwork-threads-min = 99\n"),
            "k.conf:2: [runtime] network-threads-min = 99: must be at most "
            "runtime.network-threads-max, which is 64");
  EXPECT_EQ(Refusal("[raft]\nelection-timeout-min-ms = 150\n"),
            "k.conf:2: [raft] election-timeout-min-ms = 150: must be at least two heartbeats "
            "(raft.heartbeat-ms 100); use at least 200");
  EXPECT_EQ(Refusal("[raft]\nelection-timeout-max-ms = 550\n"),
            "k.conf:2: [raft] election-timeout-max-ms = 550: must be at least one heartbeat above "
            "raft.election-timeout-min-ms, which is 500; use 0, or at least 600");
  // The message gives the line of the option that the file sets.
  EXPECT_EQ(Refusal("[raft]\nheartbeat-ms = 400\n"),
            "k.conf:2: [raft] election-timeout-min-ms = 500 (the default): must be at least two "
            "heartbeats (raft.heartbeat-ms 400); use at least 800");
  EXPECT_THAT(Refusal("[runtime.scaling]\nstorage-queue-low = 64\n"), HasSubstr("must be below"));
  EXPECT_THAT(Refusal("[network]\nport = 0\n"), HasSubstr("no client could connect"));
  EXPECT_THAT(Refusal("[compat]\nreplicaof = 10.0.0.1 6379\n"), HasSubstr("replicates by Raft"));
  EXPECT_THAT(Refusal("[network]\nbind =\n"), HasSubstr("no address"));
  EXPECT_THAT(Refusal("[fault]\nboot-id = x\n"), HasSubstr("needs fault.enabled yes"));
  EXPECT_THAT(Refusal("", std::vector<Override>{{"fault.boot-id", {"x"}}}),
              HasSubstr("command line: [fault] boot-id = x"));
  EXPECT_EQ(Refusal("[fault]\nfile-layer = yes\n"),
            "k.conf:2: [fault] file-layer = yes: needs fault.enabled yes");
  EXPECT_EQ(Parsed("[fault]\nenabled = yes\nfile-layer = yes\n")->GetText("fault.file-layer"),
            "yes");
}

TEST(Config, WhereNamesFileAndLine) {
  const auto config = Parsed("[storage]\ndir = /data\n[metrics]\npassword = x\n");
  EXPECT_EQ(config->Where("dir"), "k.conf:2: [storage] dir = /data");
  EXPECT_EQ(config->Where("raft.port"), "k.conf: [raft] port = 0 (the default)");
  EXPECT_THAT(config->Where("metrics.password"), ::testing::Not(HasSubstr("x")));
}

TEST(Config, SecretCannotBeReadOrGuessed) {
  const auto config = Parsed("[raft]\nsecret = x\n");
  EXPECT_EQ(config->GetWords("raft.secret"), std::vector<std::string>{"x"});
  EXPECT_EQ(config->Find("raft.secret"), "");
  EXPECT_EQ(SetReply(config.get(), {{"raft.secret", "x"}}),
            SetReply(config.get(), {{"raft.secret", "y"}}));
}

// Returns the values that a file sets, by the index of their option.
std::map<size_t, std::string> OptionsIn(const std::string& text) {
  std::map<size_t, std::string> found;
  const auto entries = ParseIni(text);
  EXPECT_TRUE(entries.ok()) << entries.status().message();
  for (const IniEntry& entry : *entries) {
    const auto option = FindOption(entry.section, entry.key);
    EXPECT_TRUE(option.has_value()) << entry.line << ": " << entry.key;
    if (!option) continue;
    const auto value = ParseValueText(Options()[*option], entry.value, /*verbatim=*/false, {});
    EXPECT_TRUE(value.ok()) << entry.line << ": " << value.status().message();
    if (value.ok()) found[*option] = value->text;
  }
  return found;
}

TEST(Config, PrintedFileNamesEveryPublicOptionWithItsDefault) {
  const std::map<size_t, std::string> found = OptionsIn(AllOptionsAsFile());
  for (size_t i = 0; i < Options().size(); ++i) {
    if (Options()[i].Has(kNoEffect) || Options()[i].Has(kTestOnly)) {
      EXPECT_EQ(found.count(i), 0U) << Options()[i].shown_name() << " is listed";
      continue;
    }
    ASSERT_EQ(found.count(i), 1U) << Options()[i].shown_name() << " is missing";
    EXPECT_EQ(found.at(i), DefaultValues()[i].text) << Options()[i].shown_name();
  }
}

TEST(Config, PrintedFileBeginsWithTwentyBasicOptions) {
  const std::string text = AllOptionsAsFile();
  const auto basic = OptionsIn(text.substr(0, text.find("# Advanced options")));
  for (const auto& [option, value] : basic) EXPECT_TRUE(Options()[option].Has(kBasic));
  EXPECT_EQ(basic.size(), 20U);
}

TEST(Config, ShippedFileHasDefaults) {
  const std::filesystem::path path = KIWI_SOURCE_DIR "/conf/kiwi.conf";
  const auto text = ReadConfigFile(path.string());
  ASSERT_TRUE(text.ok()) << text.status().message();
  for (const auto& [option, value] : OptionsIn(*text)) {
    EXPECT_FALSE(Options()[option].Has(kTestOnly)) << Options()[option].shown_name();
    // The file enables the endpoint on loopback. By default it is off, so that several servers
    // without a file do not collide.
    if (option == IndexOf("metrics.port")) continue;
    EXPECT_EQ(value, DefaultValues()[option].text) << Options()[option].shown_name();
  }
  EXPECT_TRUE(Config::Load(path.string(), {}).ok());
}

TEST(ConfigSet, ChangesAllOrNothing) {
  const auto config = Parsed("");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "5"}, {"MaxMemory", "1mb"}}), "OK");
  EXPECT_EQ(config->Find("timeout"), "5");
  EXPECT_EQ(config->Find("maxmemory"), "1048576");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "6"}, {"maxmemory", "x"}}),
            "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a "
            "memory value");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "6"}, {"foo", "1"}}),
            "ERR Unknown option or number of arguments for CONFIG SET - 'foo'");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "x"}, {"foo", "1"}}),
            "ERR Unknown option or number of arguments for CONFIG SET - 'foo'");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "6"}, {"timeout", "7"}}),
            "ERR CONFIG SET failed (possibly related to argument 'timeout') - duplicate parameter");
  EXPECT_EQ(config->Find("timeout"), "5");
}

TEST(ConfigSet, RefusesImmutableOptions) {
  const auto config = Parsed("");
  EXPECT_EQ(
      SetReply(config.get(), {{"tcp-backlog", "5"}}),
      "ERR CONFIG SET failed (possibly related to argument 'tcp-backlog') - can't set immutable "
      "config");
  EXPECT_THAT(SetReply(config.get(), {{"daemonize", "yes"}}), HasSubstr("immutable"));
  EXPECT_EQ(SetReply(config.get(), {{"tcp-backlog", "511"}}), "OK");
}

TEST(ConfigSet, StartsFromReplicatedValues) {
  const auto config = Parsed("[storage]\ndatabases = 32\n");
  int64_t in_force = 20;
  config->BindReplicated([&] { return Config::InForce::result_type{{"databases", {in_force}}}; },
                         [](const Config&) { return Status(); });
  EXPECT_EQ(config->Find("databases"), "20");
  EXPECT_THAT(config->List(), Contains(Pair("databases", "20")));
  EXPECT_EQ(config->GetNumber("databases"), 32) << "the value of the file";
  int64_t wanted = 0;
  config->OnChange({"maxmemory"}, [&](const Config& c) {
    wanted = c.GetNumber("databases");
    return Status();
  });
  EXPECT_EQ(SetReply(config.get(), {{"maxmemory", "1mb"}}), "OK");
  EXPECT_EQ(wanted, 20) << "a change of another option keeps the replicated value";
  in_force = 21;
  EXPECT_EQ(config->Find("databases"), "21");
}

TEST(ConfigSet, RefusedSetReachesNeitherTheLogNorLaterListeners) {
  const auto config = Parsed("");
  std::vector<std::string> calls;
  const auto note = [&calls](const char* name) {
    return [&calls, name](const Config&) {
      calls.emplace_back(name);
      return Status();
    };
  };
  config->BindReplicated([] { return Config::InForce::result_type{{"maxmemory", {0}}}; },
                         note("log"));
  config->OnChange({"timeout"}, note("earlier"));
  config->OnChange({"maxclients"}, [](const Config&) { return Status(StatusCode::kConfig, "no"); });
  config->OnChange({"tcp-keepalive"}, note("later"));
  EXPECT_THAT(
      SetReply(
          config.get(),
          {{"maxmemory", "1mb"}, {"timeout", "1"}, {"maxclients", "9"}, {"tcp-keepalive", "1"}}),
      HasSubstr("maxclients"));
  EXPECT_THAT(calls, ::testing::ElementsAre("earlier", "earlier"));
  calls.clear();
  EXPECT_EQ(SetReply(config.get(), {{"maxmemory", "1mb"}, {"timeout", "1"}}), "OK");
  EXPECT_THAT(calls, ::testing::ElementsAre("earlier", "log"));
}

TEST(ConfigSet, EveryValueShownCanBeSetAgain) {
  const auto config = Parsed("");
  const auto before = config->List();
  for (const auto& [name, value] : before) {
    EXPECT_EQ(SetReply(config.get(), {{name, value}}), "OK") << name << " " << value;
  }
  EXPECT_EQ(config->List(), before);
}

TEST(ConfigSet, OutputLimitsChangeOneClassAtATime) {
  const auto config = Parsed("");
  EXPECT_EQ(SetReply(config.get(), {{"client-output-buffer-limit", "pubsub 1 2 3"}}), "OK");
  EXPECT_EQ(config->Find("client-output-buffer-limit"),
            "normal 0 0 0 slave 268435456 67108864 60 pubsub 1 2 3");
}

TEST(ConfigSet, RefusesConflictingValues) {
  const auto config = Parsed("");
  EXPECT_EQ(
      SetReply(config.get(), {{"runtime.scaling.storage-queue-low", "64"}}),
      "ERR CONFIG SET failed (possibly related to argument 'runtime.scaling.storage-queue-low') - "
      "must be below runtime.scaling.storage-queue-high, which is 64");
  EXPECT_EQ(SetReply(config.get(), {{"runtime.scaling.storage-queue-low", "64"},
                                    {"runtime.scaling.storage-queue-high", "65"}}),
            "OK");
}

TEST(ConfigSet, ListenersSeeNewValuesAndMayRefuse) {
  const auto config = Parsed("");
  std::vector<int64_t> seen;
  int calls_for_two = 0;
  config->OnChange({"maxclients"}, [&](const Config& c) {
    seen.push_back(c.GetNumber("maxclients"));
    return Status();
  });
  config->OnChange({"maxclients", "timeout"}, [&](const Config&) {
    ++calls_for_two;
    return Status();
  });
  config->OnChange({"timeout"}, [&](const Config& c) {
    if (c.GetNumber("timeout") != 13) return Status();
    return Status(StatusCode::kInvalidArgument, "not today");
  });
  EXPECT_EQ(SetReply(config.get(), {{"maxclients", "7"}, {"timeout", "3"}}), "OK");
  EXPECT_THAT(seen, ElementsAre(7));
  EXPECT_EQ(calls_for_two, 1);
  EXPECT_EQ(SetReply(config.get(), {{"maxclients", "8"}, {"timeout", "13"}}),
            "ERR CONFIG SET failed (possibly related to argument 'timeout') - not today");
  EXPECT_THAT(seen, ElementsAre(7, 8, 7));  // Both changes, then the rollback.
  EXPECT_EQ(config->Find("maxclients"), "7");
  EXPECT_EQ(config->Find("timeout"), "3");
}

struct Limits {
  int timeout_s = 0;
  std::string policy;
};

// Binds two rows of the table to another struct.
Rows LimitRows(Limits& o) {
  Rows rows = {Options()[IndexOf("timeout")], Options()[IndexOf("maxmemory-policy")]};
  rows[0].field = &o.timeout_s;
  rows[1].field = &o.policy;
  return rows;
}

TEST(ConfigSet, OwnerGetsOneCallWithItsWholeStruct) {
  const auto config = Parsed("timeout 5\n");
  std::vector<std::pair<int, std::string>> calls;
  config->Follow(LimitRows, [&](const Limits& o) { calls.emplace_back(o.timeout_s, o.policy); });
  EXPECT_EQ(SetReply(config.get(), {{"maxclients", "7"}}), "OK");
  EXPECT_EQ(SetReply(config.get(), {{"timeout", "6"}, {"maxmemory-policy", "allkeys-lru"}}), "OK");
  EXPECT_THAT(calls, ElementsAre(Pair(5, "noeviction"), Pair(6, "allkeys-lru")));
}

TEST(ConfigSet, ReadersAndSettersDoNotDisturbEachOther) {
  const auto config = Parsed("");
  std::atomic<bool> done = false;
  std::thread reader([&] {
    while (!done) {
      const std::string value = config->GetText("requirepass");
      EXPECT_TRUE(value.empty() || value == std::string(value.size(), value[0]));
    }
  });
  for (int i = 0; i < 2000; ++i) {
    const std::string value(static_cast<size_t>(i % 90), static_cast<char>('a' + i % 26));
    EXPECT_EQ(SetReply(config.get(), {{"requirepass", value}}), "OK");
  }
  done = true;
  reader.join();
}

TEST(CommandLine, RestoreFlagIsNotAnOption) {
  const std::vector<std::string> args = {"--port", "7000", "--restore-from", "monday"};
  const auto line = ParseCommandLine(args);
  ASSERT_TRUE(line.ok());
  EXPECT_EQ(line->restore_from, "monday");
  EXPECT_EQ(line->overrides.size(), 1U);
  for (const char* bad : {"--restore-from", "--restore-from="}) {
    EXPECT_FALSE(ParseCommandLine(std::vector<std::string>{bad}).ok()) << bad;
  }
}

TEST(CommandLine, FileFirstThenOptions) {
  const std::vector<std::string> args = {"k.conf", "--port", "7000",        "--save",
                                         "900",    "1",      "--timeout=5", "--version"};
  const auto line = ParseCommandLine(args);
  ASSERT_TRUE(line.ok());
  EXPECT_EQ(line->file, "k.conf");
  EXPECT_TRUE(line->version);
  ASSERT_EQ(line->overrides.size(), 3U);
  EXPECT_EQ(line->overrides[0].name, "port");
  EXPECT_THAT(line->overrides[1].words, ElementsAre("900", "1"));
  EXPECT_THAT(line->overrides[2].words, ElementsAre("5"));
  const std::vector<std::string> stray = {"-x"};
  EXPECT_FALSE(ParseCommandLine(stray).ok());
}

TEST(CommandLine, TakesTheSpellingsOfRedis) {
  const std::vector<std::string> args = {"--check-config", "r.conf",        "--save",
                                         "--bind a 'b c'", "--requirepass", "--help",
                                         "--logfile",      "a=b",           "-"};
  const auto line = ParseCommandLine(args);
  ASSERT_TRUE(line.ok());
  EXPECT_EQ(line->file, "r.conf");
  EXPECT_TRUE(line->check_config && line->reads_stdin && !line->help);
  ASSERT_EQ(line->overrides.size(), 4U);
  EXPECT_THAT(line->overrides[0].words, ElementsAre());
  EXPECT_THAT(line->overrides[1].words, ElementsAre("a", "b c"));
  EXPECT_THAT(line->overrides[2].words, ElementsAre("--help"));
  EXPECT_THAT(line->overrides[3].words, ElementsAre("a=b"));
}

TEST(CommandLine, MasksSecretsInTheSpellingsOfRedis) {
  const std::vector<std::string> args = {"--requirepass --a", "--primaryauth", "--b", "--port 1"};
  EXPECT_THAT(MaskSecrets(args), ElementsAre("--requirepass *", "--primaryauth", "*", "--port 1"));
}

TEST(CommandLine, RestartLeavesOutTheRestore) {
  std::vector<std::string> args = {"--restore-from",    "archive",   "--port", "1",
                                   "--until-index=7:1", "--keep-ttl"};
  EXPECT_EQ(ParseCommandLine(args).value().until_index, "7:1");
  EXPECT_FALSE(ParseCommandLine(std::span(args).subspan(2)).ok());
  RemoveRestoreArgs(&args);
  EXPECT_THAT(args, ElementsAre("--port", "1"));
}

TEST(UsageText, FitsOnAScreenWithThePrompt) {
  std::istringstream text(UsageText());
  int lines = 0;
  for (std::string line; std::getline(text, line); ++lines) EXPECT_LE(line.size(), 80U) << line;
  EXPECT_LT(lines, 24);
}

TEST(UsageText, NamesOnlyOptionsThatExist) {
  EXPECT_THAT(UsageText(), HasSubstr("--print-config"));
  std::istringstream text(UsageText());
  for (std::string word; text >> word;) {
    if (!word.starts_with("--")) continue;
    const std::vector<std::string> args = {"--port", "1", word, "1"};
    const Result<CommandLine> line = ParseCommandLine(args);
    ASSERT_TRUE(line.ok()) << word;
    for (const Override& option : line->overrides) EXPECT_TRUE(FindOption(option.name)) << word;
  }
}

}  // namespace
}  // namespace kiwi::config
