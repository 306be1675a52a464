#include "keyspace/types/chunk_directory.h"

#include <gtest/gtest.h>

#include <vector>

#include "base/random.h"

namespace kiwi::keyspace {
namespace {

struct Numbers {
  using Bound = int;
  std::atomic<uint32_t> refs{1};
  std::vector<int> values;

  explicit Numbers(std::vector<int> numbers) : values(std::move(numbers)) { ++alive; }
  ~Numbers() { --alive; }
  size_t count() const { return values.size(); }
  int bound() const { return values.back(); }
  size_t memory_bytes() const { return 8 * values.size(); }
  Numbers* Copy() const { return new Numbers(values); }
  static void Free(Numbers* numbers) { delete numbers; }
  static int alive;
};
int Numbers::alive = 0;

using Directory = ChunkDirectory<Numbers>;

std::vector<int> Contents(const Directory& directory) {
  std::vector<int> all;
  for (Directory::Place place; !directory.AtEnd(place); place = directory.Next(place)) {
    EXPECT_EQ(place.first, all.size());
    const std::vector<int>& part = directory.At(place).values;
    all.insert(all.end(), part.begin(), part.end());
  }
  return all;
}

// Applies the same changes to a directory and a vector, and keeps snapshots of both.
class ChunkDirectoryTest : public ::testing::Test {
 protected:
  Directory::Place SomePlace() { return directory_.Find(random_.Below(directory_.size())); }
  auto Iterator(size_t rank) { return model_.begin() + static_cast<std::ptrdiff_t>(rank); }

  void Insert() {
    const std::vector<int> values(1 + random_.Below(3), next_++);
    Directory::Place place;
    if (directory_.size() > 0 && random_.OneIn(2)) place = SomePlace();
    if (random_.OneIn(3) || directory_.size() == 0) {
      place = directory_.PushBack(new Numbers(values));
    } else {
      place = directory_.Insert(place, new Numbers(values));
    }
    model_.insert(Iterator(place.first), values.begin(), values.end());
  }
  void Change() {
    const Directory::Place place = SomePlace();
    Numbers* const chunk = directory_.Take(place);
    chunk->values.insert(chunk->values.begin(), next_);
    directory_.Put(place, chunk);
    model_.insert(Iterator(place.first), next_++);
  }
  void Erase() {
    const Directory::Place place = SomePlace();
    const size_t count = directory_.At(place).count();
    const Directory::Place next = directory_.Erase(place);
    model_.erase(Iterator(place.first), Iterator(place.first + count));
    ASSERT_EQ(next.first, place.first);
    ASSERT_EQ(directory_.AtEnd(next), next.first == model_.size());
    if (!directory_.AtEnd(next)) {
      ASSERT_EQ(directory_.At(next).values[0], model_[next.first]);
    }
  }
  void CutAndAppend() {
    const Directory::Place place = SomePlace();
    Directory tail = directory_.Cut(place);
    ASSERT_EQ(tail.size(), model_.size() - place.first);
    if (random_.OneIn(4)) {  // the other way round
      std::rotate(model_.begin(), Iterator(place.first), model_.end());
      std::swap(tail, directory_);
    }
    directory_.Append(std::move(tail));
  }

  Random random_{7};
  Directory directory_;
  std::vector<int> model_;
  int next_ = 0;
};

TEST_F(ChunkDirectoryTest, MatchesVectorAndKeepsSnapshots) {
  std::vector<std::pair<Directory, std::vector<int>>> kept;
  for (int step = 0; step < 30000; ++step) {
    const bool grow = step % 10000 < 6000;
    if (model_.empty() || random_.Below(10) < (grow ? 7u : 2u)) {
      Insert();
    } else if (random_.OneIn(3)) {
      Change();
    } else if (random_.OneIn(50)) {
      CutAndAppend();
    } else {
      Erase();
    }
    ASSERT_EQ(directory_.size(), model_.size());
    if (random_.OneIn(1000)) {
      kept.emplace_back(directory_, model_);
      if (kept.size() > 4) kept.erase(kept.begin());
    }
    if (model_.empty() || step % 16 != 0) continue;
    const size_t rank = random_.Below(model_.size());
    const Directory::Place place = directory_.Find(rank);
    ASSERT_EQ(directory_.At(place).values[rank - place.first], model_[rank]);
    if (step % 512 == 0) {
      ASSERT_EQ(Contents(directory_), model_);
    }
  }
  for (const auto& [directory, model] : kept) EXPECT_EQ(Contents(directory), model);
  kept.clear();
  directory_ = {};
  EXPECT_EQ(Numbers::alive, 0);
}

TEST_F(ChunkDirectoryTest, SearchesSortedChunks) {
  for (int i = 0; i < 1000; ++i) directory_.PushBack(new Numbers({10 * i, 10 * i + 5}));
  for (const int value : {-1, 0, 5, 6, 4321, 9995, 9996}) {
    const auto place = directory_.FirstNot([&](int last, const Numbers& chunk) {
      EXPECT_EQ(last, chunk.values.back());
      return last < value;
    });
    const size_t expected = value <= 0 ? 0 : static_cast<size_t>(value + 4) / 10;
    EXPECT_EQ(place.first, 2 * expected) << value;
  }
  Directory::Place place = directory_.Last();
  size_t chunks = 1;
  for (; directory_.Retreat(&place); ++chunks) EXPECT_EQ(place.first, 2 * (999 - chunks));
  EXPECT_EQ(chunks, 1000u);
}

}  // namespace
}  // namespace kiwi::keyspace
