#include "keyspace/types/sorted_chunks.h"

#include <gtest/gtest.h>

#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "base/random.h"

namespace kiwi::keyspace {
namespace {

struct Entry {
  uint64_t key = 0;
  int value = 0;
  friend bool operator==(const Entry&, const Entry&) = default;
};
struct KeyOfEntry {
  uint64_t operator()(const Entry& entry) const { return entry.key; }
};
using Chunks = SortedChunks<Entry, KeyOfEntry>;
using Model = std::map<uint64_t, int>;

std::vector<Entry> SortedContents(const Chunks& chunks) {
  std::vector<Entry> all;
  chunks.ForEach([&](const Entry& entry) { all.push_back(entry); });
  return all;
}
std::vector<Entry> SortedContents(const Model& model) {
  std::vector<Entry> all;
  for (const auto& [key, value] : model) all.push_back({key, value});
  return all;
}

// Applies the same changes to the chunks and to a map.
class SortedChunksTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kKeys = 20'000;

  void Change(uint64_t key) {
    const int value = next_++;
    if (Entry* const entry = chunks_.Change(key)) {
      ASSERT_EQ(entry->value, model_.at(key));
      entry->value = value;
    } else {
      ASSERT_FALSE(model_.contains(key));
      chunks_.Insert({key, value});
    }
    model_[key] = value;
  }
  void Take(uint64_t key) {
    const std::optional<Entry> taken = chunks_.Take(key);
    ASSERT_EQ(taken.has_value(), model_.erase(key) > 0);
  }
  void TakeFirst() {
    const size_t n = random_.Below(chunks_.size() / 4 + 1);
    Model first;
    while (first.size() < n) first.insert(model_.extract(model_.begin()));
    ASSERT_EQ(SortedContents(chunks_.TakeFirst(n)), SortedContents(first));
  }
  void Search(uint64_t key) const {
    const auto at = model_.lower_bound(key);
    const Entry* const found = chunks_.AtOrAfter(key);
    ASSERT_EQ(found == nullptr, at == model_.end());
    if (found != nullptr) {
      ASSERT_EQ(*found, (Entry{at->first, at->second}));
    }
    const auto upper = model_.upper_bound(key);
    const Entry* const before = chunks_.AtOrBefore(key);
    ASSERT_EQ(before == nullptr, upper == model_.begin());
    if (before != nullptr) {
      ASSERT_EQ(before->key, std::prev(upper)->first);
    }
  }

  Random random_{7};
  Chunks chunks_;
  Model model_;
  int next_ = 0;
};

TEST_F(SortedChunksTest, MatchesMapAndKeepsSnapshots) {
  std::vector<std::pair<Chunks, Model>> kept;
  for (int step = 0; step < 100'000; ++step) {
    const bool grow = step % 20'000 < 12'000;
    const uint64_t key = random_.Below(kKeys);
    ASSERT_NO_FATAL_FAILURE(random_.Below(10) < (grow ? 7u : 3u) ? Change(key) : Take(key));
    if (random_.OneIn(5000)) {
      ASSERT_NO_FATAL_FAILURE(TakeFirst());
    }
    ASSERT_NO_FATAL_FAILURE(Search(random_.Below(kKeys)));
    ASSERT_EQ(chunks_.size(), model_.size());
    if (random_.OneIn(2000)) {
      kept.emplace_back(chunks_, model_);
      if (kept.size() > 4) kept.erase(kept.begin());
      auto& [chunks, model] = kept[random_.Below(kept.size())];  // continue with an earlier copy
      std::swap(chunks, chunks_);
      std::swap(model, model_);
    }
    if (random_.OneIn(5000)) {
      chunks_.ChangeEach([](Entry& entry) { ++entry.value; });
      for (auto& [_, value] : model_) ++value;
    }
  }
  EXPECT_EQ(SortedContents(chunks_), SortedContents(model_));
  for (const auto& [chunks, model] : kept) EXPECT_EQ(SortedContents(chunks), SortedContents(model));
}

}  // namespace
}  // namespace kiwi::keyspace
