#include "raft/log/cache_log.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/fs/files.h"
#include "testing/temp_dir.h"
#include "testing/wait.h"

namespace kiwi::raft {
namespace {

class CacheLogTest : public ::testing::TestWithParam<std::string> {
 protected:
  static constexpr uint64_t kKeptBytes = 64 << 10;

  static std::string PayloadOf(LogIndex index, Term term) {
    return std::to_string(term) + std::string(index * 37 % 3000, static_cast<char>(index));
  }

  void Append(LogIndex first, LogIndex last, Term term, LogIndex commit) {
    std::vector<Entry> entries;
    for (LogIndex index = first; index <= last; ++index) {
      entries.push_back({.term = term,
                         .index = index,
                         .data = std::make_shared<const std::string>(PayloadOf(index, term))});
    }
    const HardState state = {.term = term, .commit = commit};
    LogBatch batch;
    batch.entries = &entries;
    batch.hard_state = &state;
    ASSERT_TRUE(log_.Write(batch).ok());
  }

  void ExpectEntries(LogIndex first, LogIndex last, Term term) {
    const Result<std::vector<Entry>> entries = log_.Entries(first, last + 1, kNoLimit);
    ASSERT_TRUE(entries.ok()) << entries.status().ToString();
    ASSERT_EQ(entries->size(), last + 1 - first);
    for (const Entry& entry : *entries) {
      ASSERT_EQ(entry.index, first++);
      ASSERT_EQ(entry.term, term);
      ASSERT_EQ(entry.bytes(), PayloadOf(entry.index, term));
    }
  }

  testing::TempDir dir_;
  CacheLog log_{kKeptBytes, storage::OpenScratchFiles(dir_.path()),
                storage::Keyring::Parse(GetParam()).value()};
};

TEST_P(CacheLogTest, HeldEntriesLeaveTheMemoryAndReadBack) {
  Append(1, 2000, /*term=*/1, /*commit=*/2000);
  Append(2001, 2001, /*term=*/1, /*commit=*/2001);
  ASSERT_TRUE(testing::Eventually([&] { return log_.CachedBytes() <= kKeptBytes; }));
  ExpectEntries(1, 2001, 1);
  ASSERT_TRUE(log_.CreateSnapshot({.index = 2001, .term = 1}).ok());
  ASSERT_TRUE(log_.Compact(777).ok());
  ExpectEntries(778, 1500, 1);
}

TEST_P(CacheLogTest, AnUncommittedEntryCanStillBeReplaced) {
  Append(1, 2000, /*term=*/1, /*commit=*/1000);
  Append(2001, 2001, /*term=*/1, /*commit=*/1000);
  ASSERT_TRUE(testing::Eventually([&] { return log_.BytesOnDisk(1000, 1001, kNoLimit) != 0; }));
  EXPECT_EQ(log_.BytesOnDisk(1001, 2002, kNoLimit), 0U);
  Append(1001, 3000, /*term=*/2, /*commit=*/3000);
  ASSERT_TRUE(testing::Eventually([&] { return log_.CachedBytes() <= kKeptBytes; }));
  ExpectEntries(1, 1000, 1);
  ExpectEntries(1001, 3000, 2);
}

INSTANTIATE_TEST_SUITE_P(Keys, CacheLogTest, ::testing::Values("none", std::string(64, 'a')));

}  // namespace
}  // namespace kiwi::raft
