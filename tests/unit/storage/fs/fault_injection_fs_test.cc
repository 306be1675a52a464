// Tests when changes reach the real files, and what survives a crash or a fault.
#include "storage/fs/fault_injection_fs.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <string>

#include "testing/damage.h"
#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

using kiwi::testing::ReadFile;

class FaultInjectionFsTest : public ::testing::Test {
 protected:
  std::string Path(const std::string& name) const { return dir_.Child(name); }
  uint64_t session() const { return fault_fs_.session(); }
  FaultInjectionFs::Handle Create(const std::string& name) {
    return std::move(fault_fs_.Create(session(), Path(name))).value();
  }
  bool SyncDirectory() { return fault_fs_.SyncDirectory(session(), dir_.path()).ok(); }
  bool RealExists(const std::string& name) const { return std::filesystem::exists(Path(name)); }
  // Reads the file through the FaultInjectionFs.
  std::string Read(const std::string& name) {
    const auto file = fault_fs_.Open(session(), Path(name));
    if (!file.ok()) return "(none)";
    std::string bytes(*fault_fs_.Size(*file), '\0');
    const auto read = fault_fs_.Read(*file, 0, bytes.size(), bytes.data());
    return read.ok() ? bytes.substr(0, *read) : read.status().ToString();
  }

  testing::TempDir dir_;
  FaultInjectionFs fault_fs_;
};

TEST_F(FaultInjectionFsTest, FileIsDurableOnceNameAndDataAreSynced) {
  const auto file = Create("a");
  ASSERT_TRUE(fault_fs_.Append(file, "one").ok());
  EXPECT_EQ(Read("a"), "one");
  EXPECT_FALSE(RealExists("a"));
  ASSERT_TRUE(fault_fs_.Sync(file).ok());
  EXPECT_FALSE(RealExists("a")) << "its name is not synced";
  ASSERT_TRUE(fault_fs_.Append(file, "two").ok());
  ASSERT_TRUE(SyncDirectory());
  EXPECT_EQ(ReadFile(Path("a")), "one");
  EXPECT_EQ(Read("a"), "onetwo");
  ASSERT_TRUE(fault_fs_.Sync(file).ok());
  EXPECT_EQ(ReadFile(Path("a")), "onetwo");
}

TEST_F(FaultInjectionFsTest, OverwrittenSectorsNeedSync) {
  const auto file = Create("a");
  const std::string old_sector(512, 'o');
  const std::string new_sector(512, 'n');
  ASSERT_TRUE(fault_fs_.Append(file, old_sector + old_sector).ok() && fault_fs_.Sync(file).ok());
  ASSERT_TRUE(SyncDirectory());
  ASSERT_TRUE(fault_fs_.Overwrite(file, 512, new_sector).ok());
  EXPECT_EQ(Read("a"), old_sector + new_sector);
  EXPECT_EQ(ReadFile(Path("a")), old_sector + old_sector);
  EXPECT_FALSE(fault_fs_.Overwrite(file, 1024, new_sector).ok()) << "beyond the end";
  fault_fs_.faults().FailSync(1);
  EXPECT_FALSE(fault_fs_.Sync(file).ok());
  ASSERT_TRUE(fault_fs_.Sync(file).ok());
  EXPECT_EQ(Read("a"), old_sector + new_sector);
  EXPECT_EQ(ReadFile(Path("a")), old_sector + old_sector) << "a failed sync loses its data";
  ASSERT_TRUE(fault_fs_.Overwrite(file, 512, new_sector).ok() && fault_fs_.Sync(file).ok());
  EXPECT_EQ(ReadFile(Path("a")), old_sector + new_sector);
}

TEST_F(FaultInjectionFsTest, RenamesAndRemovalsNeedDirectorySync) {
  const auto old_file = Create("current");
  ASSERT_TRUE(fault_fs_.Append(old_file, "old").ok() && fault_fs_.Sync(old_file).ok());
  const auto gone = Create("gone");
  ASSERT_TRUE(SyncDirectory());
  const auto next = Create("temporary");
  ASSERT_TRUE(fault_fs_.Append(next, "new").ok() && fault_fs_.Sync(next).ok());
  ASSERT_TRUE(fault_fs_.Rename(session(), Path("temporary"), Path("current")).ok());
  ASSERT_TRUE(fault_fs_.Remove(session(), Path("gone")).ok());
  EXPECT_EQ(Read("current"), "new");
  EXPECT_EQ(Read("gone"), "(none)");
  EXPECT_EQ(ReadFile(Path("current")), "old");
  EXPECT_TRUE(RealExists("gone"));
  ASSERT_TRUE(SyncDirectory());
  EXPECT_EQ(ReadFile(Path("current")), "new");
  EXPECT_FALSE(RealExists("gone"));
  EXPECT_FALSE(RealExists("temporary"));
  EXPECT_EQ(fault_fs_.List(session(), dir_.path())->size(), 1u);
}

TEST_F(FaultInjectionFsTest, CrashRestoresDurableState) {
  const auto kept = Create("kept");
  ASSERT_TRUE(fault_fs_.Append(kept, "1").ok() && fault_fs_.Sync(kept).ok() && SyncDirectory());
  ASSERT_TRUE(fault_fs_.Append(kept, "2").ok());
  const auto lost = Create("lost");
  ASSERT_TRUE(fault_fs_.Append(lost, "3").ok() && fault_fs_.Sync(lost).ok());
  ASSERT_TRUE(fault_fs_.Remove(session(), Path("kept")).ok());
  const uint64_t before = session();
  fault_fs_.Crash();
  EXPECT_EQ(Read("kept"), "1");
  EXPECT_EQ(Read("lost"), "(none)");
  // Handles from before the crash no longer work.
  EXPECT_FALSE(fault_fs_.Append(kept, "x").ok());
  EXPECT_FALSE(fault_fs_.Sync(kept).ok());
  EXPECT_FALSE(fault_fs_.Remove(before, Path("kept")).ok());
  EXPECT_EQ(Read("kept"), "1");
}

TEST_F(FaultInjectionFsTest, TornTailIsPrefix) {
  for (int round = 0; round < 20; ++round) {
    const std::string name = std::to_string(round);
    const auto file = Create(name);
    ASSERT_TRUE(fault_fs_.Append(file, "synced,").ok() && fault_fs_.Sync(file).ok() &&
                SyncDirectory());
    ASSERT_TRUE(fault_fs_.Append(file, "not synced").ok());
    fault_fs_.Crash(FaultInjectionFs::Tails::kTear);
    const std::string left = Read(name);
    ASSERT_GE(left.size(), 7u);
    ASSERT_EQ(left, std::string("synced,not synced").substr(0, left.size()));
  }
}

TEST_F(FaultInjectionFsTest, FailedSyncLosesDataPermanently) {
  const auto file = Create("a");
  ASSERT_TRUE(SyncDirectory());
  ASSERT_TRUE(fault_fs_.Append(file, "first,").ok() && fault_fs_.Sync(file).ok());
  ASSERT_TRUE(fault_fs_.Append(file, "lost,").ok());
  fault_fs_.faults().FailSync(1);
  EXPECT_EQ(fault_fs_.Sync(file).code(), StatusCode::kIo);
  ASSERT_TRUE(fault_fs_.Append(file, "last").ok());
  EXPECT_TRUE(fault_fs_.Sync(file).ok()) << "as Linux does";
  fault_fs_.Crash();
  EXPECT_EQ(Read("a"), std::string("first,\0\0\0\0\0last", 15));
}

TEST_F(FaultInjectionFsTest, CrashRevealsFalseSync) {
  const auto file = Create("a");
  ASSERT_TRUE(SyncDirectory());
  fault_fs_.faults().LieAboutSync(2);
  ASSERT_TRUE(fault_fs_.Append(file, "1").ok() && fault_fs_.Sync(file).ok());
  ASSERT_TRUE(fault_fs_.Append(file, "2").ok() && fault_fs_.Sync(file).ok());
  fault_fs_.Crash();
  EXPECT_EQ(Read("a"), "1");
}

TEST_F(FaultInjectionFsTest, FullDiskWritesWhatFits) {
  const auto file = Create("a");
  fault_fs_.faults().LimitSpace(5);
  ASSERT_TRUE(fault_fs_.Append(file, "123").ok());
  const Status status = fault_fs_.Append(file, "456");
  EXPECT_EQ(status.code(), StatusCode::kNoSpace);
  EXPECT_EQ(Read("a"), "12345");
  fault_fs_.faults().UnlimitSpace();
  EXPECT_TRUE(fault_fs_.Append(file, "6").ok());
}

TEST_F(FaultInjectionFsTest, FaultsAreSetByName) {
  FileFaults& faults = fault_fs_.faults();
  const auto file = Create("a.log");
  ASSERT_TRUE(faults.Set("paths", ".log").ok());
  ASSERT_TRUE(faults.Set("fail-sync", "2").ok());
  EXPECT_TRUE(fault_fs_.Sync(file).ok());
  EXPECT_TRUE(fault_fs_.Sync(Create("other")).ok());
  EXPECT_FALSE(fault_fs_.Sync(file).ok());
  EXPECT_TRUE(fault_fs_.Sync(file).ok());
  EXPECT_EQ(faults.syncs(), 3u);
  ASSERT_TRUE(faults.Set("fail-all-syncs", "1").ok());
  EXPECT_FALSE(fault_fs_.Sync(file).ok());
  ASSERT_TRUE(faults.Set("clear", "").ok());
  EXPECT_TRUE(fault_fs_.Sync(file).ok());
  ASSERT_TRUE(faults.Set("space-left", "0").ok());
  EXPECT_FALSE(fault_fs_.Append(file, "x").ok());
  ASSERT_TRUE(faults.Set("space-left", "off").ok());
  EXPECT_TRUE(fault_fs_.Append(file, "x").ok());
  EXPECT_EQ(faults.Set("fail-sync", "many").code(), StatusCode::kInvalidArgument);
  EXPECT_EQ(faults.Set("burn", "1").code(), StatusCode::kInvalidArgument);
}

}  // namespace
}  // namespace kiwi::storage
