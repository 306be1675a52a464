// Checks what a start does about damaged files.
#include "datadir/repair.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>

#include "datadir/log_summary.h"
#include "datadir/small_file.h"
#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

class RepairTest : public ::testing::Test {
 protected:
  void SetUp() override {
    DataLabel label = *ClaimData(place_);
    ASSERT_TRUE(CompleteDataLabel(place_, &label).ok());
    Fill();
    damage_.membership.voters = {1, 2, 3};
    for (const raft::NodeId id : {1, 2, 3}) damage_.membership.Put({.id = id});
  }
  void Fill() {
    testing::Touch(dir_.Child("log/000001.segment"));
    testing::Touch(dir_.Child("log/6379.log"));
    testing::Touch(dir_.Child("state/checkpoint"));
  }
  bool Has(const std::string& name) const { return std::filesystem::exists(dir_.Child(name)); }
  DataLabel Stored() const { return **ReadDataLabel(dir_.path()); }
  // Runs a start that has found damage until it has created new files.
  void Repair() {
    ASSERT_TRUE(*BeginRepair(place_, damage_));
    DataLabel label = *ClaimData(place_);
    ASSERT_TRUE(FinishQuarantine(place_, &label).ok());
    EXPECT_FALSE(Has("state") || HoldsLog(place_));
    EXPECT_TRUE(Has("log/6379.log")) << "a text log stays";
    Fill();
    ASSERT_TRUE(CompleteDataLabel(place_, &label).ok());
  }

  testing::TempDir dir_;
  DataPlace place_{
      .dir = dir_.path(), .log_path = dir_.Child("log"), .log_engine = "segments", .node_id = 1};
  Damage damage_{.error = {StatusCode::kCorruption, "a bad sector"}};
};

TEST_F(RepairTest, MemberKeepsItsDiskIdAndItsPeers) {
  const uint64_t disk_id = Stored().disk_id;
  Repair();
  EXPECT_TRUE(Stored().repairing);
  EXPECT_EQ(Stored().disk_id, disk_id);
  EXPECT_EQ(ReadLogSummary(dir_.path(), disk_id)->membership, damage_.membership);
  EXPECT_TRUE(Has("quarantine/1/log/000001.segment") && Has("quarantine/1/state/checkpoint"));
}

TEST_F(RepairTest, MoveContinuesAfterCrash) {
  ASSERT_TRUE(*BeginRepair(place_, damage_));
  std::filesystem::rename(dir_.Child("log"), dir_.Child("quarantine/1/log"));
  DataLabel label = *ClaimData(place_);
  ASSERT_TRUE(FinishQuarantine(place_, &label).ok());
  EXPECT_TRUE(Has("quarantine/1/log/000001.segment") && Has("quarantine/1/state/checkpoint"));
  EXPECT_EQ(Stored().phase, DataLabel::Phase::kBeginning);
  EXPECT_TRUE(Stored().repairing);
}

TEST_F(RepairTest, QuarantineIsBoundedAndKeepsOldestUntilHealed) {
  for (int i = 0; i < 3; ++i) Repair();
  EXPECT_TRUE(Has("quarantine/1") && !Has("quarantine/2") && Has("quarantine/3"));
  DataLabel healed = Stored();
  healed.repairing = false;
  ASSERT_TRUE(WriteDataLabel(dir_.path(), healed).ok());
  Repair();
  EXPECT_TRUE(!Has("quarantine/1") && !Has("quarantine/3") && Has("quarantine/4"));
}

TEST_F(RepairTest, OnlyVoterKeepsItsFiles) {
  damage_.membership.voters = {1};
  const DataLabel label = Stored();
  EXPECT_FALSE(*BeginRepair(place_, damage_));
  EXPECT_FALSE(Has("quarantine"));
  EXPECT_EQ(Stored(), label);
}

TEST_F(RepairTest, WrongLogFolderIsNotDamage) {
  place_.log_path = dir_.Child("home");
  testing::Touch(dir_.Child("home/letter"));
  EXPECT_EQ(BeginRepair(place_, damage_).status().code(), StatusCode::kConfig);
  EXPECT_TRUE(Has("home/letter") && !Has("quarantine"));
}

TEST_F(RepairTest, LabelSurvivesDamageToEitherCopy) {
  const DataLabel label = Stored();
  const std::string first = dir_.Child(kDataLabelFileName);
  for (const std::string& path : {first, first + kMirrorSuffix}) {
    for (const bool removed : {false, true}) {
      std::ofstream(path) << "something else";
      if (removed) std::filesystem::remove(path);
      EXPECT_EQ(Stored(), label);
      EXPECT_TRUE(*RestoreMirrored(first));
      EXPECT_FALSE(*RestoreMirrored(first));
    }
  }
  std::ofstream(first) << "something else";
  std::filesystem::remove(first + kMirrorSuffix);
  EXPECT_EQ(ReadDataLabel(dir_.path()).status().code(), StatusCode::kCorruption);
}

}  // namespace
}  // namespace kiwi::datadir
