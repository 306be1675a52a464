// Tests the reuse of freed blocks.
#include "keyspace/spare_blocks.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <string>
#include <utility>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/memory.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {
namespace {

class SpareBlocksTest : public ::testing::Test {
 protected:
  void TearDown() override { ResetSpareBlocks(0); }
};

// Returns true if the allocator hands out `block` again, as it would after a free.
bool IsWithAllocator(const void* block, size_t bytes) {
  void* const other = Allocate(bytes);
  const bool same = other == block;
  std::free(other);
  return same;
}

TEST_F(SpareBlocksTest, EachSizeClassGetsItsOwnBlockBack) {
  ResetSpareBlocks(1 << 20);
  std::vector<std::pair<size_t, void*>> blocks;
  for (size_t bytes = 16; bytes < kLargeBlockBytes; bytes = AllocationSize(bytes + 1))
    blocks.emplace_back(bytes, TakeBlock(bytes));
  for (const auto& [bytes, block] : blocks) ReturnBlock(block, bytes);
  for (const auto& [bytes, block] : blocks) {
    EXPECT_FALSE(IsWithAllocator(block, bytes)) << bytes;
    void* const taken = TakeBlock(bytes - 1);
    EXPECT_EQ(taken, block) << bytes;
    std::free(taken);
  }
}

TEST_F(SpareBlocksTest, KeepsNoMoreThanItsLimit) {
  constexpr size_t kBytes = 1024;
  ResetSpareBlocks(2 * kBytes);
  std::vector<void*> blocks = {TakeBlock(kBytes), TakeBlock(kBytes), TakeBlock(kBytes)};
  for (void* const block : blocks) ReturnBlock(block, kBytes);
  for (int round = 0; round < 2; ++round) {  // Taking a block makes room for it again.
    void* const taken = TakeBlock(kBytes);
    EXPECT_EQ(taken, blocks[1]);
    ReturnBlock(taken, kBytes);
  }
}

TEST_F(SpareBlocksTest, ANewValueGetsTheMemoryOfARemovedOne) {
  ResetSpareBlocks(1 << 20);
  Keyspace keyspace({});
  Db db(keyspace, 0, {.now_ms = 1, .log_index = 1});
  StringScratch scratch;
  for (const size_t bytes : {1000, 4000}) {  // Inline, and in a blob.
    StringSet(db, "old", std::string(bytes, 'a'), kNoExpiry);
    const Object* const old = db.Find("old");
    const void* const block =
        old->has_body() ? StringBytes(*old, scratch).data() : static_cast<const void*>(old);
    const void* const value = StringBytes(*old, scratch).data();
    db.Delete("old");
    EXPECT_FALSE(IsWithAllocator(block, bytes));
    StringSet(db, "new", std::string(bytes, 'b'), kNoExpiry);
    EXPECT_EQ(static_cast<const void*>(StringBytes(*db.Find("new"), scratch).data()), value);
    EXPECT_EQ(StringBytes(*db.Find("new"), scratch), std::string(bytes, 'b'));
    db.Delete("new");
  }
}

}  // namespace
}  // namespace kiwi::keyspace
