// The keys of hidden slots are stored, but neither seen nor reported.
#include "keyspace/slot_states.h"

#include <gtest/gtest.h>

#include <memory>
#include <set>
#include <string>

#include "base/hash.h"
#include "base/random.h"
#include "changed_since.h"
#include "keyspace/change.h"
#include "keyspace/checkpoint.h"
#include "keyspace/key_cursor.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {
namespace {

// The slots of the tags "b" (3300) and "f" (3168) lie in one stripe.
class SlotStatesTest : public ::testing::Test, public ChangeListener {
 protected:
  using Names = std::multiset<std::string>;

  SlotStatesTest() { keyspace_.SetChangeListener(this); }

  void OnKeyChanged(const KeyChange& /*change*/) override { ++reports_; }
  void OnKeyExpired(int /*db*/, std::string_view /*key*/) override { ++reports_; }
  void OnFieldsExpired(int /*db*/, std::string_view /*key*/,
                       const ExpiredFields& /*fields*/) override {
    ++reports_;
  }
  void OnDatabaseChanged(int /*db*/) override {}

  // Returns the database as the next log entry sees it.
  Db Next() { return {keyspace_, 0, {.now_ms = now_ms_, .log_index = ++index_}}; }
  void Put(std::string_view key, int64_t expire_at_ms = kNoExpiry) {
    Db db = Next();
    StringSet(db, key, "value", expire_at_ms);
  }
  void SetState(std::string_view tag, SlotState state) {
    table_[KeySlot(tag)] = state;
    keyspace_.slots().Set(table_, ++index_);
  }
  static Names Drain(KeyCursor& cursor) {
    Names names;
    for (KeyList list; cursor.Next(&list) == KeyCursor::Step::kMore;) {
      list.ForEach([&](std::string_view key) { names.emplace(key); });
    }
    return names;
  }
  Names Sample(bool expiring) {
    Names names;
    keyspace_.SampleKeys(KeySlot("b") / kSlotsPerStripe, 10, expiring, random_,
                         [&](int /*db*/, const Object& object) { names.emplace(object.key()); });
    return names;
  }

  Keyspace keyspace_{KeyspaceOptions{}};
  SlotStates::Table table_{};
  Random random_{1};
  uint64_t index_ = 0;
  int64_t now_ms_ = 1;
  int reports_ = 0;
};

TEST_F(SlotStatesTest, HiddenKeysAreNeitherCountedNorListed) {
  for (const char* key : {"b", "f", "{f}2"}) Put(key, 100);
  const auto digest = keyspace_.Digest(now_ms_);
  SetState("b", SlotState::kFrozen);
  for (const SlotState state : {SlotState::kArriving, SlotState::kForeign}) {
    SetState("f", state);
    const Db db = Next();
    EXPECT_EQ(db.size(), 1u);
    EXPECT_EQ(db.expiring_size(), 1u);
    EXPECT_EQ(db.FirstKey()->key(), "b");
    for (int i = 0; i < 20; ++i) EXPECT_EQ(db.DrawKey(random_)->key(), "b");
    Names names;
    const auto add = [&](const Object& object) { names.emplace(object.key()); };
    db.ForEach(add);
    EXPECT_EQ(db.Scan(0, 10, add), 0u);
    EXPECT_EQ(names, Names({"b", "b"}));

    names.clear();
    db.Scan(0, 10, add, KeySlot("f"));
    EXPECT_EQ(names, Names({"f", "{f}2"}));
    EXPECT_EQ(db.CountInSlot(KeySlot("f")), 2u);
    EXPECT_EQ(keyspace_.Digest(now_ms_), digest);
  }
  Next().Clear();
  EXPECT_EQ(Next().CountInSlot(KeySlot("f")), 0u);
}

TEST_F(SlotStatesTest, CursorKeepsTheStatesOfItsMoment) {
  for (const char* key : {"b", "{b}purged", "f", "{f}deleted"}) Put(key);
  SetState("f", SlotState::kArriving);
  KeyCursor cursor(Next());
  SetState("f", SlotState::kServed);
  SetState("b", SlotState::kForeign);
  Next().Delete("{b}purged");
  Next().Delete("{f}deleted");
  EXPECT_EQ(Drain(cursor), Names({"b", "{b}purged"}));
}

TEST_F(SlotStatesTest, OnlyServedKeysAreSampled) {
  Put("b", 100);
  Put("f", 100);
  for (const bool expiring : {false, true}) {
    SetState("b", SlotState::kServed);
    SetState("f", SlotState::kForeign);
    EXPECT_EQ(Sample(expiring), Names({"b"}));
    SetState("b", SlotState::kFrozen);
    EXPECT_EQ(Sample(expiring), Names());
    EXPECT_EQ(keyspace_.CountKeys(KeySlot("b") / kSlotsPerStripe, expiring), 0u);
  }
}

TEST_F(SlotStatesTest, HiddenChangesReachNoListener) {
  SetState("f", SlotState::kForeign);
  Put("f", 100);
  {
    Db db = Next();
    HashWriter hash(db, "{f}hash");
    hash.Set("brief", "value", 100);
    hash.Set("lasting", "value");
  }
  now_ms_ = 200;
  EXPECT_TRUE(Next().DeleteExpired("f"));
  {
    Db db = Next();
    EXPECT_EQ(HashWriter(db, "{f}hash").RemoveExpired(10), 1u);
  }
  EXPECT_TRUE(Next().Delete("{f}hash"));
  EXPECT_EQ(reports_, 0);
  Put("b");
  EXPECT_EQ(reports_, 1);
}

TEST_F(SlotStatesTest, WatchSeesOnlyTheSlotsThatMoved) {
  const uint64_t before = ++index_;
  const KeyWatch leaving(Next(), "f");
  const KeyWatch staying(Next(), "b");
  SetState("f", SlotState::kFrozen);
  EXPECT_FALSE(leaving.changed());
  EXPECT_FALSE(ChangedSince(Next(), "f", before));
  SetState("f", SlotState::kForeign);
  EXPECT_TRUE(ChangedSince(Next(), "f", before));
  EXPECT_TRUE(leaving.changed());
  EXPECT_FALSE(staying.changed());

  const uint64_t moved = index_;
  for (int i = 0; i < 10'000; ++i) Put("{f}" + std::to_string(i));
  SetState("f", SlotState::kServed);
  EXPECT_TRUE(ChangedSince(Next(), "f", moved));
  EXPECT_FALSE(ChangedSince(Next(), "b", before));

  const uint64_t back = index_;
  SetState("b", SlotState::kForeign);
  EXPECT_FALSE(ChangedSince(Next(), "f", back));
}

TEST_F(SlotStatesTest, CheckpointKeepsHiddenKeysMovesAndBytes) {
  const std::unique_ptr<storage::Files> files = storage::OpenMemoryFiles();
  Checkpointer writer(&keyspace_, files.get());
  ASSERT_TRUE(writer.Load(1).ok());
  const uint16_t slot = KeySlot("f");
  Put("b");
  const uint64_t others = keyspace_.memory_bytes();
  for (int i = 0; i < 5000; ++i) Put("{f}" + std::to_string(i));
  const uint64_t bytes = Next().BytesInSlot(slot);
  EXPECT_EQ(bytes, keyspace_.memory_bytes() - others);
  SetState("f", SlotState::kForeign);
  writer.Begin({.applied_index = index_});
  ASSERT_TRUE(writer.Run().ok());

  Keyspace loaded{KeyspaceOptions{}};
  ASSERT_TRUE(Checkpointer(&loaded, files.get()).Load(1).ok());
  const Db db(loaded, 0, {});
  EXPECT_EQ(db.size(), 1u);
  EXPECT_EQ(db.CountInSlot(slot), 5000u);
  EXPECT_EQ(loaded.slots().moved_at(slot), index_);
  // A leaf that has grown may have more room than one that was loaded.
  EXPECT_NEAR(static_cast<double>(db.BytesInSlot(slot)), static_cast<double>(bytes),
              static_cast<double>(bytes) / 10);
}

}  // namespace
}  // namespace kiwi::keyspace
