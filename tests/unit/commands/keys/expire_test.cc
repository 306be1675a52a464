#include <string>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class ExpireTest : public CommandTest {};

TEST_F(ExpireTest, EachUnitSetsTheSameClock) {
  Run("set a 1");
  EXPECT_EQ(Run("ttl a"), "-1");
  EXPECT_EQ(Run("pexpiretime a"), "-1");
  EXPECT_EQ(Run("expire a 10"), "1");
  EXPECT_EQ(Run("pexpiretime a"), "1700000010000");
  EXPECT_EQ(Run("pexpire a 10"), "1");
  EXPECT_EQ(Run("pexpiretime a"), "1700000000010");
  EXPECT_EQ(Run("expireat a 1700000020"), "1");
  EXPECT_EQ(Run("pttl a"), "20000");
  EXPECT_EQ(Run("pexpireat a 1700000030000"), "1");
  EXPECT_EQ(Run("ttl a"), "30");
  EXPECT_EQ(Run("expiretime a"), "1700000030");
}

// The leader's wall clock is off by a day, either now or when the server started.
TEST_F(ExpireTest, AbsoluteTimesAreUnixTimes) {
  constexpr int64_t kDayMs = 86'400'000;
  for (const int64_t offset_ms : {kDayMs, -kDayMs}) {
    SetUnixOffset(offset_ms);
    const std::string at_ms = std::to_string(now_ms() + offset_ms + 20'000);
    const std::string at_s = std::to_string((now_ms() + offset_ms) / 1000 + 20);
    for (const std::string& set : {"set a 1 pxat " + at_ms, "set a 1 exat " + at_s}) {
      EXPECT_EQ(Run(set), "OK");
      EXPECT_EQ(Run("pttl a"), "20000") << set;
      EXPECT_EQ(Run("pexpiretime a"), at_ms);
      EXPECT_EQ(Run("expiretime a"), at_s);
    }
    for (const std::string& update : {"pexpireat a " + at_ms, "expireat a " + at_s}) {
      Run("set a 1");
      EXPECT_EQ(Run(update), "1");
      EXPECT_EQ(Run("pttl a"), "20000") << update;
    }
    Run("set a 1");
    EXPECT_EQ(Run("getex a pxat " + at_ms), "\"1\"");
    EXPECT_EQ(Run("pttl a"), "20000");
    const std::string dumped = Bulk("dump a");
    EXPECT_EQ(RunArgs({"restore", "b", at_ms, dumped, "absttl"}), "OK");
    EXPECT_EQ(Run("pttl b"), "20000");
    Run("del b");
    EXPECT_EQ(Run("set a 1 px 500"), "OK");
    EXPECT_EQ(Run("pttl a"), "500") << "relative times have nothing to do with it";
  }
}

TEST_F(ExpireTest, AbsoluteTimesReachTheLargestInteger) {
  for (const int64_t offset_ms : {int64_t{1000}, int64_t{-1000}, kStartMs}) {
    SetUnixOffset(offset_ms);
    Run("set a 1");
    EXPECT_EQ(Run("pexpireat a 9223372036854775807"), "1");
    EXPECT_EQ(Run("exists a"), "1");
    EXPECT_EQ(Run("set a 1 pxat 1"), "OK");
    EXPECT_EQ(Run("exists a"), "0") << "long ago";
    EXPECT_EQ(Run("set a 1 pxat " + std::to_string(offset_ms > 1 ? offset_ms - 1 : 1)), "OK");
    EXPECT_EQ(Run("exists a"), "0") << "not one that never expires";
  }
}

TEST_F(ExpireTest, SecondsAreRounded) {
  Run("set a 1 px 1499");
  EXPECT_EQ(Run("ttl a"), "1");
  Run("set a 1 px 1500");
  EXPECT_EQ(Run("ttl a"), "2");
  Run("set a 1 px 1");
  EXPECT_EQ(Run("ttl a"), "0");
}

TEST_F(ExpireTest, MissingKeysHaveNoTime) {
  for (const char* command : {"ttl", "pttl", "expiretime", "pexpiretime"}) {
    EXPECT_EQ(Run(std::string(command) + " x"), "-2");
  }
  EXPECT_EQ(Run("expire x 10"), "0");
  EXPECT_EQ(Run("persist x"), "0");
}

TEST_F(ExpireTest, KeysGoWhenTheirTimeComes) {
  Run("set a 1");
  Run("pexpire a 100");
  Sleep(99);
  EXPECT_EQ(Run("get a"), "\"1\"");
  Sleep(1);
  EXPECT_EQ(Run("get a"), "nil");
  EXPECT_EQ(Run("ttl a"), "-2");
}

TEST_F(ExpireTest, ATimeInThePastDeletes) {
  for (const char* line : {"expire a 0", "expire a -1", "pexpire a -9223372036854775808",
                           "expireat a 1", "pexpireat a -5", "pexpireat a -1"}) {
    Run("set a 1");
    EXPECT_EQ(Run(line), "1") << line;
    EXPECT_EQ(Run("exists a"), "0") << line;
  }
}

TEST_F(ExpireTest, ConditionsCompareWithTheCurrentTime) {
  Run("set a 1");
  EXPECT_EQ(Run("expire a 100 xx"), "0");
  EXPECT_EQ(Run("expire a 100 gt"), "0") << "no time to live is longer than any";
  EXPECT_EQ(Run("expire a 100 nx"), "1");
  EXPECT_EQ(Run("expire a 200 nx"), "0");
  EXPECT_EQ(Run("expire a 100 gt"), "0");
  EXPECT_EQ(Run("expire a 101 gt"), "1");
  EXPECT_EQ(Run("expire a 101 lt"), "0");
  EXPECT_EQ(Run("expire a 50 lt"), "1");
  EXPECT_EQ(Run("expire a 70 xx"), "1");
  EXPECT_EQ(Run("expire a 60 xx gt"), "0");
  EXPECT_EQ(Run("expire a 60 xx lt"), "1");
  EXPECT_EQ(Run("ttl a"), "60");
  Run("persist a");
  EXPECT_EQ(Run("expire a 60 lt"), "1");
}

TEST_F(ExpireTest, ConflictingConditionsAreRefused) {
  Run("set a 1");
  const std::string nx = "-ERR NX and XX, GT or LT options at the same time are not compatible";
  EXPECT_EQ(Run("expire a 1 nx xx"), nx);
  EXPECT_EQ(Run("expire a 1 gt nx"), nx);
  EXPECT_EQ(Run("expire a 1 nx lt"), nx);
  EXPECT_EQ(Run("expire a 1 lt gt"), "-ERR GT and LT options at the same time are not compatible");
  EXPECT_EQ(Run("expire a 1 foo"), "-ERR Unsupported option foo");
  EXPECT_EQ(Run("expire a x foo"), "-ERR Unsupported option foo");
  EXPECT_EQ(Run("expire a x"), "-ERR value is not an integer or out of range");
}

TEST_F(ExpireTest, TimesThatOverflowAreRefused) {
  Run("set a 1");
  EXPECT_EQ(Run("expire a 9223372036854775807"), "-ERR invalid expire time in 'expire' command");
  EXPECT_EQ(Run("expire a 9223372036854775"), "-ERR invalid expire time in 'expire' command");
  EXPECT_EQ(Run("expire a -9223372036854776"), "-ERR invalid expire time in 'expire' command");
  EXPECT_EQ(Run("pexpire a 9223372036854775807"), "-ERR invalid expire time in 'pexpire' command");
  EXPECT_EQ(Run("expireat a 9223372036854776"), "-ERR invalid expire time in 'expireat' command");
  EXPECT_EQ(Run("pexpireat a 9223372036854775807"), "1");
  EXPECT_EQ(Run("pexpiretime a"), "9223372036854775807");
  EXPECT_EQ(Run("expiretime a"), "9223372036854776");
}

TEST_F(ExpireTest, PersistRemovesTheTime) {
  Run("set a 1 ex 10");
  EXPECT_EQ(Run("persist a"), "1");
  EXPECT_EQ(Run("persist a"), "0");
  EXPECT_EQ(Run("ttl a"), "-1");
}

TEST_F(ExpireTest, ALateEvictionSkipsADatabaseThatIsNowProtected) {
  Run("mset early 1 late 1");
  EXPECT_EQ(Run("_evict 1 early"), "1");
  keyspace::KeyspaceOptions options = keyspace().options();
  options.maxmemory_evict_databases = 1 << 1;
  ASSERT_TRUE(keyspace().ChangeSettings(options).ok());
  EXPECT_EQ(Run("_evict 2 late"), "0");
}

TEST_F(ExpireTest, TheExpiryCycleRemovesOnlyExpiredKeys) {
  Run("set gone 1 px 10");
  Run("set renewed 1 px 10");
  Run("set lives 1");
  Sleep(10);
  Run("set renewed 2");
  EXPECT_EQ(Run("_expire gone renewed lives nothing"), "1");
  EXPECT_EQ(Run("get renewed"), "\"2\"");
  EXPECT_EQ(Run("get lives"), "\"1\"");
  std::vector<keyspace::Keyspace::ExpiredKey> expired;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    keyspace().CollectExpired(stripe, now_ms(), 10, &expired);
  }
  EXPECT_TRUE(expired.empty()) << "its memory is free";
}

TEST_F(ExpireTest, ATimeThatHasPassedExpiresTheKey) {
  for (const char* command : {"expire k -1", "getex k pxat 1", "set k w pxat 1"}) {
    const uint64_t before = keyspace().expired_keys();
    Run("set k v");
    Run(command);
    Run(command);
    EXPECT_EQ(Run("exists k"), "0");
    EXPECT_EQ(keyspace().expired_keys(), before + 1) << command;
  }
}

}  // namespace
}  // namespace kiwi::commands
