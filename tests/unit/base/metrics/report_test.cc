#include "base/metrics/report.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/metrics/histogram.h"

namespace kiwi::metrics {
namespace {

using ::testing::HasSubstr;

constexpr Metric kThings = {"kiwi_things_total", "Things that happened."};

TEST(Report, WritesPrometheusTextFormat) {
  HistogramCell<CoarseBuckets> cell;
  cell.Record(1'500);
  cell.Record(3'000'000'000);
  HistogramSum sum;
  sum.Add(cell);

  Report report(kPageRuntime);
  const Rows rows(report, kPageRuntime);
  rows.With("kind", "good").Counter(kThings, 3);
  rows.Gauge({"kiwi_level", "The level."}, -2.5);
  rows.With("kind", "bad").Counter(kThings, 1e12);
  rows.With("stage", "parse").Histogram({"kiwi_wait_seconds", "Waits."}, sum);
  const std::string text = report.MetricsText();

  EXPECT_THAT(text, HasSubstr("# HELP kiwi_things_total Things that happened.\n"
                              "# TYPE kiwi_things_total counter\n"
                              "kiwi_things_total{kind=\"good\"} 3\n"
                              "kiwi_things_total{kind=\"bad\"} 1000000000000\n"));
  EXPECT_THAT(text, HasSubstr("# TYPE kiwi_level gauge\nkiwi_level -2.5\n"));
  EXPECT_THAT(text, HasSubstr("kiwi_wait_seconds_count{stage=\"parse\"} 2\n"));
  EXPECT_THAT(text, HasSubstr("kiwi_wait_seconds_bucket{stage=\"parse\",le=\"+Inf\"} 2\n"));
}

TEST(Report, NamesFamilyWithoutSamples) {
  Report report(kInfoStats | kPageRuntime);
  Rows(report, kInfoStats | kPageRuntime).If(false).Counter("things", kThings, 1);
  EXPECT_THAT(report.MetricsText(), ::testing::EndsWith("# TYPE kiwi_things_total counter\n"));
  EXPECT_EQ(report.InfoText(), "# Stats\r\n");
}

TEST(Report, EscapesLabelValues) {
  Report report(kPageRuntime);
  Rows(report, kPageRuntime).With("kind", "a\"b\\c\nd").Counter(kThings, 1);
  EXPECT_THAT(report.MetricsText(), HasSubstr("kind=\"a\\\"b\\\\c\\\\x0ad\""));
}

TEST(Report, InfoShowsOnlyWantedSectionsInFixedOrder) {
  Report report(kInfoMemory | kInfoRaft);
  const Rows raft(report, kInfoRaft | kPageRaft);
  raft.Gauge("term", {"kiwi_term", "The term."}, 4);
  raft.Gauges({"kiwi_costly", "Costly."}, [](Samples&) { ADD_FAILURE() << "INFO read a metric"; });
  Rows(report, kInfoCpu).Field("ignored", 1);
  Rows(report, kInfoMemory).Bytes("used", 1536);
  Rows(report, kInfoMemory).Field("share", Value::Percent(1, 8));
  EXPECT_EQ(
      report.InfoText(),
      "# Memory\r\nused:1536\r\nused_human:1.50K\r\nshare:12.50%\r\n\r\n# Raft\r\nraft_term:4\r\n");
  EXPECT_EQ(report.MetricsText(), "");
}

TEST(Registry, ResetRestartsFieldButNotMetric) {
  uint64_t things = 5;
  Registry registry([&things](Report& out) {
    Rows(out, kInfoStats | kPageRuntime).Resettable("things", kThings, things);
  });
  registry.Reset();
  things = 7;
  EXPECT_EQ(registry.Collect(kInfoStats).Get(kInfoStats, "things").integer(), 2);
  EXPECT_THAT(registry.Collect(kPageRuntime).MetricsText(), HasSubstr("\nkiwi_things_total 7\n"));
}

}  // namespace
}  // namespace kiwi::metrics
