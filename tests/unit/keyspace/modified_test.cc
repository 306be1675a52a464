// WATCH depends on every change being detected, even one that restores the old value.
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/random.h"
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
  bool existed = false;
  bool changed = false;  // according to the model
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
    if (watches_.size() == kWatches) watches_.erase(watches_.begin());
    watches_.push_back({.db = reader.index(),
                        .key = key,
                        .since = index,
                        .existed = reader.FindNoTouch(key) != nullptr});
    const Watch& watch = watches_[random.Below(watches_.size())];
    const Db db(reader.keyspace(), watch.db, reader.access());
    const bool changed = db.ChangedSince(watch.key, watch.since, watch.existed);
    const bool expired = watch.existed && db.FindNoTouch(watch.key) == nullptr;
    ASSERT_TRUE(changed || !(watch.changed || expired)) << watch.key << " at " << index;
    ++checks_;
    unnecessary_ += changed && !watch.changed && !expired;
  }

  std::vector<Watch> watches_;
  int checks_ = 0;
  int unnecessary_ = 0;
};

TEST_P(ChangedProperty, NeverMissesAChange) {
  Random random(GetParam());
  TestFiles files;
  auto keyspace = std::make_unique<Keyspace>(KeyspaceOptions{.databases = 2, .hash_seed = 1});
  auto checkpointer = std::make_unique<Checkpointer>(keyspace.get(), &files);
  ASSERT_TRUE(checkpointer->Load(1).ok());
  // Large enough, in some runs, that a flush raises the floor instead of noting each key.
  const uint64_t keys = GetParam() % 2 == 0 ? 50 : 9000;
  for (uint64_t index = 1; index < 12000; ++index) {
    Db db(*keyspace, static_cast<int>(random.Below(2)),
          {.now_ms = static_cast<int64_t>(index), .log_index = index});
    const std::string key = std::to_string(random.Below(keys));
    const bool was_there = db.FindNoTouch(key) != nullptr;
    const auto note = [&] { Note(db.index(), key); };
    const uint64_t choice = random.Below(1000);
    if (choice == 0) {
      db.ForEach([&](const Object& object) { Note(db.index(), object.key()); });
      db.Clear();
    } else if (choice == 1) {
      for (const int other : {0, 1}) {
        Db(*keyspace, other, db.access()).ForEach([&](const Object& object) {
          Note(0, object.key());
          Note(1, object.key());
        });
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
  // Keys that share a cell cause few false positives. Swapped databases cause more.
  EXPECT_TRUE(unnecessary_ < checks_ / 50 || keys > 50) << unnecessary_;
}

INSTANTIATE_TEST_SUITE_P(Seeds, ChangedProperty, ::testing::Range<uint64_t>(0, 4));

class ChangedSince : public ::testing::Test {
 protected:
  Db At(uint64_t index, int db = 0, int64_t now_ms = 1) {
    return Db(keyspace_, db, {.now_ms = now_ms, .log_index = index});
  }
  void Set(uint64_t index, const std::string& key, int db = 0, int64_t expire_at_ms = kNoExpiry) {
    Db at = At(index, db);
    StringSet(at, key, "v", expire_at_ms);
  }

  Keyspace keyspace_{KeyspaceOptions{.databases = 2}};
};

TEST_F(ChangedSince, IsFalseForUntouchedKeys) {
  Set(5, "watched");
  EXPECT_TRUE(At(5).ChangedSince("watched", 4, false));
  EXPECT_FALSE(At(5).ChangedSince("watched", 5, true));
  Set(6, "{watched}other");
  EXPECT_FALSE(At(6).ChangedSince("watched", 5, true)) << "the same slot, another cell";
  At(7, 1).Clear();
  Set(7, "watched", 1);
  EXPECT_FALSE(At(7).ChangedSince("watched", 5, true)) << "the same key, another database";
}

TEST_F(ChangedSince, DetectsKeyThatWasCreatedAndDeleted) {
  Set(6, "k");
  EXPECT_TRUE(At(7).Delete("k"));
  EXPECT_TRUE(At(8).ChangedSince("k", 5, false));
  EXPECT_FALSE(At(8).ChangedSince("k", 7, false));
}

TEST_F(ChangedSince, FlushChangesNothingForAMissingKey) {
  for (const int keys : {10, 10'000}) {  // each noted, or all at once
    for (int i = 0; i < keys; ++i) Set(5, "k" + std::to_string(i));
    At(8).Clear();
    EXPECT_TRUE(At(8).ChangedSince("k1", 5, true));
    EXPECT_FALSE(At(8).ChangedSince("missing", 5, false)) << keys;
    EXPECT_TRUE(At(8).ChangedSince("k1", 4, false)) << "it came in between";
  }
}

TEST_F(ChangedSince, KeyMaySwapInAndOut) {
  for (const int keys : {10, 10'000}) {
    for (int i = 0; i < keys; ++i) Set(5, "k" + std::to_string(i), 1);
    keyspace_.SwapDatabases(0, 1, At(6).access());
    keyspace_.SwapDatabases(0, 1, At(7).access());
    EXPECT_TRUE(At(8).ChangedSince("k1", 5, false)) << keys;
    At(5, 1).Clear();
  }
}

TEST_F(ChangedSince, ExpiryCountsAndRemovalDoesNot) {
  Set(5, "k", 0, 100);
  EXPECT_TRUE(At(5, 0, 200).ChangedSince("k", 5, true)) << "expired and still there";
  EXPECT_FALSE(At(6, 0, 200).Delete("k")) << "expired: it counts as missing";
  EXPECT_TRUE(At(6, 0, 200).ChangedSince("k", 5, true));
  EXPECT_FALSE(At(6, 0, 200).ChangedSince("k", 5, false)) << "it was expired when it was watched";
}

}  // namespace
}  // namespace kiwi::keyspace
