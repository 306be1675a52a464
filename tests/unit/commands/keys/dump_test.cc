#include <string>

#include "base/coding.h"
#include "base/hash.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

std::string FromHex(std::string_view hex) {
  std::string bytes;
  for (size_t i = 0; i + 1 < hex.size(); i += 2) {
    bytes.push_back(static_cast<char>(std::stoi(std::string(hex.substr(i, 2)), nullptr, 16)));
  }
  return bytes;
}

// Payloads of DUMP from Redis 7.0.
const std::string kHello = FromHex("000568656c6c6f0a006372df766534200a");
const std::string kInteger = FromHex("00c1c7cf0a0067eda236b4db26d0");  // -12345
const std::string kCompressed =                                        // "abc" twenty times
    FromHex("00c30b3c0361626361e02d020162630a006f6029e4afd764ac");
const std::string kListpack = FromHex(
    "10c33a40661566000000"
    "0c0081610201018162"
    "02ded4028163"
    "02b278e028000933816402f4141a99be1c20"
    "4f1109816502f2701101048166"
    "02f24039d204ff0a000b4b3c451591d995");
const std::string kTable = FromHex(
    "04010161c30940410179"
    "79e0340001"
    "79790a0033a0305944b8db8b");
const std::string kQuicklist =
    FromHex("12010216160000000500816102ded402f27011010480010501ff0a009c83ce8bf8922e6c");
// A list in the format of versions before 7.0.
const std::string kZiplist = FromHex(
    "0a30300000002d00000008000003616263"
    "05c0d4fe04d090eefeff06e000000000000100000af0c063ff05fef903f102fdff0a0028f331e37ada40f6");

// Entries 1-1 and 3-0, 1-2 deleted; group g, whose consumer c has both pending, and group h.
const std::string kStream = FromHex(
    "1301100000000000000001000000000000000140424200000019000201010102018166028167020001020100"
    "010001817602c12c020501030100010101817702817802050100010201dfff0201018168028179020601ff02"
    "0300010101020302016703000302000000000000000100000000000000012e1b3b8aa2010000010000000000"
    "00000300000000000000002e1b3b8aa2010000010101632e1b3b8aa201000002000000000000000100000000"
    "00000001000000000000000300000000000000000168010081ffffffffffffffff00000a00ab695d109427cf"
    "2a");

// Appends the version and the checksum.
std::string Sealed(std::string body, uint16_t version = 10) {
  PutFixed(&body, version);
  PutFixed(&body, Crc64Jones(body));
  return body;
}

// Small collections of other versions: ziplists of Redis 6.2, a set and a stream of 7.2, and
// handmade examples of older formats (a zipmap, scores as text).
const std::string kHashZiplist =
    FromHex("0d181800000012000000040000016103f2020162030374776fff0900e1055c8cbdfab6d8");
const std::string kZsetZiplist =
    FromHex("0c1c1c00000016000000040000016203042d696e660601610303312e35ff0900d8165e2c8fab3f5c");
const std::string kSetListpack = FromHex("140f0f00000003008161028162020701ff0b006a750918eeda17da");
const std::string kStream72 = FromHex(
    "150110000000000000000100000000000000011d1d0000000a0001010001010181660200010201000100018176"
    "020401ff010101010100000101016701010101000000000000000100000000000000012bc301a3a20100000101"
    "026d652bc301a3a20100002bc301a3a201000001000000000000000100000000000000010b0051df22ad998497"
    "32");
const std::string kHashZipmap = Sealed(FromHex("091002016101003101620302") + "two??" + "\xff");
const std::string kZsetText = Sealed(FromHex("0303016103") + "1.5" + FromHex("0162ff0163fe"));

class DumpTest : public CommandTest {
 protected:
  std::string Restore(const std::string& payload, const std::string& ttl = "0") {
    return RunArgs({"restore", "r", ttl, payload, "replace"});
  }
};

TEST_F(DumpTest, PayloadsOfRedisAreRestored) {
  EXPECT_EQ(Restore(kHello), "OK");
  EXPECT_EQ(Run("get r"), "\"hello\"");
  EXPECT_EQ(Restore(kInteger), "OK");
  EXPECT_EQ(Run("get r"), "\"-12345\"");
  EXPECT_EQ(Run("object encoding r"), "\"int\"");
  EXPECT_EQ(Restore(kCompressed), "OK");
  EXPECT_EQ(Bulk("get r").size(), 60u);
  EXPECT_EQ(Bulk("getrange r 54 -1"), "abcabc");
}

TEST_F(DumpTest, HashesOfRedisAreRestored) {
  EXPECT_EQ(Restore(kListpack), "OK");
  EXPECT_EQ(Run("hgetall r"), "[\"a\", \"1\", \"b\", \"-300\", \"c\", \"" + std::string(50, 'x') +
                                  "\", \"d\", \"123456789012\", \"e\", \"70000\", \"f\", "
                                  "\"-3000000\"]");
  EXPECT_EQ(Restore(kTable), "OK");
  EXPECT_EQ(Run("hgetall r"), "[\"a\", \"" + std::string(65, 'y') + "\"]");
}

TEST_F(DumpTest, StringsAreDumpedAsRedisDumpsThem) {
  Run("set s hello");
  EXPECT_EQ(Bulk("dump s"), kHello);
  Run("set s -12345");
  EXPECT_EQ(Bulk("dump s"), kInteger);
  EXPECT_EQ(Run("dump nothing"), "nil");
}

TEST_F(DumpTest, EveryValueSurvivesARoundTrip) {
  for (const std::string& value :
       {std::string(), std::string("1"), std::string("-128"), std::string("128"),
        std::string("32768"), std::string("2147483647"), std::string("2147483648"),
        std::string("-9223372036854775808"), std::string("007"), std::string(63, 'x'),
        std::string(64, 'x'), std::string(16383, 'x'), std::string(16384, 'x'),
        std::string("a\0\r\nb", 5)}) {
    RunArgs({"set", "s", value});
    ASSERT_EQ(Restore(Bulk("dump s")), "OK") << value;
    EXPECT_EQ(Bulk("get r"), value);
  }
  RunArgs({"hset", "h", "1", "2", "", std::string(100, 'y'), "f", ""});
  ASSERT_EQ(Restore(Bulk("dump h")), "OK");
  EXPECT_EQ(Run("hgetall r"), Run("hgetall h"));
}

TEST_F(DumpTest, RestoreSetsTheTimeToLive) {
  EXPECT_EQ(Restore(kHello, "500"), "OK");
  EXPECT_EQ(Run("pttl r"), "500");
  EXPECT_EQ(Restore(kTable, "500"), "OK");
  EXPECT_EQ(Run("pttl r"), "500");
  EXPECT_EQ(RunArgs({"restore", "r", "1700000000700", kHello, "replace", "absttl"}), "OK");
  EXPECT_EQ(Run("pttl r"), "700");
  EXPECT_EQ(RunArgs({"restore", "r", "5", kHello, "absttl", "replace"}), "OK");
  EXPECT_EQ(Run("exists r"), "0") << "its time is over";
  EXPECT_EQ(Restore(kHello, "-1"), "-ERR Invalid TTL value, must be >= 0");
}

TEST_F(DumpTest, RestoreOptions) {
  EXPECT_EQ(Restore(kHello), "OK");
  EXPECT_EQ(RunArgs({"restore", "r", "0", kHello}), "-BUSYKEY Target key name already exists.");
  EXPECT_EQ(RunArgs({"restore", "x", "0", kHello, "foo"}), "-ERR syntax error");
  EXPECT_EQ(RunArgs({"restore", "x", "0", kHello, "idletime", "-1"}),
            "-ERR Invalid IDLETIME value, must be >= 0");
  EXPECT_EQ(RunArgs({"restore", "x", "0", kHello, "freq", "256"}),
            "-ERR Invalid FREQ value, must be >= 0 and <= 255");
  EXPECT_EQ(RunArgs({"restore", "x", "0", kHello, "freq", "1", "idletime", "1"}),
            "-ERR syntax error");
  EXPECT_EQ(RunArgs({"restore", "x", "0", kHello, "idletime", "1000"}), "OK");
  EXPECT_EQ(Run("object idletime x"), "1000");
}

TEST_F(DumpTest, ListsOfRedisAreRestored) {
  EXPECT_EQ(Restore(kQuicklist), "OK");
  EXPECT_EQ(Run("lrange r 0 -1"), "[\"a\", \"-300\", \"70000\", \"\", \"5\"]");
  EXPECT_EQ(Restore(kZiplist), "OK");
  EXPECT_EQ(
      Run("lrange r 0 -1"),
      "[\"abc\", \"-300\", \"-70000\", \"1099511627776\", \"-40000\", \"-7\", \"0\", \"12\"]");
}

TEST_F(DumpTest, SmallCollectionsOfOtherVersionsAreRestored) {
  const char* const kHash = "[\"a\", \"1\", \"b\", \"two\"]";
  EXPECT_EQ(Restore(kHashZiplist), "OK");
  EXPECT_EQ(Run("hgetall r"), kHash);
  EXPECT_EQ(Restore(kHashZipmap), "OK");
  EXPECT_EQ(Run("hgetall r"), kHash);
  EXPECT_EQ(Restore(kZsetZiplist), "OK");
  EXPECT_EQ(Run("zrange r 0 -1 withscores"), "[\"b\", \"-inf\", \"a\", \"1.5\"]");
  EXPECT_EQ(Restore(kZsetText), "OK");
  EXPECT_EQ(Run("zrange r 0 -1 withscores"), "[\"b\", \"-inf\", \"a\", \"1.5\", \"c\", \"inf\"]");
  EXPECT_EQ(Restore(kSetListpack), "OK");
  EXPECT_EQ(Run("smismember r a b 7 c"), "[1, 1, 1, 0]");
}

TEST_F(DumpTest, NewerVersionsAreRestoredIfTheTypeIsUnambiguous) {
  const std::string hash_of_valkey = FromHex("160101660176ffffffffffffffff");
  for (const auto& [body, version, accepted] :
       {std::tuple(FromHex("000176"), 15, true), std::tuple(FromHex("000176"), 81, true),
        std::tuple(hash_of_valkey, 81, true), std::tuple(hash_of_valkey, 15, false)}) {
    const std::string payload = Sealed(body, static_cast<uint16_t>(version));
    EXPECT_EQ(RunArgs({"RESTORE", "k", "0", payload, "REPLACE"}) == "OK", accepted) << version;
  }
}

TEST_F(DumpTest, DamagedPayloadsAreRefused) {
  const std::string wrong = "-ERR DUMP payload version or checksum are wrong";
  EXPECT_EQ(Restore(""), wrong);
  EXPECT_EQ(Restore("short"), wrong);
  for (size_t i = 0; i < kListpack.size(); ++i) {
    std::string damaged = kListpack;
    damaged[i] = static_cast<char>(damaged[i] ^ 0x10);
    EXPECT_EQ(Restore(damaged), wrong) << i;
  }
}

// Each damaged payload gets a valid checksum, so that it reaches the decoder.
TEST_F(DumpTest, DecoderSurvivesDamagedPayloads) {
  for (const std::string& good :
       {kHello, kInteger, kCompressed, kListpack, kTable, kQuicklist, kZiplist, kHashZiplist,
        kHashZipmap, kZsetZiplist, kZsetText, kSetListpack}) {
    const std::string body = good.substr(0, good.size() - 10);
    for (size_t cut = 0; cut < body.size(); ++cut) Restore(Sealed(body.substr(0, cut)));
    for (size_t i = 0; i < body.size(); ++i) {
      for (int byte = 0; byte < 256; ++byte) {
        std::string damaged = body;
        damaged[i] = static_cast<char>(byte);
        const std::string reply = Restore(Sealed(damaged));
        EXPECT_TRUE(reply == "OK" || reply == "-ERR Bad data format") << reply;
      }
    }
  }
  // Lengths that exceed the payload.
  for (const char* hex : {"0081ffffffffffffffff", "0080ffffffff", "0481ffffffffffffffff",
                          "00c301801fffffff00", "0400", "04020161016101610162"}) {
    EXPECT_EQ(Restore(Sealed(FromHex(hex))), "-ERR Bad data format") << hex;
  }
}

TEST_F(DumpTest, StreamsOfRedisAreRestored) {
  EXPECT_EQ(Restore(kStream), "OK");
  EXPECT_EQ(Run("xrange r - +"),
            "[[\"1-1\", [\"f\", \"v\", \"g\", \"300\"]], [\"3-0\", [\"h\", \"y\"]]]");
  EXPECT_EQ(Run("xpending r g"), "[2, \"1-1\", \"3-0\", [[\"c\", \"2\"]]]");
  EXPECT_EQ(Restore(kStream72), "OK");
  EXPECT_EQ(Run("xrange r - +"), "[[\"1-1\", [\"f\", \"v\"]]]");
  EXPECT_EQ(Run("xpending r g"), "[1, \"1-1\", \"1-1\", [[\"me\", \"1\"]]]");
}

// A damaged payload may restore any contents, but commands on them must be safe.
TEST_F(DumpTest, DamagedStreamsAreRefusedOrUsable) {
  const std::string body = kStream.substr(0, kStream.size() - 10);
  for (size_t i = 0; i < body.size(); ++i) {
    Restore(Sealed(body.substr(0, i)));
    for (int byte = 0; byte < 256; ++byte) {
      std::string damaged = body;
      damaged[i] = static_cast<char>(byte);
      const std::string reply = Restore(Sealed(damaged));
      if (reply != "OK") {
        ASSERT_EQ(reply, "-ERR Bad data format");
        continue;
      }
      for (const char* command :
           {"xinfo stream r full", "xadd r * f v", "xrevrange r + -", "xdel r 1-1",
            "xread streams r 0", "xreadgroup group g d streams r >", "xautoclaim r g d 0 -",
            "xack r g 3-0", "xtrim r minid 3", "xgroup delconsumer r g c", "dump r",
            "xtrim r maxlen 0"}) {
        Run(command);
      }
    }
  }
}

}  // namespace
}  // namespace kiwi::commands
