#include "base/fault/link_faults.h"

#include <gtest/gtest.h>

namespace kiwi::fault {
namespace {

TEST(LinkFaults, WithoutRulesNothingHappens) {
  LinkFaults faults;
  const LinkVerdict verdict = faults.Evaluate(1, 2);
  EXPECT_FALSE(verdict.drop || verdict.duplicate || verdict.reorder);
  EXPECT_EQ(verdict.delay_ms, 0);
  EXPECT_FALSE(faults.active());
}

TEST(LinkFaults, RulesApplyToOneDirection) {
  LinkFaults faults;
  faults.Inject({1, 2, LinkFaultKind::kDrop});
  EXPECT_TRUE(faults.Evaluate(1, 2).drop);
  EXPECT_FALSE(faults.Evaluate(2, 1).drop);
  EXPECT_FALSE(faults.Evaluate(1, 3).drop);
  faults.Inject({0, 3, LinkFaultKind::kPartition});
  EXPECT_TRUE(faults.Partitioned(9, 3));
  EXPECT_FALSE(faults.Partitioned(1, 2));  // A drop rule is not a partition.
}

TEST(LinkFaults, RulesAddUpAndAreClearedOneByOne) {
  LinkFaults faults;
  const uint64_t one = faults.Inject({1, 2, LinkFaultKind::kDelay, 1.0, 30});
  const uint64_t two = faults.Inject({0, 0, LinkFaultKind::kDelay, 1.0, 5});
  EXPECT_EQ(faults.Evaluate(1, 2).delay_ms, 35);
  EXPECT_EQ(faults.EvaluateService(1, 2).delay_ms, 35);
  EXPECT_EQ(faults.HitsOf(one), 2u);
  EXPECT_TRUE(faults.Clear(one));
  EXPECT_FALSE(faults.Clear(one));
  EXPECT_EQ(faults.Evaluate(1, 2).delay_ms, 5);
  const uint64_t three = faults.Inject({1, 2, LinkFaultKind::kDrop});
  EXPECT_GT(three, two);  // Ids are never reused.
  EXPECT_TRUE(faults.Clear(two));
  EXPECT_TRUE(faults.Clear(three));
  EXPECT_FALSE(faults.active());
}

TEST(LinkFaults, TheSameSeedGivesTheSameLosses) {
  const auto run = [](uint64_t seed) {
    LinkFaults faults(seed);
    faults.Inject({0, 0, LinkFaultKind::kDrop, 0.5});
    std::string losses;
    for (int i = 0; i < 100; ++i) losses += faults.Evaluate(1, 2).drop ? '1' : '0';
    return losses;
  };
  EXPECT_EQ(run(7), run(7));
  EXPECT_NE(run(7), run(8));
}

TEST(LinkFaults, ClearingADelayLiftsTheVerdictsThatItGave) {
  LinkFaults faults;
  const uint64_t delay = faults.Inject({1, 2, LinkFaultKind::kDelay, 1.0, 30});
  const LinkVerdict held = faults.Evaluate(1, 2);
  faults.Clear(faults.Inject({1, 2, LinkFaultKind::kDrop}));
  EXPECT_FALSE(held.lifted());
  faults.Clear(delay);
  EXPECT_TRUE(held.lifted());
  faults.Inject({1, 2, LinkFaultKind::kDelay, 1.0, 30});
  EXPECT_FALSE(faults.Evaluate(1, 2).lifted());
}

TEST(LinkFaults, KindsHaveNames) {
  LinkFaultKind kind{};
  EXPECT_TRUE(ParseLinkFaultKind("reorder", &kind));
  EXPECT_EQ(kind, LinkFaultKind::kReorder);
  EXPECT_FALSE(ParseLinkFaultKind("earthquake", &kind));
}

}  // namespace
}  // namespace kiwi::fault
