// Tests power cuts, failing disks and full disks, on a FaultInjectionFs.
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <memory>
#include <stdexcept>
#include <string>
#include <thread>

#include "base/random.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/factory.h"
#include "storage/kv/leveldb/env.h"
#include "storage/kv/wal_order.h"
#include "testing/temp_dir.h"
#include "testing/wait.h"

namespace kiwi::storage {
namespace {

class Crash : public ::testing::TestWithParam<std::string> {
 protected:
  void SetUp() override { Open(); }
  void TearDown() override { backend_.reset(); }

  BackendOptions options() {
    BackendOptions options;
    options.name = GetParam();
    options.path = dir_.path();
    options.profile = Profile::kLog;
    options.write_buffer_bytes = write_buffer_bytes_;
    options.fault_fs = &fault_fs_;
    return options;
  }
  Status TryOpen() {
    auto opened = OpenBackend(options());
    if (!opened.ok()) return opened.status();
    backend_ = std::move(opened).value();
    return {};
  }
  void Open() {
    const Status status = TryOpen();
    // The test cannot continue without a backend. GoogleTest reports the exception.
    if (!status.ok()) throw std::runtime_error(status.ToString());
  }
  void PowerCut(FaultInjectionFs::Tails tails = FaultInjectionFs::Tails::kDrop) {
    fault_fs_.Crash(tails);
    backend_.reset();
    Open();
  }

  Status Put(std::string_view key, std::string_view value, bool sync = false) {
    const auto batch = backend_->NewBatch();
    batch->Put(key, value);
    return backend_->Write({sync}, batch.get());
  }
  std::string Get(std::string_view key) {
    std::string value;
    const Status status = backend_->Get({}, key, &value);
    if (status.code() == StatusCode::kNotFound) return "(none)";
    return status.ok() ? value : status.ToString();
  }
  // Returns how many of the keys 0, 1, 2, … exist without a gap.
  int Consecutive() {
    int n = 0;
    while (Get(std::to_string(n)) != "(none)") ++n;
    return n;
  }

  testing::TempDir dir_;
  FaultInjectionFs fault_fs_{7};
  size_t write_buffer_bytes_ = 4 << 20;
  std::unique_ptr<Backend> backend_;
};

TEST_P(Crash, KeepsOnlySyncedWrites) {
  ASSERT_TRUE(Put("a", "1", true).ok());
  ASSERT_TRUE(Put("b", "2").ok());
  EXPECT_EQ(Get("b"), "2");
  PowerCut();
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Get("b"), "(none)");
}

TEST_P(Crash, StatsCountLogFiles) {
  ASSERT_TRUE(Put("a", std::string(50000, 'x')).ok());
  EXPECT_GE(backend_->GetStats().wal_bytes, 50000u);
  EXPECT_GT(backend_->GetStats().memory_bytes, 0u);
  ASSERT_TRUE(backend_->Flush().ok());
  EXPECT_LT(backend_->GetStats().wal_bytes, 5000u);
}

TEST_P(Crash, SyncCoversEarlierWrites) {
  ASSERT_TRUE(Put("a", "1").ok());
  ASSERT_TRUE(Put("b", "2").ok());
  ASSERT_TRUE(backend_->Sync().ok());
  ASSERT_TRUE(Put("c", "3").ok());
  PowerCut();
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Get("b"), "2");
  EXPECT_EQ(Get("c"), "(none)");
}

// The power cut brings back the log that the restart has replaced, with a torn end.
TEST_P(Crash, OpensAfterRestartAndPowerCut) {
  for (int round = 0; round < 4; ++round) {
    ASSERT_TRUE(Put("synced", std::to_string(round), true).ok());
    ASSERT_TRUE(Put("unsynced", std::string(5000, 'x')).ok());
    backend_.reset();
    Open();
    ASSERT_TRUE(Put("later", "1").ok());
    PowerCut(FaultInjectionFs::Tails::kTear);
    EXPECT_EQ(Get("synced"), std::to_string(round));
  }
}

// LevelDB syncs only its newest log, while older writes are still in the previous one.
TEST_P(Crash, SyncCoversWritesBeforeLogSwitch) {
  backend_.reset();
  write_buffer_bytes_ = 128 << 10;
  Open();
  const std::string value(10000, 'x');
  for (int round = 0; round < 20; ++round) {
    for (int i = 0; i < 15; ++i) {
      ASSERT_TRUE(Put(std::to_string(round * 15 + i), value).ok());
    }
    if (round % 3 == 0) {
      ASSERT_TRUE(backend_->Sync().ok()) << round;
    }
    const int synced = (round / 3 * 3 + 1) * 15;
    if (round % 5 == 4) {
      PowerCut();
      ASSERT_GE(Consecutive(), synced) << "round " << round;
      for (int i = 0; i < (round + 1) * 15; ++i) {  // Rewrite the unsynced keys that were lost.
        ASSERT_TRUE(Put(std::to_string(i), value).ok());
      }
      ASSERT_TRUE(backend_->Sync().ok());
    }
  }
}

TEST_P(Crash, AlwaysLeavesPrefixOfWrites) {
  backend_.reset();
  write_buffer_bytes_ = 128 << 10;
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    Random random(seed);
    Open();
    int next = Consecutive();
    int synced = next;
    for (uint64_t steps = 20 + random.Below(60); steps > 0; --steps) {
      const bool sync = random.OneIn(8);
      ASSERT_TRUE(Put(std::to_string(next++), std::string(random.Below(8000), 'v'), sync).ok());
      if (sync) synced = next;
      if (random.OneIn(25)) {
        ASSERT_TRUE(backend_->Flush().ok());
        synced = next;
      }
    }
    fault_fs_.Crash(FaultInjectionFs::Tails::kTear);
    backend_.reset();
    Open();
    const int left = Consecutive();
    ASSERT_GE(left, synced);
    ASSERT_LE(left, next);
    // No key survives after a gap.
    for (int i = left; i < next; ++i) ASSERT_EQ(Get(std::to_string(i)), "(none)") << i;
    backend_.reset();
  }
  Open();
}

TEST_P(Crash, BatchesAreAtomic) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    const std::string tag = std::to_string(seed);
    const auto batch = backend_->NewBatch();
    for (int i = 0; i < 30; ++i) batch->Put(tag + "/" + std::to_string(i), std::string(3000, 'x'));
    ASSERT_TRUE(backend_->Write({}, batch.get()).ok());
    PowerCut(FaultInjectionFs::Tails::kTear);
    const bool there = Get(tag + "/0") != "(none)";
    for (int i = 0; i < 30; ++i) {
      ASSERT_EQ(Get(tag + "/" + std::to_string(i)) != "(none)", there) << "seed " << seed;
    }
  }
}

TEST_P(Crash, DetectsLostSync) {
  // Checks the tests above: they prove something only if they fail when a sync makes nothing
  // durable.
  fault_fs_.faults().OnlyPathsWith(".log");
  fault_fs_.faults().LieAboutAllSyncs(true);
  ASSERT_TRUE(Put("a", "1", true).ok());
  fault_fs_.faults().Clear();
  PowerCut();
  EXPECT_EQ(Get("a"), "(none)");

  fault_fs_.faults().OnlyPathsWith(".log");
  fault_fs_.faults().LieAboutSync(2);
  ASSERT_TRUE(Put("b", "1", true).ok());
  ASSERT_TRUE(Put("c", "1", true).ok());
  PowerCut();
  EXPECT_EQ(Get("b"), "1");
  EXPECT_EQ(Get("c"), "(none)");
}

TEST_P(Crash, FailedSyncStopsWritesUntilResume) {
  ASSERT_TRUE(Put("before", "1", true).ok());
  ASSERT_TRUE(Put("unsynced", "1").ok());
  fault_fs_.faults().OnlyPathsWith(".log");
  fault_fs_.faults().FailSync(1);
  const Status failed = Put("failed", "1", true);
  EXPECT_EQ(failed.code(), StatusCode::kIo) << failed.ToString();
  // The disk works again, but its losses are unknown, so all writes and syncs must fail.
  EXPECT_EQ(Put("later", "1").code(), StatusCode::kIo);
  EXPECT_EQ(Put("later", "1", true).code(), StatusCode::kIo);
  EXPECT_EQ(backend_->Sync().code(), StatusCode::kIo);
  EXPECT_EQ(backend_->Flush().code(), StatusCode::kIo);
  EXPECT_EQ(Get("before"), "1");
  EXPECT_EQ(Get("later"), "(none)");

  const Status resumed = backend_->Resume();
  ASSERT_TRUE(resumed.ok()) << resumed.ToString();
  EXPECT_EQ(Get("before"), "1");
  EXPECT_EQ(Get("unsynced"), "1");
  ASSERT_TRUE(Put("after", "1", true).ok());
  PowerCut();
  EXPECT_EQ(Get("before"), "1");
  EXPECT_EQ(Get("unsynced"), "1") << "it was written before a sync that succeeded";
  EXPECT_EQ(Get("after"), "1");
  EXPECT_EQ(Get("later"), "(none)");
}

TEST_P(Crash, FailedSeparateSyncStopsWrites) {
  ASSERT_TRUE(Put("a", "1").ok());
  fault_fs_.faults().FailSync(1);
  EXPECT_EQ(backend_->Sync().code(), StatusCode::kIo);
  EXPECT_EQ(backend_->Sync().code(), StatusCode::kIo);
  EXPECT_EQ(Put("b", "1").code(), StatusCode::kIo);
  ASSERT_TRUE(backend_->Resume().ok());
  ASSERT_TRUE(Put("b", "1", true).ok());
  PowerCut();
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Get("b"), "1");
}

TEST_P(Crash, ResumeFailsWhileDiskFails) {
  ASSERT_TRUE(Put("a", "1", true).ok());
  fault_fs_.faults().FailAllSyncs(true);
  EXPECT_FALSE(Put("b", "1", true).ok());
  EXPECT_FALSE(backend_->Resume().ok());
  EXPECT_FALSE(Put("c", "1").ok());
  EXPECT_FALSE(backend_->Resume().ok());
  fault_fs_.faults().Clear();
  const Status resumed = backend_->Resume();
  ASSERT_TRUE(resumed.ok()) << resumed.ToString();
  EXPECT_EQ(Get("a"), "1");
  ASSERT_TRUE(Put("d", "1", true).ok());
  PowerCut();
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Get("d"), "1");
}

// A folder that was re-created under the path would open as an empty database.
TEST_P(Crash, ResumeNeedsOriginalFolder) {
  ASSERT_TRUE(Put("a", "1", true).ok());
  fault_fs_.faults().FailSync(1);
  EXPECT_FALSE(Put("b", "2", true).ok());
  const std::string moved = dir_.path() + ".moved";
  std::filesystem::rename(dir_.path(), moved);
  std::filesystem::create_directory(dir_.path());
  EXPECT_EQ(backend_->Resume().code(), StatusCode::kIo);
  EXPECT_EQ(Get("a"), "1");
  std::filesystem::remove(dir_.path());
  std::filesystem::rename(moved, dir_.path());
  const Status resumed = backend_->Resume();
  EXPECT_TRUE(resumed.ok()) << resumed.ToString();
  EXPECT_EQ(Get("a"), "1");
}

TEST_P(Crash, ResumeWaitsForReaders) {
  ASSERT_TRUE(Put("a", "1", true).ok());
  auto it = backend_->NewIterator({});
  auto view = backend_->GetSnapshot();
  it->SeekToFirst();
  fault_fs_.faults().FailSync(1);
  EXPECT_FALSE(Put("b", "2", true).ok());
  EXPECT_EQ(backend_->Resume().code(), StatusCode::kBusy);
  ASSERT_TRUE(it->Valid()) << it->status().ToString();
  EXPECT_EQ(it->value(), "1");
  it.reset();
  EXPECT_EQ(backend_->Resume().code(), StatusCode::kBusy) << "a snapshot is a reader, too";
  EXPECT_EQ(Put("c", "3").code(), StatusCode::kIo) << "and nothing is written meanwhile";
  view.reset();
  const Status resumed = backend_->Resume();
  ASSERT_TRUE(resumed.ok()) << resumed.ToString();
  ASSERT_TRUE(Put("c", "3", true).ok());
  EXPECT_EQ(Get("a"), "1");
}

TEST_P(Crash, PowerFailureAfterFailedSyncKeepsAcknowledgedWrites) {
  for (int i = 0; i < 50; ++i)
    ASSERT_TRUE(Put(std::to_string(i), std::string(1000, 'a'), true).ok());
  fault_fs_.faults().FailSync(1);
  EXPECT_FALSE(Put("failed", std::string(50000, 'b'), true).ok());
  PowerCut(FaultInjectionFs::Tails::kTear);
  EXPECT_GE(Consecutive(), 50);
}

TEST_P(Crash, FullDiskRefusesWritesUntilThereIsSpace) {
  ASSERT_TRUE(Put("a", "1", true).ok());
  fault_fs_.faults().LimitSpace(10000);
  Status status;
  int written = 0;
  while (status.ok() && written < 1000) {
    status = Put(std::to_string(written), std::string(500, 'x'), true);
    if (status.ok()) ++written;
  }
  EXPECT_EQ(status.code(), StatusCode::kNoSpace) << status.ToString();
  EXPECT_GT(written, 5);
  EXPECT_EQ(Put("b", "1").code(), StatusCode::kNoSpace);
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Consecutive(), written);
  EXPECT_FALSE(backend_->Resume().ok());
  EXPECT_EQ(Get("a"), "1") << "reads continue after a Resume that failed";

  fault_fs_.faults().UnlimitSpace();
  const Status resumed = backend_->Resume();
  ASSERT_TRUE(resumed.ok()) << resumed.ToString();
  EXPECT_EQ(Consecutive(), written);
  ASSERT_TRUE(Put("b", "1", true).ok());
  PowerCut();
  EXPECT_EQ(Get("a"), "1");
  EXPECT_EQ(Get("b"), "1");
  EXPECT_EQ(Consecutive(), written);
}

TEST_P(Crash, SurvivesFullDiskInBackgroundWork) {
  backend_.reset();
  write_buffer_bytes_ = 128 << 10;
  Open();
  int acknowledged = 0;
  fault_fs_.faults().LimitSpace(3 << 20);
  Status status;
  while (status.ok() && acknowledged < 5000) {
    status = Put(std::to_string(acknowledged), std::string(3000, 'x'), acknowledged % 10 == 0);
    if (status.ok()) ++acknowledged;
  }
  EXPECT_EQ(status.code(), StatusCode::kNoSpace) << status.ToString();
  EXPECT_EQ(Consecutive(), acknowledged);
  fault_fs_.faults().UnlimitSpace();
  const Status resumed = backend_->Resume();
  ASSERT_TRUE(resumed.ok()) << resumed.ToString();
  ASSERT_TRUE(Put("b", "1", true).ok());
  PowerCut();
  EXPECT_GE(Consecutive(), acknowledged);
}

class LevelDbCrash : public Crash {
 protected:
  void WriteOverlappingTables() {
    backend_.reset();
    write_buffer_bytes_ = 32 << 20;
    Open();
    for (int i = 0; i < 600; ++i) ASSERT_TRUE(Put(std::to_string(i), std::string(10000, 'x')).ok());
    ASSERT_TRUE(backend_->Flush().ok());
    ASSERT_TRUE(Put("0", "newer").ok());
    ASSERT_TRUE(backend_->Flush().ok());
  }
};
INSTANTIATE_TEST_SUITE_P(All, LevelDbCrash, ::testing::Values("leveldb"));

// A node that refuses writes may never call Resume(), but needs the space for its next checkpoint.
TEST_P(LevelDbCrash, FailedCompactionFreesItsTablesWithoutResume) {
  WriteOverlappingTables();
  const uint64_t bytes_max = backend_->GetStats().disk_bytes + 100'000;

  fault_fs_.faults().LimitSpace(3 << 20);
  ASSERT_EQ(backend_->Compact().code(), StatusCode::kNoSpace);
  EXPECT_TRUE(testing::Eventually([&] { return backend_->GetStats().disk_bytes < bytes_max; }));
  EXPECT_EQ(Consecutive(), 600);

  fault_fs_.faults().UnlimitSpace();
  ASSERT_TRUE(backend_->Resume().ok());
  PowerCut();
  EXPECT_EQ(Get("0"), "newer");
  EXPECT_EQ(Consecutive(), 600);
}

TEST_P(LevelDbCrash, SurvivesFailedSyncDuringCompaction) {
  WriteOverlappingTables();
  const uint64_t with_new_table = backend_->GetStats().disk_bytes + (2 << 20);
  fault_fs_.faults().OnlyPathsWith(".ldb");
  fault_fs_.faults().SlowSyncs(std::chrono::milliseconds(300));
  std::atomic<bool> compacted{false};
  std::thread compaction([&] {
    (void)backend_->Compact();
    compacted = true;
  });
  EXPECT_TRUE(testing::Eventually(
      [&] { return compacted || backend_->GetStats().disk_bytes > with_new_table; }));

  fault_fs_.faults().Clear();
  fault_fs_.faults().FailAllSyncs(true);
  EXPECT_FALSE(Put("lost", "1", true).ok());
  compaction.join();

  fault_fs_.faults().Clear();
  PowerCut();
  EXPECT_EQ(Get("0"), "newer");
  EXPECT_EQ(Consecutive(), 600);
}

TEST_P(Crash, FlippedBitsNeverReturnWrongData) {
  for (int i = 0; i < 200; ++i) ASSERT_TRUE(Put(std::to_string(i), std::string(2000, 'x')).ok());
  ASSERT_TRUE(backend_->Flush().ok());
  for (int round = 0; round < 10; ++round) {
    backend_.reset();
    fault_fs_.faults().FlipReadBits(2);
    const Status opened = TryOpen();
    if (opened.ok()) {
      for (int i = 0; i < 200; ++i) {
        std::string value;
        const Status status = backend_->Get({}, std::to_string(i), &value);
        ASSERT_NE(status.code(), StatusCode::kNotFound) << i;
        if (status.ok()) {
          ASSERT_EQ(value, std::string(2000, 'x'));
        }
      }
    }
    fault_fs_.faults().Clear();
  }
  backend_.reset();
  Open();
  EXPECT_EQ(Consecutive(), 200);
}

// Kills a real process, which must leave exactly its synced state.
TEST_P(Crash, KilledProcessLeavesSyncedState) {
  backend_.reset();
  int ready[2];
  ASSERT_EQ(pipe(ready), 0);
  const pid_t child = fork();
  ASSERT_GE(child, 0);
  if (child == 0) {
    FaultInjectionFs fault_fs;
    BackendOptions mine = options();
    mine.fault_fs = &fault_fs;
    auto opened = OpenBackend(mine);
    bool ok = opened.ok();
    for (int i = 0; ok && i < 40; ++i) {
      const auto batch = (*opened)->NewBatch();
      batch->Put(std::to_string(i), "value");
      ok = (*opened)->Write({i == 19}, batch.get()).ok();
    }
    const char answer = ok ? 'y' : 'n';
    if (write(ready[1], &answer, 1) != 1) _exit(1);
    while (true) pause();
  }
  char answer = 0;
  ASSERT_EQ(read(ready[0], &answer, 1), 1);
  kill(child, SIGKILL);
  int ended = 0;
  waitpid(child, &ended, 0);
  close(ready[0]);
  close(ready[1]);
  ASSERT_EQ(answer, 'y');
  fault_fs_.Crash();  // Drops the cached view of the directory.
  Open();
  EXPECT_EQ(Consecutive(), 20);
}

// An edit of the MANIFEST that names a new file may reach the disk before anything is synced.
TEST(LevelEnvTest, MakesNewNamesDurable) {
  const testing::TempDir dir;
  FaultInjectionFs fault_fs;
  WalOrder order;
  for (const char* const name : {"/000004.log", "/000005.ldb"}) {
    const auto env = NewLevelEnv({.fault_fs = &fault_fs}, &order);
    leveldb::WritableFile* created = nullptr;
    ASSERT_TRUE(env->NewWritableFile(dir.path() + name, &created).ok());
    const std::unique_ptr<leveldb::WritableFile> file(created);
    fault_fs.Crash();
    EXPECT_TRUE(fault_fs.Exists(fault_fs.session(), dir.path() + name)) << name;
  }
}

INSTANTIATE_TEST_SUITE_P(All, Crash, ::testing::Values("rocksdb", "leveldb"),
                         [](const auto& param) { return param.param; });

}  // namespace
}  // namespace kiwi::storage
