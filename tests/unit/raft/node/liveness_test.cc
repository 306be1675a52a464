// Tests that every waiting request is answered, and that a thread with other duties returns to
// them.
#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <deque>
#include <thread>
#include <utility>
#include <vector>

#include "cluster_fakes.h"
#include "testing/start_node.h"

namespace kiwi::raft {
namespace {

// The log of a single node. Set its hooks before the node starts.
class LoneLog final : public MemoryLog {
 public:
  LoneLog() { EXPECT_TRUE(memory_.SetMembership(Voters(1)).ok()); }
  std::function<void()> before_write;
  std::function<void()> before_snapshot;
  std::atomic<int> syncs{0};

  Status Write(const LogBatch& batch) override {
    if (before_write) before_write();
    return memory_.Write(batch);
  }
  Status Sync() override {
    ++syncs;
    return {};
  }
  Status CreateSnapshot(const SnapshotMeta& meta) override {
    if (before_snapshot) before_snapshot();
    return memory_.CreateSnapshot(meta);
  }
};

// Answers its writes.
class LoneMachine final : public StateMachine {
 public:
  std::function<void()> before_apply;
  std::atomic<int> applied{0};
  std::atomic<size_t> most_in_an_entry{0};

  Status Apply(const Entry&, std::span<Proposal* const> local, MayBlock) override {
    if (before_apply) before_apply();
    ++applied;
    most_in_an_entry = std::max(most_in_an_entry.load(), local.size());
    for (Proposal* proposal : local) static_cast<Write*>(proposal)->applied = true;
    return {};
  }
  bool BeginCheckpoint(const SnapshotMeta&, MayBlock) override { return true; }
  Status RunCheckpoint(const CheckpointPace&) override {
    ++checkpoints;
    WaitUntil([this] { return !holds_checkpoints; }, "checkpoints may end");
    return {};
  }
  std::atomic<int> checkpoints{0};
  std::atomic<bool> holds_checkpoints{false};
};

// A node with raft.fsync everysec, whose proposing threads write the log themselves.
class LoneNodeTest : public ::testing::Test {
 protected:
  explicit LoneNodeTest(FsyncMode mode = FsyncMode::kEverysec) : fsync_(mode) {}
  ~LoneNodeTest() override { node_.Stop(); }
  void Start() {
    node_.SetScheduler([this](bool) { apply_asked_ = true; });
    ASSERT_TRUE(testing::StartNode(node_).ok());
  }
  // Applies entries like a worker of the server.
  void ApplyIfAsked() {
    if (apply_asked_.exchange(false)) node_.ApplyCommitted(MayBlock::kYes);
  }
  NodeOptions Options() const {
    NodeOptions options;
    options.core.id = 1;
    options.fsync = fsync_;
    options.core.tick_ms = 10;
    return options;
  }

  const FsyncMode fsync_;
  LoneLog log_;
  LoneMachine machine_;
  std::atomic<bool> apply_asked_{false};
  std::deque<Write> writes_;
  Node node_{Options(), &log_,         [] { return Status::Ok(); }, [] { return Status::Ok(); },
             &machine_, &SystemClock()};
};

TEST(LivenessTest, ForwardedWriteIsAnsweredWhenLocalDiskFails) {
  TestCluster group(3);
  const NodeId leader = group.WaitForLeader();
  const NodeId follower = group.Follower(leader);
  Node& node = group.node(follower);
  WaitUntil([&] { return node.applied_index() >= group.node(leader).applied_index(); },
            "the follower has what there is");
  // The others must not commit the write first, because this node would then apply it from memory.
  const auto hang_others = [&](bool hangs) {
    for (const NodeId id : {1, 2, 3}) group.host(id).log().hangs = hangs && id != follower;
  };
  hang_others(true);
  group.host(follower).log().full = true;
  Write write("under way");
  Propose(node, write);
  WaitUntil([&] { return write.done(); }, "the write is answered");
  EXPECT_TRUE(write.failed);

  hang_others(false);
  group.host(follower).log().full = false;
  Names& machine = group.host(follower).machine();
  WaitUntil([&] { return machine.names() == group.host(leader).machine().names(); },
            "the follower has caught up");
  EXPECT_LE(machine.names().size(), 1u) << "it took effect once, or never";
}

TEST_F(LoneNodeTest, EverysecSyncsUnderSteadyLoad) {
  std::atomic<bool> load{false};
  std::atomic<int> by_log_thread{0};
  const std::thread::id self = std::this_thread::get_id();
  log_.before_write = [&] {
    if (!load) return;
    by_log_thread += std::this_thread::get_id() != self;
    std::this_thread::sleep_for(std::chrono::milliseconds(1));  // a slow disk
    node_.Propose(&writes_.emplace_back("more"));
  };
  Start();
  load = true;
  node_.Propose(&writes_.emplace_back("first"));
  node_.Kick(MayBlock::kNo);  // Returns early, and leaves the rest to the log thread.
  WaitUntil([&] { return by_log_thread > 1; }, "the log thread writes");
  const int syncs = log_.syncs;
  WaitUntil(
      [&] {
        ApplyIfAsked();
        return log_.syncs > syncs;
      },
      "a sync in the midst of it");
  load = false;
  node_.Stop();
}

class LoneSyncingNodeTest : public LoneNodeTest {
 protected:
  LoneSyncingNodeTest() : LoneNodeTest(FsyncMode::kAlways) {}
};

// Otherwise two groups of clients would take turns, and each would wait for the other's sync.
TEST_F(LoneSyncingNodeTest, ClientsThatWriteAgainAtOnceShareSlowSyncs) {
  constexpr size_t kClients = 8;
  std::atomic<bool> holds{false}, held{false};
  log_.before_write = [&] {
    WaitUntil([&] { return !(held = holds.load()); }, "all clients have written");
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  };
  Start();
  holds = true;
  std::vector<Write*> clients;
  const auto write = [this] {
    Write* const next = &writes_.emplace_back("again");
    node_.Propose(next);
    node_.Kick(MayBlock::kNo);
    return next;
  };
  clients.push_back(write());
  WaitUntil([&] { return held.load(); }, "the first one's sync runs");
  while (clients.size() < kClients) clients.push_back(write());
  holds = false;
  WaitUntil(
      [&] {
        ApplyIfAsked();
        for (Write*& client : clients) {
          if (client->done()) client = write();
        }
        return machine_.most_in_an_entry == kClients;
      },
      "one sync is for all");
  node_.Stop();
}

// A compaction syncs and waits for readers of the log, which a net loop must not do.
TEST_F(LoneNodeTest, ProposerDoesNotCompactLog) {
  const std::thread::id self = std::this_thread::get_id();
  bool wanted = false;  // used only by the proposer
  bool checkpointed = false;
  log_.before_write = [&] {
    if (std::this_thread::get_id() != self || !std::exchange(wanted, false)) return;
    std::thread([&] { EXPECT_TRUE(node_.applier().WaitCheckpoint().ok()); }).join();
    checkpointed = true;
  };
  log_.before_snapshot = [&] { EXPECT_NE(std::this_thread::get_id(), self); };
  Start();
  wanted = true;
  WaitUntil(
      [&] {
        node_.Propose(&writes_.emplace_back("own"));
        node_.Kick(MayBlock::kNo);
        return checkpointed;
      },
      "a checkpoint ends while a proposer owns the log");
  WaitUntil([&] { return log_.FirstIndex() > 1; }, "the log is compacted");
  node_.Stop();
}

class ApplyingTest : public LoneNodeTest, public ::testing::WithParamInterface<MayBlock> {};
INSTANTIATE_TEST_SUITE_P(LoopsAndOthers, ApplyingTest,
                         ::testing::Values(MayBlock::kNo, MayBlock::kYes));

// Without the limit, a net loop or a caller with a deadline would apply for as long as others
// write.
TEST_P(ApplyingTest, InlineApplyStopsAfterItsTimeLimit) {
  constexpr int kMost = 50;
  const MayBlock may_block = GetParam();
  const std::thread::id self = std::this_thread::get_id();
  bool counts = false;  // used only by the applier
  int in_a_row = 0;     // used only by the applier
  machine_.before_apply = [&] {
    if (!counts || std::this_thread::get_id() != self || ++in_a_row == kMost) return;
    std::this_thread::sleep_for(std::chrono::milliseconds(15));  // a slow apply
    const LogIndex last = node_.GetStatus().commit_index;
    node_.Propose(&writes_.emplace_back("another's"));
    std::thread([&] { node_.Kick(may_block); }).join();
    WaitUntil([&] { return node_.GetStatus().commit_index > last; }, "it is committed");
  };
  Start();
  WaitUntil(
      [&] {
        counts = in_a_row == 0;
        node_.Propose(&writes_.emplace_back("own"));
        node_.Kick(may_block);
        counts = false;
        return in_a_row > 0;
      },
      "a proposer applies");
  EXPECT_LE(in_a_row, 5) << "the rest is a worker's";
  WaitUntil(
      [&] {
        ApplyIfAsked();
        return std::all_of(writes_.begin(), writes_.end(), [](Write& w) { return w.done(); });
      },
      "the rest is applied");
  node_.Stop();
}

TEST(LivenessTest, DueCheckpointStartsWithoutFurtherWrites) {
  LoneLog log;
  LoneMachine machine;
  NodeOptions options;
  options.core.id = 1;
  options.core.tick_ms = 10;
  options.checkpoints.entries = 4;
  Node node(
      options, &log, [] { return Status::Ok(); }, [] { return Status::Ok(); }, &machine,
      &SystemClock());
  std::atomic<bool> asked{false};
  node.SetScheduler([&](bool) { asked = true; });
  ASSERT_TRUE(testing::StartNode(node).ok());
  machine.holds_checkpoints = true;
  std::deque<Write> writes;
  const auto apply_until = [&](const auto& condition, const char* what) {
    WaitUntil(
        [&] {
          if (asked.exchange(false)) node.ApplyCommitted(MayBlock::kYes);
          return condition();
        },
        what);
  };
  for (int i = 0; i < 12; ++i) {
    Propose(node, writes.emplace_back("write"));
    apply_until([&] { return writes.back().applied.load(); }, "the write is applied");
  }
  apply_until([&] { return machine.checkpoints == 1; }, "the first is being written");
  machine.holds_checkpoints = false;
  apply_until([&] { return machine.checkpoints == 2; }, "the next is begun");
  node.Stop();
}

}  // namespace
}  // namespace kiwi::raft
