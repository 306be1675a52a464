// Tests block files on the real file system.
#include "storage/fs/block_folder.h"

#include <gtest/gtest.h>

#include <cstring>

#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

// A segment that was cached at the start is later recycled.
TEST(BlockFile, ReadsSeeWritesAfterCachedReads) {
  const testing::TempDir dir;
  const auto folder = OpenBlockFolder(dir.path(), nullptr).value();
  const auto file = folder->Create("file", kBlockBytes, BlockFolder::Blocks::kWritten).value();
  BlockBuffer block;
  block.Resize(kBlockBytes, 0);
  const auto last_byte = [&block](const BlockFile& from) {
    block.data()[kBlockBytes - 1] = '?';
    EXPECT_TRUE(from.Read(0, kBlockBytes, block.data()).ok());
    return block.data()[kBlockBytes - 1];
  };
  char expected = 0;
  for (const bool sync : {true, false, true}) {
    file->CacheReads();
    EXPECT_EQ(last_byte(*file), expected);
    std::memset(block.data(), ++expected, kBlockBytes);
    ASSERT_TRUE(file->Write(0, {block.data(), kBlockBytes}, sync).ok());
    EXPECT_EQ(last_byte(*file), expected);
    EXPECT_EQ(last_byte(*folder->Open("file").value()), expected);
  }
}

}  // namespace
}  // namespace kiwi::storage
