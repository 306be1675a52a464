#include <gtest/gtest.h>

#include <string>

#include "keyspace/types/string_value.h"
#include "request/memory/maxmemory.h"

namespace kiwi::request {
namespace {

constexpr uint64_t kMb = 1 << 20;
constexpr uint64_t kLimit = 10 * kMb;

class MemoryBudgetTest : public ::testing::Test {
 protected:
  void Fill(size_t bytes) {
    keyspace::Db db(keyspace_, 0, {.now_ms = 1, .log_index = 1});
    keyspace::StringSet(db, "k", std::string(bytes, 'x'), keyspace::kNoExpiry);
  }

  keyspace::Keyspace keyspace_{keyspace::KeyspaceOptions{}};
  MemoryBudget budget_{&keyspace_};
};

TEST_F(MemoryBudgetTest, CountsWritesInFlight) {
  for (const bool measured : {false, true}) {
    if (measured) budget_.Measure(kLimit);
    EXPECT_TRUE(budget_.Take(kLimit, 6 * kMb));
    EXPECT_FALSE(budget_.Take(kLimit, 6 * kMb)) << "each fits, both do not";
    EXPECT_TRUE(budget_.Take(kLimit, 3 * kMb));
    budget_.Return(9 * kMb);
    EXPECT_TRUE(budget_.Take(kLimit, 6 * kMb)) << "what was refused does not count";
    budget_.Return(6 * kMb);
  }
}

TEST_F(MemoryBudgetTest, CountsStoredData) {
  budget_.Measure(kLimit);
  Fill(8 * kMb);
  budget_.Measure(kLimit);
  EXPECT_FALSE(budget_.Take(kLimit, 3 * kMb));
  EXPECT_TRUE(budget_.Take(kLimit, kMb));
}

TEST_F(MemoryBudgetTest, SmallWritesPassUntilTheLimitIsExceeded) {
  Fill(9 * kMb);
  const uint64_t limit = keyspace_.memory_bytes() + 100;
  EXPECT_TRUE(budget_.Take(limit, 1000));
  EXPECT_FALSE(budget_.Take(limit, 1000));
  EXPECT_FALSE(budget_.Take(limit, 0));
  EXPECT_TRUE(budget_.Take(0, 1000)) << "no limit";
  EXPECT_TRUE(budget_.Take(kLimit * 2, 1000)) << "a limit that was raised holds at once";
}

}  // namespace
}  // namespace kiwi::request
