#include <gtest/gtest.h>

#include "raft/node/log_writer.h"

namespace kiwi::raft {
namespace {

TEST(SyncedMarkTest, SyncedWriteCoversEarlierWrites) {
  SyncedMark mark;
  mark.Written(5, false);
  EXPECT_EQ(mark.index(), 0u);
  mark.Written(6, true);
  EXPECT_EQ(mark.index(), 6u);
  mark.Written(9, false);
  mark.Written(0, true);  // a write without entries, such as a vote
  EXPECT_EQ(mark.index(), 9u);
}

TEST(SyncedMarkTest, SyncCoversOnlyEarlierWrites) {
  SyncedMark mark;
  mark.Written(5, false);
  mark.SyncBegins();
  mark.Written(7, false);
  EXPECT_EQ(mark.index(), 0u) << "it is not done yet";
  mark.SyncDone();
  EXPECT_EQ(mark.index(), 5u);
}

TEST(SyncedMarkTest, ReplacedEntriesAreNotSynced) {
  SyncedMark mark;
  mark.Written(9, false);
  mark.SyncBegins();
  mark.Replacing(4);
  mark.Written(8, false);
  mark.SyncDone();
  EXPECT_EQ(mark.index(), 3u) << "the sync may have missed the new ones";
  mark.SyncBegins();
  mark.SyncDone();
  EXPECT_EQ(mark.index(), 8u);
  mark.Replacing(6);
  EXPECT_EQ(mark.index(), 5u);
}

}  // namespace
}  // namespace kiwi::raft
