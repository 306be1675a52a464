// Damage to LMDB's file that the contract test does not know of.
#include <gtest/gtest.h>

#include <filesystem>
#include <string>

#include "storage/kv/factory.h"
#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

TEST(Lmdb, FileThatWasCutShortIsRefused) {
  const testing::TempDir dir;
  const BackendOptions options{.name = "lmdb", .path = dir.path()};
  const std::string file = dir.path() + "/data.mdb";
  {
    const auto backend = OpenBackend(options).value();
    const auto batch = backend->NewBatch();
    for (int i = 0; i < 100; ++i) batch->Put(std::to_string(i), std::string(3000, 'x'));
    ASSERT_TRUE(backend->Write({.sync = true}, batch.get()).ok());
  }
  ASSERT_TRUE(OpenBackend(options).ok());
  std::filesystem::resize_file(file, std::filesystem::file_size(file) / 2);
  EXPECT_EQ(OpenBackend(options).status().code(), StatusCode::kCorruption);
}

}  // namespace
}  // namespace kiwi::storage
