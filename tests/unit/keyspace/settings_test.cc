// Tests changing and persisting the replicated settings.
#include "keyspace/settings.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/string_value.h"
#include "storage/fs/files.h"

namespace kiwi::keyspace {
namespace {

KeyspaceOptions With(const Keyspace& keyspace, int64_t KeyspaceOptions::* setting, int64_t value) {
  KeyspaceOptions options = keyspace.options();
  options.*setting = value;
  return options;
}

// Changes the last number of the setting.
KeyspaceOptions With(const Keyspace& keyspace, const Setting& setting, int64_t value) {
  KeyspaceOptions options = keyspace.options();
  setting.In(options).back() = value;
  return options;
}

TEST(Settings, ValuesOutOfRangeChangeNothing) {
  Keyspace keyspace(KeyspaceOptions{});
  for (const Setting& setting : kSettings) {
    const int64_t before = keyspace.GetNumbers(setting).back();
    EXPECT_FALSE(keyspace.ChangeSettings(With(keyspace, setting, setting.min - 1)).ok());
    if (setting.max != INT64_MAX) {
      EXPECT_FALSE(keyspace.ChangeSettings(With(keyspace, setting, setting.max + 1)).ok());
    }
    EXPECT_EQ(keyspace.GetNumbers(setting).back(), before) << setting.name;
    EXPECT_TRUE(keyspace.ChangeSettings(With(keyspace, setting, setting.max)).ok());
    EXPECT_EQ(keyspace.GetNumbers(setting).back(), setting.max) << setting.name;
  }
}

TEST(Settings, DatabasesGrowAndNeverLoseAKey) {
  Keyspace keyspace({.databases = 2});
  ASSERT_TRUE(keyspace.ChangeSettings(With(keyspace, &KeyspaceOptions::databases, 5)).ok());
  Db last(keyspace, 4, {.now_ms = 1});
  StringSet(last, "a", "b", kNoExpiry);
  const Status refused = keyspace.ChangeSettings(With(keyspace, &KeyspaceOptions::databases, 4));
  EXPECT_EQ(refused.message(), "database 4 holds 1 keys, so databases stays at 5");
  EXPECT_EQ(keyspace.databases(), 5);
  last.Delete("a");
  ASSERT_TRUE(keyspace.ChangeSettings(With(keyspace, &KeyspaceOptions::databases, 4)).ok());
  EXPECT_EQ(keyspace.databases(), 4);
  EXPECT_EQ(last.size(), 0u) << "who selected it before may still look at it";
}

TEST(Settings, ACheckpointKeepsThem) {
  const auto files = storage::OpenMemoryFiles();
  KeyspaceOptions changed{.databases = 20, .hash_seed = 7, .maxmemory = 1 << 30, .settled = false};
  changed.hash_max_listpack_entries = 3;
  changed.maxmemory_per_database[19] = 1 << 20;
  {
    Keyspace keyspace(changed);
    Checkpointer checkpointer(&keyspace, files.get());
    ASSERT_TRUE(checkpointer.Load(1).ok());
    Db db(keyspace, 19, {.now_ms = 1});
    StringSet(db, "a", "b", kNoExpiry);
    checkpointer.Begin({.applied_index = 1, .host = {}});
    ASSERT_TRUE(checkpointer.Run().ok());
  }
  for (const int64_t configured : {4, 64}) {  // The initial options must not matter.
    Keyspace keyspace({.databases = configured});
    Checkpointer checkpointer(&keyspace, files.get());
    ASSERT_TRUE(checkpointer.Load(1).ok());
    for (const Setting& setting : kSettings) {
      EXPECT_TRUE(setting.IsEqualIn(keyspace.options(), changed)) << setting.name;
    }
    EXPECT_FALSE(keyspace.settled());
    EXPECT_EQ(Db(keyspace, 19, {.now_ms = 1}).size(), 1u);
  }
}

// An older build refuses a checkpoint that names a setting which it lacks.
TEST(Settings, ACheckpointNamesANewerSettingOnlyOnceItIsChanged) {
  size_t always_named = 0;
  for (const Setting& setting : kSettings) {
    StoredMeta meta;
    always_named += EncodeMeta(meta).find(setting.name) != std::string::npos;
    int64_t& number = setting.In(meta.options).back();
    number += number < setting.max ? 1 : -1;
    EXPECT_EQ(RequiredFeatureLevel(meta.options), setting.feature_level) << setting.name;
    StoredMeta decoded;
    ASSERT_TRUE(DecodeMeta(EncodeMeta(meta), &decoded).ok());
    EXPECT_TRUE(setting.IsEqualIn(decoded.options, meta.options)) << setting.name;
  }
  EXPECT_EQ(always_named, 22u) << "a new setting needs a feature level";
}

TEST(Settings, AnInstalledSnapshotBringsItsOwn) {
  for (const int64_t before : {1, 16}) {
    const auto files = storage::OpenMemoryFiles();
    const auto other = storage::OpenMemoryFiles();
    Keyspace keyspace({.databases = before});
    Checkpointer checkpointer(&keyspace, files.get());
    ASSERT_TRUE(checkpointer.Load(1).ok());
    Keyspace loaded({.databases = 8, .hash_max_listpack_value = 9});
    Checkpointer from(&loaded, other.get());
    ASSERT_TRUE(from.Load(1).ok());
    Db db(loaded, 7, {.now_ms = 1});
    StringSet(db, "a", "b", kNoExpiry);
    checkpointer.TakeOver(from);
    EXPECT_EQ(keyspace.databases(), 8);
    EXPECT_EQ(keyspace.Get(&KeyspaceOptions::hash_max_listpack_value), 9);
    EXPECT_EQ(Db(keyspace, 7, {.now_ms = 1}).size(), 1u);
  }
}

}  // namespace
}  // namespace kiwi::keyspace
