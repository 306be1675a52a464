#include "storage/fs/files.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include <memory>
#include <string>

#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

constexpr uint64_t kLargeBytes = uint64_t{40} << 20;  // more than is freed in one step

class FilesTest : public ::testing::Test {
 protected:
  void Write(const std::string& name, uint64_t bytes, char content) {
    const auto file = files_->Create(name);
    ASSERT_TRUE(file.ok());
    ASSERT_TRUE((*file)->Append(std::string(bytes, content)).ok());
    ASSERT_TRUE((*file)->Sync().ok());
  }
  static char LastByte(const FileReader& file) {
    char last = 0;
    EXPECT_EQ(*file.Read(file.size() - 1, 1, &last), 1u);
    return last;
  }

  testing::TempDir dir_;
  std::unique_ptr<Files> files_ = *OpenFiles(dir_.path(), nullptr);
};

TEST_F(FilesTest, AReaderKeepsAFileThatWasReplaced) {
  Write("state", kLargeBytes, 'a');
  const auto old = *files_->Open("state");
  Write("new", 1, 'b');
  ASSERT_TRUE(files_->Replace("new", "state").ok());
  EXPECT_EQ(LastByte(*old), 'a');
  EXPECT_EQ(LastByte(**files_->Open("state")), 'b');
}

TEST_F(FilesTest, AFileThatNobodyReadsIsFreedInSteps) {
  Write("state", kLargeBytes, 'a');
  const int old = open((dir_.path() + "/state").c_str(), O_RDONLY | O_CLOEXEC);
  ASSERT_GE(old, 0);
  ASSERT_TRUE(files_->Remove("state").ok());
  struct stat left{};
  EXPECT_EQ(fstat(old, &left), 0);
  EXPECT_LT(static_cast<uint64_t>(left.st_size), kLargeBytes);
  close(old);
  EXPECT_EQ(files_->Open("state").status().code(), StatusCode::kNotFound);
}

}  // namespace
}  // namespace kiwi::storage
