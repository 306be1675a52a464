// Tests the identity file, and how a start clears the directory for a join token.
#include "datadir/identity.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <string>

#include "datadir/repair.h"
#include "datadir/small_file.h"
#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

constexpr uint64_t kOldDisk = 11;
constexpr uint64_t kNewDisk = 13;

Identity Pending(uint64_t disk) {
  const identity::NodeView node{.self = {.id = 1, .disk_id = kOldDisk}};
  identity::JoinToken token{.membership = {.cluster_id = 77, .shard = 1, .generation = 1}};
  identity::AddReservation(node, 4, [disk] { return disk << 1; }, &token);
  token.membership.voters = {4};
  return IdentityFor(node, /*configured_id=*/1, token);
}

class IdentityTest : public ::testing::Test {
 protected:
  // Runs a start until it has created its files.
  DataLabel Begin(uint64_t disk, const std::string& segment) {
    place_.disk_id = disk;
    DataLabel label = *ClaimData(place_);
    testing::Touch(place_.log_path + "/" + segment);
    testing::Touch(place_.log_path + "/kiwi.log");
    testing::Touch(dir_.Child("state/checkpoint"));
    return label;
  }
  void FillOldDisk() {
    DataLabel label = Begin(kOldDisk, "1.segment");
    ASSERT_TRUE(CompleteDataLabel(place_, &label).ok());
  }
  void ExpectCleared(uint64_t disk = kNewDisk) {
    const Status cleared = ClearForToken(place_, Pending(disk));
    ASSERT_TRUE(cleared.ok()) << cleared.ToString();
    EXPECT_TRUE(IsUninitialized(place_));
    EXPECT_TRUE(Has("quarantine/1/log/1.segment") && Has("quarantine/1/state/checkpoint"));
    EXPECT_TRUE(Has("fast/kiwi.log")) << "a text log stays";
  }
  bool Has(const std::string& name) const { return std::filesystem::exists(dir_.Child(name)); }

  testing::TempDir dir_;
  DataPlace place_{
      .dir = dir_.path(), .log_path = dir_.Child("fast"), .log_engine = "segments", .node_id = 1};
};

TEST_F(IdentityTest, RoundTrips) {
  EXPECT_EQ(*ReadIdentity(dir_.path()), Identity());
  const Identity pending = Pending(kNewDisk);
  EXPECT_EQ(pending.disk, kNewDisk);
  EXPECT_EQ(pending.node_id, 4u);
  ASSERT_TRUE(WriteIdentity(dir_.path(), pending).ok());
  const Result<Identity> read = ReadIdentity(dir_.path());
  ASSERT_TRUE(read.ok()) << read.status().ToString();
  EXPECT_EQ(*read, pending);
}

TEST_F(IdentityTest, DamageToBothCopiesIsNoticed) {
  ASSERT_TRUE(WriteIdentity(dir_.path(), Pending(kNewDisk)).ok());
  const std::string path = dir_.Child(kIdentityFileName);
  std::ofstream(path) << "something else";
  EXPECT_EQ(*ReadIdentity(dir_.path()), Pending(kNewDisk));
  std::ofstream(path + kMirrorSuffix) << "something else";
  EXPECT_EQ(ReadIdentity(dir_.path()).status().code(), StatusCode::kCorruption);
}

TEST_F(IdentityTest, TokenMovesOldDataAsideOnce) {
  FillOldDisk();
  testing::Touch(dir_.Child("mine"));
  testing::Touch(dir_.Child("fast/lost+found/x"));
  ExpectCleared();
  ExpectCleared();
  Begin(kNewDisk, "2.segment");
  ExpectCleared();
  EXPECT_FALSE(Has("quarantine/2"));
  EXPECT_TRUE(Has("mine") && Has("fast/lost+found/x"));
}

TEST_F(IdentityTest, MoveContinuesAfterCrash) {
  FillOldDisk();
  DataLabel label = **ReadDataLabel(dir_.path());
  ASSERT_TRUE(BeginQuarantine(place_, "a join token", &label).ok());
  std::filesystem::rename(dir_.Child("state"), dir_.Child("quarantine/1/state"));
  ExpectCleared();
}

TEST_F(IdentityTest, DataWithDamagedLabelAreKept) {
  FillOldDisk();
  const std::string label = dir_.Child(kDataLabelFileName);
  for (const std::string& path : {label, label + kMirrorSuffix}) std::ofstream(path) << "damage";
  ExpectCleared();
}

TEST_F(IdentityTest, FailedTokenDoesNotDisplaceTheQuarantine) {
  FillOldDisk();
  ExpectCleared();
  Begin(kNewDisk, "2.segment");
  ExpectCleared(kNewDisk + 2);
}

TEST_F(IdentityTest, LogOfAnotherNodeIsLeftAlone) {
  testing::Touch(dir_.Child("fast/1.segment"));
  ASSERT_TRUE(ClearForToken(place_, Pending(kNewDisk)).ok());
  EXPECT_TRUE(Has("fast/1.segment"));
  EXPECT_EQ(ClaimData(place_).status().code(), StatusCode::kConfig);
}

TEST_F(IdentityTest, WrongLogFolderIsLeftAlone) {
  FillOldDisk();
  place_.log_path = dir_.Child("home");
  testing::Touch(dir_.Child("home/letter"));
  EXPECT_EQ(ClearForToken(place_, Pending(kNewDisk)).code(), StatusCode::kConfig);
  EXPECT_TRUE(Has("home/letter") && Has("state/checkpoint"));
}

}  // namespace
}  // namespace kiwi::datadir
