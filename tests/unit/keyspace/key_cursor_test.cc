// A key cursor returns the keys that existed at its creation, despite later changes.
#include "keyspace/key_cursor.h"

#include <gtest/gtest.h>

#include <atomic>
#include <memory>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "base/clock.h"
#include "base/random.h"
#include "keyspace/due_keys.h"
#include "keyspace/types/string_value.h"
#include "testing/manual_clock.h"
#include "workload.h"

namespace kiwi::keyspace {
namespace {

using Keys = std::multiset<std::string>;

Keys LiveKeys(const Db& db) {
  Keys keys;
  db.ForEach([&](const Object& object) { keys.emplace(object.key()); });
  return keys;
}

void AddTo(const KeyList& list, Keys* keys) {
  list.ForEach([&](std::string_view key) { keys->emplace(key); });
}

// Reads the cursor's remaining keys.
KeyCursor::Step Finish(KeyCursor& cursor, Keys* keys) {
  KeyList list;
  KeyCursor::Step step;
  while ((step = cursor.Next(&list)) == KeyCursor::Step::kMore) AddTo(list, keys);
  return step;
}

// A leaf that merged across the cursor's position would be read again.
TEST(KeyCursor, SurvivesTheRemovalOfMostKeysOfASlot) {
  Keyspace keyspace({.databases = 1, .hash_seed = 7});
  Db db(keyspace, 0, {.now_ms = 1, .log_index = 1});
  const auto key = [](int i) { return "{tag}" + std::to_string(i); };
  for (int i = 0; i < 200; ++i) StringSet(db, key(i), "v", kNoExpiry);
  const Keys expected = LiveKeys(db);
  KeyCursor cursor(db, {.keys_per_hold = 100, .bytes_per_hold = 1000});
  Keys seen;
  KeyList list;
  ASSERT_EQ(cursor.Next(&list), KeyCursor::Step::kMore);
  AddTo(list, &seen);
  for (int i = 12; i < 200; ++i) db.Delete(key(i));
  ASSERT_EQ(Finish(cursor, &seen), KeyCursor::Step::kEnd);
  EXPECT_EQ(seen, expected);
}

// Interleaves writes, an advancing clock that expires keys, and cursor steps.
class Scenario {
 public:
  explicit Scenario(uint64_t seed)
      : random_(seed), keyspace_({.databases = 2, .hash_seed = random_.Next()}) {
    for (uint64_t i = 0; i < random_.Below(400); ++i) Change();
  }

  void Run(int steps) {
    for (int i = 0; i < steps; ++i) {
      if (random_.OneIn(10) && cursors_.size() < 3) Begin();
      if (random_.OneIn(2) && !cursors_.empty()) Continue(random_.Below(cursors_.size()));
      for (uint64_t n = random_.Below(6); n > 0; --n) Change();
    }
    while (!cursors_.empty()) Continue(0);
    EXPECT_GT(ended_, 0);
  }

 private:
  struct Walk {
    Keys expected;
    Keys seen;
    std::unique_ptr<KeyCursor> cursor;
  };

  void Begin() {
    auto begun = std::make_unique<Walk>();
    const StripeLock lock(keyspace_, AllStripes(), LockMode::kShared);
    const Db db(keyspace_, static_cast<int>(random_.Below(2)), {.now_ms = now_ms_});
    begun->expected = LiveKeys(db);
    begun->cursor = std::make_unique<KeyCursor>(
        db, KeyCursorLimits{.keys_per_hold = 1 + random_.Below(40), .bytes_per_hold = 1000});
    cursors_.push_back(std::move(begun));
  }

  void Continue(size_t i) {
    KeyList keys;
    Walk& cursor = *cursors_[i];
    const KeyCursor::Step step = cursor.cursor->Next(&keys);
    ASSERT_NE(step, KeyCursor::Step::kOverflow);
    AddTo(keys, &cursor.seen);
    if (step == KeyCursor::Step::kMore) return;
    ASSERT_EQ(cursor.seen, cursor.expected);
    cursors_.erase(cursors_.begin() + static_cast<std::ptrdiff_t>(i));
    ++ended_;
  }

  std::string Key() {
    const uint64_t n = random_.Below(250);
    return (n < 120 ? "{one}" : "k") + std::to_string(n);
  }

  void Change() {
    now_ms_ += static_cast<int64_t>(random_.Below(3));
    const AccessContext access{.now_ms = now_ms_, .log_index = ++log_index_};
    const StripeLock lock(keyspace_, AllStripes(), LockMode::kExclusive);
    Db db(keyspace_, static_cast<int>(random_.Below(2)), access);
    Db other(keyspace_, static_cast<int>(random_.Below(2)), access);
    const int64_t later = now_ms_ + 1 + static_cast<int64_t>(random_.Below(100));
    switch (random_.Below(9)) {
      case 0:
      case 1:
        return StringSet(db, Key(), "v", random_.OneIn(2) ? later : kNoExpiry);
      case 2:
        db.Delete(Key());
        return;
      case 3:
        db.Rename(Key(), other, Key());
        return;
      case 4:
        db.Copy(Key(), other, Key());
        return;
      case 5:
        db.SetExpiry(Key(), random_.OneIn(5) ? now_ms_ : later);
        return;
      case 6:
        db.ClearExpiry(Key());
        return;
      case 7:
        db.DeleteExpired(Key());
        return;
      default:
        if (!random_.OneIn(40)) return;
        if (random_.OneIn(2)) return db.Clear();
        return keyspace_.SwapDatabases(0, 1, access);
    }
  }

  Random random_;
  Keyspace keyspace_;
  int64_t now_ms_ = 1000;
  uint64_t log_index_ = 0;
  std::vector<std::unique_ptr<Walk>> cursors_;
  int ended_ = 0;
};

class KeyCursorProperty : public ::testing::TestWithParam<uint64_t> {};

TEST_P(KeyCursorProperty, VisitsEachInitialKeyOnce) {
  for (uint64_t i = 0; i < 250; ++i) {
    const uint64_t seed = GetParam() * 250 + i;
    SCOPED_TRACE("seed " + std::to_string(seed));
    Scenario(seed).Run(120);
    if (HasFatalFailure()) return;
  }
}

INSTANTIATE_TEST_SUITE_P(Seeds, KeyCursorProperty, ::testing::Range<uint64_t>(0, 8));

class FewKeys : public ::testing::Test {
 protected:
  FewKeys() {
    for (int i = 0; i < 500; ++i) Set("k" + std::to_string(i), kNoExpiry);
  }
  Db At(int64_t now_ms = 1000, DueKeys* due = nullptr) {
    return Db(keyspace_, 0, {.now_ms = now_ms, .log_index = 1, .due = due});
  }
  void Set(const std::string& key, int64_t expire_at_ms) {
    Db db = At(100);
    StringSet(db, key, "v", expire_at_ms);
  }
  std::unique_ptr<KeyCursor> Begin(const KeyCursorLimits& limits, DueKeys* due = nullptr) {
    const StripeLock lock(keyspace_, AllStripes(), LockMode::kShared);
    return std::make_unique<KeyCursor>(At(1000, due), limits);
  }

  Keyspace keyspace_{{.databases = 1, .hash_seed = 7}};
};

TEST_F(FewKeys, AHoldVisitsNoMoreThanItsBound) {
  const auto cursor = Begin({.keys_per_hold = 10});
  KeyList keys;
  size_t seen = 0;
  while (cursor->Next(&keys) == KeyCursor::Step::kMore) {
    EXPECT_LE(keys.size(), 10 + Leaf::kSplitCount);
    seen += keys.size();
  }
  EXPECT_EQ(seen, 500u);
}

TEST_F(FewKeys, TooManyChangesOverflowTheCursor) {
  for (const KeyCursorLimits& limits :
       {KeyCursorLimits{.noted_keys = 5}, KeyCursorLimits{.noted_bytes = 50}}) {
    const auto cursor = Begin(limits);
    Keys keys;
    for (int i = 0; i < 100; ++i) Set("new" + std::to_string(i), kNoExpiry);
    EXPECT_EQ(Finish(*cursor, &keys), KeyCursor::Step::kOverflow);
    for (int i = 0; i < 100; ++i) At().Delete("new" + std::to_string(i));
  }
  Keys keys;
  EXPECT_EQ(Finish(*Begin({}), &keys), KeyCursor::Step::kEnd);
  EXPECT_EQ(keys, LiveKeys(At()));
}

TEST_F(FewKeys, FlushedDatabaseIsFreedAfterTheWalk) {
  auto cursor = Begin({});
  const Keys before = LiveKeys(At());
  At().Clear();
  Set("fresh", kNoExpiry);
  Keys keys;
  EXPECT_EQ(Finish(*cursor, &keys), KeyCursor::Step::kEnd);
  EXPECT_EQ(keys, before);
  cursor.reset();
  EXPECT_EQ(LiveKeys(At()), (Keys{"fresh"}));
}

// A key that has expired since the last entry is reported as due, whether the cursor finds it or it
// was removed meanwhile.
TEST_F(FewKeys, CursorReportsDueKeys) {
  ManualClock clock(5000);
  for (const bool removed : {false, true}) {
    Set("due", 3000);
    DueKeys due(&clock);
    const auto cursor = Begin({}, &due);
    EXPECT_FALSE(due.any());
    if (removed) At(4000).Delete("due");
    Keys keys;
    EXPECT_EQ(Finish(*cursor, &keys), KeyCursor::Step::kEnd);
    EXPECT_EQ(keys.count("due"), 1u) << "alive at the last entry";
    EXPECT_TRUE(due.any());
    ASSERT_EQ(due.expired().size(), 1u);
    EXPECT_EQ(due.expired()[0].key, "due");
  }
}

// The applier always keeps exactly one of two keys. Also run under ThreadSanitizer.
TEST(KeyCursorThreads, SeesSnapshotDuringConcurrentWrites) {
  constexpr int kPairs = 2000;
  Keyspace keyspace({.databases = 1, .hash_seed = 11});
  const auto name = [](int i, bool second) { return (second ? "b" : "a") + std::to_string(i); };
  std::vector<bool> second(kPairs);
  {
    Db db(keyspace, 0, {.now_ms = 1});
    for (int i = 0; i < kPairs; ++i) StringSet(db, name(i, false), "v", kNoExpiry);
  }
  std::atomic<bool> stop{false};
  std::thread applier([&] {
    Random random(5);
    for (uint64_t index = 1; !stop; ++index) {
      const auto i = random.Below(kPairs);
      const std::string from = name(static_cast<int>(i), second[i]);
      const std::string to = name(static_cast<int>(i), !second[i]);
      StripeSet stripes;
      stripes.AddKey(from);
      stripes.AddKey(to);
      const StripeLock lock(keyspace, stripes, LockMode::kExclusive);
      Db db(keyspace, 0, {.now_ms = 1, .log_index = index});
      ASSERT_TRUE(db.Rename(from, db, to));
      second[i] = !second[i];
    }
  });
  std::vector<std::thread> readers;
  for (int r = 0; r < 2; ++r) {
    readers.emplace_back([&] {
      for (int round = 0; round < 30; ++round) {
        std::unique_ptr<KeyCursor> cursor;
        {
          const StripeLock lock(keyspace, AllStripes(), LockMode::kShared);
          cursor = std::make_unique<KeyCursor>(Db(keyspace, 0, {.now_ms = 1}),
                                               KeyCursorLimits{.keys_per_hold = 50});
        }
        Keys keys;
        ASSERT_EQ(Finish(*cursor, &keys), KeyCursor::Step::kEnd);
        ASSERT_EQ(keys.size(), size_t{kPairs});
        for (int i = 0; i < kPairs; ++i) {
          ASSERT_EQ(keys.count(name(i, false)) + keys.count(name(i, true)), 1u);
        }
      }
    });
  }
  for (std::thread& reader : readers) reader.join();
  stop = true;
  applier.join();
}

}  // namespace
}  // namespace kiwi::keyspace
