// The expected replies are those of Valkey 9.1.
#include <map>
#include <string>
#include <vector>

#include "base/random.h"
#include "commands/core/expiry_args.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/write_checksum.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

using namespace std::string_literals;

constexpr char kFieldCountReply[] =
    "-ERR numfields should be greater than 0 and match the provided number of fields";

class HashExpiryTest : public CommandTest {
 protected:
  // Makes the hash h with the fields f0, f1 and so on. All but the last `lasting` expire in 10 ms.
  void Fill(int count, int lasting) {
    for (int i = 0; i < count; ++i) {
      const std::string time = i < count - lasting ? "PX 10" : "";
      Run("HSETEX h " + time + " FIELDS 1 f" + std::to_string(i) + " v");
    }
  }
  std::vector<keyspace::Keyspace::ExpiredKey> Collect() {
    std::vector<keyspace::Keyspace::ExpiredKey> due;
    for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
      keyspace().CollectExpired(stripe, now_ms(), 100, &due);
    }
    return due;
  }
  uint64_t ExpiringHashes() { return keyspace::Db(keyspace(), 0, {}).expiring_hashes(); }
  std::string Dump(const std::string& key) {
    const std::string reply = Raw({"DUMP", key});
    const size_t begin = reply.find('\n') + 1;
    return reply.substr(begin, reply.size() - begin - 2);
  }
  std::string Restore(const std::string& payload) {
    return RunArgs({"RESTORE", "r", "0", payload, "REPLACE"});
  }
};

TEST_F(HashExpiryTest, TimesAreSetReadAndRemoved) {
  SetUnixOffset(5000);
  Run("HSET h a 1 b 2 c 3");
  EXPECT_EQ(Run("HEXPIRE h 100 FIELDS 2 a none"), "[1, -2]");
  EXPECT_EQ(Run("HPEXPIREAT h 1700000006500 FIELDS 1 b"), "[1]");
  EXPECT_EQ(Run("HTTL h FIELDS 4 a b c none"), "[100, 2, -1, -2]");
  EXPECT_EQ(Run("HPTTL h FIELDS 2 a b"), "[100000, 1500]");
  EXPECT_EQ(Run("HEXPIRETIME h FIELDS 2 a b"), "[1700000105, 1700000007]");
  EXPECT_EQ(Run("HPEXPIRETIME h FIELDS 1 a"), "[1700000105000]");
  EXPECT_EQ(Run("OBJECT ENCODING h"), "\"hashtable\"");
  EXPECT_EQ(Run("HPERSIST h FIELDS 4 a a c none"), "[1, -1, -1, -2]");
  EXPECT_EQ(Run("HEXPIREAT h 1 FIELDS 2 a a"), "[2, -2]");
  EXPECT_EQ(Run("HPEXPIRE h 0 FIELDS 2 b c"), "[2, 2]");
  EXPECT_EQ(Run("EXISTS h"), "0");
  EXPECT_EQ(Run("HEXPIRE h 1 FIELDS 2 a b"), "[-2, -2]");
  EXPECT_EQ(keyspace().expired_fields(), 3u);
}

TEST_F(HashExpiryTest, ConditionsTreatNoExpiryAsInfinite) {
  for (const auto& [condition, reply] : std::map<std::string, std::string>{
           {"NX", "[0, 0, 1]"}, {"XX", "[1, 1, 0]"}, {"GT", "[1, 0, 0]"}, {"LT", "[0, 1, 1]"}}) {
    Run("HSETEX h EX 10 FIELDS 1 early 1");
    Run("HSETEX h EX 30 FIELDS 1 late 1");
    Run("HSET h never 1");
    EXPECT_EQ(Run("HEXPIRE h 20 " + condition + " FIELDS 3 early late never"), reply);
  }
}

TEST_F(HashExpiryTest, MalformedCallsAreRefused) {
  Run("SET s v");
  for (const auto& [call, reply] : std::vector<std::pair<std::string, std::string>>{
           {"HEXPIRE h 1 FIELDS 2 a", kFieldCountReply},
           {"HEXPIRE h 1 FIELDS 1 a b", kFieldCountReply},
           {"HEXPIRE h 1 NX 1 a", kFieldCountReply},
           {"HEXPIRE h 1 FIELDS x a", "-ERR value is not an integer or out of range"},
           {"HEXPIRE h 1 SOON FIELDS 1 a", "-ERR Unsupported option SOON"},
           {"HEXPIRE s -1 FIELDS 1 a", "-ERR invalid expire time in 'hexpire' command"},
           {"HPEXPIRE h 9223372036854775807 FIELDS 1 a",
            "-ERR invalid expire time in 'hpexpire' command"},
           {"HTTL h FIELDS 2 a", "-ERR syntax error"},
           {"HPERSIST h FIELDS 0 a", kFieldCountReply},
           {"HGETDEL h FIELD 1 a", "-ERR syntax error"},
           {"HGETEX h KEEPTTL FIELDS 1 a", "-ERR syntax error"},
           {"HGETEX h EX FIELDS 1 a", "-ERR syntax error"},
           {"HGETEX s EX -1 FIELDS 1 a", kWrongTypeReply},
           {"HSETEX h EX 1 PX 1 FIELDS 1 a 1", "-ERR syntax error"},
           {"HSETEX h FNX FXX FIELDS 1 a 1", "-ERR syntax error"},
           {"HSETEX h FIELDS 4611686018427387904 a 1", kFieldCountReply},
           {"HSETEX s FIELDS 1 a 1", kWrongTypeReply}}) {
    EXPECT_EQ(Run(call), reply) << call;
  }
}

TEST_F(HashExpiryTest, OptionsMayFollowTheFieldsAsInRedis) {
  EXPECT_EQ(Run("HSETEX fields FIELDS 1 a 1 EX 10 FNX"), "1");
  EXPECT_EQ(Run("HEXPIRE fields 5 FIELDS 1 a GT"), "[0]");
  EXPECT_EQ(Run("HGETEX fields FIELDS 1 a PX 7"), "[\"1\"]");
  EXPECT_EQ(Run("HPTTL fields FIELDS 1 a"), "[7]");
}

TEST_F(HashExpiryTest, HsetexSetsAllFieldsOrNone) {
  EXPECT_EQ(Run("HSETEX h XX FIELDS 1 a 1"), "0");
  EXPECT_EQ(Run("HSETEX h FXX FIELDS 1 a 1"), "0");
  EXPECT_EQ(Run("HSETEX h NX FNX EX 10 FIELDS 2 a 1 b 2"), "1");
  EXPECT_EQ(Run("HSETEX h NX FIELDS 1 c 1"), "0");
  EXPECT_EQ(Run("HSETEX h FNX FIELDS 2 c 1 a 1"), "0");
  EXPECT_EQ(Run("HSETEX h FXX FIELDS 2 a 1 c 1"), "0");
  EXPECT_EQ(Run("HSETEX h KEEPTTL FIELDS 2 a 5 c 6"), "1");
  EXPECT_EQ(Run("HSETEX h FIELDS 1 b 7"), "1");
  EXPECT_EQ(Run("HTTL h FIELDS 3 a b c"), "[10, -1, -1]");
  EXPECT_EQ(Run("HSETEX h PXAT 0 FIELDS 2 a 1 d 1"), "1");
  EXPECT_EQ(Run("HMGET h a b c d"), "[nil, \"7\", \"6\", nil]");
}

TEST_F(HashExpiryTest, HgetexAndHgetdelAnswerTheOldValues) {
  Run("HSET h a 1 b 2 c 3");
  EXPECT_EQ(Run("HGETEX h EX 10 FIELDS 3 a b none"), "[\"1\", \"2\", nil]");
  EXPECT_EQ(Run("HGETEX h FIELDS 1 a"), "[\"1\"]");
  EXPECT_EQ(Run("HGETEX h PERSIST FIELDS 1 b"), "[\"2\"]");
  EXPECT_EQ(Run("HTTL h FIELDS 2 a b"), "[10, -1]");
  EXPECT_EQ(Run("HGETEX h EX 0 FIELDS 2 a a"), "[\"1\", nil]");
  EXPECT_EQ(Run("HGETDEL h FIELDS 3 b c b"), "[\"2\", \"3\", nil]");
  EXPECT_EQ(Run("HGETDEL h FIELDS 1 b"), "[nil]");
  EXPECT_EQ(Run("EXISTS h"), "0");
}

TEST_F(HashExpiryTest, HgetexOfOneLargeFieldManyTimesIsRefused) {
  RunArgs({"HSET", "h", "a", std::string(1 << 20, 'v')});
  std::vector<std::string> call = {"HGETEX", "h", "FIELDS", "1000"};
  call.resize(1004, "a");
  EXPECT_EQ(RunArgs(call), "-ERR the command exceeds apply-work-limit or apply-growth-limit");
}

TEST_F(HashExpiryTest, OnlyIncrementsKeepTheTime) {
  Run("HSETEX h EX 10 FIELDS 4 a 1 b 1 c 1 d 1");
  for (const char* call : {"HINCRBY h a 1", "HINCRBYFLOAT h b 1", "HSET h c 2", "HMSET h d 2"}) {
    Run(call);
  }
  EXPECT_EQ(Run("HTTL h FIELDS 4 a b c d"), "[10, 10, -1, -1]");
}

TEST_F(HashExpiryTest, WritesTreatExpiredFieldsAsMissing) {
  Run("HSET h stays 1");
  Run("HSETEX h PX 10 FIELDS 6 a 5 b 5 c 5 d 5 e 5 f 5");
  Sleep(10);
  EXPECT_EQ(Run("HINCRBY h a 1"), "1");
  EXPECT_EQ(Run("HINCRBYFLOAT h b 1.5"), "\"1.5\"");
  EXPECT_EQ(Run("HSET h c 1"), "1");
  EXPECT_EQ(Run("HSETNX h d 1"), "1");
  EXPECT_EQ(Run("HSETEX h FNX KEEPTTL FIELDS 1 e 1"), "1");
  EXPECT_EQ(Run("HDEL h f"), "0");
  EXPECT_EQ(Run("HPERSIST h FIELDS 1 f"), "[-2]");
  EXPECT_EQ(Run("HTTL h FIELDS 6 a b c d e f"), "[-1, -1, -1, -1, -1, -2]");
  EXPECT_EQ(keyspace().expired_fields(), 5u);
}

TEST_F(HashExpiryTest, ReadsHideExpiredFieldsAtEverySize) {
  for (const int count : {3, 4200}) {
    Fill(count, 1);
    Run("RPUSH l h");
    Sleep(10);
    const std::string last = "\"f" + std::to_string(count - 1) + "\"";
    for (const bool in_steps : {false, true}) {
      ReadInSteps(in_steps);
      EXPECT_EQ(Run("HGETALL h"), "[" + last + ", \"v\"]");
      EXPECT_EQ(Run("HSCAN h 0 COUNT 10000"), "[\"0\", [" + last + ", \"v\"]]");
      EXPECT_EQ(Run("HRANDFIELD h"), last);
      EXPECT_EQ(Run("HRANDFIELD h 5"), "[" + last + "]");
      EXPECT_EQ(Run("HRANDFIELD h -2"), "[" + last + ", " + last + "]");
      EXPECT_EQ(Run("HGET h f0") + Run("HEXISTS h f0") + Run("HSTRLEN h f0"), "nil00");
      EXPECT_EQ(Run("SORT l BY nosort GET *->f0"), "[nil]");
    }
    Run("DEL h l");
  }
}

TEST_F(HashExpiryTest, AHashEndsWithItsLastField) {
  Fill(3, 0);
  Run("EXPIRE h 100");
  Sleep(9);
  EXPECT_EQ(Run("EXISTS h"), "1");
  Sleep(1);
  EXPECT_EQ(Run("EXISTS h") + Run("HLEN h") + Run("TYPE h") + Run("KEYS *"), "00none[]");
  ASSERT_EQ(Collect().size(), 1u);
  EXPECT_EQ(Collect()[0].fields, 0u);
  EXPECT_EQ(Run("LPUSH h a"), "1");
  EXPECT_EQ(Run("TTL h"), "-1");
  EXPECT_EQ(keyspace().expired_fields(), 3u);
  EXPECT_EQ(ExpiringHashes(), 0u);
}

TEST_F(HashExpiryTest, DeletingTheLastLiveFieldDeletesTheKey) {
  Fill(3, 1);
  Sleep(10);
  EXPECT_EQ(Run("HDEL h f2"), "1");
  EXPECT_EQ(Run("DBSIZE"), "0");
}

TEST_F(HashExpiryTest, TimesMoveWithTheValue) {
  Run("HSETEX h EX 10 FIELDS 1 a 1");
  Run("COPY h copy");
  Run("HEXPIRE h 20 FIELDS 1 a");
  Run("RENAME h renamed");
  Run("EXPIRE renamed 100");
  EXPECT_EQ(Run("HTTL copy FIELDS 1 a") + Run("HTTL renamed FIELDS 1 a"), "[10][20]");
  EXPECT_EQ(ExpiringHashes(), 2u);
  Run("SET copy v");
  Run("MOVE renamed 1");
  EXPECT_EQ(ExpiringHashes(), 0u);
  Sleep(20'000);
  ASSERT_EQ(Collect().size(), 1u);
  EXPECT_EQ(Collect()[0].db, 1);
}

TEST_F(HashExpiryTest, RemovalIsBoundedAndGivesTheMemoryBack) {
  Run("HSET h first 1");
  Run("DEL h");
  const uint64_t empty_bytes = keyspace().memory_bytes();
  Fill(kExpiredFieldsMax + 11, 1);
  EXPECT_TRUE(Collect().empty());
  Sleep(10);
  ASSERT_EQ(Collect().size(), 1u);
  EXPECT_EQ(Collect()[0].fields, kExpiredFieldsMax + 10);
  Run("_expire_fields h h none");
  EXPECT_EQ(Run("HLEN h"), "11");
  Run("_expire_fields h");
  EXPECT_EQ(Run("HLEN h"), "1");
  EXPECT_TRUE(Collect().empty());
  EXPECT_EQ(ExpiringHashes(), 0u);
  Run("DEL h");
  EXPECT_EQ(keyspace().memory_bytes(), empty_bytes);
}

TEST_F(HashExpiryTest, RandomChangesMatchAModel) {
  Random random(1);
  std::map<std::string, int64_t> model;  // A field that does not expire has INT64_MAX.
  for (int step = 0; step < 4000; ++step) {
    const std::string field = std::to_string(random.Below(300));
    const auto life_ms = static_cast<int64_t>(random.Below(1000));
    if (random.OneIn(4)) {
      ASSERT_EQ(Run("HDEL h " + field), std::to_string(model.erase(field)));
    } else if (random.OneIn(4)) {
      ASSERT_EQ(Run("HSET h " + field + " v"), model.contains(field) ? "0" : "1");
      model[field] = INT64_MAX;
    } else {
      Run("HSETEX h PX " + std::to_string(life_ms) + " FIELDS 1 " + field + " v");
      model[field] = now_ms() + life_ms;
    }
    Sleep(1);
    std::erase_if(model, [&](const auto& entry) { return entry.second <= now_ms(); });
    if (random.OneIn(100)) Run("_expire_fields h");
    if (model.empty()) continue;
    const std::string picked = Bulk("HRANDFIELD h");
    ASSERT_TRUE(model.contains(picked)) << step;
    const int64_t at_ms = model[picked] == INT64_MAX ? -1 : model[picked];
    ASSERT_EQ(Run("HPEXPIRETIME h FIELDS 1 " + picked), "[" + std::to_string(at_ms) + "]");
  }
}

TEST_F(HashExpiryTest, DigestsAndTheChecksumCoverTheTimes) {
  Run("HSETEX h EX 10 FIELDS 2 a 1 b 2");
  const auto digest = keyspace().Digest(now_ms());
  Run("HEXPIRE h 11 FIELDS 1 a");
  EXPECT_NE(keyspace().Digest(now_ms()), digest);
  Run("DEL h");
  Run("HSETEX h EX 10 FIELDS 2 b 2 a 1");
  EXPECT_EQ(keyspace().Digest(now_ms()), digest);

  const auto checksum_step = [&] {
    keyspace::WriteChecksum checksum;
    checksum.AddChange(1, 0, 0, keyspace::Db(keyspace(), 0, {}).FindNoTouch("h"));
    return checksum.state().value;
  };
  const uint64_t before = checksum_step();
  Run("HEXPIRE h 11 FIELDS 1 a");
  EXPECT_NE(checksum_step(), before);
}

TEST_F(HashExpiryTest, DumpNeedsTheFormatOfValkeyOnlyForTimes) {
  SetUnixOffset(777);
  Run("HSETEX h PXAT 4102444800000 FIELDS 1 a b");
  EXPECT_EQ(Dump("h"), rdb::SealPayload("\x16\1\1a\1b\0\xd8\xc3\x2c\xbb\3\0\0"s));
  EXPECT_EQ(rdb::PayloadVersion(Dump("h")), 80);
  Run("HPERSIST h FIELDS 1 a");
  EXPECT_EQ(rdb::PayloadVersion(Dump("h")), 10);
}

TEST_F(HashExpiryTest, ALargeHashIsDumpedWithItsTimes) {
  Fill(4200, 1);
  ReadInSteps(true);
  EXPECT_EQ(Restore(Dump("h")), "OK");
  EXPECT_EQ(Run("HPTTL r FIELDS 2 f4198 f4199"), "[10, -1]");
}

TEST_F(HashExpiryTest, PayloadsOfValkeyAndRedisAreRestored) {
  SetUnixOffset(777);
  const std::string payloads[] = {
      // Valkey 9.1
      "\x16\x03\x01\x61\xc0\x01\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x01\x62\xc0\x02\xff\xff\xff"
      "\xff\xff\xff\xff\xff\x01\x63\xc0\x03\x88\xeb\xc3\x2c\xbb\x03\x00\x00\x50\x00\xfc\xbb"
      "\xa1\x09\x28\x0e\x81\x1a"s,
      // Redis 8.8, as a listpack
      "\x19\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x2c\x2c\x00\x00\x00\x09\x00\x81\x61\x02\x01\x01"
      "\xf4\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x09\x81\x63\x02\x03\x01\xf4\x88\xeb\xc3\x2c\xbb"
      "\x03\x00\x00\x09\x81\x62\x02\x02\x01\x00\x01\xff\x0e\x00\xea\x24\x1e\x85\xed\xbe\xb4"
      "\xb7"s,
      // Redis 8.8, as a table
      "\x18\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x03\x53\x89\x01\x63\xc0\x03\x00\x01\x62\xc0\x02"
      "\x01\x01\x61\xc0\x01\x0e\x00\x2d\x81\xc9\x0c\x3a\x9c\x1f\x65"s,
  };
  for (const std::string& payload : payloads) {
    EXPECT_EQ(Restore(payload), "OK");
    EXPECT_EQ(Run("HMGET r a b c"), "[\"1\", \"2\", \"3\"]");
    EXPECT_EQ(Run("HPEXPIRETIME r FIELDS 3 a b c"), "[4102444800000, -1, 4102444805000]");
    const std::string body = payload.substr(0, payload.size() - 10);
    for (size_t size = 1; size < body.size(); ++size) {
      EXPECT_EQ(Restore(rdb::SealPayload(body.substr(0, size))), "-ERR Bad data format");
    }
  }
}

TEST_F(HashExpiryTest, APayloadWithoutLiveFieldsMakesNoKey) {
  Fill(2, 0);
  const std::string payload = Dump("h");
  Sleep(10);
  Run("SET r old");
  EXPECT_EQ(RunArgs({"RESTORE", "r", "1000", payload, "REPLACE", "IDLETIME", "1"}), "OK");
  EXPECT_EQ(Run("EXISTS r"), "0");
}

}  // namespace
}  // namespace kiwi::commands
