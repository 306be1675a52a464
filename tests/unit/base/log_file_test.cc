#include "base/log_file.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include <csignal>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <string>

#include "testing/temp_dir.h"

namespace kiwi {
namespace {

std::string ReadAll(const std::string& path) {
  std::ifstream file(path);
  return {std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>()};
}

class LogFileTest : public ::testing::Test {
 protected:
  std::unique_ptr<LogFile> Open(const std::string& path) {
    Result<std::unique_ptr<LogFile>> file = LogFile::Open(path);
    EXPECT_TRUE(file.ok()) << file.status().ToString();
    return std::move(*file);
  }

  testing::TempDir dir_;
  const std::string path_ = dir_.Child("logs/kiwi.log");
};

TEST_F(LogFileTest, AppendsToExistingFile) {
  EXPECT_TRUE(Open(path_)->Write("one\n"));
  EXPECT_TRUE(Open(path_)->Write("two\n"));
  EXPECT_EQ(ReadAll(path_), "one\ntwo\n");
}

TEST_F(LogFileTest, EndsALineThatACrashHasCutOff) {
  EXPECT_TRUE(Open(path_)->Write("one\ntw"));
  EXPECT_TRUE(Open(path_)->Write("three\n"));
  EXPECT_EQ(ReadAll(path_), "one\ntw\nthree\n");
}

TEST_F(LogFileTest, FollowsRotation) {
  const auto file = Open(path_);
  EXPECT_TRUE(file->Write("one\n"));
  std::filesystem::rename(path_, path_ + ".1");
  EXPECT_TRUE(file->Write("two\n"));
  std::filesystem::remove(path_);
  EXPECT_TRUE(file->Write("three\n"));
  EXPECT_EQ(ReadAll(path_ + ".1"), "one\n");
  EXPECT_EQ(ReadAll(path_), "three\n");
  std::filesystem::resize_file(path_, 0);  // logrotate's copytruncate
  EXPECT_TRUE(file->Write("four\n"));
  EXPECT_EQ(ReadAll(path_), "four\n");
}

TEST_F(LogFileTest, SurvivesTheLossOfItsFolder) {
  const auto file = Open(path_);
  std::filesystem::remove_all(dir_.Child("logs"));
  EXPECT_TRUE(file->Write("again\n"));
  EXPECT_EQ(ReadAll(path_), "again\n");
  // If no new file can be created, lines still go to the old one.
  std::filesystem::rename(dir_.Child("logs"), dir_.Child("old"));
  std::ofstream(dir_.Child("logs")) << "a file in the folder's place";
  EXPECT_TRUE(file->Write("and again\n"));
  EXPECT_EQ(ReadAll(dir_.Child("old/kiwi.log")), "again\nand again\n");
}

TEST_F(LogFileTest, RefusesAPathThatCannotBeOpened) {
  EXPECT_EQ(LogFile::Open(dir_.path()).status().code(), StatusCode::kIo) << "a folder";
  const std::string pipe = dir_.Child("pipe");
  ASSERT_EQ(mkfifo(pipe.c_str(), 0600), 0);
  EXPECT_EQ(LogFile::Open(pipe).status().code(), StatusCode::kIo) << "a pipe that nobody reads";
}

TEST_F(LogFileTest, NeverWaitsForAReader) {
  std::signal(SIGPIPE, SIG_IGN);
  const std::string pipe = dir_.Child("pipe");
  ASSERT_EQ(mkfifo(pipe.c_str(), 0600), 0);
  const int reader = open(pipe.c_str(), O_RDONLY | O_NONBLOCK);
  const auto file = Open(pipe);
  const std::string line(1000, 'x');
  int written = 0;
  while (file->Write(line + "\n")) ASSERT_LT(++written, 10'000);
  EXPECT_GT(written, 10);
  // A truncated line must not merge with the next.
  std::string taken(1 << 20, '\0');
  taken.resize(static_cast<size_t>(read(reader, taken.data(), taken.size())));
  EXPECT_TRUE(file->Write("next\n"));
  std::string rest(1 << 20, '\0');
  rest.resize(static_cast<size_t>(read(reader, rest.data(), rest.size())));
  taken += rest;
  EXPECT_TRUE(taken.ends_with("\nnext\n")) << taken.substr(taken.size() - 20);
  close(reader);
  EXPECT_FALSE(file->Write("nobody reads\n"));
}

TEST_F(LogFileTest, ReportsFullDisk) {
  ASSERT_TRUE(std::filesystem::is_character_file("/dev/full"));
  EXPECT_FALSE(Open("/dev/full")->Write("lost\n"));
}

}  // namespace
}  // namespace kiwi
