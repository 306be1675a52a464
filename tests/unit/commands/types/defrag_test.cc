#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "keyspace/defrag_cursor.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class DefragTest : public CommandTest, public ::testing::WithParamInterface<size_t> {
 protected:
  // Creates one value of each type, with GetParam() elements.
  void Fill() {
    Run("xgroup create stream group 0 mkstream");
    for (size_t i = 1; i <= GetParam(); ++i) {
      const std::string number = std::to_string(i);
      const std::string text = number + std::string(100, 'x');
      RunArgs({"append", "string", text});
      RunArgs({"rpush", "list", text});
      RunArgs({"sadd", "set", text});
      RunArgs({"zadd", "zset", std::to_string(i % 7), text});
      RunArgs({"hsetex", "hash", "ex", number, "fields", "1", text, text});
      RunArgs({"xadd", "stream", number + "-0", "field", text});
      RunArgs({"xreadgroup", "group", "group", std::to_string(i % 3), "streams", "stream", ">"});
    }
  }
  std::vector<std::string> Dumps() {
    std::vector<std::string> dumps = {Raw({"zscan", "zset", "0", "count", "4000"})};
    for (const char* const key : {"string", "list", "set", "zset", "hash", "stream"})
      dumps.push_back(Raw({"dump", key}));
    return dumps;
  }
  // Returns the memory that is still counted without the values.
  uint64_t DeleteAll() {
    Run("del string list set zset hash stream");
    return keyspace().memory_bytes();
  }
  // Moves every block, and returns their number.
  size_t MoveAll() {
    size_t total = 0;
    keyspace::DefragCursor cursor;
    for (bool more = true; more;) {
      size_t moved = 0;
      more = cursor.Step(keyspace(), [&](const void*) { return ++moved != 0; });
      EXPECT_LT(moved, 1000u) << "a step must be short";
      total += moved;
    }
    return total;
  }
};

TEST_P(DefragTest, MovesAllTypesAndChangesNoData) {
  Fill();
  const uint64_t empty = DeleteAll();
  Fill();
  const std::vector<std::string> before = Dumps();
  EXPECT_GT(MoveAll(), 3 * GetParam());  // The members of the set, the sorted set and the hash.
  EXPECT_EQ(Dumps(), before);
  EXPECT_EQ(DeleteAll(), empty);
}

TEST_P(DefragTest, KeepsTheCopiesThatShareBlocks) {
  Fill();
  const std::vector<std::string> before = Dumps();
  for (const char* const key : {"string", "list", "set", "zset", "hash", "stream"})
    RunArgs({"copy", key, key, "db", "1"});
  MoveAll();
  EXPECT_EQ(Dumps(), before);
  DeleteAll();
  Select(1);
  MoveAll();
  EXPECT_EQ(Dumps(), before);
}

TEST_P(DefragTest, StepWithinVisitsOnlyHeldStripes) {
  Fill();
  keyspace::StripeSet held;
  const auto count_blocks = [&] {
    const keyspace::StripeLock lock(keyspace(), held, keyspace::LockMode::kExclusive);
    size_t blocks = 0;
    const auto move = [&blocks](const void*) { return ++blocks != 0; };
    for (keyspace::DefragCursor cursor; cursor.StepWithin(held, keyspace(), move);) {
    }
    return blocks;
  };
  EXPECT_EQ(count_blocks(), 0u);
  held.AddKey("set");
  const size_t of_one_stripe = count_blocks();
  EXPECT_GT(of_one_stripe, 0u);
  held.AddAll();
  EXPECT_GT(count_blocks(), of_one_stripe);
}

INSTANTIATE_TEST_SUITE_P(Sizes, DefragTest, ::testing::Values<size_t>(3, 60, 3000));

}  // namespace
}  // namespace kiwi::commands
