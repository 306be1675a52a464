#include "raft/node/group_commit_delay.h"

#include <gtest/gtest.h>

namespace kiwi::raft {
namespace {

TEST(GatheringTest, WaitsForTheAnsweredAndForThoseWhoWaited) {
  Gathering gathering;
  EXPECT_FALSE(gathering.Complete(100)) << "nobody gathers";
  ASSERT_TRUE(gathering.Begin(30, 20));
  EXPECT_FALSE(gathering.Complete(49));
  EXPECT_TRUE(gathering.Complete(50));
  gathering.End(50);
  EXPECT_FALSE(gathering.Complete(50));
}

TEST(GatheringTest, OneClientWaitsForNobody) {
  Gathering gathering;
  EXPECT_FALSE(gathering.Begin(1, 0));
  EXPECT_FALSE(gathering.Begin(0, 5)) << "nobody was answered";
}

TEST(GatheringTest, WhatDoesNotPayBecomesRare) {
  constexpr int kSyncs = 10'000;
  Gathering gathering;
  int waits = 0;
  for (int i = 0; i < kSyncs; ++i) {
    if (!gathering.Begin(10, 10)) continue;
    ++waits;
    gathering.End(17);
  }
  EXPECT_GT(waits, kSyncs / 200) << "it is tried again";
  EXPECT_LT(waits, kSyncs / 100);

  while (!gathering.Begin(10, 10)) {
  }
  gathering.End(18);
  EXPECT_TRUE(gathering.Begin(10, 10)) << "it pays again";
}

}  // namespace
}  // namespace kiwi::raft
