#include <gtest/gtest.h>

#include <string>

#include "base/random.h"
#include "clients/replicas/feed.h"

namespace kiwi::replicas {
namespace {

constexpr size_t kLeast = ReplicationStream::kBacklogBytesMin;

TEST(ReplicationStreamTest, BacklogKeepsNewestBytes) {
  Random random(7);
  for (const size_t backlog : {size_t{1}, 3 * kLeast + 5}) {
    ReplicationStream stream(backlog);
    std::string all;
    for (int i = 0; i < 3000; ++i) {
      const size_t size = random.OneIn(500) ? random.Below(8 * kLeast) : random.Below(200);
      all += *stream.Add({.commands = std::string(size + 1, static_cast<char>('a' + i % 26))});
      ASSERT_EQ(stream.end(), all.size());
      const size_t kept = stream.end() - stream.backlog_begin();
      ASSERT_GE(kept, std::min(all.size(), stream.backlog_bytes()));
      ASSERT_LE(kept, stream.backlog_bytes() + kLeast);
      const uint64_t from = stream.backlog_begin() + random.Below(kept + 1);
      ASSERT_EQ(stream.ReadFrom(from), all.substr(from));
    }
    EXPECT_EQ(stream.ReadFrom(stream.end()), "");
    EXPECT_FALSE(stream.ReadFrom(stream.end() + 1).has_value());
    EXPECT_FALSE(stream.ReadFrom(stream.backlog_begin() - 1).has_value());
  }
}

TEST(ReplicationStreamTest, SelectsDatabasesWhereTheyChange) {
  ReplicationStream stream(kLeast);
  const auto add = [&stream](int first, int last) {
    return *stream.Add({.first_db = first, .last_db = last, .commands = "x"});
  };
  const auto select = [](int db) {
    return "*2\r\n$6\r\nselect\r\n$1\r\n" + std::to_string(db) + "\r\n";
  };
  EXPECT_EQ(add(3, 3), select(3) + "x");
  EXPECT_EQ(add(3, 5), "x");
  EXPECT_EQ(add(5, 5), "x");
  EXPECT_EQ(*stream.Add({.commands = "message"}), "message");
  stream.SelectAnew();
  EXPECT_EQ(add(5, 5), select(5) + "x");
}

}  // namespace
}  // namespace kiwi::replicas
