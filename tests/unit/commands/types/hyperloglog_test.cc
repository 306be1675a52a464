#include <algorithm>
#include <string>
#include <vector>

#include "base/random.h"
#include "commands/types/hll.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class HyperloglogTest : public CommandTest {
 protected:
  void Add(const std::string& key, int begin, int end) {
    std::vector<std::string> args = {"PFADD", key};
    for (int i = begin; i < end; ++i) args.push_back(std::to_string(i));
    RunArgs(args);
  }
};

TEST_F(HyperloglogTest, StoresTheSameBytesAsRedis) {
  EXPECT_EQ(Run("PFADD h"), "1");
  EXPECT_EQ(Run("PFADD h a b c"), "1");
  EXPECT_EQ(Run("PFADD h b"), "0");
  const std::string redis(
      "HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80`\xf3\x80P\xb1\x84K\xfb\x80"
      "BZ",
      27);
  EXPECT_EQ(Bulk("GET h"), redis);
  EXPECT_EQ(Run("PFCOUNT h"), "3");
  EXPECT_EQ(Bulk("GET h"), redis) << "a read stores nothing";
  RunArgs({"SETRANGE", "h", "8", std::string("\x07\0\0\0\0\0\0\0", 8)});
  EXPECT_EQ(Run("PFCOUNT h"), "7") << "what Redis has stored counts until the next element";
  Run("PFADD h d");
  EXPECT_EQ(Run("PFCOUNT h"), "4");
}

TEST_F(HyperloglogTest, BecomesDenseAtTheConfiguredSize) {
  Add("h", 0, 1000);
  EXPECT_EQ(Run("PFDEBUG ENCODING h"), "sparse");
  Run("EXPIRE h 100");
  Add("h", 1000, 3000);
  EXPECT_EQ(Run("PFDEBUG ENCODING h"), "dense");
  EXPECT_EQ(Run("STRLEN h"), "12304");
  EXPECT_EQ(Run("TTL h"), "100");
  EXPECT_EQ(Run("PFCOUNT h"), "3004");  // as redis-server 7.0.15
}

TEST_F(HyperloglogTest, CountsAndMergesUnions) {
  Add("a", 0, 100);
  Add("b", 50, 5000);
  Add("all", 0, 5000);
  const std::string count = Run("PFCOUNT all");
  EXPECT_EQ(Run("PFCOUNT a b nosuch"), count);
  std::vector<std::string> many = {"PFCOUNT", "a"};
  many.resize(400, "b");
  ReadInSteps(true);
  EXPECT_EQ(RunArgs(many), count);
  EXPECT_EQ(left(), 1);
  EXPECT_EQ(Run("PFMERGE a b"), "OK");
  EXPECT_EQ(Run("PFCOUNT a"), count);
  EXPECT_EQ(Run("PFSELFTEST"), "OK");
}

TEST(HllTest, DenseMergeKeepsTheMaximumOfAnyTwoRegisters) {
  HllRegisters merged;
  HllRegisters other;
  HllRegisters expected;
  for (size_t i = 0; i < merged.size(); ++i) {
    merged[i] = i % 64;
    other[i] = (i / 64 + i) % 64;
    expected[i] = std::max(merged[i], other[i]);
  }
  HllWriter dense("", 0);
  dense.ReplaceByDense(other);
  ASSERT_TRUE(MergeHll(dense.bytes(), &merged));
  EXPECT_TRUE(merged == expected);
}

TEST_F(HyperloglogTest, RefusesOtherValues) {
  Run("SET s HYLL");
  EXPECT_EQ(Run("PFADD s x"), "-WRONGTYPE Key is not a valid HyperLogLog string value.");
  Run("PFADD h a b c");
  Run("APPEND h hello");
  EXPECT_EQ(Run("PFCOUNT h"), "-INVALIDOBJ Corrupted HLL object detected");
  Run("SETRANGE h 100000 x");
  EXPECT_EQ(Run("PFADD h x"), "-INVALIDOBJ Corrupted HLL object detected");
}

// Clients can forge the registers, which must not cause an access out of bounds.
TEST_F(HyperloglogTest, AnyBytesAreSafe) {
  Random random(3);
  for (int round = 0; round < 500; ++round) {
    Run("DEL h");
    Add("h", 0, static_cast<int>(random.Below(300)));
    std::string value = Bulk("GET h");
    for (uint64_t i = random.Below(6); i > 0; --i) {
      value[kHllHeaderBytes + random.Below(value.size() - kHllHeaderBytes)] =
          static_cast<char>(random.Next());
    }
    value.resize(random.OneIn(2) ? value.size() : kHllHeaderBytes + random.Below(value.size()));
    HllWriter hll(value, 3000);
    for (int i = 0; i < 20; ++i) {
      hll.Raise({static_cast<int>(random.Below(kHllRegisterCount)),
                 static_cast<int>(random.Below(51)) + 1});
    }
    HllRegisters registers{};
    const bool valid = MergeHll(hll.bytes(), &registers);
    EXPECT_EQ(CountHll(hll.bytes()).has_value(), valid);
    if (valid) {
      EXPECT_EQ(CountHll(hll.bytes()), CountHll(registers));
    }
    DescribeHllRuns(hll.bytes());
  }
}

}  // namespace
}  // namespace kiwi::commands
