// Whose data a directory holds: what a start decides before it opens anything.
#include "datadir/data_label.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <string>
#include <vector>

#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

using Phase = DataLabel::Phase;
using ::testing::HasSubstr;

constexpr uint64_t kIncarnation = 0x0123456789abcdef;

DataLabel Label(Phase phase, std::string log_engine = "rocksdb", raft::NodeId node = 1) {
  return {.phase = phase,
          .incarnation = kIncarnation,
          .node_id = node,
          .log_engine = std::move(log_engine),
          .log_path = "/mnt/log"};
}

struct Case {
  const char* name;
  std::optional<DataLabel> label;
  bool log = false;
  bool state = false;
  const char* refusal = nullptr;  // part of it; null: the data are taken
  Phase phase = Phase::kComplete;
  uint64_t accepted_loss = 0;
  std::string log_engine = "rocksdb";
};

TEST(DataLabel, EveryCombinationIsDecided) {
  const Case cases[] = {
      {.name = "a first start", .phase = Phase::kBeginning},
      {.name = "a log without its directory", .log = true, .refusal = "another data directory"},
      {.name = "a state without a label", .state = true, .refusal = "copied incompletely"},
      {.name = "both without a label",
       .log = true,
       .state = true,
       .refusal = "copied incompletely"},
      {.name = "a first start, cut short",
       .label = Label(Phase::kBeginning),
       .phase = Phase::kBeginning},
      {.name = "a restore, cut short",
       .label = Label(Phase::kRestoring),
       .log = true,
       .state = true,
       .refusal = "--restore-from"},
      {.name = "as it was left", .label = Label(Phase::kComplete), .log = true, .state = true},
      {.name = "another engine",
       .label = Label(Phase::kComplete, "leveldb"),
       .log = true,
       .state = true,
       .refusal = "written by the engine leveldb"},
      {.name = "the memory engine over data",
       .label = Label(Phase::kComplete),
       .log = true,
       .state = true,
       .refusal = "written by the engine rocksdb",
       .log_engine = "memory"},
      {.name = "another node",
       .label = Label(Phase::kComplete, "rocksdb", 2),
       .log = true,
       .state = true,
       .refusal = "the data of node 2"},
      {.name = "no log",
       .label = Label(Phase::kComplete),
       .state = true,
       .refusal = "last in /mnt/log. Mount that folder"},
      {.name = "no log, and another loss accepted",
       .label = Label(Phase::kComplete),
       .state = true,
       .refusal = "--accept-lost-log 0123456789abcdef",
       .accepted_loss = kIncarnation + 1},
      {.name = "no log, accepted",
       .label = Label(Phase::kComplete),
       .state = true,
       .phase = Phase::kLogLost,
       .accepted_loss = kIncarnation},
      {.name = "a loss accepted that did not happen",
       .label = Label(Phase::kComplete),
       .log = true,
       .state = true,
       .accepted_loss = kIncarnation},
      {.name = "an accepted loss, cut short",
       .label = Label(Phase::kLogLost),
       .state = true,
       .phase = Phase::kLogLost},
  };
  for (const Case& c : cases) {
    SCOPED_TRACE(c.name);
    const testing::TempDir dir;
    const DataPlace place{.dir = dir.path(),
                          .log_path = dir.path() + "/log",
                          .log_engine = c.log_engine,
                          .node_id = 1,
                          .accepted_loss = c.accepted_loss};
    testing::Touch(place.log_path + "/lost+found/x");
    testing::Touch(place.log_path + "/kiwi.lock");
    if (c.log) testing::Touch(place.log_path + "/CURRENT");
    if (c.state) testing::Touch(dir.path() + "/state/CURRENT");
    if (c.label) {
      ASSERT_TRUE(WriteDataLabel(dir.path(), *c.label).ok());
    }
    const Result<DataLabel> claimed = ClaimData(place);
    const std::optional<DataLabel> stored = *ReadDataLabel(dir.path());
    if (c.refusal != nullptr) {
      EXPECT_EQ(claimed.status().code(), StatusCode::kConfig);
      EXPECT_THAT(std::string(claimed.status().message()), HasSubstr(c.refusal));
      EXPECT_EQ(stored, c.label) << "nothing is written";
      continue;
    }
    ASSERT_TRUE(claimed.ok()) << claimed.status().ToString();
    EXPECT_EQ(claimed->phase, c.phase);
    EXPECT_EQ(stored, *claimed);
    const bool same = c.label && c.label->phase == c.phase;
    EXPECT_EQ(claimed->incarnation == kIncarnation, same) << "a new log has an id of its own";
  }
}

TEST(DataLabel, OnlyTheLogOfTheSameIncarnationBelongsToTheData) {
  const DataPlace place{
      .dir = "/data", .log_path = "/mnt/log", .log_engine = "rocksdb", .node_id = 1};
  EXPECT_TRUE(CheckIncarnation(place, Label(Phase::kComplete), kIncarnation).ok());
  for (const uint64_t other : {uint64_t{0}, kIncarnation + 1}) {
    const Status refused = CheckIncarnation(place, Label(Phase::kComplete), other);
    EXPECT_THAT(std::string(refused.message()), HasSubstr("/mnt/log"));
  }
}

// A node that joins tells the cluster which log it begins; a later one must not pass for it.
TEST(DataLabel, OnlyTheFirstLogGetsTheIncarnationThatWasTold) {
  const testing::TempDir dir;
  DataPlace place{.dir = dir.path(),
                  .log_path = dir.path() + "/log",
                  .log_engine = "rocksdb",
                  .node_id = 1,
                  .incarnation = kIncarnation};
  DataLabel label = *ClaimData(place);
  EXPECT_EQ(label.incarnation, kIncarnation);
  ASSERT_TRUE(CompleteDataLabel(place, &label).ok());
  place.accepted_loss = kIncarnation;
  EXPECT_NE(ClaimData(place)->incarnation, kIncarnation);
}

TEST(DataLabel, NotesWhereTheLogLies) {
  const testing::TempDir dir;
  DataPlace place{
      .dir = dir.path(), .log_path = "/mnt/./log/", .log_engine = "rocksdb", .node_id = 1};
  DataLabel label = *ClaimData(place);
  ASSERT_TRUE(CompleteDataLabel(place, &label).ok());
  EXPECT_EQ((*ReadDataLabel(dir.path()))->phase, Phase::kComplete);
  EXPECT_EQ((*ReadDataLabel(dir.path()))->log_path, "/mnt/log");
  place.log_path = dir.path() + "/log";
  ASSERT_TRUE(CompleteDataLabel(place, &label).ok());
  EXPECT_EQ((*ReadDataLabel(dir.path()))->log_path, "") << "it moves with the directory";
}

TEST(DataLabel, MemoryIsNotLabelled) {
  const testing::TempDir dir;
  const DataPlace place{
      .dir = dir.path(), .log_path = dir.path() + "/log", .log_engine = "memory", .node_id = 1};
  DataLabel label = *ClaimData(place);
  EXPECT_NE(label.incarnation, 0u);
  ASSERT_TRUE(CompleteDataLabel(place, &label).ok());
  EXPECT_TRUE(std::filesystem::is_empty(dir.path()));
}

TEST(DataLabel, DamageIsNoticedWhereverItIs) {
  const std::string good = EncodeDataLabel(Label(Phase::kComplete));
  EXPECT_EQ(*DecodeDataLabel(good), Label(Phase::kComplete));
  for (size_t i = 0; i < good.size(); ++i) {
    std::string bad = good;
    bad[i] = static_cast<char>(bad[i] ^ 4);
    EXPECT_FALSE(DecodeDataLabel(bad).ok()) << "byte " << i;
    EXPECT_FALSE(DecodeDataLabel(good.substr(0, i)).ok()) << "cut at " << i;
  }
}

}  // namespace
}  // namespace kiwi::datadir
