#include <gtest/gtest.h>

#include "cluster/membership/cluster.h"

namespace kiwi::membership {
namespace {

raft::Core::PeerProgress PeerAt(raft::LogIndex match, raft::LogIndex next) {
  raft::Core::PeerProgress peer{};
  peer.match = match;
  peer.next = next;
  return peer;
}

// Lets the log grow by one entry in each millisecond.
void Grow(LagTimes* times, int64_t until_ms, int64_t step_ms) {
  for (int64_t ms = step_ms; ms <= until_ms; ms += step_ms)
    times->AddSample(ms, static_cast<raft::LogIndex>(ms));
}

TEST(LagTimes, LagIsAgeOfOldestMissingEntry) {
  LagTimes times;
  const auto lag_ms = [&](raft::LogIndex match) {
    return times.LagOf(PeerAt(match, 21), 1500, 20, 1500).ms;
  };
  EXPECT_EQ(lag_ms(5), 0) << "nothing is known";
  times.AddSample(1000, 10);
  times.AddSample(1100, 10);
  times.AddSample(1200, 20);
  EXPECT_EQ(lag_ms(9), 500);
  EXPECT_EQ(lag_ms(10), 300);
  EXPECT_EQ(lag_ms(20), 0);
}

TEST(LagTimes, NewLeaderEstimatesLagFromLastContact) {
  LagTimes times;
  Grow(&times, 10'000, 100);
  const auto unanswered = PeerAt(0, 9'001);  // The leader's term began after entry 9,000.
  EXPECT_EQ(times.LagOf(unanswered, 9'990, 10'000, 10'000).entries, 1'000);
  EXPECT_EQ(times.LagOf(unanswered, 2'000, 10'000, 10'000).entries, 8'000);
  EXPECT_EQ(times.LagOf(unanswered, 2'000, 10'000, 10'000).ms, 7'900);
  EXPECT_EQ(times.LagOf(unanswered, -1, 10'000, 10'000).entries, -1);
  EXPECT_EQ(times.LagOf(unanswered, -1, 10'000, 10'000).ms, 900);
}

TEST(LagTimes, LagKeepsGrowingBeyondSampleLimit) {
  constexpr int64_t kEndMs = 500 * LagTimes::kSamplesMax;
  LagTimes times;
  Grow(&times, kEndMs, 100);
  for (const int64_t match : {int64_t{1}, kEndMs / 10, kEndMs / 2, kEndMs - 10'000}) {
    const auto peer = PeerAt(static_cast<raft::LogIndex>(match), kEndMs);
    const int64_t ms = times.LagOf(peer, match, kEndMs, kEndMs).ms;
    EXPECT_LE(ms, kEndMs - match);
    EXPECT_GE(ms, (kEndMs - match) * 95 / 100);
  }
}

}  // namespace
}  // namespace kiwi::membership
