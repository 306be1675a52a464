// Checks that a keyspace with cold values cannot be told from one without.
#include "keyspace/tier/tier.h"

#include <gtest/gtest.h>

#include <atomic>
#include <string>
#include <thread>
#include <vector>

#include "../test_files.h"
#include "../workload.h"
#include "keyspace/checkpoint.h"
#include "keyspace/defrag_cursor.h"
#include "keyspace/tier/fetch.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/stub.h"
#include "testing/temp_dir.h"
#include "testing/wait.h"

namespace kiwi::keyspace {
namespace {

class TierTest : public ::testing::Test {
 protected:
  static constexpr KeyspaceOptions kTwoDatabases = {.databases = 2, .hash_seed = 7};
  static constexpr uint64_t kLimitBytes = 16 << 20;

  void Open(SpillMode mode) {
    const uint64_t limit = mode == SpillMode::kIdlest ? kLimitBytes : uint64_t{4} << 30;
    tier_ =
        Tier::Open({.memory_bytes = limit, .store = {.path = dir_.path()}, .mode = mode}).value();
  }

  static void Set(Keyspace& keyspace, const std::string& key, const std::string& value,
                  int64_t now_ms = 1000) {
    const StripeLock lock(keyspace, AllStripes(), LockMode::kExclusive);
    Db db(keyspace, 0, {.now_ms = now_ms, .log_index = 1});
    StringSet(db, key, value, kNoExpiry);
  }

  static std::string Get(Keyspace& keyspace, const std::string& key) {
    const StripeLock lock(keyspace, AllStripes(), LockMode::kShared);
    StringScratch scratch;
    return std::string(StringBytes(*Db(keyspace, 0, {}).FindNoTouch(key), scratch));
  }

  static void FetchSome(Keyspace& keyspace, Random& random) {
    const uint64_t n = random.Below(600);
    const std::string key = (n < 300 ? "{one}" : "k") + std::to_string(n);
    Fetch fetch(&keyspace, MayBlock::kYes);
    for (const int db : {0, 1}) fetch.Add(db, key);
    fetch.Run(UINT64_MAX);
  }

  // Does one of the things that happen to values between two changes.
  void MoveValues(Keyspace& keyspace, Random& random) {
    for (int i = 0; i < 4; ++i) FetchSome(keyspace, random);
    if (random.OneIn(20)) keyspace.spiller().SpillAll();
    if (random.OneIn(10)) (void)tier_->store().Flush();
    if (random.OneIn(10)) defrag_.Step(keyspace, [](const void*) { return true; });
  }

  static void ExpectExactAccounts(Keyspace& keyspace) {
    int64_t cold_bytes = 0;
    for (const int db : {0, 1}) {
      Db(keyspace, db, {}).ForEach([&](const Object& object) {
        cold_bytes += ColdBytesOf(object);
      });
    }
    EXPECT_EQ(static_cast<int64_t>(keyspace.memory_bytes() - keyspace.resident_bytes()),
              cold_bytes);
  }

  static void BeginCheckpoint(Keyspace& keyspace, Checkpointer& checkpointer) {
    const StripeLock lock(keyspace, AllStripes(), LockMode::kExclusive);
    checkpointer.Begin({.applied_index = 1, .host = {}});
  }

  testing::TempDir dir_;
  Tier::Handle tier_;
  DefragCursor defrag_;
};

TEST_F(TierTest, ColdValuesChangeAsResidentOnesDo) {
  Open(SpillMode::kAll);
  {
    Keyspace resident(kTwoDatabases);
    Keyspace cold(kTwoDatabases);
    Workload resident_changes(1);
    Workload cold_changes(1);
    Random random(2);
    for (int step = 1; step <= 4000; ++step) {
      resident_changes.Step(resident);
      cold_changes.Step(cold);
      MoveValues(cold, random);
      if (step % 500 != 0) continue;
      ASSERT_EQ(Picture(cold), Picture(resident)) << step;
      ExpectExactAccounts(cold);
    }
    EXPECT_EQ(cold.checksum().state().value, resident.checksum().state().value);
  }
  EXPECT_GT(tier_->fetches.count, 1000u);
  EXPECT_GT(tier_->blocking_loads.count, 1000u);
  EXPECT_EQ(tier_->store().live_rows(), 0u);
}

TEST_F(TierTest, ACheckpointHasTheStateAtBeginWhateverIsSpilledAfterIt) {
  Open(SpillMode::kAll);
  TestFiles files;
  Keyspace keyspace(kTwoDatabases);
  Checkpointer checkpointer(&keyspace, &files, {.written_together_bytes = 1});
  Workload workload(3);
  for (int round = 0; round < 6; ++round) {
    workload.Steps(keyspace, 600);
    keyspace.spiller().SpillAll();
    workload.Steps(keyspace, 100);
    const std::string at_begin = Picture(keyspace);
    BeginCheckpoint(keyspace, checkpointer);
    int changes_left = 400;
    files.before_append = [&] {
      for (; changes_left > 0 && !workload.random().OneIn(4); --changes_left) {
        workload.Step(keyspace);
        MoveValues(keyspace, workload.random());
      }
    };
    ASSERT_TRUE(checkpointer.Run().ok());
    files.before_append = nullptr;
    Keyspace loaded(kTwoDatabases);
    ASSERT_TRUE(Checkpointer(&loaded, &files).Load(2).ok());
    ASSERT_EQ(Picture(loaded), at_begin) << round;
  }
}

TEST_F(TierTest, AFetchThatRacesWithWritesAttachesNoOldValue) {
  Open(SpillMode::kAll);
  Keyspace keyspace(kTwoDatabases);
  for (const bool row_is_deleted : {false, true}) {
    Set(keyspace, "key", "old");
    keyspace.spiller().SpillAll();
    Fetch fetch(&keyspace, MayBlock::kYes);
    fetch.Add(0, "key");
    ASSERT_FALSE(fetch.empty());
    if (!row_is_deleted) tier_->store().Pin();
    Set(keyspace, "key", "new and longer");
    keyspace.spiller().SpillAll();
    ASSERT_TRUE(tier_->store().Flush().ok());
    fetch.Run(UINT64_MAX);
    EXPECT_EQ(Get(keyspace, "key"), "new and longer");
    if (!row_is_deleted) tier_->store().Unpin();
  }
}

TEST_F(TierTest, AHandlerKeepsItsViewsWhenItsEditAdoptsTheValue) {
  Open(SpillMode::kAll);
  Keyspace keyspace(kTwoDatabases);
  const std::string value(5000, 'v');
  Set(keyspace, "key", value);
  keyspace.spiller().SpillAll();
  const StripeLock lock(keyspace, AllStripes(), LockMode::kExclusive);
  Db db(keyspace, 0, {.now_ms = 1000, .log_index = 2});
  const Object* const stub = db.Find("key");
  ASSERT_TRUE(stub->cold());
  StringScratch scratch;
  const std::string_view seen = StringBytes(*stub, scratch);
  ASSERT_TRUE(db.Copy("key", db, "other"));
  EXPECT_FALSE(db.Find("key")->cold());
  EXPECT_EQ(StringBytes(*db.Find("key"), scratch).data(), seen.data());
  EXPECT_EQ(StringBytes(*stub, scratch).data(), seen.data());
  EXPECT_EQ(tier_->blocking_loads.count, 1u);
}

TEST_F(TierTest, OverwritingAndDeletingLoadNothing) {
  Open(SpillMode::kAll);
  Keyspace keyspace(kTwoDatabases);
  for (const char* const key : {"set", "deleted"}) Set(keyspace, key, std::string(5000, 'v'));
  keyspace.spiller().SpillAll();
  Set(keyspace, "set", "new");
  const StripeLock lock(keyspace, AllStripes(), LockMode::kExclusive);
  EXPECT_TRUE(Db(keyspace, 0, {}).Delete("deleted"));
  EXPECT_EQ(tier_->blocking_loads.count, 0u);
  EXPECT_EQ(tier_->store().live_rows(), 0u);
}

TEST_F(TierTest, TheIdlestValuesLeaveEvenIfAHashTagHoldsThemAll) {
  constexpr int kHotKeys = 200;
  constexpr int64_t kLaterMs = 1'000'000;
  Open(SpillMode::kIdlest);
  Keyspace keyspace(kTwoDatabases);
  keyspace.spiller().set_now_s(kLaterMs / 1000);
  const std::string value(1000, 'v');
  for (int i = 0; i < 30'000; ++i) Set(keyspace, "{idle}" + std::to_string(i), value);
  for (int i = 0; i < kHotKeys; ++i) Set(keyspace, "hot" + std::to_string(i), value, kLaterMs);
  while (keyspace.spiller().Exceeds(kLimitBytes)) ASSERT_TRUE(keyspace.spiller().Relieve().ok());
  EXPECT_LE(keyspace.spiller().used_bytes(), kLimitBytes);
  EXPECT_GT(keyspace.spiller().used_bytes(), kLimitBytes / 10 * 9);
  for (int i = 0; i < kHotKeys; ++i) EXPECT_EQ(Get(keyspace, "hot" + std::to_string(i)), value);
  EXPECT_LT(tier_->blocking_loads.count, uint64_t{kHotKeys} / 10);
}

TEST_F(TierTest, ALoaderStaysWithinTheLimit) {
  Open(SpillMode::kIdlest);
  TestFiles files;
  Keyspace keyspace(kTwoDatabases);
  for (size_t i = 0; i < 20'000; ++i)
    Set(keyspace, std::to_string(i), std::string(1000 + i % 2 * 2000, 'v'));
  Checkpointer checkpointer(&keyspace, &files);
  BeginCheckpoint(keyspace, checkpointer);
  ASSERT_TRUE(checkpointer.Run().ok());
  Keyspace loaded(kTwoDatabases);
  ASSERT_TRUE(Checkpointer(&loaded, &files).Load(2).ok());
  EXPECT_LE(loaded.spiller().used_bytes(), kLimitBytes + (1 << 20));
  EXPECT_EQ(loaded.Digest(0), keyspace.Digest(0));
}

TEST_F(TierTest, UnspillableDataFormAFloorThatFollowsDeletions) {
  Open(SpillMode::kIdlest);
  Keyspace keyspace(kTwoDatabases);
  for (int i = 0; i < 10; ++i) Set(keyspace, std::to_string(i), std::string(2 << 20, 'v'));
  while (keyspace.spiller().Exceeds(kLimitBytes)) ASSERT_TRUE(keyspace.spiller().Relieve().ok());
  EXPECT_GT(keyspace.spiller().floor_bytes(), kLimitBytes);
  for (int i = 0; i < 9; ++i) Set(keyspace, std::to_string(i), "small");
  keyspace.spiller().Survey();
  EXPECT_LT(keyspace.spiller().floor_bytes(), kLimitBytes / 2);
}

TEST_F(TierTest, ReadersSeeTheLatestValueWhileOthersFetchAndSpill) {
  Open(SpillMode::kAll);
  Keyspace keyspace(kTwoDatabases);
  const auto value_of = [](int version) {
    return std::string(2000, 'v') + std::to_string(version);
  };
  Set(keyspace, "key", value_of(10'000));
  std::atomic<int> written{10'000};
  std::atomic<bool> done{false};
  const auto read = [&] {
    while (!done) {
      Fetch fetch(&keyspace, MayBlock::kYes);
      fetch.Add(0, "key");
      fetch.Run(UINT64_MAX);
      const std::string oldest = value_of(written);
      EXPECT_GE(Get(keyspace, "key"), oldest);
      keyspace.spiller().SpillAll();
    }
  };
  std::vector<std::thread> readers;
  readers.reserve(3);
  for (int i = 0; i < 3; ++i) readers.emplace_back(read);
  for (int version = 10'001; version < 12'000; ++version) {
    Set(keyspace, "key", value_of(version));
    written = version;
    keyspace.spiller().SpillAll();
    if (version % 8 == 0) (void)tier_->store().Flush();
  }
  done = true;
  for (std::thread& reader : readers) reader.join();
  ExpectExactAccounts(keyspace);
}

}  // namespace
}  // namespace kiwi::keyspace
