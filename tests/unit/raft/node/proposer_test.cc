// Drives a follower's Proposer without threads, to observe what happens between two ticks.
#include "raft/node/proposer.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "cluster_fakes.h"
#include "testing/manual_clock.h"

namespace kiwi::raft {
namespace {

class ProposerTest : public ::testing::Test, public Peers {
 protected:
  static constexpr NodeId kSelf = 1;

  ProposerTest() {
    proposer_.SetPeers(this);
    proposer_.OnLeaderChanged(1, 2);
  }
  void SetUp() override {
    Result<std::unique_ptr<Core>> core = Core::Create(options_.core, &log_);
    ASSERT_TRUE(core.ok());
    core_ = std::move(*core);
  }

  void Send(const Message&) override {}
  void SendSnapshot(Message) override {}
  Status Forward(NodeId, std::string proposals) override {
    if (!connected_) return {StatusCode::kNetwork, "the test has cut the link"};
    forwarded_.push_back(std::move(proposals));
    return {};
  }
  void AnswerForward(NodeId, std::string) override {}
  void MembersChanged(const Membership&) override {}

  // Does what the log thread does when it wakes up.
  void BatchIfWanted() {
    const auto unlocked = [](FunctionRef<void()> copy) { copy(); };
    if (proposer_.HasWork()) proposer_.Batch(*core_, {.unlocked = unlocked});
  }
  void RefuseAsFormerLeader(const std::string& message) {
    const Result<std::vector<RemoteProposal*>> received = RemoteProposal::Decode(
        kSelf, std::make_shared<const std::string>(message),
        [this](NodeId, const std::string& answer) { proposer_.OnForwardAnswer(answer); });
    ASSERT_TRUE(received.ok());
    for (RemoteProposal* const proposal : *received) proposal->Failed(ProposalError::kNotLeader);
  }

  static NodeOptions Options() {
    NodeOptions options;
    options.core.id = kSelf;
    options.forward_window_bytes = 0;
    return options;
  }

  const NodeOptions options_ = Options();
  ManualClock clock_{1000};
  SmallLog log_;
  raft::Names machine_{kSelf};
  EntryClock entry_clock_{&clock_, {}};
  AppliedState applied_;
  CheckpointScheduler checkpoints_{options_, &machine_, &clock_};
  LogWriter writer_{options_, &log_, &clock_};
  Proposer proposer_{options_,
                     {.machine = &machine_,
                      .clock = &clock_,
                      .entry_clock = &entry_clock_,
                      .applied = &applied_,
                      .checkpoints = &checkpoints_,
                      .writer = &writer_}};
  std::unique_ptr<Core> core_;
  bool connected_ = true;
  std::vector<std::string> forwarded_;
};

TEST_F(ProposerTest, RetriesAtOnceAfterLateRefusalOfFormerLeader) {
  raft::Write write("refused");
  proposer_.Propose(&write);
  BatchIfWanted();
  ASSERT_EQ(forwarded_.size(), 1U);

  proposer_.OnLeaderChanged(2, 3);
  RefuseAsFormerLeader(forwarded_.front());
  proposer_.OnApplied(2);
  BatchIfWanted();
  EXPECT_EQ(forwarded_.size(), 2U);
}

TEST_F(ProposerTest, FullWindowAfterReconnectDoesNotTimeOut) {
  raft::Write open("open");
  proposer_.Propose(&open);
  BatchIfWanted();
  connected_ = false;
  proposer_.OnLinkDown(2);
  raft::Write queued("queued");
  proposer_.Propose(&queued);
  BatchIfWanted();

  connected_ = true;
  proposer_.Tick(/*catching_up=*/false);
  BatchIfWanted();
  ASSERT_EQ(forwarded_.size(), 2U);
  clock_.AdvanceMs(options_.leader_wait_ms + 1);
  proposer_.Tick(/*catching_up=*/false);
  EXPECT_FALSE(queued.done());
}

}  // namespace
}  // namespace kiwi::raft
