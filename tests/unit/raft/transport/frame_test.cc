#include "raft/transport/frame.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "base/random.h"

namespace kiwi::raft {
namespace {

TEST(BodyCacheTest, CompressesAgainSomeFramesAfterIncompressibleOnes) {
  constexpr size_t kBytes = BodyOptions().frame_bytes;
  BodyCache cache({});
  LogIndex index = 0;
  const auto is_compressed = [&](const std::string& data) {
    Entry entry;
    entry.index = ++index;
    entry.data = std::make_shared<const std::string>(data);
    const std::shared_ptr<EntriesBody> body = cache.Get({entry});
    const bool compressed = body->FrameAt(0)->pieces.back().bytes.size() < kBytes / 2;
    EXPECT_NE(body->FrameAt(1), nullptr);  // Its few bytes cannot be compressed.
    return compressed;
  };
  const std::string text(kBytes, 'x');
  std::string noise(kBytes, '\0');
  Random random(1);
  for (char& byte : noise) byte = static_cast<char>(random.Next());

  for (int i = 0; i < 2; ++i) EXPECT_TRUE(is_compressed(text));
  EXPECT_FALSE(is_compressed(noise));
  for (int skipped = 0; skipped < 7; ++skipped) EXPECT_FALSE(is_compressed(text));
  EXPECT_TRUE(is_compressed(text));
}

}  // namespace
}  // namespace kiwi::raft
