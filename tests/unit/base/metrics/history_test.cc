#include "base/metrics/history.h"

#include <gtest/gtest.h>

namespace kiwi::metrics {
namespace {

TEST(MetricsHistory, ThinsOutAnHourOfSamplesEvenly) {
  constexpr int64_t kHourMs = 3'600'000;
  constexpr int64_t kIntervalMs = 100;
  History history;
  history.SetSpan(kHourMs / kIntervalMs);
  for (int64_t ms = 0; ms <= 3 * kHourMs; ms += kIntervalMs) history.Add({ms});

  const auto samples = history.Samples();
  EXPECT_LE(samples.size(), History::kSamplesMax);
  EXPECT_EQ(samples.back()[0], 3 * kHourMs);
  EXPECT_NEAR(static_cast<double>(samples.front()[0]), 2 * kHourMs, 1000);
  for (size_t i = 1; i < samples.size(); ++i) {
    const int64_t gap_ms = samples[i][0] - samples[i - 1][0];
    ASSERT_GE(gap_ms, kIntervalMs) << i;
    ASSERT_LE(gap_ms, samples.size() - i < History::kRecentMax ? kIntervalMs : 700) << i;
  }
}

TEST(MetricsHistory, KeepsAllSamplesThatFit) {
  History history;
  history.SetSpan(History::kSamplesMax);
  for (int64_t i = 0; i < 30'000; ++i) history.Add({i});
  EXPECT_EQ(history.Samples().size(), History::kSamplesMax);
  EXPECT_EQ(history.Samples().front()[0], 20'000);

  history.SetSpan(3);
  EXPECT_EQ(history.Samples().size(), 3u);
  EXPECT_EQ(history.Samples().front()[0], 29'997);
}

}  // namespace
}  // namespace kiwi::metrics
