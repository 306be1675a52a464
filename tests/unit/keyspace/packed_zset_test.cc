#include <gtest/gtest.h>

#include <algorithm>
#include <limits>
#include <map>
#include <string>

#include "base/random.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::keyspace {
namespace {

TEST(PackedZsetTest, KeepsMembersByScoreAndName) {
  constexpr double kScores[] = {
      -std::numeric_limits<double>::infinity(), -1.5, -3, 0, 0.1, 63, 64, 1e15, 1e300};
  Random random(1);
  std::map<std::string, double> model;
  std::string block;
  for (int step = 0; step < 2000; ++step) {
    const std::string member(random.Below(20), static_cast<char>('a' + random.Below(3)));
    const PackedZset::Place old = PackedZset(block).Find(member);
    ASSERT_EQ(old.found, model.contains(member));
    if (old.found && random.OneIn(2)) {
      block = PackedZset(block).Without(old);
      model.erase(member);
    } else {
      const double score = kScores[random.Below(std::size(kScores))];
      ASSERT_TRUE(old.found || old.rank == model.size());
      block = PackedZset(block).With({member, score}, old);
      model[member] = score;
    }
    const PackedZset packed(block);
    const std::vector<ScoredMember> items = packed.Items();
    ASSERT_EQ(items.size(), model.size());
    ASSERT_EQ(packed.size(), model.size());
    ASSERT_TRUE(std::is_sorted(items.begin(), items.end()));
    for (size_t rank = 0; rank < items.size(); ++rank) {
      ASSERT_EQ(items[rank].score, model.at(std::string(items[rank].member)));
      const auto place = packed.Find(items[rank].member);
      ASSERT_TRUE(place.found);
      ASSERT_EQ(place.rank, rank);
      ASSERT_EQ(place.score, items[rank].score);
    }
    ASSERT_EQ(PackedZset::Valid(block), !model.empty());
    ASSERT_EQ(PackedZset::Pack(items), block);
  }
}

TEST(PackedZsetTest, RejectsUnsortedOrTruncatedBlocks) {
  const std::string good = PackedZset::Pack({{"a", 1}, {"b", 1}, {"c", 2.5}});
  EXPECT_TRUE(PackedZset::Valid(good));
  EXPECT_FALSE(PackedZset::Valid(PackedZset::Pack({{"b", 1}, {"a", 1}})));
  EXPECT_FALSE(PackedZset::Valid(PackedZset::Pack({{"a", 1}, {"a", 2}}))) << "a member twice";
  for (size_t size = 1; size < good.size(); ++size) {
    const bool ends_an_entry = size == 3 || size == 6;
    EXPECT_EQ(PackedZset::Valid(good.substr(0, size)), ends_an_entry) << size;
  }
}

}  // namespace
}  // namespace kiwi::keyspace
