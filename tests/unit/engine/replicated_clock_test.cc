// Tests the clock that decides expiry, across restarts of an engine with a manual wall clock.
#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "engine/engine.h"
#include "engine/internal_write.h"
#include "keyspace/keyspace.h"
#include "testing/manual_clock.h"
#include "testing/start_node.h"
#include "testing/temp_dir.h"
#include "testing/wait.h"

namespace kiwi::engine {
namespace {

constexpr int64_t kStartMs = 1'700'000'000'000;
constexpr int64_t kHourMs = 3'600'000;

class ReplicatedClock : public ::testing::Test {
 protected:
  void SetUp() override { Open(); }
  void Open() {
    engine_.reset();
    datadir::DataDirOptions options;
    options.dir = folder_.path();
    options.node.core.id = 1;
    options.node.fsync = raft::FsyncMode::kNo;
    auto opened = Engine::Open(options, &clock_);
    ASSERT_TRUE(opened.ok()) << opened.status().ToString();
    engine_ = std::move(*opened);
    engine_->node().SetScheduler([](bool) {});
    ASSERT_TRUE(testing::StartNode(engine_->node()).ok());
  }
  std::string Write(const std::vector<std::string>& args) {
    return ToResp(ExecuteInternalWrite(engine_->node(), 0, args));
  }
  bool Exists(std::string_view key) {
    keyspace::StripeSet stripes;
    stripes.AddKey(key);
    const keyspace::StripeLock lock(engine_->keyspace(), stripes, keyspace::LockMode::kShared);
    return keyspace::Db(engine_->keyspace(), 0, {.now_ms = NowMs()}).FindNoTouch(key) != nullptr;
  }
  int64_t NowMs() { return engine_->node().ReadTime().now_ms; }
  // Leaves nothing of the log that a restart could learn the time from.
  void CheckpointAndCompact() {
    const raft::LogIndex last = engine_->node().applied_index();
    ASSERT_TRUE(engine_->node().applier().WaitCheckpoint().ok());
    kiwi::testing::WaitUntil([&] { return engine_->node().GetStatus().first_index > last; },
                             "the log is compacted");
  }

  const kiwi::testing::TempDir folder_;
  ManualClock clock_{kStartMs};
  std::unique_ptr<Engine> engine_;
};

TEST_F(ReplicatedClock, SurvivesARestartAfterCompactionWithTheWallClockSetBack) {
  EXPECT_EQ(Write({"set", "k", "v", "px", "1000"}), "+OK\r\n");
  EXPECT_TRUE(Exists("k"));
  clock_.AdvanceMs(1000);
  EXPECT_TRUE(Exists("k")) << "the last entry decides";
  EXPECT_EQ(Write({"set", "other", "v"}), "+OK\r\n");
  EXPECT_FALSE(Exists("k")) << "seen gone";
  const int64_t seen_ms = NowMs();
  EXPECT_EQ(seen_ms, kStartMs + 1000);

  CheckpointAndCompact();
  clock_.SetWallForwardMs(-kHourMs);
  Open();
  EXPECT_EQ(NowMs(), seen_ms);
  EXPECT_FALSE(Exists("k"));
  EXPECT_EQ(Write({"set", "again", "v", "px", "10"}), "+OK\r\n");
  EXPECT_EQ(NowMs(), seen_ms);
  EXPECT_TRUE(Exists("again"));
  clock_.AdvanceMs(10);
  EXPECT_EQ(Write({"set", "other", "v"}), "+OK\r\n");
  EXPECT_FALSE(Exists("again"))
      << "time continues, although the wall clock has not come there again";
}

TEST_F(ReplicatedClock, SurvivesARestartThatReplaysTheLog) {
  Write({"set", "k", "v", "px", "1000"});
  clock_.AdvanceMs(5000);
  Write({"set", "other", "v"});
  clock_.SetWallForwardMs(-kHourMs);
  Open();
  EXPECT_EQ(NowMs(), kStartMs + 5000);
  EXPECT_FALSE(Exists("k"));
}

// The wall clock is a day ahead for one write, and right again at the next start.
TEST_F(ReplicatedClock, OneWriteWithTheClockAheadDoesNotStopExpiry) {
  for (const bool compacted : {false, true}) {
    clock_.SetWallForwardMs(24 * kHourMs);
    Write({"set", "anything", "1"});
    if (compacted) CheckpointAndCompact();
    clock_.SetWallForwardMs(-24 * kHourMs);
    Open();
    Write({"set", "lock", "me", "px", "500"});
    const std::string in_an_hour = std::to_string(clock_.WallMs() + kHourMs);
    Write({"set", "session", "x", "pxat", in_an_hour});
    EXPECT_TRUE(Exists("lock"));
    EXPECT_TRUE(Exists("session"));
    clock_.AdvanceMs(500);
    Write({"set", "anything", "2"});
    EXPECT_FALSE(Exists("lock"));
    clock_.AdvanceMs(kHourMs - 501);
    Write({"set", "anything", "3"});
    EXPECT_TRUE(Exists("session"));
    clock_.AdvanceMs(1);
    Write({"set", "anything", "4"});
    EXPECT_FALSE(Exists("session"));
  }
}

TEST_F(ReplicatedClock, KeysAgeWhileTheServerIsStopped) {
  Write({"set", "hour", "v", "px", std::to_string(kHourMs)});
  clock_.AdvanceMs(kHourMs - 1);
  Open();
  Write({"set", "other", "v"});
  EXPECT_TRUE(Exists("hour"));
  clock_.AdvanceMs(1);
  Open();
  Write({"set", "other", "v"});
  EXPECT_FALSE(Exists("hour"));
}

TEST_F(ReplicatedClock, AProposedExpiryUsesTheTimeOfTheLog) {
  Write({"set", "k", "v", "px", "1000"});
  clock_.AdvanceMs(999);
  EXPECT_EQ(Write({"_expire", "k"}), ":0\r\n") << "as proposed by a node whose clock is ahead";
  EXPECT_TRUE(Exists("k"));
  clock_.AdvanceMs(1);
  EXPECT_EQ(Write({"_expire", "k"}), ":1\r\n");
  EXPECT_FALSE(Exists("k"));
}

}  // namespace
}  // namespace kiwi::engine
