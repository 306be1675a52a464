#include "keyspace/checkpoint.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "keyspace/defrag_cursor.h"
#include "keyspace/memory.h"
#include "test_files.h"
#include "workload.h"

namespace kiwi::keyspace {
namespace {

constexpr KeyspaceOptions kOptions = {.databases = 2, .hash_seed = 7};

// Makes a run write in small parts, so that it can be interrupted at many points.
constexpr CheckpointOptions kSmallParts = {.written_together_bytes = 1};

void Begin(Keyspace& keyspace, Checkpointer& checkpointer, uint64_t applied_index) {
  StripeSet all;
  all.AddAll();
  const StripeLock lock(keyspace, all, LockMode::kExclusive);
  checkpointer.Begin(
      {.applied_index = applied_index, .host = "host " + std::to_string(applied_index)});
}

struct Loaded {
  std::unique_ptr<Keyspace> keyspace;
  std::unique_ptr<Checkpointer> checkpointer;
  CheckpointMeta meta;
};

Loaded LoadFrom(storage::Files& files, const CheckpointOptions& options = kSmallParts) {
  Loaded loaded;
  loaded.keyspace = std::make_unique<Keyspace>(KeyspaceOptions{.databases = 2});
  loaded.checkpointer = std::make_unique<Checkpointer>(loaded.keyspace.get(), &files, options);
  Result<CheckpointMeta> meta = loaded.checkpointer->Load(2);
  EXPECT_TRUE(meta.ok()) << meta.status().ToString();
  if (meta.ok()) loaded.meta = meta.value();
  return loaded;
}

TEST(Checkpoint, WithoutAFileNothingIsLoaded) {
  TestFiles files;
  const Loaded loaded = LoadFrom(files);
  EXPECT_EQ(loaded.meta.applied_index, 0u);
  EXPECT_EQ(loaded.keyspace->Digest(0), (std::array<uint8_t, 20>{}));
}

TEST(Checkpoint, AnEmptyKeyspaceKeepsItsMeta) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files);
  Begin(keyspace, checkpointer, 5);
  ASSERT_TRUE(checkpointer.Run().ok());
  const Loaded loaded = LoadFrom(files);
  EXPECT_EQ(loaded.meta.applied_index, 5u);
  EXPECT_EQ(loaded.meta.host, "host 5");
  EXPECT_EQ(loaded.keyspace->options().hash_seed, 7u);
}

class CheckpointProperty : public ::testing::TestWithParam<uint64_t> {};

// Changes happen between any two writes of the run. Loading must yield the state at Begin.
TEST_P(CheckpointProperty, LoadsTheStateAtBeginWhateverHappensAfterIt) {
  Workload workload(GetParam());
  TestFiles files;
  auto keyspace = std::make_unique<Keyspace>(kOptions);
  auto checkpointer = std::make_unique<Checkpointer>(keyspace.get(), &files, kSmallParts);
  int changes = 0;
  for (int round = 0; round < 12; ++round) {
    workload.Steps(*keyspace, round == 0 ? 3000 : 200);
    const std::string at_begin = Picture(*keyspace);
    Begin(*keyspace, *checkpointer, workload.log_index());
    const uint64_t index_at_begin = workload.log_index();
    int changes_left = 300;
    files.before_append = [&] {
      for (; changes_left > 0 && !workload.random().OneIn(8); --changes_left, ++changes) {
        workload.Step(*keyspace);
      }
    };
    const Status status = checkpointer->Run();
    files.before_append = nullptr;
    ASSERT_TRUE(status.ok()) << status.ToString();
    ASSERT_EQ(files.careless_replaces, 0);

    Loaded loaded = LoadFrom(files);
    ASSERT_EQ(loaded.meta.applied_index, index_at_begin);
    ASSERT_EQ(Picture(*loaded.keyspace), at_begin) << "round " << round;
    if (round % 4 == 3) {  // Continue with the loaded keyspace.
      checkpointer = std::move(loaded.checkpointer);
      keyspace = std::move(loaded.keyspace);
    }
  }
  EXPECT_GT(changes, 1000);
}

// Leaves that merged during the run would overlap the pages that it has written.
TEST(Checkpoint, SurvivesTheRemovalOfMostKeysOfASlot) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, kSmallParts);
  Db db(keyspace, 0, {.now_ms = 1, .log_index = 1});
  const auto key = [](int i) { return "{tag}" + std::to_string(i); };
  for (int i = 0; i < 3000; ++i) StringSet(db, key(i), "v", kNoExpiry);
  for (int kept : {10, 5}) {
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, 1);
    files.before_append = [&] {
      if (checkpointer.progress().pages_written == 0 || std::cmp_equal(db.size(), kept)) return;
      for (int i = kept; i < 3000; ++i) db.Delete(key(i));
    };
    ASSERT_TRUE(checkpointer.Run().ok());
    files.before_append = nullptr;
    ASSERT_EQ(db.size(), static_cast<uint64_t>(kept));
    ASSERT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
    // These keys make the leaves merge, and the next checkpoint must hold the merged ones.
    for (int i = 3000; i < 4000; ++i) {
      StringSet(db, key(i), "v", kNoExpiry);
      db.Delete(key(i));
    }
  }
}

// Returns keys of one slot whose hashes share so many bits that their leaf cannot split.
std::vector<std::string> CollidingKeys(size_t count) {
  std::vector<std::string> keys;
  for (int i = 0; keys.size() < count; ++i) {
    std::string key = "{collide}" + std::to_string(i);
    if (Hash64(key, kOptions.hash_seed) >> 54 == 0) keys.push_back(std::move(key));
  }
  return keys;
}

// Makes one random change to a key with a short value.
void ChangeSmallKey(Keyspace& keyspace, const std::vector<std::string>& keys, Random& random) {
  const StripeLock lock(keyspace, AllStripes(), LockMode::kExclusive);
  const auto now_ms = static_cast<int64_t>(random.OneIn(10) ? 1000 + random.Below(5000) : 1);
  Db db(keyspace, static_cast<int>(random.Below(2)), {.now_ms = now_ms, .log_index = 1});
  const std::string& key = keys[random.Below(keys.size())];
  const std::string bytes(1 + random.Below(20), static_cast<char>('a' + random.Below(26)));
  switch (random.Below(12)) {
    case 0:
      db.Delete(key);
      break;
    case 1:
      db.DeleteExpired(key);
      break;
    case 2:
      db.Rename(key, db, keys[random.Below(keys.size())]);
      break;
    case 3:
      db.SetExpiry(key, 1000 + static_cast<int64_t>(random.Below(5000)));
      break;
    case 4:
      db.ClearExpiry(key);
      break;
    case 5:
      StringAppend(db, key, bytes);
      break;
    case 6:
      StringSetRange(db, key, random.Below(10), bytes);
      break;
    case 7:
      *StringOpen(db, key, random.Below(10), 1) ^= 1;
      break;
    case 8:
      StringSetInt(db, key, static_cast<int64_t>(random.Below(1000)), kNoExpiry);
      break;
    case 9:
      static_cast<void>(db.Find(key));  // A read notes its access in the object.
      break;
    default:
      StringSet(db, key, bytes, kNoExpiry);
      break;
  }
}

// Leaves split, shrink and overflow while only some of their objects are saved.
TEST_P(CheckpointProperty, SavesEachObjectOfACrowdedLeafOnce) {
  Random random(GetParam());
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, kSmallParts);
  DefragCursor defrag;
  std::vector<std::string> keys = CollidingKeys(60);
  const auto change = [&](uint64_t count) {
    while (count-- > 0) ChangeSmallKey(keyspace, keys, random);
    defrag.Step(keyspace, [](const void*) { return true; });
  };
  for (int round = 0; round < 30; ++round) {
    const auto digest = keyspace.Digest(0);
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, 1);
    for (int i = 0; i < 40; ++i) {
      keys.push_back("{" + std::to_string(i % 4) + "}" + std::to_string(keys.size()));
    }
    change(random.Below(keys.size() * 2));
    files.before_append = [&] { change(random.Below(20)); };
    const bool fails = round % 5 == 3;  // A failed run leaves stale marks.
    files.writes_left = fails ? 9 : 1 << 30;
    const Status status = checkpointer.Run();
    files.before_append = nullptr;
    ASSERT_EQ(status.ok(), !fails) << status.ToString();
    change(200);
    if (fails) continue;
    const Loaded loaded = LoadFrom(files);
    ASSERT_EQ(Picture(*loaded.keyspace), at_begin) << "round " << round;
    ASSERT_EQ(loaded.keyspace->Digest(0), digest) << "round " << round;
  }
}

// The disk fills up after any number of writes. A restart loads the old state, and the next
// checkpoint succeeds.
TEST_P(CheckpointProperty, FailedRunKeepsPreviousCheckpoint) {
  Workload workload(GetParam());
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, kSmallParts);
  workload.Steps(keyspace, 500);
  std::string valid = Picture(*LoadFrom(files).keyspace);
  int failures = 0;
  for (int writes = 0;; ++writes) {
    workload.Steps(keyspace, 20);
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, workload.log_index());
    files.writes_left = writes;
    files.before_append = [&] {
      if (workload.random().OneIn(8)) workload.Step(keyspace);
    };
    const Status status = checkpointer.Run();
    files.before_append = nullptr;
    files.writes_left = 1 << 30;
    if (status.ok()) valid = at_begin;
    ASSERT_EQ(Picture(*LoadFrom(files).keyspace), valid) << "after " << writes << " writes";
    if (status.ok()) break;
    ++failures;
    ASSERT_EQ(status.code(), StatusCode::kNoSpace) << status.ToString();
    EXPECT_FALSE(files.Open("checkpoint.new").ok()) << "a full disk gets its space back";
  }
  EXPECT_GT(failures, 5);
}

memory::Usage FullContainer() { return {.limit_bytes = 1 << 30, .unreclaimable_bytes = 1 << 30}; }

TEST_P(CheckpointProperty, TheApplierWritesOldValuesWhileMemoryIsShort) {
  Workload workload(GetParam());
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.read_usage = FullContainer});
  workload.Steps(keyspace, 500);
  for (const bool abandons : {false, true, false}) {
    Db db(keyspace, 0, {.now_ms = 10, .log_index = workload.log_index()});
    StringSet(db, "large", std::string(100'000, 'v'), kNoExpiry);
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, workload.log_index());
    db.Delete("large");
    ASSERT_TRUE(files.Open("checkpoint.new").ok());
    workload.Steps(keyspace, 50);
    if (abandons) {
      checkpointer.Abandon();
      EXPECT_FALSE(files.Open("checkpoint.new").ok());
      continue;
    }
    int steps = 200;
    const auto pace = [&](uint64_t) -> int64_t {
      if (steps-- > 0) workload.Step(keyspace);
      return 0;
    };
    ASSERT_TRUE(checkpointer.Run(pace).ok());
    ASSERT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
  }
}

INSTANTIATE_TEST_SUITE_P(Seeds, CheckpointProperty, ::testing::Range<uint64_t>(1, 5));

// The applier overflows the queue between Begin and Run.
TEST(Checkpoint, ChangesBetweenBeginAndRunAreNotLost) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.queue_bytes_max = 1000});
  Workload workload(3);
  workload.Steps(keyspace, 280);
  const std::string at_begin = Picture(keyspace);
  Begin(keyspace, checkpointer, 1);
  workload.Steps(keyspace, 1000);
  ASSERT_TRUE(checkpointer.Run().ok());
  EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
}

TEST(Checkpoint, AWriteSavesOnlyTheValueThatItReplaces) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.queue_bytes_max = 4 * size_t{3500}});
  Db db(keyspace, 0, {.now_ms = 10, .log_index = 1});
  const auto set = [&](int from, int to) {
    for (int i = from; i < to; ++i) {
      StringSet(db, "{one}" + std::to_string(i), std::string(1000, 'v'), kNoExpiry);
    }
  };
  set(0, 100);
  Begin(keyspace, checkpointer, 1);
  for (int again = 0; again < 2; ++again) {
    set(0, 3);
    set(100, 200);
  }
  EXPECT_FALSE(checkpointer.FallsBehind()) << "three old values wait";
  set(3, 4);
  EXPECT_TRUE(checkpointer.FallsBehind());
  ASSERT_TRUE(checkpointer.Run().ok());
}

TEST(Checkpoint, FewOldValuesWaitWhileMemoryIsShort) {
  constexpr size_t kAllBytes = 2'000'000;
  for (const size_t value_bytes : {1000, 200'000}) {
    TestFiles files;
    Keyspace keyspace(kOptions);
    Checkpointer checkpointer(&keyspace, &files, {.read_usage = FullContainer});
    Db db(keyspace, 0, {.now_ms = 10, .log_index = 1});
    Workload workload(1);
    const auto overwrite_all = [&] {
      for (size_t i = 0; i < kAllBytes / value_bytes; ++i) {
        std::string value(value_bytes, '\0');  // Random bytes keep their size in the file.
        for (char& byte : value) byte = static_cast<char>(workload.random().Below(256));
        StringSet(db, std::to_string(i), value, kNoExpiry);
      }
    };
    overwrite_all();
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, 1);
    overwrite_all();
    EXPECT_TRUE(checkpointer.FallsBehind());
    EXPECT_GT(checkpointer.progress().bytes_written, kAllBytes / 4 * 3) << value_bytes;
    ASSERT_TRUE(checkpointer.Run().ok());
    EXPECT_FALSE(checkpointer.FallsBehind());
    EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
  }
}

TEST(Checkpoint, DropsOldValuesAfterTheApplierHasFailedToWrite) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.queue_bytes_max = 1000});
  Db db(keyspace, 0, {.now_ms = 10, .log_index = 1});
  const auto overwrite_all = [&] {
    for (int i = 0; i < 100; ++i)
      StringSet(db, std::to_string(i), std::string(2000, 'v'), kNoExpiry);
  };
  overwrite_all();
  Begin(keyspace, checkpointer, 1);
  files.writes_left = 0;
  overwrite_all();
  EXPECT_FALSE(checkpointer.FallsBehind()) << "the queue is empty";
  files.writes_left = 1 << 30;
  EXPECT_EQ(checkpointer.Run().code(), StatusCode::kNoSpace);
  Begin(keyspace, checkpointer, 2);
  ASSERT_TRUE(checkpointer.Run().ok());
  EXPECT_EQ(Picture(*LoadFrom(files).keyspace), Picture(keyspace));
}

TEST(Checkpoint, KeepsHashesWhoseFieldsExpireMeanwhile) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, kSmallParts);
  Db early(keyspace, 0, {.now_ms = 10, .log_index = 1});
  Db late(keyspace, 0, {.now_ms = 1000, .log_index = 2});
  std::vector<std::string> keys;
  for (const int fields : {2, 60, 2000}) {
    for (const bool all_expire : {false, true}) {
      keys.push_back("{one}" + std::to_string(keys.size()));
      HashWriter writer(early, keys.back());
      for (int i = 0; i < fields; ++i) {
        writer.Set(std::to_string(i), "value", all_expire || i > 0 ? 100 : kNoExpiry);
      }
    }
  }
  const std::string at_begin = Picture(keyspace);
  Begin(keyspace, checkpointer, 1);
  for (const std::string& key : keys) {
    late.DeleteExpired(key);
    HashWriter(late, key).Set("1", "new", kNoExpiry);
  }
  ASSERT_TRUE(checkpointer.Run().ok());
  EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
}

TEST(Checkpoint, KeepsAPartlySavedDatabaseThatIsFlushedOrSwapped) {
  for (const bool flush : {false, true}) {
    TestFiles files;
    Keyspace keyspace(kOptions);
    Checkpointer checkpointer(&keyspace, &files, kSmallParts);
    const AccessContext access{.now_ms = 10, .log_index = 1};
    const auto set_every = [&](int step, const std::string& value) {
      for (int index = 0; index < 2; ++index) {
        Db db(keyspace, index, access);
        for (int i = 0; i < 100; i += step) {
          StringSet(db, "{one}" + std::to_string(i), value + std::to_string(index), kNoExpiry);
        }
      }
    };
    set_every(1, "old");
    const std::string at_begin = Picture(keyspace);
    Begin(keyspace, checkpointer, 1);
    set_every(3, "new");
    flush ? Db(keyspace, 0, access).Clear() : keyspace.SwapDatabases(0, 1, access);
    set_every(2, "newer");
    ASSERT_TRUE(checkpointer.Run().ok());
    EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin) << "flush " << flush;
  }
}

TEST(Checkpoint, WritesOldValuesWhileItPauses) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.written_together_bytes = 4 << 10});
  Db db(keyspace, 1, {.now_ms = 10, .log_index = 1});
  StringSet(db, "first", "", kNoExpiry);
  keyspace.SwapDatabases(0, 1, db.access());
  Random random(1);
  const auto set_all = [&] {
    for (int key = 0; key < 1000; ++key) {
      std::string value(200, ' ');
      for (char& byte : value) byte = static_cast<char>(random.Next());
      StringSet(db, std::to_string(key), value, kNoExpiry);
    }
  };
  set_all();
  Begin(keyspace, checkpointer, 1);
  set_all();
  int pauses = 0;
  const auto pause_until_written = [&](uint64_t) -> int64_t {
    if (checkpointer.progress().bytes_written >= 200'000) return 0;
    if (++pauses == 1000) checkpointer.Cancel();
    return 1;
  };
  EXPECT_TRUE(checkpointer.Run(pause_until_written).ok());
}

TEST(Checkpoint, AWriteWaitsForOnePortionOfAFullQueue) {
  constexpr size_t kQueueBytes = 1 << 20;
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files,
                            {.written_together_bytes = 16 << 10, .queue_bytes_max = kQueueBytes});
  Db db(keyspace, 0, {.now_ms = 10, .log_index = 1});
  Random random(1);
  uint64_t longest_wait_bytes = 0;
  const auto set_all = [&] {
    for (int key = 0; key < 20'000; ++key) {
      std::string value(200, ' ');
      for (char& byte : value) byte = static_cast<char>(random.Next());
      const uint64_t before = checkpointer.progress().bytes_written;
      StringSet(db, std::to_string(key), value, kNoExpiry);
      longest_wait_bytes =
          std::max(longest_wait_bytes, checkpointer.progress().bytes_written - before);
    }
  };
  set_all();
  const std::string at_begin = Picture(keyspace);
  Begin(keyspace, checkpointer, 1);
  bool overwritten = false;
  const auto overwrite_once = [&](uint64_t) {
    if (!std::exchange(overwritten, true)) set_all();
    return 0;
  };
  ASSERT_TRUE(checkpointer.Run(overwrite_once).ok());
  EXPECT_GT(longest_wait_bytes, 0u);
  EXPECT_LT(longest_wait_bytes, kQueueBytes / 8);
  EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
}

TEST(Checkpoint, CountsUnsavedChanges) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files);
  const auto unsaved = [&] { return checkpointer.progress().unsaved_changes; };
  Db db(keyspace, 1, {.now_ms = 10, .log_index = 1});
  for (const char* key : {"a", "b", "c"}) StringSet(db, key, "value", kNoExpiry);
  StringSet(db, "short-lived", "value", 20);
  EXPECT_FALSE(db.Delete("missing"));
  EXPECT_EQ(unsaved(), 4u);
  Begin(keyspace, checkpointer, 1);
  EXPECT_TRUE(db.Delete("a"));
  EXPECT_EQ(unsaved(), 5u) << "until the checkpoint is complete";
  ASSERT_TRUE(checkpointer.Run().ok());
  EXPECT_EQ(unsaved(), 1u);
  EXPECT_TRUE(Db(keyspace, 1, {.now_ms = 30, .log_index = 2}).DeleteExpired("short-lived"));
  EXPECT_EQ(unsaved(), 1u) << "nobody could see the key any more";
  db.Clear();
  EXPECT_EQ(unsaved(), 3u) << "each key that was there";
  const Cause command{.command = "set"};
  Db of_command(keyspace, 1, {.now_ms = 30, .log_index = 3, .cause = &command});
  for (const char* value : {"1", "2"}) StringSet(of_command, "a", value, kNoExpiry);
  EXPECT_EQ(unsaved(), 4u) << "a key counts once for each command";
}

TEST(Checkpoint, HoldsLargeKeysFieldsAndValues) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files);
  Db db(keyspace, 1, {.now_ms = 1, .log_index = 1});
  StringSet(db, std::string(3 << 20, 'k'), "value", kNoExpiry);
  StringSet(db, std::string(3 << 20, 'l'), std::string(20 << 20, 's'), 1'000'000);
  {
    HashWriter large(db, "large fields");
    large.Set("large", std::string(5 << 20, 'v'));
    large.Set("small", "v");
    HashWriter many(db, "many fields");
    for (int i = 0; i < 10'000; ++i) many.Set("field" + std::to_string(i), std::string(100, 'v'));
  }
  Begin(keyspace, checkpointer, 1);
  std::string at_begin = Picture(keyspace);
  {
    HashWriter many(db, "many fields");
    for (int i = 0; i < 10'000; i += 7) many.Delete("field" + std::to_string(i));
    StringSetRange(db, std::string(3 << 20, 'l'), 1 << 20, "changed");
    db.Delete("large fields");
  }
  ASSERT_TRUE(checkpointer.Run().ok());
  EXPECT_EQ(Picture(*LoadFrom(files).keyspace), at_begin);
}

TEST(Checkpoint, KeepsItsPaceUntilItIsCancelled) {
  TestFiles files;
  Keyspace keyspace(kOptions);
  Checkpointer checkpointer(&keyspace, &files, {.written_together_bytes = 1});
  Workload workload(3);
  workload.Steps(keyspace, 1000);
  Begin(keyspace, checkpointer, 1);
  Status ended;
  std::thread run([&] { ended = checkpointer.Run([](uint64_t) { return 1'000'000'000; }); });
  while (checkpointer.progress().pages_written == 0) std::this_thread::yield();
  checkpointer.Cancel();
  run.join();
  EXPECT_EQ(ended.code(), StatusCode::kAborted);
  EXPECT_EQ(LoadFrom(files).meta.applied_index, 0u);
}

}  // namespace
}  // namespace kiwi::keyspace
