// WATCH depends on every change being detected, even one that restores the old value.
#include "keyspace/watch.h"

#include <gtest/gtest.h>

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/thresholds.h"
#include "changed_since.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "test_files.h"

namespace kiwi::keyspace {
namespace {

struct Watch {
  int db = 0;
  std::string key;
  uint64_t since = 0;
  std::optional<KeyWatch> local;  // A restart ends it.
  // According to the model:
  bool changed = false;
  bool swapped_in_or_out = false;
  bool database_swapped = false;
};

class ChangedProperty : public ::testing::TestWithParam<uint64_t> {
 protected:
  void Note(int db, std::string_view key) {
    for (Watch& watch : watches_) {
      if (watch.db == db && watch.key == key) watch.changed = true;
    }
  }
  // One of the newest watches is checked, and a new one begins.
  void CheckAndWatch(Random& random, const Db& reader, const std::string& key, uint64_t index) {
    constexpr size_t kWatches = 200;
    if (watches_.size() == kWatches) watches_.pop_front();
    watches_.push_back(
        {.db = reader.index(), .key = key, .since = index, .local = KeyWatch(reader, key)});
    const Watch& watch = watches_[random.Below(watches_.size())];
    const Db db(reader.keyspace(), watch.db, reader.access());
    ASSERT_EQ(ChangedSince(db, watch.key, watch.since),
              watch.changed || watch.swapped_in_or_out || watch.database_swapped)
        << watch.key << " at " << index;
    if (!watch.local) return;
    ASSERT_EQ(watch.local->changed(), watch.changed || watch.swapped_in_or_out)
        << watch.key << " at " << index;
  }
  void EndLocalWatches() {
    for (Watch& watch : watches_) watch.local.reset();
  }

  std::deque<Watch> watches_;
};

TEST_P(ChangedProperty, FindsExactlyTheChanges) {
  Random random(GetParam());
  TestFiles files;
  auto keyspace = std::make_unique<Keyspace>(KeyspaceOptions{.databases = 2, .hash_seed = 1});
  auto checkpointer = std::make_unique<Checkpointer>(keyspace.get(), &files);
  ASSERT_TRUE(checkpointer->Load(1).ok());
  const uint64_t keys = GetParam() % 2 == 0 ? 50 : 9000;
  for (uint64_t index = 1; index < 12000; ++index) {
    Db db(*keyspace, static_cast<int>(random.Below(2)),
          {.now_ms = static_cast<int64_t>(index), .log_index = index});
    const std::string key = std::to_string(random.Below(keys));
    const bool was_there = db.FindNoTouch(key) != nullptr;
    const auto note = [&] { Note(db.index(), key); };
    const uint64_t choice = random.Below(1000);
    if (choice == 0) {
      db.Clear();
    } else if (choice == 1) {
      for (Watch& watch : watches_) {
        watch.database_swapped |=
            db.size() + Db(*keyspace, 1 - db.index(), db.access()).size() > kMaxStepsAtOnce;
        for (const int in : {0, 1})
          watch.swapped_in_or_out |= Db(*keyspace, in, db.access()).Look(watch.key) != nullptr;
      }
      keyspace->SwapDatabases(0, 1, db.access());
    } else if (choice < 6) {
      StripeSet all;
      all.AddAll();
      {
        const StripeLock lock(*keyspace, all, LockMode::kExclusive);
        checkpointer->Begin({.applied_index = index, .host = ""});
      }
      ASSERT_TRUE(checkpointer->Run().ok());
      if (choice < 4) {  // and restart
        EndLocalWatches();
        checkpointer.reset();
        keyspace = std::make_unique<Keyspace>(KeyspaceOptions{.databases = 2});
        checkpointer = std::make_unique<Checkpointer>(keyspace.get(), &files);
        ASSERT_TRUE(checkpointer->Load(2).ok());
      }
    } else if (choice < 200) {
      if (db.Delete(key)) note();
    } else if (choice < 300) {
      if (db.SetExpiry(key, static_cast<int64_t>(index + random.Below(500)))) note();
    } else if (choice < 400) {
      if (db.ClearExpiry(key)) note();
    } else if (choice < 500) {
      if (was_there && db.FindNoTouch(key)->type() != Type::kString) continue;
      StringAppend(db, key, "x");
      note();
    } else if (choice < 600) {
      const std::string to = std::to_string(random.Below(keys));
      if (db.Rename(key, db, to)) {
        note();
        Note(db.index(), to);
      }
    } else if (choice < 700) {
      if (was_there && db.FindNoTouch(key)->type() != Type::kHash) continue;
      HashWriter(db, key).Set("field", std::to_string(index));
      note();
    } else {
      StringSet(db, key, "value", random.OneIn(3) ? static_cast<int64_t>(index + 300) : kNoExpiry);
      note();
    }
    const int watched_db = static_cast<int>(random.Below(2));
    const Db reader(*keyspace, watched_db, {.now_ms = static_cast<int64_t>(index)});
    CheckAndWatch(random, reader, std::to_string(random.Below(keys)), index);
  }
  EndLocalWatches();
}

INSTANTIATE_TEST_SUITE_P(Seeds, ChangedProperty, ::testing::Range<uint64_t>(0, 4));

class WatchTest : public ::testing::Test {
 protected:
  Db At(uint64_t index) { return Db(keyspace_, 0, {.now_ms = 1, .log_index = index}); }
  void Set(uint64_t index, const std::string& key) {
    Db at = At(index);
    StringSet(at, key, "v", kNoExpiry);
  }

  Keyspace keyspace_{KeyspaceOptions{.databases = 2}};
};

TEST_F(WatchTest, OnlyALocalWatchOutlastsTheRecentChanges) {
  const KeyWatch watch(At(1), "{tag}watched");
  for (size_t i = 0; i < RecentChanges::kCapacity; ++i) Set(2 + i, "{tag}" + std::to_string(i));
  EXPECT_FALSE(ChangedSince(At(100'000), "{tag}watched", 1));
  Set(100'000, "one too many");
  EXPECT_TRUE(ChangedSince(At(100'001), "{tag}watched", 1));
  EXPECT_FALSE(ChangedSince(At(100'001), "{tag}watched", 2));
  EXPECT_FALSE(watch.changed());
}

TEST_F(WatchTest, ALargeSwapCountsForEveryKeyInFlight) {
  for (size_t i = 0; i <= kMaxStepsAtOnce; ++i) Set(1, std::to_string(i));
  const KeyWatch watch(At(1), "missing");
  keyspace_.SwapDatabases(0, 1, At(2).access());
  EXPECT_TRUE(ChangedSince(At(3), "missing", 1));
  EXPECT_FALSE(ChangedSince(At(3), "missing", 2));
  EXPECT_FALSE(watch.changed());
}

TEST_F(WatchTest, WatchesOfOneKeyAreIndependent) {
  const KeyWatch early(At(1), "k");
  static_cast<void>(KeyWatch(At(1), "k"));
  Set(2, "k");
  const KeyWatch late(At(2), "k");
  EXPECT_TRUE(early.changed());
  EXPECT_FALSE(late.changed());
  Set(3, "k");
  EXPECT_TRUE(late.changed());
}

TEST(RecentChanges, ACheckpointForgetsTheSameChanges) {
  RecentChanges original;
  for (uint64_t i = 1; i <= RecentChanges::kCapacity + 10; ++i) original.Add(i * i, i);
  RecentChanges loaded;
  ASSERT_TRUE(loaded.Decode(original.Encode()));
  for (RecentChanges* changes : {&original, &loaded}) {
    changes->Add(7, 100'000);
    EXPECT_FALSE(changes->ForEachSince(10, [](uint64_t) {}));
    EXPECT_TRUE(changes->ForEachSince(11, [](uint64_t) {}));
  }
  EXPECT_EQ(loaded.Encode(), original.Encode());
  EXPECT_FALSE(loaded.Decode(original.Encode() + "x"));
}

}  // namespace
}  // namespace kiwi::keyspace
