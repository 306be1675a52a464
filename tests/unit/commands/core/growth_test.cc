// The estimate of the memory that a write adds must never be too low.
#include <string>
#include <vector>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class GrowthTest : public CommandTest {
 protected:
  uint64_t Growth(const std::vector<std::string>& words, bool with_keys) {
    const std::vector<std::string_view> args(words.begin(), words.end());
    const keyspace::Db db(keyspace(), 0, {.now_ms = now_ms()});
    return GrowthOf(*CommandTable::Get().Find(args), args, with_keys ? &db : nullptr);
  }
  // Runs the command and compares the added memory with both estimates.
  void Check(const std::vector<std::string>& words) {
    const uint64_t by_keys = Growth(words, true);
    const uint64_t by_arguments = Growth(words, false);
    const auto before = static_cast<int64_t>(keyspace().memory_bytes());
    RunArgs(words);
    const int64_t added = static_cast<int64_t>(keyspace().memory_bytes()) - before;
    // Hash tables and large strings grow in steps, so allow some slack.
    constexpr int64_t kSlack = 300 << 10;
    EXPECT_LE(added, static_cast<int64_t>(by_keys) + kSlack) << words[0];
    EXPECT_LE(by_keys, by_arguments) << words[0];
  }
};

TEST_F(GrowthTest, IsNeverTooLow) {
  const std::string large(3 << 20, 'x');
  Check({"set", "a", large});
  Check({"setrange", "b", "5000000", "x"});
  Check({"setrange", "b", "9000000", "x"});
  Check({"append", "a", large});
  Check({"setbit", "a", "99999999", "1"});
  Check({"bitfield", "f", "set", "u8", "#8000000", "1"});
  Check({"bitop", "or", "o", "a", "b"});
  Check({"pfadd", "p", "x"});
  Check({"copy", "a", "c"});
  Check({"hset", "h", "f", large, "g", large});
  Check({"copy", "h", "i"});
  Check({"mset", "m", large, "n", large});
  Check({"rpush", "l", large, "x"});
  Check({"lset", "l", "1", large});
  Check({"lmove", "l", "k", "left", "left"});
  Check({"restore", "r", "0", Bulk("dump l")});
  std::string arrays = "[[]";
  for (int i = 0; i < 200'000; ++i) arrays += ",[]";
  Check({"json.set", "j", "$", arrays + "]"});
  Check({"json.arrappend", "j", "$[*]", R"("a string for each of the arrays")"});
  Check({"restore", "s", "0", Bulk("dump j")});
  const std::string dumped = Bulk("dump h");
  Check({"restore", "r", "0", dumped});
}

TEST_F(GrowthTest, AccountsForTheExistingValue) {
  const std::string large(3 << 20, 'x');
  RunArgs({"set", "a", large});
  EXPECT_LT(Growth({"set", "a", large}, true), large.size() / 3);
  EXPECT_GT(Growth({"set", "a", large}, false), large.size());
  EXPECT_LT(Growth({"setrange", "a", "3000000", "x"}, true), 1000u);
  EXPECT_EQ(Growth({"copy", "a", "b"}, false), kUnknownGrowth);
  EXPECT_GT(Growth({"copy", "a", "b"}, true), large.size());
  EXPECT_EQ(Growth({"setrange", "a", "9223372036854775807", "x"}, false), 0u) << "is refused";
}

// A compressed payload can be tiny compared with its value.
TEST_F(GrowthTest, RestoreCountsTheDecompressedSize) {
  // A string of 2 MiB that decompresses to 256 MiB.
  const std::string head("\0\xc3\x80\0\x20\0\0\x80\x10\0\0\0", 12);
  const std::string packed = head + std::string(2 << 20, 'x') + std::string(10, '\0');
  EXPECT_GT(Growth({"restore", "k", "0", packed}, false), uint64_t{256} << 20);
}

}  // namespace
}  // namespace kiwi::commands
