#include <string>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class BitmapTest : public CommandTest {};

TEST_F(BitmapTest, SetsAndGetsBitsOfAnyString) {
  EXPECT_EQ(Run("SETBIT b 7 1"), "0");
  EXPECT_EQ(Run("SETBIT b 7 1"), "1");
  EXPECT_EQ(Run("SETBIT b 20 0"), "0");
  EXPECT_EQ(Run("GET b"), std::string("\"\x01\0\0\"", 5));
  Run("SET n 1");  // Stored as an integer.
  EXPECT_EQ(Run("SETBIT n 6 1"), "0");
  EXPECT_EQ(Run("GET n"), "\"3\"");
  EXPECT_EQ(Run("GETBIT n 1000"), "0");
  EXPECT_EQ(Run("SETBIT n 4294967296 1"), "-ERR bit offset is not an integer or out of range");
}

TEST_F(BitmapTest, KeepsTheTimeToLive) {
  Run("SET b x EX 100");
  Run("SETBIT b 9000 1");
  Run("BITFIELD b SET u8 #2000 7");
  EXPECT_EQ(Run("TTL b"), "100");
  Run("BITOP OR b b");
  EXPECT_EQ(Run("TTL b"), "-1");
}

TEST_F(BitmapTest, CountsAndFindsInRanges) {
  Run("SET s foobar");
  EXPECT_EQ(Run("BITCOUNT s"), "26");
  EXPECT_EQ(Run("BITCOUNT s 1 1"), "6");
  EXPECT_EQ(Run("BITCOUNT s 5 30 BIT"), "17");
  EXPECT_EQ(Run("BITPOS s 1 2 -1 BIT"), "2");
  EXPECT_EQ(Run("BITPOS s 0 1 1 BIT"), "-1");
  RunArgs({"SET", "ones", "\xff\xff"});
  EXPECT_EQ(Run("BITPOS ones 0"), "16") << "zeros follow the string";
  EXPECT_EQ(Run("BITPOS ones 0 0 -1"), "-1") << "but not within a range";
}

TEST_F(BitmapTest, LongStringsAreReadInSteps) {
  constexpr size_t kBytes = 3 << 20;
  ReadInSteps(true);
  RunArgs({"SET", "long", std::string(kBytes, '\0')});
  Run("SETBIT long 3 1");
  Run("SETBIT long 20000000 1");
  EXPECT_EQ(Run("BITCOUNT long"), "2");
  EXPECT_EQ(Run("BITCOUNT long 4 20000000 BIT"), "1");
  EXPECT_EQ(Run("BITCOUNT long 4 19999999 BIT"), "0");
  EXPECT_EQ(Run("BITPOS long 1 4 -1 BIT"), "20000000");
  EXPECT_EQ(Run("BITPOS long 1 20000001 -1 BIT"), "-1");
  EXPECT_EQ(left(), 4) << "the last range is short";
}

TEST_F(BitmapTest, CombinesStringsOfAllLengths) {
  const std::string a(40'000, '\x0f');
  RunArgs({"SET", "a", a});
  RunArgs({"SET", "b", "\x3c\x3c"});
  EXPECT_EQ(Run("BITOP AND d a b"), "40000");
  EXPECT_EQ(Run("BITCOUNT d"), "4");
  EXPECT_EQ(Run("BITOP XOR a a b"), "40000") << "a source may be the destination";
  EXPECT_EQ(Run("GETRANGE a 0 2"), "\"\x33\x33\x0f\"");
  EXPECT_EQ(Run("BITOP NOT a a"), "40000");
  EXPECT_EQ(Run("GETRANGE a 39999 -1"), "\"\xf0\"");
  EXPECT_EQ(Run("BITOP OR a nosuch"), "0");
  EXPECT_EQ(Run("EXISTS a"), "0");
}

TEST_F(BitmapTest, FieldsFollowTheOverflowOption) {
  EXPECT_EQ(Run("BITFIELD f SET i8 0 100 INCRBY i8 0 100"), "[0, -56]");
  EXPECT_EQ(Run("BITFIELD f SET u2 102 3 OVERFLOW SAT INCRBY u2 102 1 INCRBY u2 102 -9"),
            "[0, 3, 0]");
  EXPECT_EQ(Run("BITFIELD f OVERFLOW FAIL INCRBY i8 0 -100 GET i8 0"), "[nil, -56]");
  EXPECT_EQ(Run("BITFIELD f SET i64 3 -9223372036854775808 GET i64 3 INCRBY i64 3 -1"),
            "[4611686018427387904, -9223372036854775808, 9223372036854775807]");
  EXPECT_EQ(Run("BITFIELD_RO f GET u64 0").substr(0, 34), "-ERR Invalid bitfield type. Use so");
  EXPECT_EQ(Run("BITFIELD_RO f SET u8 0 1"), "-ERR BITFIELD_RO only supports the GET subcommand");
}

}  // namespace
}  // namespace kiwi::commands
