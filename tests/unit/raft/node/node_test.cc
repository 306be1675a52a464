// Tests the node on real threads, over a log whose disk the test controls.
#include "raft/node/node.h"

#include <gtest/gtest.h>

#include <atomic>
#include <thread>

#include "base/clock.h"
#include "raft/node/entry_codec.h"
#include "testing/memory_storage.h"
#include "testing/start_node.h"
#include "testing/wait.h"

namespace kiwi::raft {
namespace {

using testing::WaitUntil;

// A memory log whose synced writes can be delayed, or made to fail.
class HeldStorage final : public Storage {
 public:
  HeldStorage() {
    Membership alone;
    alone.voters = {1};
    EXPECT_TRUE(memory_.SetMembership(alone).ok());
  }

  Status Write(const LogBatch& batch) override {
    MutexLock lock(mu_);
    ++waiting_;
    while (held_) changed_.Wait(mu_);
    --waiting_;
    if (failing_) return {StatusCode::kNoSpace, "the test's disk is full"};
    return memory_.Write(batch);
  }
  Status Sync() override { return {}; }

  void Hold() {
    Set([this] { held_ = true; });
  }
  void Release() {
    Set([this] { held_ = false; });
  }
  void Fail(bool on) {
    Set([this, on] { failing_ = on; });
  }
  bool failing() {
    MutexLock lock(mu_);
    return failing_;
  }
  int waiting() {
    MutexLock lock(mu_);
    return waiting_;
  }

  Result<InitialState> GetInitialState() const override { return memory_.GetInitialState(); }
  Result<std::vector<Entry>> Entries(LogIndex lo, LogIndex hi, uint64_t max) const override {
    return memory_.Entries(lo, hi, max);
  }
  Result<Term> TermAt(LogIndex index) const override { return memory_.TermAt(index); }
  LogIndex FirstIndex() const override { return memory_.FirstIndex(); }
  LogIndex LastIndex() const override { return memory_.LastIndex(); }
  Result<SnapshotMeta> GetSnapshot() const override { return memory_.GetSnapshot(); }
  Status CreateSnapshot(const SnapshotMeta& meta) override {
    MutexLock lock(mu_);
    if (failing_) return {StatusCode::kNoSpace, "the test's disk is full"};
    return memory_.CreateSnapshot(meta);
  }
  Status Compact(LogIndex index) override { return memory_.Compact(index); }
  uint64_t SizeBytes() const override { return memory_.SizeBytes(); }

 private:
  template <typename Change>
  void Set(Change change) {
    MutexLock lock(mu_);
    change();
    changed_.NotifyAll();
  }

  MemoryStorage memory_;
  Mutex mu_;
  CondVar changed_;
  bool held_ = false;
  bool failing_ = false;
  int waiting_ = 0;
};

class TestProposal final : public Proposal {
 public:
  explicit TestProposal(std::string name, scheduler::Priority p = scheduler::Priority::kNormal)
      : priority_(p) {
    AppendCommand(0, std::vector<std::string_view>{name}, &records_);
  }
  std::string_view records() const override { return records_; }
  scheduler::Priority priority() const override { return priority_; }
  bool slow() const override { return false; }
  void Failed(ProposalError error) override {
    error_ = error;
    failed = true;
  }

  LogTimes* log_times() override { return timed ? &times : nullptr; }

  std::atomic<bool> applied{false};
  std::atomic<bool> failed{false};
  bool timed = false;
  LogTimes times;
  ProposalError error() const { return error_; }

 private:
  const scheduler::Priority priority_;
  std::string records_;
  std::atomic<ProposalError> error_{};
};

// Keeps the names of applied commands, in order.
class OutcomeRecorder final : public StateMachine {
 public:
  Status Apply(const Entry& entry, std::span<Proposal* const> local, MayBlock may_block) override {
    if (held && may_block == MayBlock::kNo) {
      interrupted = true;
      return {StatusCode::kBusy, "a reader holds the state"};
    }
    std::string_view in = entry.bytes();
    Envelope envelope;
    KIWI_RETURN_IF_ERROR(ReadEnvelope(&in, &envelope));
    RecordReader reader;
    MutexLock lock(mu_);
    EXPECT_GT(entry.index, last_index_) << "entries come in order, each once";
    EXPECT_GE(envelope.time.now_ms, last_time_ms_) << "stamps never fall";
    last_index_ = entry.index;
    last_time_ms_ = envelope.time.now_ms;
    while (reader.Next(&in)) names_.emplace_back(reader.command().args[0]);
    for (Proposal* proposal : local) static_cast<TestProposal*>(proposal)->applied = true;
    return reader.status();
  }
  bool BeginCheckpoint(const SnapshotMeta&, MayBlock may_block) override {
    if (held && may_block == MayBlock::kNo) return false;
    ++begun;
    return true;
  }
  Status RunCheckpoint(const CheckpointPace& pace) override {
    for (uint64_t saved = 0; (saved = saved_bytes) < kStateBytes;) {
      pace(saved);
      paced = true;
      std::this_thread::sleep_for(std::chrono::milliseconds(1));
    }
    ++runs;
    return disk_full ? Status(StatusCode::kNoSpace, "the test's disk is full") : Status::Ok();
  }
  uint64_t StateBytes() const override { return kStateBytes; }
  void CancelCheckpoint() override { saved_bytes = kStateBytes; }

  std::vector<std::string> names() {
    MutexLock lock(mu_);
    return names_;
  }
  static constexpr uint64_t kStateBytes = 100;
  std::atomic<uint64_t> saved_bytes{kStateBytes};  // A checkpoint runs until it has saved all.
  std::atomic<bool> paced{false};
  std::atomic<int> begun{0};
  std::atomic<int> runs{0};
  std::atomic<bool> disk_full{false};
  std::atomic<bool> held{false};         // Readers hold the state, so apply would block.
  std::atomic<bool> interrupted{false};  // An entry was left half applied for that reason.

 private:
  Mutex mu_;
  std::vector<std::string> names_ KIWI_GUARDED_BY(mu_);
  LogIndex last_index_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t last_time_ms_ KIWI_GUARDED_BY(mu_) = 0;
};

class NodeTest : public ::testing::TestWithParam<FsyncMode> {
 protected:
  std::unique_ptr<Node> MakeNode(StateMachine* machine) {
    NodeOptions options;
    options.core.id = 1;
    options.fsync = GetParam();
    options.storage_retry_ms = 1;
    options.checkpoint_retry_ms = 1;
    options.checkpoints.log_max_bytes = log_max_bytes_;
    options.checkpoints.growth_bytes =
        std::min(options.checkpoints.growth_bytes, log_max_bytes_ / 4);
    options.core.tick_ms = 5;
    auto node = std::make_unique<Node>(
        options, &storage_,
        [this] {
          return storage_.failing() ? Status(StatusCode::kNoSpace, "still full") : Status::Ok();
        },
        [] { return Status::Ok(); }, machine, &SystemClock());
    Node* const raw = node.get();
    node->SetScheduler([raw](bool) { raw->ApplyCommitted(MayBlock::kYes); });
    return node;
  }
  void Propose(Node& node, TestProposal& proposal) {
    node.Propose(&proposal);
    node.Kick(MayBlock::kYes);
  }

  HeldStorage storage_;
  OutcomeRecorder machine_;
  uint64_t log_max_bytes_ = CheckpointPolicy{}.log_max_bytes;
};

INSTANTIATE_TEST_SUITE_P(EveryMode, NodeTest,
                         ::testing::Values(FsyncMode::kAlways, FsyncMode::kEverysec,
                                           FsyncMode::kNo));

// Without raft.port, no node could be elected, and clients would wait forever.
TEST_P(NodeTest, ClusterMemberRefusesToStartWithoutPeers) {
  for (const bool learner : {false, true}) {
    Membership group;
    group.voters = {1};
    (learner ? group.learners : group.voters).push_back(2);
    ASSERT_TRUE(storage_.SetMembership(group).ok());
    const auto node = MakeNode(&machine_);
    const Status status = testing::StartNode(*node);
    EXPECT_EQ(status.code(), StatusCode::kConfig);
    EXPECT_NE(status.message().find("raft.port"), std::string::npos) << status.ToString();
  }
}

TEST_P(NodeTest, SingleVoterServesAtOnce) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  EXPECT_TRUE(node->ReadAllowed());
  std::deque<TestProposal> proposals;
  std::vector<std::string> expected;
  for (int i = 0; i < 500; ++i) {
    expected.push_back("c" + std::to_string(i));
    Propose(*node, proposals.emplace_back(expected.back()));
  }
  WaitUntil([&] { return proposals.back().applied.load(); }, "the last proposal is applied");
  EXPECT_EQ(machine_.names(), expected);
  node->Stop();
}

TEST_P(NodeTest, ReportsEachChangeOfTheLeaderOnce) {
  std::atomic<int> changes = 0;
  TestProposal write("write");
  const auto node = MakeNode(&machine_);
  node->SetLeaderCallback([&changes] { ++changes; });
  ASSERT_TRUE(testing::StartNode(*node).ok());
  EXPECT_EQ(changes, 1);
  Propose(*node, write);
  WaitUntil([&] { return write.applied.load(); }, "the write is applied");
  EXPECT_EQ(changes, 1);
}

TEST_P(NodeTest, SlowEntriesAreLeftToWorkers) {
  const auto node = MakeNode(&machine_);
  std::atomic<int> asked{0};
  node->SetScheduler([&](bool fast) { asked += !fast; });
  ASSERT_TRUE(testing::StartNode(*node).ok());
  TestProposal first("first"), second("second");
  machine_.held = true;
  node->Propose(&first);
  node->Propose(&second);
  node->Kick(MayBlock::kNo);
  WaitUntil(
      [&] {
        node->ApplyCommitted(MayBlock::kNo);
        return machine_.interrupted && asked > 0;
      },
      "a worker is asked for");
  EXPECT_FALSE(first.applied);
  const int begun = machine_.begun;
  node->applier().RequestCheckpoint();
  EXPECT_EQ(machine_.begun, begun) << "the entry may be half applied";
  EXPECT_EQ(node->GetStatus().applied_index, 1u) << "what is not applied is not said to be";

  node->ApplyCommitted(MayBlock::kYes);  // the worker waits for the readers
  WaitUntil(
      [&] {
        node->ApplyCommitted(MayBlock::kYes);
        return second.applied.load();
      },
      "both are applied");
  EXPECT_EQ(machine_.names(), (std::vector<std::string>{"first", "second"}));

  EXPECT_EQ(machine_.begun, begun + 1);
  machine_.held = false;
  TestProposal third("third");
  node->Propose(&third);
  node->Kick(MayBlock::kNo);
  WaitUntil(
      [&] {
        node->ApplyCommitted(MayBlock::kNo);
        return third.applied.load();
      },
      "a loop applies what nobody holds");
  node->Stop();
}

// All writes are applied in the order of the log.
TEST_P(NodeTest, UrgentWriteOvertakesThrottledWrites) {
  const auto node = MakeNode(&machine_);
  node->SetScheduler([](bool) {});  // the applier is busy
  ASSERT_TRUE(testing::StartNode(*node).ok());
  std::deque<TestProposal> others;
  TestProposal first("first", scheduler::Priority::kHigh);
  TestProposal urgent("urgent", scheduler::Priority::kHigh);
  node->Propose(&first);
  for (int i = 0; i < 100; ++i) {
    node->Propose(&others.emplace_back(std::string(20'000, 'x'), scheduler::Priority::kLow));
  }
  node->WakeLog();  // Kick would also apply entries.
  WaitUntil([&] { return node->GetStatus().entries_proposed > 0; }, "the first ones are logged");
  node->Propose(&urgent);
  node->WakeLog();
  const auto all_applied = [&] {
    node->ApplyCommitted(MayBlock::kYes);
    return urgent.applied && std::all_of(others.begin(), others.end(),
                                         [](const auto& other) { return other.applied.load(); });
  };
  WaitUntil(all_applied, "all are applied");
  EXPECT_NE(machine_.names().back(), "urgent");
  node->Stop();
}

TEST_P(NodeTest, AnswersProposersOfManyThreads) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  constexpr int kThreads = 4;
  constexpr int kEach = 500;
  std::vector<std::thread> threads;
  for (int t = 0; t < kThreads; ++t) {
    threads.emplace_back([&, t] {
      for (int i = 0; i < kEach; ++i) {
        TestProposal proposal(std::to_string(t) + ":" + std::to_string(i));
        Propose(*node, proposal);
        WaitUntil([&] { return proposal.applied.load(); }, "a proposal is applied");
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  EXPECT_EQ(machine_.names().size(), size_t{kThreads * kEach});
  node->Stop();
}

TEST_P(NodeTest, SyncsOnRequestInEveryMode) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  TestProposal proposal("write");
  Propose(*node, proposal);
  WaitUntil([&] { return proposal.applied.load(); }, "the proposal is applied");
  const LogIndex written = node->GetStatus().commit_index;
  WaitUntil([&] { return node->replicas().OwnSyncedIndex(written) == written; }, "a sync follows");
  EXPECT_EQ(node->replicas().OwnSyncedIndex(0), written);
  node->Stop();
}

TEST_P(NodeTest, RestartAppliesLogAgain) {
  {
    const auto node = MakeNode(&machine_);
    ASSERT_TRUE(testing::StartNode(*node).ok());
    TestProposal proposal("kept");
    Propose(*node, proposal);
    WaitUntil([&] { return proposal.applied.load(); }, "the proposal is applied");
    node->Stop();
  }
  OutcomeRecorder again;
  const auto node = MakeNode(&again);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  EXPECT_EQ(again.names(), std::vector<std::string>{"kept"});
  node->Stop();
}

TEST_P(NodeTest, StopLeavesAReplayToTheNextStart) {
  {
    const auto node = MakeNode(&machine_);
    ASSERT_TRUE(testing::StartNode(*node).ok());
    TestProposal proposal("kept");
    Propose(*node, proposal);
    WaitUntil([&] { return proposal.applied.load(); }, "the proposal is applied");
  }
  OutcomeRecorder again;
  const auto node = MakeNode(&again);
  node->SetScheduler([](bool) {});
  const LogIndex last = storage_.LastIndex();
  ASSERT_TRUE(node->Open().ok());
  node->WakeLog();
  WaitUntil([&] { return node->GetStatus().commit_index >= last; }, "the log is committed");
  node->Stop();
  EXPECT_TRUE(again.names().empty());
  EXPECT_TRUE(node->stopped_clean());
}

TEST_P(NodeTest, RecoversFromFullDisk) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  storage_.Fail(true);
  TestProposal caught("caught");
  Propose(*node, caught);
  WaitUntil([&] { return caught.failed.load(); }, "the write in flight is answered");
  EXPECT_EQ(caught.error(), ProposalError::kUnknown) << "it was proposed: it may yet take effect";
  EXPECT_FALSE(caught.applied);
  EXPECT_TRUE(node->storage_failed());
  TestProposal refused("refused");
  Propose(*node, refused);
  WaitUntil([&] { return refused.failed.load(); }, "later writes are refused");
  EXPECT_EQ(refused.error(), ProposalError::kStorage);
  EXPECT_TRUE(node->ReadAllowed()) << "reads continue";

  storage_.Fail(false);
  WaitUntil([&] { return !node->storage_failed(); }, "the node takes writes again");
  TestProposal after("after");
  Propose(*node, after);
  WaitUntil([&] { return after.applied.load(); }, "a write after recovery");
  // The write with the unknown outcome took effect once, in order. The refused one did not.
  EXPECT_EQ(machine_.names(), (std::vector<std::string>{"caught", "after"}));
  node->Stop();
}

TEST_P(NodeTest, CheckpointShrinksLog) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  for (int i = 0; i < 20; ++i) {
    TestProposal proposal("x");
    Propose(*node, proposal);
    WaitUntil([&] { return proposal.applied.load(); }, "a write");
  }
  ASSERT_TRUE(node->applier().WaitCheckpoint().ok());
  EXPECT_EQ(machine_.begun, 1);
  WaitUntil([&] { return storage_.FirstIndex() > 20; }, "the log is compacted behind it");
  TestProposal after("after");
  Propose(*node, after);
  WaitUntil([&] { return after.applied.load(); }, "a write after compaction");
  node->Stop();
}

TEST_P(NodeTest, RetriesFailedCheckpointAndRefusesWritesWhileLogIsFull) {
  log_max_bytes_ = 2000;
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  machine_.disk_full = true;
  for (bool refused = false; !refused;) {
    TestProposal proposal(std::string(100, 'x'));
    Propose(*node, proposal);
    WaitUntil([&] { return proposal.applied || proposal.failed; }, "an answer");
    refused = proposal.failed;
    if (refused) {
      EXPECT_EQ(proposal.error(), ProposalError::kStorage);
    }
  }
  EXPECT_GT(storage_.SizeBytes(), log_max_bytes_);
  WaitUntil([&] { return !node->GetStatus().checkpoint_ok; }, "the failure is reported");
  const int runs = machine_.runs;
  WaitUntil([&] { return machine_.runs > runs + 1; }, "it is tried again and again");
  EXPECT_EQ(node->GetStatus().checkpoints, 0u);

  machine_.disk_full = false;
  WaitUntil([&] { return storage_.SizeBytes() < log_max_bytes_; }, "the log shrinks by itself");
  TestProposal after("after");
  Propose(*node, after);
  WaitUntil([&] { return after.applied.load(); }, "a write");
  WaitUntil([&] { return node->GetStatus().checkpoint_ok; }, "the checkpoint is reported");
  node->Stop();
}

TEST_P(NodeTest, SlowCheckpointPacesWritesByPriority) {
  log_max_bytes_ = 40'000;  // The checkpoint's headroom is half of this.
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  machine_.saved_bytes = 0;
  node->applier().RequestCheckpoint();
  WaitUntil([&] { return machine_.paced.load(); }, "the checkpoint to run");
  TestProposal large(std::string(12'000, 'x'));
  Propose(*node, large);
  WaitUntil([&] { return large.applied && node->checkpoints().AppendBudget() == 0; },
            "the first half of the headroom to be used");

  TestProposal low(std::string(4000, 'l'), scheduler::Priority::kLow);
  TestProposal normal(std::string(4000, 'n'));
  Propose(*node, low);
  Propose(*node, normal);
  machine_.saved_bytes = 30;
  WaitUntil([&] { return normal.applied.load(); }, "the urgent write");
  EXPECT_FALSE(low.applied);
  machine_.saved_bytes = 90;
  WaitUntil([&] { return low.applied.load(); }, "the other write");
  EXPECT_EQ(machine_.runs, 0);
  node->Stop();
}

TEST_P(NodeTest, RetriesFailedCompaction) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  TestProposal before("before");
  Propose(*node, before);
  WaitUntil([&] { return before.applied.load(); }, "a write");
  storage_.Fail(true);
  ASSERT_TRUE(node->applier().WaitCheckpoint().ok()) << "the state's disk is another one";
  WaitUntil([&] { return node->storage_failed(); }, "the log's failure shows");
  EXPECT_EQ(storage_.FirstIndex(), 1u);

  storage_.Fail(false);
  WaitUntil([&] { return storage_.FirstIndex() > 1; }, "the log is compacted after all");
  EXPECT_FALSE(node->storage_failed());
  TestProposal after("after");
  Propose(*node, after);
  WaitUntil([&] { return after.applied.load(); }, "a write");
  node->Stop();
}

// The checkpoint for a full log may begin before the entry that filled it is applied.
TEST_P(NodeTest, OversizedWriteDoesNotBlockLaterOnes) {
  log_max_bytes_ = 1000;
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  for (const size_t size : {2000, 10, 3000, 3000, 10}) {
    TestProposal proposal(std::string(size, 'x'));
    Propose(*node, proposal);
    WaitUntil([&] { return proposal.applied.load(); }, "a write behind a large one");
    if (HasFatalFailure()) break;
  }
  node->Stop();
}

using SyncedNodeTest = NodeTest;
INSTANTIATE_TEST_SUITE_P(Always, SyncedNodeTest, ::testing::Values(FsyncMode::kAlways));

TEST_P(SyncedNodeTest, AppliesOnlyDurableEntriesAndBatchesWaitingOnes) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  const uint64_t composed = node->GetStatus().entries_proposed;
  storage_.Hold();
  TestProposal first("first");
  Propose(*node, first);
  WaitUntil([&] { return storage_.waiting() == 1; }, "the first write is at the disk");

  TestProposal low("low", scheduler::Priority::kLow);
  TestProposal normal("normal");
  TestProposal high("high", scheduler::Priority::kHigh);
  for (TestProposal* proposal : {&low, &normal, &high}) Propose(*node, *proposal);
  EXPECT_FALSE(first.applied) << "not durable yet";
  EXPECT_TRUE(machine_.names().empty());

  storage_.Release();
  WaitUntil([&] { return low.applied.load(); }, "all are applied");
  EXPECT_EQ(machine_.names(), (std::vector<std::string>{"first", "high", "normal", "low"}))
      << "composed by priority once the disk was free";
  EXPECT_EQ(node->GetStatus().entries_proposed - composed, 2u) << "one sync for all that waited";
  node->Stop();
}

TEST_P(SyncedNodeTest, RecordsLogTimesOnRequest) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  TestProposal timed("timed");
  TestProposal other("other");
  timed.timed = true;
  storage_.Hold();
  const uint64_t before = Ticks::Now();
  for (TestProposal* proposal : {&timed, &other}) Propose(*node, *proposal);
  WaitUntil([&] { return storage_.waiting() == 1; }, "the write is at the disk");
  const uint64_t at_disk = Ticks::Now();
  storage_.Release();
  WaitUntil([&] { return timed.applied && other.applied; }, "both are applied");
  const LogTimes& times = timed.times;
  EXPECT_LE(before, times.proposed);
  EXPECT_LE(times.proposed, at_disk);
  EXPECT_LE(at_disk, times.synced) << "not before the disk let go";
  EXPECT_LE(times.synced, times.committed);
  EXPECT_LE(times.committed, Ticks::Now());
  EXPECT_EQ(other.times.proposed, 0U);
  EXPECT_EQ(node->GetStats().commit.count(), 1U);
  EXPECT_GE(node->GetStats().sync.count(), 1U);
  node->Stop();
}

TEST_P(SyncedNodeTest, SingleNodeCountsOneElection) {
  const auto node = MakeNode(&machine_);
  ASSERT_TRUE(testing::StartNode(*node).ok());
  const ClusterStats stats = node->GetStats();
  EXPECT_EQ(stats.elections_begun, 1U);
  EXPECT_EQ(stats.elections_won, 1U);
  EXPECT_EQ(stats.leader_changes, 1U);
  EXPECT_EQ(stats.leaderless.count(), 1U);
  node->Stop();
}

}  // namespace
}  // namespace kiwi::raft
