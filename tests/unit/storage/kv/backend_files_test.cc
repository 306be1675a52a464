#include "storage/kv/backend_files.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <memory>
#include <string>

#include "base/random.h"
#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

class BackendFilesTest : public ::testing::TestWithParam<std::string> {
 protected:
  static constexpr size_t kFileBytes = 1'000'003;

  BackendFilesTest() { Reopen(); }

  void Reopen(FaultInjectionFs* fault_fs = nullptr) {
    files_.reset();
    BackendOptions options;
    options.name = GetParam();
    options.path = dir_.path();
    options.write_buffer_bytes = kFileBytes;  // A file then takes several tables.
    options.fault_fs = fault_fs;
    files_ = OpenBackendFiles(options).value();
  }
  static std::string Contents(uint64_t seed) {
    Random random(seed);
    std::string bytes(kFileBytes, '\0');
    for (char& byte : bytes) byte = static_cast<char>(random.Next());
    return bytes;
  }
  Status WriteNew(uint64_t seed) {
    KIWI_ASSIGN_OR_RETURN(const auto file, files_->Create("new"));
    const std::string bytes = Contents(seed);
    for (size_t at = 0; at < bytes.size(); at += 200'000) {
      KIWI_RETURN_IF_ERROR(file->Append(std::string_view(bytes).substr(at, 200'000)));
      KIWI_RETURN_IF_ERROR(file->SyncPart());
    }
    return file->Sync();
  }
  void Save(uint64_t seed) {
    const Status written = WriteNew(seed);
    ASSERT_TRUE(written.ok()) << written.ToString();
    ASSERT_TRUE(files_->Replace("new", "file").ok());
  }
  static Result<std::string> ReadAll(const FileReader& file) {
    std::string bytes(file.size() + 1, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t size, file.Read(0, bytes.size(), bytes.data()));
    return bytes.substr(0, size);
  }
  Result<std::string> ReadSaved() {
    KIWI_ASSIGN_OR_RETURN(const auto file, files_->Open("file"));
    return ReadAll(*file);
  }
  bool Holds(uint64_t seed) { return ReadSaved().value() == Contents(seed); }
  // Returns how many files' worth of space the directory takes, rounded down.
  uint64_t CopiesOnDisk() const {
    uint64_t bytes = 0;
    for (const auto& entry : std::filesystem::recursive_directory_iterator(dir_.path())) {
      std::error_code error;  // The engine may just have deleted the file.
      const uint64_t size = entry.file_size(error);
      if (!error && entry.path().extension() != ".log") bytes += size;
    }
    return bytes / kFileBytes;
  }
  std::string DatabasePath() const {
    return dir_.Child(DatabaseFolderOf(**OpenFiles(dir_.path(), nullptr), "file").value());
  }

  testing::TempDir dir_;
  FaultInjectionFs fault_fs_;
  std::unique_ptr<Files> files_;
};

TEST_P(BackendFilesTest, AFileIsStoredInADatabaseAndReadAtAnyOffset) {
  EXPECT_EQ(files_->Open("file").status().code(), StatusCode::kNotFound);
  Save(1);
  Reopen();
  EXPECT_TRUE(std::filesystem::exists(DatabasePath() + "/CURRENT"));
  const auto file = files_->Open("file").value();
  const std::string contents = Contents(1);
  for (const size_t offset :
       {size_t{0}, size_t{131'070}, size_t{131'072}, kFileBytes - 3, kFileBytes}) {
    std::string part(10, '\0');
    part.resize(file->Read(offset, part.size(), part.data()).value());
    EXPECT_EQ(part, contents.substr(offset, 10));
  }
}

TEST_P(BackendFilesTest, ReplacedFileIsFreedAfterItsLastReader) {
  Save(1);
  auto old = files_->Open("file").value();
  Save(2);
  Save(3);
  EXPECT_EQ(CopiesOnDisk(), 2u);
  EXPECT_TRUE(ReadAll(*old).value() == Contents(1));
  old.reset();
  EXPECT_EQ(CopiesOnDisk(), 1u);
  EXPECT_TRUE(Holds(3));
  ASSERT_TRUE(files_->Remove("file").ok());
  EXPECT_TRUE(std::filesystem::is_empty(dir_.path()));
}

TEST_P(BackendFilesTest, PowerCutKeepsLastReplacementAndLeftoversAreRemoved) {
  Reopen(&fault_fs_);
  Save(1);
  ASSERT_TRUE(WriteNew(2).ok());
  fault_fs_.Crash(FaultInjectionFs::Tails::kTear);
  Reopen(&fault_fs_);
  EXPECT_TRUE(Holds(1));
  Save(3);
  fault_fs_.Crash(FaultInjectionFs::Tails::kTear);
  Reopen();
  EXPECT_EQ(CopiesOnDisk(), 1u);
  EXPECT_TRUE(Holds(3));
}

TEST_P(BackendFilesTest, AFullDiskFailsOnlyTheNewFile) {
  Reopen(&fault_fs_);
  Save(1);
  fault_fs_.faults().LimitSpace(kFileBytes / 2);
  EXPECT_EQ(WriteNew(2).code(), StatusCode::kNoSpace);
  ASSERT_TRUE(files_->Remove("new").ok());
  EXPECT_TRUE(Holds(1));
  fault_fs_.faults().UnlimitSpace();
  Save(3);
  EXPECT_TRUE(Holds(3));
}

TEST_P(BackendFilesTest, LostEngineFileIsDamageUntilReplaced) {
  for (const std::string lost : {"CURRENT", GetParam() == "rocksdb" ? ".sst" : ".ldb"}) {
    Save(1);
    EXPECT_TRUE(Holds(1));
    files_->DropCache("file");
    for (const auto& entry : std::filesystem::directory_iterator(DatabasePath())) {
      if (entry.path().string().ends_with(lost)) std::filesystem::remove(entry.path());
    }
    EXPECT_EQ(ReadSaved().status().code(), StatusCode::kCorruption) << lost;
  }
  Save(2);
  EXPECT_TRUE(Holds(2));
  EXPECT_EQ(CopiesOnDisk(), 1u);
}

TEST_P(BackendFilesTest, ADamagedLinkIsRefusedAndItsDatabaseStays) {
  Save(1);
  std::ofstream(dir_.Child("file"), std::ios::app) << 'x';
  Reopen();
  ASSERT_TRUE(files_->Remove("new").ok());
  EXPECT_EQ(ReadSaved().status().code(), StatusCode::kCorruption);
  EXPECT_EQ(CopiesOnDisk(), 1u);
}

INSTANTIATE_TEST_SUITE_P(Engines, BackendFilesTest, ::testing::Values("rocksdb", "leveldb"),
                         [](const auto& engine) { return engine.param; });

}  // namespace
}  // namespace kiwi::storage
