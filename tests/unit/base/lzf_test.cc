#include "base/lzf.h"

#include <gtest/gtest.h>

namespace kiwi {
namespace {

// The block holds the literal "ab" and a copy of four bytes from two bytes back.
constexpr std::string_view kLzfBlock = "\001ab\100\001";

TEST(Lzf, Decompresses) {
  std::string out;
  ASSERT_TRUE(DecompressLzf(kLzfBlock, 6, &out));
  EXPECT_EQ(out, "ababab");
  ASSERT_TRUE(DecompressLzf({}, 0, &out));
  EXPECT_EQ(out, "");
}

TEST(Lzf, RejectsWrongSize) {
  std::string out;
  for (const size_t size : {0UL, 5UL, 7UL, SIZE_MAX}) {
    EXPECT_FALSE(DecompressLzf(kLzfBlock, size, &out)) << size;
  }
}

TEST(Lzf, RejectsDamagedBlock) {
  std::string out;
  EXPECT_FALSE(DecompressLzf({}, 6, &out));
  EXPECT_FALSE(DecompressLzf("\001ab\100\002", 6, &out)) << "the copy starts before the output";
  for (size_t size = 1; size < kLzfBlock.size(); ++size) {
    EXPECT_FALSE(DecompressLzf(kLzfBlock.substr(0, size), 6, &out)) << size;
  }
}

}  // namespace
}  // namespace kiwi
