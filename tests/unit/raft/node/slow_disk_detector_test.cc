#include <gtest/gtest.h>

#include "raft/node/handover.h"

namespace kiwi::raft {
namespace {

using Verdict = SlowDiskDetector::Verdict;

// Returns the first bad verdict within `duration_ms`, while the leader writes one entry after the
// other.
Verdict Observe(int64_t own_ms, int64_t peers_ms, int64_t duration_ms) {
  SlowDiskDetector detector;
  for (int64_t now_ms = 0; now_ms < duration_ms; now_ms += 10) {
    const int64_t round_ms = std::max(own_ms, peers_ms);
    const auto last = static_cast<LogIndex>(now_ms / round_ms + 1);
    const int64_t age_ms = now_ms % round_ms;
    const Verdict verdict =
        detector.Observe({.now_ns = now_ms * 1'000'000,
                          .last_index = last,
                          .commit_index = age_ms >= peers_ms ? last : last - 1,
                          .persisted_index = age_ms >= own_ms ? last : last - 1});
    if (verdict != Verdict::kHealthy) return verdict;
  }
  return Verdict::kHealthy;
}

TEST(SlowDiskDetector, FindsHungDisk) { EXPECT_EQ(Observe(60'000, 5, 1500), Verdict::kHung); }

TEST(SlowDiskDetector, FindsDiskFarSlowerThanPeers) {
  EXPECT_EQ(Observe(300, 5, 3000), Verdict::kSlow);
}

TEST(SlowDiskDetector, JudgesStallsByTheirShareOfTheTime) {
  const auto finds_stalls_every = [](int64_t period_ms) {
    SlowDiskDetector detector;
    LogIndex persisted = 0;
    for (int64_t now_ms = 0; now_ms < 15'000; now_ms += 10) {
      const auto last = static_cast<LogIndex>(now_ms + 1);
      if (now_ms % period_ms >= 250) persisted = last;
      if (detector.Observe({now_ms * 1'000'000, last, last, persisted}) == Verdict::kSlow)
        return true;
    }
    return false;
  };
  EXPECT_TRUE(finds_stalls_every(1000));
  EXPECT_FALSE(finds_stalls_every(3000));
}

TEST(SlowDiskDetector, ToleratesDisksThatAreAllSlow) {
  EXPECT_EQ(Observe(3000, 2500, 60'000), Verdict::kHealthy);
  EXPECT_EQ(Observe(300, 100, 60'000), Verdict::kHealthy);
}

TEST(SlowDiskDetector, ToleratesShortDelays) {
  EXPECT_EQ(Observe(40, 1, 60'000), Verdict::kHealthy);
  EXPECT_EQ(Observe(60'000, 5, 900), Verdict::kHealthy);
}

}  // namespace
}  // namespace kiwi::raft
