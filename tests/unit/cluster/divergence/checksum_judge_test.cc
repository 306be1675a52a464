#include <gtest/gtest.h>

#include "base/fields.h"
#include "cluster/divergence/checksums.h"

namespace kiwi::membership {
namespace {

using keyspace::ChecksumSample;
using Outcome = ChecksumJudge::Outcome;
using Samples = std::vector<ChecksumSample>;

ChecksumSample At(uint64_t index, uint64_t value) {
  return {.index = index, .term = 1, .value = value};
}

// Node 1 judges.
class ChecksumJudgeTest : public ::testing::Test {
 protected:
  void Report(raft::NodeId from, const Samples& samples, bool diverged = false) {
    judge_.OnReport(from, {.diverged = diverged, .samples = samples}, now_ms_);
  }
  Outcome Judge(const Samples& own) { return judge_.Judge(own, voters_, now_ms_).outcome; }
  Outcome JudgeAfterWaiting(const Samples& own) {
    Judge(own);
    now_ms_ += ChecksumJudge::kDisputeAfterMs;
    return Judge(own);
  }

  ChecksumJudge judge_{1};
  std::vector<raft::NodeId> voters_ = {1, 2, 3};
  int64_t now_ms_ = 0;
};

TEST_F(ChecksumJudgeTest, MajorityDecidesAtOnce) {
  Report(2, {At(5, 7)});
  Report(3, {At(5, 7), At(9, 8)});
  EXPECT_EQ(Judge({At(5, 6), At(6, 6)}), Outcome::kDiverged);
  Report(3, {At(5, 6)});
  EXPECT_EQ(JudgeAfterWaiting({At(5, 6)}), Outcome::kAgreed);
}

TEST_F(ChecksumJudgeTest, DifferenceWithoutMajorityBecomesDispute) {
  const Samples own = {At(5, 1), At(9, 2)};
  Report(2, {At(5, 1), At(9, 3)});
  EXPECT_EQ(Judge(own), Outcome::kAgreed);
  EXPECT_EQ(JudgeAfterWaiting(own), Outcome::kDisputed);
  Report(3, {At(9, 4)});
  EXPECT_EQ(Judge(own), Outcome::kDisputed);
  Report(3, {At(9, 2)});
  EXPECT_EQ(Judge(own), Outcome::kAgreed);
}

TEST_F(ChecksumJudgeTest, OtherEntriesAndRestartsAreNotCompared) {
  const Samples others = {At(0, 2),
                          At(4, 2),
                          {.index = 5, .term = 2, .value = 2},
                          {.index = 5, .term = 1, .since = 3, .value = 2}};
  Report(2, others);
  Report(3, others);
  EXPECT_EQ(JudgeAfterWaiting({At(0, 1), At(5, 1)}), Outcome::kAgreed);
}

TEST_F(ChecksumJudgeTest, DivergedSilentAndLearningNodesHaveNoVote) {
  Report(2, {At(5, 2)});
  now_ms_ += ChecksumJudge::kReportLifeMs + 1;
  EXPECT_EQ(JudgeAfterWaiting({At(5, 1)}), Outcome::kAgreed);
  Report(3, {At(5, 2)}, /*diverged=*/true);
  Report(4, {At(5, 2)});
  Report(5, {At(5, 2)});
  EXPECT_EQ(JudgeAfterWaiting({At(5, 1)}), Outcome::kAgreed);
}

TEST_F(ChecksumJudgeTest, VotersJudgeLearner) {
  voters_ = {2};
  Report(2, {At(5, 2)});
  EXPECT_EQ(Judge({At(5, 1)}), Outcome::kDiverged);
}

TEST_F(ChecksumJudgeTest, DifferentRestartIndexesRequireCommonRestart) {
  const ChecksumSample own{.index = 9, .term = 1, .since = 7};
  Report(2, {At(6, 1)});
  EXPECT_FALSE(judge_.NeedsRestart(own, now_ms_));
  Report(2, {{.index = 8, .term = 1, .since = 7}});
  EXPECT_FALSE(judge_.NeedsRestart(own, now_ms_));
  Report(2, {{.index = 8, .term = 1, .since = 4}});
  EXPECT_TRUE(judge_.NeedsRestart(own, now_ms_));
}

TEST(ChecksumReport, MalformedReportsAreRefused) {
  ChecksumReport report{.diverged = true, .samples = {At(300, 1)}};
  const std::string bytes = Encode(report);
  const ChecksumReport decoded = Decode<ChecksumReport>(bytes).value_or(ChecksumReport());
  EXPECT_TRUE(decoded.diverged);
  EXPECT_EQ(decoded.samples, report.samples);
  for (size_t size = 0; size < bytes.size(); ++size) {
    EXPECT_FALSE(Decode<ChecksumReport>(bytes.substr(0, size))) << size;
  }
  report.samples.resize(keyspace::WriteChecksum::kSamplesMax + 1);
  EXPECT_FALSE(Decode<ChecksumReport>(Encode(report)));
}

}  // namespace
}  // namespace kiwi::membership
