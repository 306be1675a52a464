// `make verify SUITE=durability` tests these functions under power cuts.
#include "storage/fs/filesystem.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <string>
#include <thread>
#include <vector>

#include "storage/fs/files.h"
#include "testing/temp_dir.h"

namespace kiwi::storage {
namespace {

using Names = std::vector<std::string>;

class FilesystemTest : public ::testing::Test {
 protected:
  static std::string Content(const std::string& path) {
    std::string content;
    std::getline(std::ifstream(path), content);
    return content;
  }

  testing::TempDir dir_;
  const std::string file_ = dir_.Child("file");
  const std::string partial_ = file_ + kPartialSuffix;
};

TEST_F(FilesystemTest, PathsIgnoreTrailingSlashes) {
  EXPECT_EQ(ParentPath("a"), ".");
  EXPECT_EQ(ParentPath("a/b//"), "a");
  EXPECT_EQ(ParentPath("/a"), "/");
  EXPECT_EQ(ParentPath("/"), "/");
  EXPECT_EQ(FileName("a/b/"), "b");
  EXPECT_EQ(AbsolutePath("/a/.//b/../c/"), "/a/b/../c");
}

TEST_F(FilesystemTest, CreateDirectoriesCanBeRepeatedAndRefusesAFile) {
  EXPECT_TRUE(CreateDirectories(dir_.Child("a/b/c/")).ok());
  EXPECT_TRUE(CreateDirectories(dir_.Child("a/b/c")).ok());
  EXPECT_TRUE(IsDirectory(dir_.Child("a/b/c")));
  ASSERT_TRUE(CreateFile(file_, "").ok());
  EXPECT_FALSE(CreateDirectories(file_).ok());
  EXPECT_FALSE(CreateDirectories(file_ + "/a").ok());
  EXPECT_FALSE(CreateDirectories("").ok());
}

TEST_F(FilesystemTest, AnInterruptedWriteCanBeRepeated) {
  for (const auto write : {CreateFile, ReplaceFile}) {
    std::ofstream(partial_) << "the first half of something long";
    ASSERT_TRUE(write(file_, "whole").ok());
    EXPECT_EQ(Content(file_), "whole");
    EXPECT_EQ(NamesIn(dir_.path()), Names{"file"});
  }
}

TEST_F(FilesystemTest, ANewFileDisturbsNeitherAnotherWriterNorItsResult) {
  NewFile first(file_);
  ASSERT_TRUE(first.Create().ok() && first.Append("first").ok());
  EXPECT_EQ(CreateFile(file_, "second").code(), StatusCode::kBusy);
  EXPECT_TRUE((*OpenFiles(dir_.path(), nullptr))->Open(FileName(partial_)).ok());
  ASSERT_TRUE(first.Commit().ok());
  EXPECT_EQ(CreateFile(file_, "third").code(), StatusCode::kInvalidArgument);
  EXPECT_EQ(Content(file_), "first");
}

TEST_F(FilesystemTest, ANewFileDoesNotReplaceOneThatHasAppearedMeanwhile) {
  NewFile late(file_);
  ASSERT_TRUE(late.Create().ok());
  testing::Touch(file_);
  EXPECT_EQ(late.Commit().code(), StatusCode::kInvalidArgument);
}

// SMB would enforce such a lock, even against its holder.
TEST_F(FilesystemTest, NeitherWritersNorReadersLockTheContentOfAFile) {
  NewFile file(file_);
  ASSERT_TRUE(file.Create().ok() && file.Append("content").ok() && file.Flush().ok());
  const auto reader = (*OpenFiles(dir_.path(), nullptr))->Open(FileName(partial_));
  const Descriptor other(open(partial_.c_str(), O_RDWR | O_CLOEXEC));
  EXPECT_EQ(flock(other.get(), LOCK_EX | LOCK_NB), 0);
  EXPECT_EQ(lockf(other.get(), F_TLOCK, off_t{1} << 50), 0);
  EXPECT_EQ(TryLockFile(other.get(), LockMode::kExclusive), EAGAIN);
}

TEST_F(FilesystemTest, AFinishedFileCannotPassForAnUnfinishedOne) {
  EXPECT_EQ(CreateFile(partial_, "").code(), StatusCode::kInvalidArgument);
}

TEST_F(FilesystemTest, AWriterFollowsNoLinkInPlaceOfItsPartialFile) {
  const std::string victim = dir_.Child("victim");
  ASSERT_TRUE(CreateFile(victim, "kept").ok());
  ASSERT_EQ(symlink(victim.c_str(), partial_.c_str()), 0);
  EXPECT_FALSE(ReplaceFile(file_, "new").ok());
  EXPECT_EQ(Content(victim), "kept");
}

TEST_F(FilesystemTest, ConcurrentReplacementsTakeTurnsAndKeepTheMode) {
  ASSERT_TRUE(CreateFile(file_, "old").ok());
  ASSERT_EQ(chmod(file_.c_str(), 0640), 0);
  const auto replace = [this](const char* content) {
    for (int i = 0; i < 30; ++i) {
      EXPECT_TRUE(ReplaceFile(file_, content).ok());
      EXPECT_EQ(Content(file_).size(), 3u);
    }
  };
  std::thread other(replace, "one");
  replace("two");
  other.join();
  struct stat found{};
  ASSERT_EQ(stat(file_.c_str(), &found), 0);
  EXPECT_EQ(found.st_mode & 0777, 0640u);
}

TEST_F(FilesystemTest, DirectoriesAreLinkedMovedAndRemovedWithTheirContents) {
  ASSERT_TRUE(CreateDirectories(dir_.Child("a")).ok());
  ASSERT_TRUE(CreateFile(dir_.Child("a/file"), "content").ok());
  ASSERT_TRUE(LinkAll(dir_.Child("a"), dir_.Child("b")).ok());
  ASSERT_TRUE(Move(dir_.Child("b"), dir_.Child("c")).ok());
  EXPECT_TRUE(std::filesystem::equivalent(dir_.Child("a/file"), dir_.Child("c/file")));
  EXPECT_TRUE(RemoveAll(dir_.Child("a")).ok());
  EXPECT_TRUE(RemoveAll(dir_.Child("a/file")).ok());
  EXPECT_EQ(NamesIn(dir_.path()), Names{"c"});
  EXPECT_EQ(ListDirectory(dir_.Child("a")).status().code(), StatusCode::kNotFound);
}

}  // namespace
}  // namespace kiwi::storage
