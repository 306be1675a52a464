#include "keyspace/tier/cold_store.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "storage/fs/fault_injection_fs.h"
#include "storage/fs/filesystem.h"
#include "testing/temp_dir.h"
#include "testing/wait.h"

namespace kiwi::keyspace {
namespace {

class ColdStoreTest : public ::testing::TestWithParam<std::string> {
 protected:
  Result<std::unique_ptr<ColdStore>> Open(storage::FaultInjectionFs* fault_fs = nullptr) {
    return ColdStore::Open({.name = GetParam(),
                            .path = dir_.path(),
                            .write_buffer_bytes = 2 << 20,
                            .fault_fs = fault_fs});
  }

  static std::string RowNumber(int i) { return std::string(1000, 'r') + std::to_string(i); }
  static std::string ReadOrError(ColdStore& store, RowId id) {
    std::string row;
    const Status status = store.Read(id, &row);
    return status.ok() ? row : status.code() == StatusCode::kNotFound ? "missing" : "error";
  }

  testing::TempDir dir_;
};

TEST_P(ColdStoreTest, ScanFindsWrittenAndBufferedRows) {
  const auto store = Open().value();
  std::vector<RowId> wanted;
  for (int i = 0; i < 300; ++i) {
    const RowId id = store->Add(RowNumber(i));
    if (i % 50 < 3) wanted.push_back(id);
    if (i == 200) {
      ASSERT_TRUE(store->Flush().ok());
    }
  }
  size_t visits = 0;
  const auto check = [&](size_t i, const Result<std::string_view>& row) {
    EXPECT_EQ(i, visits++);
    EXPECT_EQ(row.ok() ? *row : "error", RowNumber(static_cast<int>(i / 3 * 50 + i % 3)));
    return Status();
  };
  ASSERT_TRUE(store->Scan(wanted, check).ok());
  EXPECT_EQ(visits, wanted.size());
}

TEST_P(ColdStoreTest, APinDelaysDeletionsAndIdsAreNotReused) {
  const auto store = Open().value();
  const RowId id = store->Add("row");
  store->Pin();
  store->Free(id, 3);
  ASSERT_TRUE(store->Flush().ok());
  EXPECT_EQ(ReadOrError(*store, id), "row");
  store->Unpin();
  ASSERT_TRUE(store->Flush().ok());
  EXPECT_EQ(ReadOrError(*store, id), "missing");
  EXPECT_GT(store->Add("next"), id);
}

TEST_P(ColdStoreTest, ARowThatIsFreedInTheBufferDoesNotStayOnDisk) {
  const auto store = Open().value();
  const RowId id = store->Add("row");
  store->Free(id, 3);
  ASSERT_TRUE(store->Flush().ok());
  EXPECT_EQ(ReadOrError(*store, id), "missing");
}

TEST_P(ColdStoreTest, RowsSurviveAFullDiskAndTheStoreResumes) {
  storage::FaultInjectionFs files;
  const auto store = Open(&files).value();
  const RowId written = store->Add(RowNumber(1));
  ASSERT_TRUE(store->Flush().ok());
  files.faults().LimitSpace(100);
  const RowId refused = store->Add(RowNumber(2));
  EXPECT_FALSE(store->Flush().ok());
  EXPECT_TRUE(store->failed());
  const RowId later = store->Add(RowNumber(3));
  const auto expect_all_rows = [&] {
    EXPECT_EQ(ReadOrError(*store, written), RowNumber(1));
    EXPECT_EQ(ReadOrError(*store, refused), RowNumber(2));
    EXPECT_EQ(ReadOrError(*store, later), RowNumber(3));
  };
  expect_all_rows();
  files.faults().UnlimitSpace();
  ASSERT_TRUE(
      testing::Eventually([&] { return !store->failed() && store->buffered_bytes() == 0; }));
  expect_all_rows();
}

TEST_P(ColdStoreTest, AMassDeletionFreesTheDisk) {
  constexpr size_t kRowBytes = 64 << 10;
  const auto store = Open().value();
  std::vector<RowId> ids;
  for (int i = 0; i < 800; ++i) {
    ids.push_back(store->Add(std::string(kRowBytes, 'x')));
    ASSERT_TRUE(store->Flush().ok());
  }
  ASSERT_TRUE(testing::Eventually([&] { return store->disk_bytes() >= ids.size() * kRowBytes; }));
  for (const RowId id : ids) store->Free(id, kRowBytes);
  EXPECT_TRUE(testing::Eventually([&] { return store->disk_bytes() < 10 << 20; }));
}

TEST_P(ColdStoreTest, OnlyItsOwnDirectoryIsEmptied) {
  const std::string foreign = dir_.Child("rows/precious");
  testing::Touch(foreign);
  EXPECT_EQ(Open().status().code(), StatusCode::kConfig);
  ASSERT_TRUE(storage::Exists(foreign));

  std::filesystem::remove_all(dir_.Child("rows"));
  auto store = Open().value();
  const RowId id = store->Add("row");
  ASSERT_TRUE(store->Flush().ok());
  EXPECT_EQ(Open().status().code(), StatusCode::kBusy);
  EXPECT_EQ(ReadOrError(*store, id), "row");
  store.reset();
  testing::Touch(dir_.Child("rows/left-by-a-crash"));
  store = Open().value();
  EXPECT_FALSE(storage::Exists(dir_.Child("rows/left-by-a-crash")));
}

INSTANTIATE_TEST_SUITE_P(Engines, ColdStoreTest, ::testing::Values("rocksdb", "leveldb"));

}  // namespace
}  // namespace kiwi::keyspace
