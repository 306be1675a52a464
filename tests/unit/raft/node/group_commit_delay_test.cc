#include <gtest/gtest.h>

#include "raft/node/log_persister.h"

namespace kiwi::raft {
namespace {

TEST(GroupCommitDelayTest, WaitsForAnsweredAndQueuedProposals) {
  GroupCommitDelay delay;
  EXPECT_FALSE(delay.Complete(100)) << "nobody gathers";
  ASSERT_TRUE(delay.Begin(30, 20));
  EXPECT_FALSE(delay.Complete(49));
  EXPECT_TRUE(delay.Complete(50));
  delay.End(50);
  EXPECT_FALSE(delay.Complete(50));
}

TEST(GroupCommitDelayTest, SingleClientIsNotDelayed) {
  GroupCommitDelay delay;
  EXPECT_FALSE(delay.Begin(1, 0));
  EXPECT_FALSE(delay.Begin(0, 5)) << "nobody was answered";
}

TEST(GroupCommitDelayTest, UnsuccessfulWaitsBackOff) {
  constexpr int kSyncs = 10'000;
  GroupCommitDelay delay;
  int waits = 0;
  for (int i = 0; i < kSyncs; ++i) {
    if (!delay.Begin(10, 10)) continue;
    ++waits;
    delay.End(17);
  }
  EXPECT_GT(waits, kSyncs / 200) << "it is tried again";
  EXPECT_LT(waits, kSyncs / 100);

  while (!delay.Begin(10, 10)) {
  }
  delay.End(18);
  EXPECT_TRUE(delay.Begin(10, 10)) << "it pays again";
}

}  // namespace
}  // namespace kiwi::raft
