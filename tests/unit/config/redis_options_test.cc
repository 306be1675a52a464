// Walks the options of Redis and Valkey. utils/list_redis_options.py writes the lists in
// redis_options/.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <set>
#include <sstream>

#include "config/config.h"
#include "testing/source_dir.h"

namespace kiwi::config {
namespace {

using ::testing::HasSubstr;

std::string ReadList(const std::string& name) {
  return ReadConfigFile(KIWI_SOURCE_DIR "/tests/unit/config/redis_options/" + name).value();
}

struct TheirOption {
  std::string name;
  std::string fallback;
  std::vector<std::string> other_values;
};

std::vector<TheirOption> OptionsOf(const std::string& server) {
  std::vector<TheirOption> options;
  std::istringstream lines(ReadList(server + ".tsv"));
  for (std::string line; std::getline(lines, line);) {
    if (line.starts_with('#')) continue;
    std::istringstream cells(line);
    TheirOption& option = options.emplace_back();
    std::getline(cells, option.name, '\t');
    std::getline(cells, option.fallback, '\t');
    if (option.fallback == "\"\"") option.fallback.clear();
    for (std::string value; std::getline(cells, value, '\t');) option.other_values.push_back(value);
  }
  EXPECT_GT(options.size(), 200U);
  return options;
}

std::string StartError(const std::string& text) {
  return std::string(Config::Parse(text, "redis.conf", {}).status().message());
}

class RedisOptions : public ::testing::TestWithParam<std::string> {};

TEST_P(RedisOptions, AllDefaultsTogetherStart) {
  std::vector<Override> flags;
  for (const TheirOption& option : OptionsOf(GetParam()))
    flags.push_back({option.name, {option.fallback}});
  EXPECT_EQ(Config::Parse("", "", flags).status().message(), "");
}

TEST_P(RedisOptions, EachValueIsAcceptedOrRefusedWithAdvice) {
  // Kiwi honours these options, but not all of their values. The error lists those that it allows.
  const std::set<std::string> narrower = {
      "cluster-preferred-endpoint-type", "cluster-slot-stats-enabled", "databases",
      "hash-max-listpack-entries",       "proto-max-bulk-len",         "set-max-intset-entries",
      "set-max-listpack-entries",        "set-max-listpack-value",     "zset-max-listpack-entries"};
  for (const TheirOption& option : OptionsOf(GetParam())) {
    const std::optional<size_t> index = FindOption(option.name);
    ASSERT_TRUE(index.has_value()) << option.name;
    const OptionSpec& row = Options()[*index];
    for (const std::string& text : option.other_values) {
      const Result<Value> value = ParseValueText(row, text, /*verbatim=*/true, {});
      if (value.ok() || narrower.contains(std::string(row.name))) continue;
      EXPECT_THAT(std::string(value.status().message()),
                  HasSubstr(std::string(row.doc.substr(0, row.doc.size() - 1))))
          << option.name << " " << text;
    }
  }
}

INSTANTIATE_TEST_SUITE_P(Servers, RedisOptions, ::testing::Values("redis", "valkey"));

TEST(RedisStockFile, Starts) { EXPECT_EQ(StartError(ReadList("redis.conf")), ""); }

TEST(HarmlessRedisValue, Starts) {
  for (const char* const line : {"syslog-enabled yes", "slave-read-only no", "slave-priority 0",
                                 "oom-score-adj yes", "cluster-port 16379", "log-format json"})
    EXPECT_EQ(StartError(line), "") << line;
}

TEST(UnsupportedRedisValue, ErrorNamesTheReplacement) {
  const std::pair<std::string, std::string> cases[] = {{"import-mode yes", "kiwi-ctl import"},
                                                       {"locale-collate de_DE", "byte by byte"}};
  for (const auto& [line, advice] : cases) EXPECT_THAT(StartError(line), HasSubstr(advice)) << line;
}

}  // namespace
}  // namespace kiwi::config
