// Compares FieldIndex and FieldExpiries with standard containers while they grow and shrink.
#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <vector>

#include "base/random.h"
#include "keyspace/types/field_expiries.h"
#include "keyspace/types/field_index.h"

namespace kiwi::keyspace {
namespace {

void ExpectTimes(const FieldExpiries& expiries, const std::map<size_t, int64_t>& model) {
  ASSERT_EQ(expiries.size(), model.size());
  if (model.empty()) return;
  uint64_t sum_ms = 0;
  for (const auto& [position, at_ms] : model) {
    ASSERT_EQ(expiries.Get(position), at_ms);
    sum_ms += static_cast<uint64_t>(at_ms);
  }
  const auto time_of = [](const auto& entry) { return entry.second; };
  EXPECT_EQ(expiries.sum_ms(), sum_ms);
  EXPECT_EQ(expiries.first_position(), std::ranges::min_element(model, {}, time_of)->first);
  EXPECT_EQ(expiries.last_ms(), std::ranges::max_element(model, {}, time_of)->second);
}

TEST(FieldExpiries, KeepTheirTimesWhenFewBecomeManyAndBack) {
  Random random(1);
  FieldExpiries expiries;
  std::map<size_t, int64_t> model;
  for (int step = 0; step < 12'000; ++step) {
    const size_t position = random.Below(200);
    if (step % 3000 < 1000 && !random.OneIn(10)) {
      model[position] = static_cast<int64_t>(random.Below(50) << 40);
      expiries.Set(position, model[position]);
    } else {
      model.erase(position);
      expiries.Set(position, kNoExpiry);
    }
    ASSERT_NO_FATAL_FAILURE(ExpectTimes(FieldExpiries(expiries), model)) << step;
  }
}

TEST(FieldIndex, FindsHashesThatSplitUnevenly) {
  for (const uint32_t mask : {0xffffffffu, 0x0fffffffu, 0x8000ffffu, 0xf0000000u}) {
    Random random(mask);
    FieldIndex index;
    std::vector<uint32_t> hashes(10'000);
    for (uint32_t i = 0; i < hashes.size(); ++i) {
      hashes[i] = static_cast<uint32_t>(random.Next()) & mask;
      index.Insert(hashes[i], i);
    }
    EXPECT_TRUE(mask != UINT32_MAX || index.memory_bytes() < 11 * hashes.size());
    for (uint32_t i = 0; i < hashes.size(); ++i) {
      const auto is_i = [i](uint32_t position) { return position == i; };
      ASSERT_EQ(index.Find(hashes[i], is_i), i);
      index.Erase(hashes[i], i);
      ASSERT_EQ(index.Find(hashes[i], is_i), FieldIndex::kNone);
    }
    EXPECT_LT(index.memory_bytes(), 4096u);
  }
}

}  // namespace
}  // namespace kiwi::keyspace
