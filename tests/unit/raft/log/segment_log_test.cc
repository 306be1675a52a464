// The segments engine on disks that crash in the middle of a write, flip bits, fail or run full.
#include "raft/log/segment_log.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <memory>
#include <string>
#include <vector>

#include "raft/log/open_log.h"
#include "raft/log/segment_recovery.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/fs/sectors.h"
#include "testing/damage.h"
#include "testing/memory_blocks.h"
#include "testing/temp_dir.h"

namespace kiwi::raft {
namespace {

using kiwi::testing::MemoryBlocks;
using kiwi::testing::ReadFile;
using storage::kSectorBytes;

constexpr uint64_t kSegmentBytes = 64 << 10;

Entry MakeSegmentEntry(LogIndex index, Term term, size_t bytes) {
  Random random(index);
  std::string data(bytes, '\0');
  for (char& c : data) c = static_cast<char>(random.Next());
  return {term, index, EntryType::kNormal, std::make_shared<const std::string>(std::move(data))};
}

Status Append(SegmentLog* log, const Entry& entry, bool sync = true) {
  const std::vector<Entry> entries = {entry};
  const HardState hard_state{entry.term, 1, entry.index - 1};
  LogBatch batch;
  batch.entries = &entries;
  batch.hard_state = &hard_state;
  batch.sync = sync;
  return log->Write(batch);
}

// The result of reading a segment's bytes.
struct Reading {
  Status status;
  LogIndex last = 0;
  LogIndex commit = 0;
};
Reading ReadSegment(const std::string& bytes) {
  const auto file = std::make_shared<MemoryBlocks>(bytes);
  const auto first = storage::ReadFirstBlock(*file);
  if (!first.ok()) return {first.status()};
  const auto header = DecodeSegmentHeader(*first);
  if (!header.ok()) return {header.status()};
  LogState state(kNoLimit);
  EntryPlaces places;
  SegmentReplay replay(&state, &places);
  Reading reading;
  reading.status = replay.Add(std::make_shared<const Segment>(Segment{"file", file, *header}), {});
  if (reading.status.ok()) reading.status = replay.Finish();
  reading.last = state.last_index();
  reading.commit = state.hard_state().commit;
  for (LogIndex i = state.first_index(); reading.status.ok() && i <= state.last_index(); ++i) {
    const Entry& entry = state.cached(i);
    EXPECT_EQ(entry.bytes(), MakeSegmentEntry(i, 1, entry.bytes().size()).bytes()) << i;
  }
  return reading;
}

class SegmentLogTest : public ::testing::Test {
 protected:
  std::unique_ptr<SegmentLog> Open(storage::FaultInjectionFs* fault_fs = nullptr) {
    auto log = SegmentLog::Open({.path = dir_.path(),
                                 .segment_bytes = kSegmentBytes,
                                 .cache_bytes = 1000,
                                 .fault_fs = fault_fs});
    EXPECT_TRUE(log.ok()) << log.status().ToString();
    return log.ok() ? std::move(log).value() : nullptr;
  }
  // The segment with the last entry.
  std::string Newest() {
    std::string newest;
    for (const std::string& name : kiwi::testing::FilesLike(dir_.path(), ".segment")) {
      std::string bytes = ReadFile(dir_.Child(name));
      if (!bytes.starts_with("KIWISEGM")) continue;
      if (newest.empty() || ReadSegment(bytes).last > ReadSegment(newest).last) newest.swap(bytes);
    }
    return newest;
  }

  testing::TempDir dir_;
};

TEST_F(SegmentLogTest, ReusedSpareWithUnsyncedNameSurvivesPowerFailure) {
  storage::FaultInjectionFs fault_fs(1);
  const auto spare = fault_fs.Create(fault_fs.session(), dir_.Child("000001.segment"));
  ASSERT_TRUE(spare.ok());
  ASSERT_TRUE(fault_fs.Append(*spare, std::string(kSegmentBytes, '\0')).ok());
  ASSERT_TRUE(fault_fs.Sync(*spare).ok());

  std::unique_ptr<SegmentLog> log = Open(&fault_fs);
  ASSERT_NE(log, nullptr);
  ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(1, 1, 100)).ok());
  // The real directory holds only the data that would survive a power failure.
  EXPECT_EQ(ReadSegment(ReadFile(dir_.Child("000001.segment"))).last, 1u);
}

// Each sector of the last write is the new one or the old one, in every combination.
TEST_F(SegmentLogTest, TornLastWriteIsDropped) {
  for (const size_t size : {10, 400, 3000}) {
    const auto log = Open();
    for (LogIndex i = log->LastIndex() + 1; log->LastIndex() % 5 != 4; ++i) {
      ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 333)).ok());
    }
    const LogIndex last = log->LastIndex();
    const std::string before = Newest();
    ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(last + 1, 1, size)).ok());
    const std::string after = Newest();
    std::vector<size_t> changed;
    for (size_t at = 0; at < after.size(); at += kSectorBytes) {
      if (before.compare(at, kSectorBytes, after, at, kSectorBytes) != 0) changed.push_back(at);
    }
    ASSERT_LE(changed.size(), 8u);
    const unsigned all = (1u << changed.size()) - 1;
    for (unsigned kept = 0; kept <= all; ++kept) {
      std::string torn = before;
      for (size_t i = 0; i < changed.size(); ++i) {
        if ((kept >> i & 1) == 0) continue;
        torn.replace(changed[i], kSectorBytes, after, changed[i], kSectorBytes);
      }
      const Reading reading = ReadSegment(torn);
      ASSERT_TRUE(reading.status.ok()) << kept << ": " << reading.status.ToString();
      EXPECT_EQ(reading.last, kept == all ? last + 1 : last) << kept;
      EXPECT_EQ(reading.commit, reading.last - 1) << "a frame is atomic";
    }
  }
}

// This includes the last write, which no frame follows. The header survives through its copies.
TEST_F(SegmentLogTest, FindsAnyFlippedBit) {
  {
    const auto log = Open();
    for (LogIndex i = 1; i <= 9; ++i)
      ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, i * 60)).ok());
  }
  const std::string intact = Newest();
  ASSERT_EQ(ReadSegment(intact).last, 9u);
  const size_t end = intact.find_last_not_of('\0') + 1;
  Random random(1);
  for (size_t at = 0; at < end; ++at) {
    const size_t sector = at / kSectorBytes * kSectorBytes;
    if (intact.find_first_not_of('\0', sector) >= sector + kSectorBytes) continue;  // not in use
    std::string damaged = intact;
    damaged[at] ^= static_cast<char>(1u << random.Below(8));
    const Reading reading = ReadSegment(damaged);
    const Status& status = reading.status;
    if (at < storage::kBlockBytes) {
      ASSERT_TRUE(status.ok() && reading.last == 9) << "at " << at << ": " << status.ToString();
      continue;
    }
    ASSERT_EQ(status.code(), StatusCode::kCorruption) << "at " << at;
    ASSERT_NE(status.message().find("offset " + std::to_string(sector)), std::string_view::npos)
        << "at " << at << ": " << status.ToString();
  }
}

// Simulates a write that the disk acknowledged but never made.
TEST_F(SegmentLogTest, ImpossibleIndexInHeaderIsDamage) {
  ASSERT_TRUE(Append(Open().get(), MakeSegmentEntry(1, 1, 100)).ok());
  const auto file = std::make_shared<MemoryBlocks>(Newest());
  Result<SegmentHeader> header = DecodeSegmentHeader(*storage::ReadFirstBlock(*file));
  ASSERT_TRUE(header.ok());
  header->last_index = UINT64_MAX;
  LogState state(kNoLimit);
  EntryPlaces places;
  const Status added =
      SegmentReplay(&state, &places)
          .Add(std::make_shared<const Segment>(Segment{"file", file, *header}), {});
  EXPECT_EQ(added.code(), StatusCode::kCorruption);
  EXPECT_NE(added.message().find("impossible index"), std::string::npos) << added.ToString();
}

TEST_F(SegmentLogTest, FindsLostWriteBeforeLaterOnes) {
  {
    const auto log = Open();
    for (LogIndex i = 1; i <= 9; ++i)
      ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 1000)).ok());
  }
  const std::string intact = Newest();
  // The last write shares its first sector with the one before.
  const size_t last = (intact.find_last_not_of('\0') + 1 - 1100) / kSectorBytes;
  for (size_t sector = storage::kBlockBytes / kSectorBytes; sector < last; ++sector) {
    std::string damaged = intact;
    damaged.replace(sector * kSectorBytes, kSectorBytes, kSectorBytes, '\0');
    const Status status = ReadSegment(damaged).status;
    EXPECT_EQ(status.code(), StatusCode::kCorruption) << "sector " << sector;
  }
}

TEST_F(SegmentLogTest, FindsLostWriteAfterACleanClose) {
  {
    const auto log = Open();
    for (LogIndex i = 1; i <= 9; ++i)
      ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 1000), /*sync=*/false).ok());
    ASSERT_TRUE(log->Sync().ok());
  }
  std::string bytes = Newest();
  ASSERT_EQ(ReadSegment(bytes).last, 9u);
  bytes.replace(2 * storage::kBlockBytes, kSectorBytes, kSectorBytes, '\0');
  EXPECT_EQ(ReadSegment(bytes).status.code(), StatusCode::kCorruption);
}

// Each of these loses a segment, or its end, without leaving a damaged sector.
constexpr void (*kLosses[])(const std::string& path) = {
    [](const std::string& path) { std::filesystem::remove(path); },
    [](const std::string& path) { std::filesystem::resize_file(path, 2 * storage::kBlockBytes); },
    [](const std::string& path) {
      std::fstream(path, std::ios::in | std::ios::out) << std::string(storage::kBlockBytes, '\0');
    }};

std::vector<std::string> SegmentsInUse(const std::string& folder) {
  std::vector<std::string> names = kiwi::testing::FilesLike(folder, ".segment");
  std::erase_if(names, [&](const std::string& name) {
    return !ReadFile(folder + "/" + name).starts_with("KIWISEGM");
  });
  return names;
}

TEST_F(SegmentLogTest, FindsLossOfAnySegment) {
  const testing::TempDir other;
  const std::string copy = other.Child("copy");
  // The log has one segment, then several, and then a newest one that was rewritten at startup.
  for (const LogIndex last : {5, 60, 60}) {
    {
      const auto log = Open();
      for (LogIndex i = log->LastIndex() + 1; i <= last; ++i)
        ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 3000)).ok());
      ASSERT_TRUE(log->ReleaseSpace().ok());
    }
    for (const std::string& name : SegmentsInUse(dir_.path())) {
      for (const auto lose : kLosses) {
        kiwi::testing::CopyDirectory(dir_.path(), copy);
        lose(copy + "/" + name);
        const auto log =
            SegmentLog::Open({.path = copy, .segment_bytes = kSegmentBytes, .must_exist = true});
        EXPECT_EQ(log.status().code(), StatusCode::kCorruption) << name << " of " << last;
      }
    }
  }
}

TEST_F(SegmentLogTest, RenewRepairsDamageFoundByVerify) {
  const auto unpaced = [](uint64_t) { return Status(); };
  for (const auto lose : kLosses) {
    const auto log = Open();
    const LogIndex last = log->LastIndex() + 30;
    for (LogIndex i = log->LastIndex() + 1; i <= last; ++i)
      ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 3000)).ok());
    ASSERT_TRUE(log->ReleaseSpace().ok());
    ASSERT_TRUE(log->Verify(unpaced).ok());
    for (const std::string& name : SegmentsInUse(dir_.path())) lose(dir_.Child(name));
    EXPECT_EQ(log->Verify(unpaced).code(), StatusCode::kCorruption);
    // The last entry is in memory.
    ASSERT_TRUE(log->Renew({.index = last - 1, .term = 1}).ok());
    EXPECT_TRUE(log->Verify(unpaced).ok());
    ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(last + 1, 1, 10)).ok());
  }
  const auto log = Open();
  EXPECT_EQ(log->FirstIndex(), 92u);
  EXPECT_EQ(log->Entries(92, 94, kNoLimit)->front().bytes(), MakeSegmentEntry(92, 1, 3000).bytes());
}

TEST_F(SegmentLogTest, SyncsOncePerWrite) {
  storage::FaultInjectionFs fault_fs;
  const auto log = Open(&fault_fs);
  ASSERT_TRUE(log->ReleaseSpace().ok());
  fault_fs.faults().OnlyPathsWith(".segment");
  const uint64_t before = fault_fs.faults().syncs();
  for (LogIndex i = 1; i <= 100; ++i)
    ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 100)).ok());
  EXPECT_EQ(fault_fs.faults().syncs(), before + 100);
  fault_fs.Crash();
}

TEST_F(SegmentLogTest, ReusesCompactedSegments) {
  const auto log = Open();
  uint64_t bytes = 0;
  for (LogIndex i = 1; i <= 1000; ++i) {
    ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 3000)).ok());
    ASSERT_TRUE(log->ReleaseSpace().ok());  // Waits for the thread that creates spare files.
    if (i % 50 != 0) continue;
    ASSERT_TRUE(log->CreateSnapshot({.index = i, .term = 1}).ok());
    ASSERT_TRUE(log->Compact(i - 3).ok());
    ASSERT_TRUE(log->ReleaseSpace().ok());
    if (i == 200) bytes = log->GetStats().disk_bytes;
  }
  EXPECT_LE(log->GetStats().disk_bytes, bytes);
  EXPECT_LE(bytes, 8 * kSegmentBytes);
}

// Restarts without compaction must not fill the disk.
TEST_F(SegmentLogTest, RestartsTakeNoSpace) {
  for (LogIndex i = 1; i <= 20; ++i) {
    const auto log = Open();
    ASSERT_EQ(log->LastIndex(), i - 1);
    ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(i, 1, 100)).ok());
    ASSERT_TRUE(log->ReleaseSpace().ok());
    EXPECT_LE(log->GetStats().disk_bytes, 3 * kSegmentBytes);
  }
}

TEST_F(SegmentLogTest, FullDiskFailsWritesUntilResumed) {
  storage::FaultInjectionFs fault_fs;
  auto log = Open(&fault_fs);
  ASSERT_TRUE(log->ReleaseSpace().ok());
  fault_fs.faults().LimitSpace(1000);
  LogIndex last = 0;
  Status status;
  while (status.ok() && last < 1000) {
    status = Append(log.get(), MakeSegmentEntry(last + 1, 1, 1000));
    if (status.ok()) ++last;
  }
  EXPECT_EQ(status.code(), StatusCode::kNoSpace) << status.ToString();
  EXPECT_GE(last, 100u) << "the prepared segments can still be used";
  EXPECT_FALSE(Append(log.get(), MakeSegmentEntry(last + 1, 1, 1)).ok())
      << "until the log is resumed";
  EXPECT_EQ(log->Entries(1, last + 1, kNoLimit)->size(), last) << "reads continue";
  EXPECT_EQ(log->Resume().code(), StatusCode::kNoSpace);
  EXPECT_FALSE(Append(log.get(), MakeSegmentEntry(last + 1, 1, 1)).ok());
  fault_fs.faults().UnlimitSpace();
  ASSERT_TRUE(log->Resume().ok());
  EXPECT_EQ(log->LastIndex(), last);
  ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(last + 1, 1, 1)).ok());
  fault_fs.Crash();
  log.reset();
  log = Open(&fault_fs);
  EXPECT_EQ(log->LastIndex(), last + 1);
  fault_fs.Crash();
}

// A second sync after a failed one would succeed, and prove nothing.
TEST_F(SegmentLogTest, FailedSyncIsNeverRepeated) {
  storage::FaultInjectionFs fault_fs;
  auto log = Open(&fault_fs);
  ASSERT_TRUE(log->ReleaseSpace().ok());
  fault_fs.faults().OnlyPathsWith(".segment");
  ASSERT_TRUE(Append(log.get(), MakeSegmentEntry(1, 1, 100), false).ok());
  fault_fs.faults().FailSync(1);
  EXPECT_EQ(log->Sync().code(), StatusCode::kIo);
  EXPECT_FALSE(log->Sync().ok());
  EXPECT_FALSE(Append(log.get(), MakeSegmentEntry(2, 1, 100)).ok());
  ASSERT_TRUE(log->Resume().ok());
  EXPECT_EQ(log->LastIndex(), 1u);
  fault_fs.Crash();
  log.reset();
  log = Open(&fault_fs);
  EXPECT_EQ(log->LastIndex(), 1u) << "resuming writes anew what the failed sync may have lost";
  fault_fs.Crash();
}

TEST(OpenLog, RefusesLogOfAnotherEngine) {
  for (const std::string owner : {"segments", "rocksdb", "leveldb"}) {
    testing::TempDir dir;
    OpenLogOptions options;
    options.backend.path = dir.path();
    options.backend.name = owner;
    options.segment_bytes = kSegmentBytes;
    ASSERT_TRUE(OpenLog(options).ok());
    for (const std::string other : {"segments", "rocksdb", "leveldb"}) {
      options.backend.name = other;
      const auto log = OpenLog(options);
      if (other == owner) {
        EXPECT_TRUE(log.ok()) << log.status().ToString();
        continue;
      }
      EXPECT_EQ(log.status().code(), StatusCode::kConfig);
      EXPECT_NE(log.status().message().find(owner), std::string_view::npos);
      EXPECT_NE(log.status().message().find(other), std::string_view::npos);
    }
  }
}

}  // namespace
}  // namespace kiwi::raft
