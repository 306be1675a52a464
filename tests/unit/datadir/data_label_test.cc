// Tests how a start decides, from the label, whether it may open a data directory.
#include "datadir/data_label.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <string>
#include <vector>

#include "datadir/small_file.h"
#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

using Phase = DataLabel::Phase;
using ::testing::HasSubstr;

constexpr uint64_t kDiskId = 0x0123456789abcdef;

DataLabel Label(Phase phase, std::string log_engine = "rocksdb", raft::NodeId node = 1) {
  return {.phase = phase,
          .disk_id = kDiskId,
          .node_id = node,
          .log_engine = std::move(log_engine),
          .log_path = "/mnt/log"};
}

struct Case {
  const char* name;
  std::optional<DataLabel> label;
  bool log = false;
  bool state = false;
  const char* refusal = nullptr;  // part of the error message; null if the data are accepted
  Phase phase = Phase::kComplete;
  std::string log_engine = "rocksdb";
  StatusCode code = StatusCode::kConfig;  // The code of the refusal.
};

TEST(DataLabel, DecidesEveryCombination) {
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
      {.name = "a quarantine, cut short",
       .label = Label(Phase::kQuarantining),
       .state = true,
       .phase = Phase::kQuarantining},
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
       .refusal = "last in /mnt/log",
       .code = StatusCode::kNotFound},
  };
  for (const Case& c : cases) {
    SCOPED_TRACE(c.name);
    const testing::TempDir dir;
    const DataPlace place{.dir = dir.path(),
                          .log_path = dir.path() + "/log",
                          .log_engine = c.log_engine,
                          .node_id = 1};
    testing::Touch(place.log_path + "/lost+found/x");
    testing::Touch(place.log_path + "/kiwi.lock");
    if (c.log) testing::Touch(place.log_path + "/CURRENT");
    if (c.state) testing::Touch(dir.path() + "/state/db-1/CURRENT");
    if (c.label) {
      ASSERT_TRUE(WriteDataLabel(dir.path(), *c.label).ok());
    }
    const Result<DataLabel> claimed = ClaimData(place);
    const std::optional<DataLabel> stored = *ReadDataLabel(dir.path());
    if (c.refusal != nullptr) {
      EXPECT_EQ(claimed.status().code(), c.code);
      EXPECT_THAT(std::string(claimed.status().message()), HasSubstr(c.refusal));
      EXPECT_EQ(stored, c.label) << "nothing is written";
      continue;
    }
    ASSERT_TRUE(claimed.ok()) << claimed.status().ToString();
    EXPECT_EQ(claimed->phase, c.phase);
    EXPECT_EQ(stored, *claimed);
    const bool same = c.label && c.label->phase == c.phase;
    EXPECT_EQ(claimed->disk_id == kDiskId, same) << "a new log has an id of its own";
  }
}

TEST(DataLabel, RefusesLogOfAnotherDisk) {
  const DataPlace place{
      .dir = "/data", .log_path = "/mnt/log", .log_engine = "rocksdb", .node_id = 1};
  EXPECT_TRUE(CheckDiskId(place, Label(Phase::kComplete), kDiskId).ok());
  for (const uint64_t other : {uint64_t{0}, kDiskId + 1}) {
    const Status refused = CheckDiskId(place, Label(Phase::kComplete), other);
    EXPECT_THAT(std::string(refused.message()), HasSubstr("/mnt/log"));
  }
}

TEST(DataLabel, NewDataGetTheDiskId) {
  const testing::TempDir dir;
  const DataPlace place{.dir = dir.path(),
                        .log_path = dir.path() + "/log",
                        .log_engine = "rocksdb",
                        .node_id = 1,
                        .disk_id = kDiskId};
  EXPECT_EQ(ClaimData(place)->disk_id, kDiskId);
}

TEST(DataLabel, RecordsLogPath) {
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
  EXPECT_NE(label.disk_id, 0u);
  ASSERT_TRUE(CompleteDataLabel(place, &label).ok());
  EXPECT_TRUE(std::filesystem::is_empty(dir.path()));
}

TEST(DataLabel, DetectsDamageToAnyByte) {
  const testing::TempDir dir;
  DataLabel label = Label(Phase::kComplete);
  label.keys = {7, 8};
  ASSERT_TRUE(WriteDataLabel(dir.path(), label).ok());
  EXPECT_EQ(*ReadDataLabel(dir.path()), label);
  const std::string path = dir.path() + "/" + kDataLabelFileName;
  const std::string good = ReadSmallFile(path)->value_or("");
  std::filesystem::remove(path + kMirrorSuffix);
  for (size_t i = 0; i < good.size(); ++i) {
    std::string bad = good;
    bad[i] = static_cast<char>(bad[i] ^ 4);
    for (const std::string& bytes : {bad, good.substr(0, i)}) {
      std::ofstream(path) << bytes;
      EXPECT_EQ(ReadDataLabel(dir.path()).status().code(), StatusCode::kCorruption) << i;
    }
  }
}

}  // namespace
}  // namespace kiwi::datadir
