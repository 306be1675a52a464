// Tests how a node installs a snapshot. The node stages it beside the current state, records it in
// the log, and swaps the states while clients read. A crash at any point leaves one of the two
// states.
#include "datadir/snapshot_keeper.h"

#include <gtest/gtest.h>

#include <atomic>
#include <filesystem>
#include <fstream>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "backup/backup.h"
#include "engine/engine.h"
#include "keyspace/types/string_value.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/backend_files.h"
#include "testing/start_node.h"
#include "testing/temp_dir.h"

namespace kiwi::datadir {
namespace {

namespace fs = std::filesystem;
using backup::StageClone;
using Digest = std::array<uint8_t, 20>;

constexpr size_t kChunkBytes = 32 << 10;

Digest DigestOf(engine::Engine& engine) {
  keyspace::StripeSet all;
  all.AddAll();
  const keyspace::StripeLock lock(engine.keyspace(), all, keyspace::LockMode::kShared);
  return engine.keyspace().Digest(0);
}

// Writes keys as the applier would, and then a checkpoint at `index`.
void WriteState(engine::Engine& engine, const std::string& prefix, int keys, raft::LogIndex index,
                raft::Term term) {
  keyspace::StripeSet all;
  all.AddAll();
  {
    const keyspace::StripeLock lock(engine.keyspace(), all, keyspace::LockMode::kExclusive);
    keyspace::Db db(engine.keyspace(), 0, {.now_ms = 1, .log_index = index});
    db.Clear();
    for (int i = 0; i < keys; ++i) {
      keyspace::StringSet(db, prefix + std::to_string(i), std::string(100, 'v'),
                          keyspace::kNoExpiry);
    }
    keyspace::StringSet(db, prefix + " large", std::string(700'000, 'l'), keyspace::kNoExpiry);
  }
  raft::SnapshotMeta meta{.index = index, .term = term, .membership = {}};
  meta.membership.voters = {1, 2, 3};
  engine.applier().BeginCheckpoint(meta, MayBlock::kYes);
  ASSERT_TRUE(engine.applier().RunCheckpoint({}).ok());
}

void Transfer(raft::SnapshotReader& from, raft::SnapshotStage& to) {
  while (!to.complete()) {
    const Result<std::string> chunk = from.Read(to.position());
    ASSERT_TRUE(chunk.ok()) << chunk.status().ToString();
    const Status status = to.Write(*chunk);
    ASSERT_TRUE(status.ok()) << status.ToString();
  }
}

class SnapshotKeeperTest : public ::testing::TestWithParam<std::string> {
 protected:
  SnapshotKeeperTest() {
    sender_ = Open("sender");
    WriteState(*sender_, "sent", 3000, 500, 4);
    sent_ = DigestOf(*sender_);
  }

  DataDirOptions Options(const std::string& name) const {
    DataDirOptions options;
    options.dir = dir_.Child(name);
    options.log_engine = GetParam();
    options.node.core.id = 2;
    return options;
  }
  std::unique_ptr<engine::Engine> Open(const std::string& name) {
    Result<std::unique_ptr<engine::Engine>> engine =
        engine::Engine::Open(Options(name), &SystemClock());
    EXPECT_TRUE(engine.ok()) << engine.status().ToString();
    return engine.ok() ? std::move(*engine) : nullptr;
  }
  bool durable() const { return GetParam() != "memory"; }
  std::vector<std::string> States(const std::string& name) const {
    return ListStateDirs(dir_.Child(name));
  }
  std::unique_ptr<raft::SnapshotReader> OpenSent() {
    return sender_->applier().OpenSnapshot(kChunkBytes).value();
  }
  // Records a complete stage in the log, as the node does.
  static Status Record(engine::Engine& engine, const raft::SnapshotStage& stage) {
    const raft::HardState hard_state{.term = stage.meta().term, .commit = stage.meta().index};
    raft::LogBatch batch;
    batch.hard_state = &hard_state;
    batch.snapshot = &stage.meta();
    batch.state_dir = &stage.state_dir();
    return engine.disk().log().Write(batch);
  }

  testing::TempDir dir_;
  std::unique_ptr<engine::Engine> sender_;
  Digest sent_{};
};

TEST_P(SnapshotKeeperTest, InstallsWhileClientsReadAndSurvivesARestart) {
  auto receiver = Open("receiver");
  WriteState(*receiver, "old", 500, 20, 2);
  const Digest old = DigestOf(*receiver);

  const auto reader = OpenSent();
  EXPECT_EQ(reader->meta().index, 500u);
  EXPECT_EQ(reader->meta().term, 4u);
  auto stage = receiver->applier().StageSnapshot().value();
  EXPECT_EQ(receiver->applier().StageSnapshot().status().code(), StatusCode::kBusy);
  Transfer(*reader, *stage);
  EXPECT_EQ(stage->meta(), reader->meta());
  EXPECT_EQ(stage->id(), reader->id());
  ASSERT_TRUE(stage->Finish([] {}).ok());
  EXPECT_EQ(DigestOf(*receiver), old) << "nothing changes before it is installed";

  std::atomic<bool> stop{false};
  std::thread client([&] {
    while (!stop) {
      const Digest seen = DigestOf(*receiver);
      EXPECT_TRUE(seen == old || seen == sent_);
      static_cast<void>(receiver->snapshots().disk_bytes());
    }
  });
  ASSERT_TRUE(Record(*receiver, *stage).ok());
  ASSERT_TRUE(receiver->applier().InstallSnapshot(*stage).ok());
  EXPECT_EQ(DigestOf(*receiver), sent_);
  stop = true;
  client.join();
  const std::string state = stage->state_dir();
  stage.reset();

  // It writes its later checkpoints to the new directory, and can send them as snapshots.
  WriteState(*receiver, "after", 200, 501, 4);
  const Digest after = DigestOf(*receiver);
  EXPECT_EQ(receiver->applier().OpenSnapshot(kChunkBytes).value()->meta().index, 501u);
  if (!durable()) return;
  receiver.reset();
  EXPECT_EQ(States("receiver"), std::vector<std::string>{state}) << "the old state is removed";
  receiver = Open("receiver");
  EXPECT_EQ(DigestOf(*receiver), after);
}

TEST_P(SnapshotKeeperTest, AReaderContinuesAfterItsStateIsReplaced) {
  auto receiver = Open("receiver");
  WriteState(*receiver, "old", 2000, 20, 2);
  const Digest old = DigestOf(*receiver);
  const auto of_old = receiver->applier().OpenSnapshot(kChunkBytes).value();
  {
    auto stage = receiver->applier().StageSnapshot().value();
    Transfer(*OpenSent(), *stage);
    ASSERT_TRUE(stage->Finish([] {}).ok());
    ASSERT_TRUE(Record(*receiver, *stage).ok());
    ASSERT_TRUE(receiver->applier().InstallSnapshot(*stage).ok());
  }
  auto third = Open("third");
  auto stage = third->applier().StageSnapshot().value();
  Transfer(*of_old, *stage);
  ASSERT_TRUE(stage->Finish([] {}).ok());
  ASSERT_TRUE(third->applier().InstallSnapshot(*stage).ok());
  EXPECT_EQ(DigestOf(*third), old);
}

TEST_P(SnapshotKeeperTest, AnUnloadableSnapshotIsRefusedAndTheOldKeysStay) {
  // These blocks have right checksums, but the first one counts keys that the others lack.
  const auto sent = sender_->snapshots().OpenCheckpoint().value();
  const auto files = storage::OpenMemoryFiles();
  std::string meta;
  ASSERT_TRUE(sent.file->ReadContents(0, &meta).ok());
  keyspace::BlockWriter writer(files->Create("empty").value(), sent.file->id());
  ASSERT_TRUE(writer.Append(keyspace::BlockKind::kMeta, meta).ok());
  ASSERT_TRUE(writer.Append(keyspace::BlockKind::kEnd, "").ok());

  auto receiver = Open("receiver");
  WriteState(*receiver, "old", 10, 20, 2);
  const Digest old = DigestOf(*receiver);
  const auto stage = receiver->applier().StageSnapshot().value();
  ASSERT_TRUE(
      stage
          ->Write(
              keyspace::CheckpointFile::Open(*files, "empty").value()->Read(0, kChunkBytes).value())
          .ok());
  ASSERT_TRUE(stage->complete());
  EXPECT_EQ(stage->Finish([] {}).code(), StatusCode::kCorruption);
  EXPECT_EQ(DigestOf(*receiver), old);
}

TEST_P(SnapshotKeeperTest, AShutdownDoesNotWaitForTheCheckOfASnapshot) {
  auto receiver = Open("receiver");
  const auto stage = receiver->applier().StageSnapshot().value();
  Transfer(*OpenSent(), *stage);
  receiver->snapshots().CancelStaging();
  EXPECT_EQ(stage->Finish([] {}).code(), StatusCode::kAborted);
}

TEST_P(SnapshotKeeperTest, AnAbandonedStageLeavesNoFiles) {
  auto receiver = Open("receiver");
  const Digest old = DigestOf(*receiver);
  {
    auto stage = receiver->applier().StageSnapshot().value();
    ASSERT_TRUE(stage->Write(OpenSent()->Read(0).value()).ok());
    EXPECT_EQ(stage->Finish([] {}).code(), StatusCode::kInvalidArgument);
  }
  EXPECT_EQ(DigestOf(*receiver), old);
  EXPECT_TRUE(receiver->applier().StageSnapshot().ok()) << "the next one may come";
  if (durable()) {
    EXPECT_EQ(States("receiver"), std::vector<std::string>{"state"});
  }
}

TEST_P(SnapshotKeeperTest, AStageThatTheLogRejectsLeavesNoFiles) {
  auto receiver = Open("receiver");
  auto stage = receiver->applier().StageSnapshot().value();
  Transfer(*OpenSent(), *stage);
  ASSERT_TRUE(stage->Finish([] {}).ok());
  if (durable()) {
    EXPECT_EQ(States("receiver").size(), 2u);
  }
  stage->NotTaken();
  stage.reset();
  EXPECT_TRUE(receiver->applier().StageSnapshot().ok()) << "the next one may come";
  if (durable()) {
    EXPECT_EQ(States("receiver"), std::vector<std::string>{"state"});
  }
}

INSTANTIATE_TEST_SUITE_P(Backends, SnapshotKeeperTest,
                         ::testing::Values("memory", "segments", "rocksdb", "leveldb"),
                         [](const auto& engine) { return engine.param; });

// --- crashes ---

class SnapshotCrash : public SnapshotKeeperTest {
 protected:
  // Opens a receiver whose files can lose power.
  std::unique_ptr<engine::Engine> OpenOnFaultFs(const std::string& name) {
    DataDirOptions options = Options(name);
    options.fault_fs = &fault_fs_;
    Result<std::unique_ptr<engine::Engine>> engine = engine::Engine::Open(options, &SystemClock());
    EXPECT_TRUE(engine.ok()) << engine.status().ToString();
    return engine.ok() ? std::move(*engine) : nullptr;
  }
  Status Stage(const std::string& file) {
    return StageClone(Options("restored"), {.path = file}, /*users=*/nullptr, &SystemClock());
  }
  storage::FaultInjectionFs fault_fs_;
};

TEST_P(SnapshotCrash, LeavesTheOldStateOrTheNewOne) {
  enum Step { kChunks, kFinished, kRecorded, kInstalled, kSteps };
  for (int crash_at = kChunks; crash_at < kSteps; ++crash_at) {
    const std::string name = "receiver " + std::to_string(crash_at);
    auto receiver = OpenOnFaultFs(name);
    WriteState(*receiver, "old", 300, 20, 2);
    // Give the receiver the log of a member that has applied 20 entries.
    raft::SnapshotMeta begun{.index = 20, .term = 2, .membership = {}};
    begun.membership.voters = {1, 2, 3};
    const raft::HardState hard_state{.term = 2, .commit = 20};
    raft::LogBatch batch;
    batch.hard_state = &hard_state;
    batch.snapshot = &begun;
    ASSERT_TRUE(receiver->disk().log().Write(batch).ok());
    const Digest old = DigestOf(*receiver);

    auto stage = receiver->applier().StageSnapshot().value();
    Transfer(*OpenSent(), *stage);
    Status status;
    if (crash_at >= kFinished) status = stage->Finish([] {});
    if (status.ok() && crash_at >= kRecorded) status = Record(*receiver, *stage);
    if (status.ok() && crash_at >= kInstalled) status = receiver->applier().InstallSnapshot(*stage);
    ASSERT_TRUE(status.ok()) << status.ToString();
    fault_fs_.Crash(storage::FaultInjectionFs::Tails::kTear);
    stage.reset();
    receiver.reset();

    receiver = OpenOnFaultFs(name);
    ASSERT_NE(receiver, nullptr);
    const bool is_new = crash_at >= kRecorded;
    EXPECT_EQ(DigestOf(*receiver), is_new ? sent_ : old) << "crash at step " << crash_at;
    EXPECT_EQ(receiver->disk().log().GetSnapshot()->index, is_new ? 500u : 20u);
    EXPECT_EQ(States(name).size(), 1u) << "what does not count is removed";
    receiver.reset();
  }
}

TEST_P(SnapshotCrash, AFullDiskRefusesAStageAndKeepsNothingOfIt) {
  auto receiver = OpenOnFaultFs("receiver");
  WriteState(*receiver, "old", 300, 20, 2);
  fault_fs_.faults().LimitSpace(1000);
  {
    auto stage = receiver->applier().StageSnapshot().value();
    const auto sent = OpenSent();
    Status status;
    while (status.ok() && !stage->complete()) {
      status = stage->Write(sent->Read(stage->position()).value());
    }
    if (status.ok()) status = stage->Finish([] {});
    EXPECT_EQ(status.code(), StatusCode::kNoSpace) << status.ToString();
  }
  EXPECT_EQ(States("receiver"), std::vector<std::string>{"state"});
  fault_fs_.faults().UnlimitSpace();
  EXPECT_TRUE(receiver->applier().StageSnapshot().ok());
}

TEST_P(SnapshotCrash, CheckpointsResumeOnceAFullDiskHasSpace) {
  auto receiver = OpenOnFaultFs("receiver");
  WriteState(*receiver, "old", 300, 20, 2);
  raft::SnapshotMeta meta{.index = 21, .term = 2, .membership = {}};
  meta.membership.voters = {2};
  fault_fs_.faults().LimitSpace(10);
  receiver->applier().BeginCheckpoint(meta, MayBlock::kYes);
  EXPECT_EQ(receiver->applier().RunCheckpoint({}).code(), StatusCode::kNoSpace);
  fault_fs_.faults().UnlimitSpace();

  EXPECT_EQ(receiver->applier().OpenSnapshot(kChunkBytes).value()->meta().index, 20u);
  receiver->applier().BeginCheckpoint(meta, MayBlock::kYes);
  const Status status = receiver->applier().RunCheckpoint({});
  EXPECT_TRUE(status.ok()) << status.ToString();

  const Digest before = DigestOf(*receiver);
  fault_fs_.Crash(storage::FaultInjectionFs::Tails::kTear);
  receiver.reset();
  receiver = OpenOnFaultFs("receiver");
  ASSERT_NE(receiver, nullptr);
  EXPECT_EQ(DigestOf(*receiver), before);
}

TEST_P(SnapshotCrash, AMissingStateIsReportedAsDamage) {
  {
    auto receiver = Open("receiver");
    raft::SnapshotMeta meta{.index = 9, .term = 1, .membership = {}};
    meta.membership.voters = {2};
    const std::string gone = "state-0123456789abcdef";
    ASSERT_TRUE(receiver->disk().log().ApplySnapshot(meta, &gone).ok());
  }
  const auto receiver = Open("receiver");
  receiver->node().SetScheduler([](bool) {});
  ASSERT_TRUE(testing::StartNode(receiver->node()).ok());
  EXPECT_NE(receiver->Describe({}).damage.find("state-0123456789abcdef"), std::string::npos);
  EXPECT_EQ(States("receiver"), std::vector<std::string>{"state"}) << "and nothing is removed";
}

TEST_P(SnapshotCrash, DivergenceEvidenceAndMarkSurviveCheckpoints) {
  auto store = sender_->snapshots().store();
  store->SetDiverged(true);
  ASSERT_TRUE(store->SyncDiverged().ok());
  ASSERT_TRUE(store->KeepEvidence().ok());
  const fs::path evidence = store->KeepEvidence().value();
  WriteState(*sender_, "later", 10, 501, 4);
  store.reset();
  sender_.reset();
  storage::BackendOptions folder;
  folder.path = evidence.parent_path();
  const auto file = keyspace::CheckpointFile::Open(*storage::OpenBackendFiles(folder).value(),
                                                   evidence.filename());
  EXPECT_EQ(file.value()->meta().applied_index, 500u);
  EXPECT_TRUE(StateStore::Open(StateOptionsOf(Options("sender"), 0), "state").value()->diverged());
}

// --- backups ---

// Writes the last checkpoint into a file, as kiwi-ctl backup does. Returns the checkpoint's index.
raft::LogIndex SaveBackup(SnapshotKeeper& snapshots, const std::string& path) {
  const std::unique_ptr<raft::SnapshotReader> reader = snapshots.OpenBackup(kChunkBytes).value();
  std::string bytes;
  for (;;) {
    const std::string chunk = reader->Read(bytes.size()).value();
    if (chunk.empty()) break;
    bytes += chunk;
  }
  std::ofstream(path, std::ios::binary) << bytes;
  return reader->meta().index;
}

TEST_P(SnapshotCrash, ABackupRestoresIntoANewDataDirectory) {
  const std::string file = dir_.Child("backup");
  EXPECT_EQ(SaveBackup(sender_->snapshots(), file), 500u);

  const Status restored = Stage(file);
  ASSERT_TRUE(restored.ok()) << restored.ToString();
  for (int start = 0; start < 2; ++start) {
    auto engine = Open("restored");
    ASSERT_NE(engine, nullptr);
    EXPECT_EQ(DigestOf(*engine), sent_);
    engine->node().SetScheduler([](bool) {});
    const Status started = testing::StartNode(engine->node());
    ASSERT_TRUE(started.ok()) << started.ToString();
    EXPECT_EQ(engine->node().GetStatus().membership.voters, std::vector<raft::NodeId>{2});
    EXPECT_GT(engine->node().GetStatus().term, 4u);
    EXPECT_TRUE(engine->node().ReadAllowed());
  }
  EXPECT_EQ(Stage(file).code(), StatusCode::kInvalidArgument);
}

TEST_P(SnapshotCrash, ADamagedBackupIsRefusedAndLeavesTheDirectoryEmpty) {
  const std::string file = dir_.Child("backup");
  SaveBackup(sender_->snapshots(), file);
  std::ifstream in(file, std::ios::binary);
  const std::string whole((std::istreambuf_iterator<char>(in)), {});
  std::string flipped = whole;
  flipped[whole.size() / 2] = static_cast<char>(flipped[whole.size() / 2] ^ 1);
  const std::string bad = dir_.Child("bad");
  for (const std::string& bytes :
       {flipped, whole.substr(0, whole.size() - 1), whole.substr(0, 20), whole + "x", std::string(),
        std::string("*1\r\n$4\r\nPING\r\n and more bytes than a header has")}) {
    std::ofstream(bad, std::ios::binary) << bytes;
    EXPECT_EQ(Stage(bad).code(), StatusCode::kCorruption);
    EXPECT_TRUE(States("restored").empty());
  }
  EXPECT_EQ(Stage(dir_.Child("none")).code(), StatusCode::kNotFound);
  EXPECT_TRUE(Stage(file).ok());
}

INSTANTIATE_TEST_SUITE_P(Backends, SnapshotCrash,
                         ::testing::Values("segments", "rocksdb", "leveldb"),
                         [](const auto& engine) { return engine.param; });

}  // namespace
}  // namespace kiwi::datadir
