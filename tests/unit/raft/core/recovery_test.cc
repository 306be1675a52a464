// Tests the recovery of a node that has lost entries or its vote (recovery.cc), one message at a
// time. The simulator tests it in whole clusters.
#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

constexpr Term kTerm = 3;

std::vector<Entry> EntriesOf(Term term, LogIndex from, LogIndex to) {
  std::vector<Entry> entries;
  for (LogIndex i = from; i <= to; ++i) entries.push_back({.term = term, .index = i});
  return entries;
}

// Node 2 of three, whose log ends at 5.
class RecoveryTest : public ::testing::Test {
 protected:
  RecoveryTest() : log_({1, 2, 3}) {
    log_.SetHardState({.term = kTerm, .vote = 1, .commit = 2});
    log_.Append(EntriesOf(kTerm, 1, 5));
    Start({.log_maybe_truncated = true});
  }
  void Start(CoreOptions options) {
    options.id = 2;
    node_ = std::move(*Core::Create(options, &log_));
    (void)Take();
  }

  // Persists everything, and returns the node's messages.
  std::vector<Message> Take() {
    std::vector<Message> said;
    while (node_->HasReady()) {
      Ready ready = node_->TakeReady();
      node_->Advance(ready.number);
      log_.Persist(ready);
      node_->OnPersisted(ready.number);
      for (auto* list : {&ready.messages, &ready.messages_after_persist}) {
        said.insert(said.end(), list->begin(), list->end());
      }
    }
    return said;
  }
  std::vector<Message> Hear(Message m, NodeId from = 1, Term term = kTerm) {
    m.from = from;
    m.to = 2;
    m.term = term;
    EXPECT_TRUE(node_->Step(std::move(m)).ok());
    return Take();
  }
  static const Message* Find(const std::vector<Message>& said, MessageType type) {
    for (const Message& m : said) {
      if (m.type == type) return &m;
    }
    return nullptr;
  }
  bool Votes() {
    for (int i = 0; i < 30; ++i) node_->Tick();  // Outwait any lease.
    (void)Take();
    const auto said =
        Hear({.type = MessageType::kVote, .index = 100, .log_term = 50}, 3, node_->term() + 1);
    const Message* const answer = Find(said, MessageType::kVoteResponse);
    EXPECT_NE(answer, nullptr);
    return answer != nullptr && !answer->reject;
  }
  uint64_t AskedAfterHeartbeat() {
    const auto said = Hear({.type = MessageType::kHeartbeat, .commit = 5});
    const Message* const question = Find(said, MessageType::kRecovery);
    return question != nullptr ? question->context : 0;
  }

  TestLog log_;
  std::unique_ptr<Core> node_;
};

TEST_F(RecoveryTest, RecoveringNodeNeitherCampaignsNorVotes) {
  for (int i = 0; i < 100; ++i) node_->Tick();
  EXPECT_EQ(node_->role(), Role::kFollower);
  EXPECT_FALSE(node_->Campaign().ok());
  EXPECT_FALSE(Votes());
}

TEST_F(RecoveryTest, HeartbeatDoesNotCommitLostEntries) {
  EXPECT_NE(AskedAfterHeartbeat(), 0u);
  EXPECT_EQ(node_->commit_index(), 2u);
}

TEST_F(RecoveryTest, VotesAgainAfterCatchingUpWithLeader) {
  const uint64_t question = AskedAfterHeartbeat();
  (void)Hear({.type = MessageType::kRecoveryResponse, .index = 7, .context = question});
  EXPECT_EQ(AskedAfterHeartbeat(), 0u) << "it was told";
  (void)Hear({.type = MessageType::kAppend,
              .index = 5,
              .log_term = kTerm,
              .entries = EntriesOf(kTerm, 6, 6)});
  EXPECT_TRUE(node_->log_maybe_truncated()) << "one entry short";
  (void)Hear({.type = MessageType::kAppend,
              .index = 6,
              .log_term = kTerm,
              .entries = EntriesOf(kTerm, 7, 7)});
  EXPECT_FALSE(node_->log_maybe_truncated());
  EXPECT_TRUE(Votes());
}

TEST_F(RecoveryTest, IgnoresResponsesWithWrongNonceOrSender) {
  const uint64_t question = AskedAfterHeartbeat();
  (void)Hear({.type = MessageType::kRecoveryResponse, .index = 1, .context = question + 1});
  (void)Hear({.type = MessageType::kRecoveryResponse, .index = 1, .context = question}, 3);
  (void)Hear({.type = MessageType::kAppend, .index = 5, .log_term = kTerm});
  EXPECT_TRUE(node_->log_maybe_truncated());
}

TEST_F(RecoveryTest, AsksNewLeaderAgain) {
  const uint64_t question = AskedAfterHeartbeat();
  (void)Hear({.type = MessageType::kRecoveryResponse, .index = 6, .context = question});
  const auto said = Hear({.type = MessageType::kHeartbeat}, 3, kTerm + 1);
  EXPECT_NE(Find(said, MessageType::kRecovery), nullptr);
  (void)Hear({.type = MessageType::kAppend,
              .index = 5,
              .log_term = kTerm,
              .entries = EntriesOf(kTerm + 1, 6, 6)},
             3, kTerm + 1);
  EXPECT_TRUE(node_->log_maybe_truncated())
      << "where the old leader's log ended says nothing of this one's";
}

TEST_F(RecoveryTest, AcknowledgesNothingUntilItsTermIsKnown) {
  log_.SetHardState({});
  Start({.vote_maybe_lost = true});
  const Message append{.type = MessageType::kAppend, .index = 5, .log_term = kTerm};
  EXPECT_TRUE(Hear(append).empty());
  const auto said = Hear({.type = MessageType::kHeartbeat});
  ASSERT_EQ(said.size(), 1u);
  EXPECT_TRUE(said[0].vote_lost);
  (void)Hear({.type = MessageType::kRecoveryResponse, .index = 5, .context = said[0].context});
  EXPECT_TRUE(node_->vote_maybe_lost());
  EXPECT_NE(Find(Hear(append), MessageType::kAppendResponse), nullptr);
  EXPECT_FALSE(node_->log_maybe_truncated());
  EXPECT_EQ(log_.GetInitialState()->hard_state.vote, 1u) << "it must not vote again in this term";
}

TEST_F(RecoveryTest, OutdatedMembershipDoesNotMakeItLeadAlone) {
  log_.SetMembership({.voters = {2}});
  Start({.vote_maybe_lost = true});
  for (int i = 0; i < 100; ++i) node_->Tick();
  EXPECT_EQ(node_->role(), Role::kFollower);
}

TEST_F(RecoveryTest, ForgetsCommitIndexBeyondItsLog) {
  log_.SetHardState({.term = kTerm, .vote = 1, .commit = 9});
  Start({.log_maybe_truncated = true});
  EXPECT_EQ(log_.GetInitialState()->hard_state, (HardState{.term = kTerm, .vote = 1}));
}

TEST_F(RecoveryTest, NoticesMissingOrReplacedEntries) {
  for (const auto& [index, term] : {std::pair<LogIndex, Term>(6, kTerm), {6, 0}, {5, kTerm + 1}}) {
    Start({});
    (void)Hear({.type = MessageType::kHeartbeat, .index = index, .log_term = term, .commit = index},
               1, kTerm + 1);
    EXPECT_TRUE(node_->vote_maybe_lost());
    EXPECT_EQ(node_->commit_index(), 2u);
  }
}

TEST(RecoveryAtLeader, ResendsAcknowledgedEntries) {
  TestLog log({1, 2, 3});
  CoreOptions options;
  options.id = 1;
  auto node = std::move(*Core::Create(options, &log));
  std::vector<Message> said;
  const auto take = [&] {
    said.clear();
    while (node->HasReady()) {
      Ready ready = node->TakeReady();
      node->Advance(ready.number);
      log.Persist(ready);
      node->OnPersisted(ready.number);
      said.insert(said.end(), ready.messages.begin(), ready.messages.end());
    }
  };
  const auto hear = [&](Message m) {
    m.from = 2;
    m.to = 1;
    m.term = std::max<Term>(m.term, node->term());
    ASSERT_TRUE(node->Step(std::move(m)).ok());
    take();
  };
  ASSERT_TRUE(node->Campaign().ok());
  take();
  hear({.type = MessageType::kPreVoteResponse, .term = 1});
  hear({.type = MessageType::kVoteResponse});
  ASSERT_EQ(node->role(), Role::kLeader);
  for (int i = 0; i < 4; ++i) ASSERT_TRUE(node->Propose(nullptr).ok());
  take();
  hear({.type = MessageType::kAppendResponse, .index = 1});
  hear({.type = MessageType::kAppendResponse, .index = 5});
  ASSERT_EQ(node->commit_index(), 5u);

  hear({.type = MessageType::kRecovery, .index = 2, .context = 77});
  bool answered = false;
  bool sent = false;
  for (const Message& m : said) {
    answered |= m.type == MessageType::kRecoveryResponse && m.index == 6 && m.context == 77;
    sent |= m.type == MessageType::kAppend && m.to == 2 && m.index == 2 && m.entries.size() == 4;
  }
  EXPECT_TRUE(answered);
  EXPECT_TRUE(sent);
}

}  // namespace
}  // namespace kiwi::raft
