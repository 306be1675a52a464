#include "cluster/shards/core/slots.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <bitset>
#include <utility>
#include <vector>

#include "base/random.h"

namespace kiwi::shards {
namespace {

// Draws ends close to each other and to the first and last slot, so that ranges often touch.
SlotRange DrawRange(Random& random) {
  const auto draw = [&random] {
    const uint64_t offset = random.Below(12);
    return static_cast<uint16_t>(random.OneIn(2) ? offset : kSlotCount - 1 - offset);
  };
  const uint16_t a = draw();
  const uint16_t b = draw();
  return {std::min(a, b), std::max(a, b)};
}

std::bitset<kSlotCount> BitsOf(const SlotSet& slots) {
  std::bitset<kSlotCount> bits;
  slots.ForEach([&bits](uint16_t slot) { bits.set(slot); });
  return bits;
}

TEST(SlotSet, OperatorsAgreeWithBitsets) {
  Random random(1);
  for (int round = 0; round < 100; ++round) {
    const SlotSet a = SlotSet(DrawRange(random)) | SlotSet(DrawRange(random));
    const SlotSet b = SlotSet(DrawRange(random)) - SlotSet(DrawRange(random));
    const auto [x, y] = std::pair(BitsOf(a), BitsOf(b));
    SCOPED_TRACE(a.ToString() + " and " + b.ToString());
    for (const auto& [set, bits] : {std::pair(a | b, x | y), {a & b, x & y}, {a - b, x & ~y}}) {
      EXPECT_TRUE(set.Valid());
      EXPECT_TRUE(BitsOf(set) == bits);
      EXPECT_EQ(set.size(), bits.count());
      EXPECT_EQ(set.Contains(5), bits.test(5));
    }
    EXPECT_EQ(a.Overlaps(b), (x & y).any());
    EXPECT_EQ(a.Contains(b), (y & ~x).none());
  }
}

TEST(SlotSet, JoinsRangesThatTouch) {
  EXPECT_EQ((SlotSet({0, 49}) | SlotSet({200, 200}) | SlotSet({50, 99})).ToString(),
            "0-99 200-200");
}

TEST(SlotMap, KeepsTheHigherEpoch) {
  SlotMap map;
  EXPECT_EQ(map.At(7).owner, kNoShard);
  map.Assign(SlotSet::All(), 1, 1);
  map.Assign(SlotSet({10, 19}), 2, 3);
  map.Assign(SlotSet({15, 29}), 3, 2);
  EXPECT_EQ(map.SlotsOf(1).ToString(), "0-9 30-16383");
  EXPECT_EQ(map.SlotsOf(2).ToString(), "10-19");
  EXPECT_EQ(map.SlotsOf(3).ToString(), "20-29");
  EXPECT_EQ(map.At(19).epoch, 3U);
  EXPECT_EQ(map.HighestEpoch(), 3U);
}

TEST(SlotMap, MergesARunForEachSlot) {
  SlotSet even;
  for (uint16_t slot = 0; slot < kSlotCount; slot += 2) even.Append({slot, slot});
  SlotMap older;
  older.Assign(SlotSet::All(), 1, 1);
  SlotMap newer = older;
  newer.Assign(even, 2, 2);
  older.Merge(newer);
  EXPECT_EQ(older.runs().size(), size_t{kSlotCount});
  EXPECT_TRUE(older.SlotsOf(2) == even && older.SlotsOf(1) == SlotSet::All() - even);
}

TEST(SlotMap, OrderOfMergesDoesNotMatter) {
  Random random(2);
  std::vector<SlotMap> statements(30);
  for (size_t i = 0; i < statements.size(); ++i)
    statements[i].Assign(SlotSet(DrawRange(random)), static_cast<ShardId>(1 + i % 3), i + 1);
  SlotMap forward;
  SlotMap backward;
  for (size_t i = 0; i < statements.size(); ++i) {
    forward.Merge(statements[i]);
    backward.Merge(statements[statements.size() - 1 - i]);
    EXPECT_TRUE(forward.Valid() && backward.Valid());
  }
  EXPECT_TRUE(forward == backward);
}

}  // namespace
}  // namespace kiwi::shards
