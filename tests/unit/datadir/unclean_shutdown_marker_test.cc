#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>

#include "datadir/log_summary.h"
#include "datadir/small_file.h"
#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

constexpr bool kLax = true;
constexpr bool kAlways = false;

UncleanShutdownMarker Begin(const std::string& dir, bool lax, const std::string& boot) {
  Result<UncleanShutdownMarker> mark = UncleanShutdownMarker::Begin(dir, lax, boot);
  EXPECT_TRUE(mark.ok()) << mark.status().ToString();
  return *std::move(mark);
}

TEST(UncleanShutdownMarker, DamageToAnyByteCountsAsLostWrites) {
  const testing::TempDir dir;
  Begin(dir.path(), kLax, "boot 1");
  EXPECT_EQ(*ReadLogMaybeTruncated(dir.path(), "boot 1"), false);
  const std::string path = dir.path() + "/" + kShutdownMarkerFileName;
  const std::string good = ReadSmallFile(path)->value_or("");
  for (size_t i = 0; i < good.size(); ++i) {
    std::string bad = good;
    bad[i] = static_cast<char>(bad[i] ^ 4);
    for (const std::string& bytes : {bad, good.substr(0, i)}) {
      std::ofstream(path) << bytes;
      EXPECT_EQ(*ReadLogMaybeTruncated(dir.path(), "boot 1"), true) << i;
    }
  }
}

TEST(UncleanShutdownMarker, OnlyMachineCrashWithoutFsyncLosesWrites) {
  const testing::TempDir dir;
  EXPECT_FALSE(Begin(dir.path(), kLax, "1").log_maybe_truncated()) << "there was nothing to lose";
  EXPECT_FALSE(Begin(dir.path(), kLax, "1").log_maybe_truncated())
      << "the process was killed, no more";
  UncleanShutdownMarker clean = Begin(dir.path(), kLax, "1");
  ASSERT_TRUE(clean.End().ok());
  EXPECT_FALSE(Begin(dir.path(), kLax, "2").log_maybe_truncated()) << "it had ended in order";
  EXPECT_TRUE(Begin(dir.path(), kLax, "3").log_maybe_truncated());
}

TEST(UncleanShutdownMarker, LostWritesAreRememberedUntilLogIsComplete) {
  const testing::TempDir dir;
  (void)Begin(dir.path(), kLax, "1");
  EXPECT_TRUE(Begin(dir.path(), kAlways, "2").log_maybe_truncated()) << "what is lost is lost";
  UncleanShutdownMarker mark = Begin(dir.path(), kLax, "2");
  EXPECT_TRUE(mark.log_maybe_truncated());
  ASSERT_TRUE(mark.End().ok());
  mark = Begin(dir.path(), kLax, "2");
  EXPECT_TRUE(mark.log_maybe_truncated()) << "an orderly end gives nothing back";
  ASSERT_TRUE(mark.MarkLogComplete().ok());
  EXPECT_FALSE(Begin(dir.path(), kLax, "2").log_maybe_truncated());
  EXPECT_TRUE(Begin(dir.path(), kLax, "3").log_maybe_truncated())
      << "the run was marked all the while";
}

TEST(UncleanShutdownMarker, FsyncAlwaysNeedsNoMark) {
  const testing::TempDir dir;
  (void)Begin(dir.path(), kAlways, "1");
  EXPECT_FALSE(std::filesystem::exists(dir.path() + "/" + kShutdownMarkerFileName));
  (void)Begin(dir.path(), kLax, "1");
  (void)Begin(dir.path(), kAlways, "1");
  EXPECT_FALSE(Begin(dir.path(), kAlways, "2").log_maybe_truncated());
}

TEST(UncleanShutdownMarker, MalformedFileCountsAsLostWrites) {
  const testing::TempDir dir;
  std::ofstream(dir.path() + "/" + kShutdownMarkerFileName) << "?";
  EXPECT_TRUE(Begin(dir.path(), kLax, "1").log_maybe_truncated());
}

}  // namespace
}  // namespace kiwi::datadir
