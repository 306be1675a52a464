// Tests the core's contract with its host: Readys, and asynchronous persistence.
#include "raft/core/core.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

Payload Bytes(std::string s) { return std::make_shared<const std::string>(std::move(s)); }

ConfChange One(ConfChangeType type, NodeId node) {
  ConfChange change;
  change.steps.push_back({type, node});
  return change;
}

std::unique_ptr<Core> Start(NodeId id, const TestLog* log, LogIndex applied = 0) {
  CoreOptions options;
  options.id = id;
  options.applied = applied;
  auto node = Core::Create(options, log);
  EXPECT_TRUE(node.ok()) << node.status().ToString();
  return std::move(*node);
}

Ready Next(Core* node) {
  EXPECT_TRUE(node->HasReady());
  Ready ready = node->TakeReady();
  node->Advance(ready.number);
  return ready;
}

void Persist(Core* node, TestLog* log, const Ready& ready) {
  log->Persist(ready);
  node->OnPersisted(ready.number);
}

// Persists and applies everything until the core has no Ready.
void Settle(Core* node, TestLog* log) {
  while (node->HasReady()) {
    Ready ready = Next(node);
    Persist(node, log, ready);
    for (const Entry& e : ready.committed_entries) {
      if (e.type == EntryType::kConfChange) {
        ASSERT_TRUE(node->ApplyConfChange(*DecodeConfChange(e.bytes())).ok());
      }
      node->OnApplied(e.index);
    }
  }
}

TEST(CoreTest, SingleNodeLeadsOnlyAfterDurableVote) {
  TestLog log({1});
  auto node = Start(1, &log);
  ASSERT_TRUE(node->Campaign().ok());
  EXPECT_EQ(node->role(), Role::kCandidate);
  const Ready vote = Next(node.get());
  ASSERT_TRUE(vote.hard_state);
  EXPECT_EQ(vote.hard_state->term, 1u);
  EXPECT_EQ(vote.hard_state->vote, 1u);
  EXPECT_EQ(node->role(), Role::kCandidate);
  Persist(node.get(), &log, vote);
  EXPECT_EQ(node->role(), Role::kLeader);
  EXPECT_EQ(node->leader(), node->id());
}

TEST(CoreTest, SingleNodeCommitsOnlyDurableEntries) {
  TestLog log({1});
  auto node = Start(1, &log);
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  EXPECT_EQ(node->commit_index(), 1u);  // the entry that opens the term
  EXPECT_TRUE(node->LeaseReadAllowed());

  auto at = node->Propose(Bytes("x"));
  ASSERT_TRUE(at.ok());
  EXPECT_EQ(at->index, 2u);
  const Ready append = Next(node.get());
  ASSERT_EQ(append.entries.size(), 1u);
  EXPECT_TRUE(append.committed_entries.empty());
  EXPECT_EQ(node->commit_index(), 1u);
  EXPECT_FALSE(node->HasReady());
  Persist(node.get(), &log, append);
  EXPECT_EQ(node->commit_index(), 2u);
  const Ready apply = Next(node.get());
  ASSERT_EQ(apply.committed_entries.size(), 1u);
  EXPECT_EQ(apply.committed_entries[0].bytes(), "x");
  EXPECT_FALSE(apply.hard_state) << "a commit index alone is not worth a write";
  node->OnApplied(2);
  EXPECT_FALSE(node->HasReady());
}

TEST(CoreTest, AllowsSeveralUnpersistedReadys) {
  TestLog log({1});
  auto node = Start(1, &log);
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  ASSERT_TRUE(node->Propose(Bytes("a")).ok());
  const Ready first = Next(node.get());
  ASSERT_TRUE(node->Propose(Bytes("b")).ok());
  const Ready second = Next(node.get());
  ASSERT_EQ(second.entries.size(), 1u);
  EXPECT_EQ(second.entries[0].bytes(), "b");
  log.Persist(first);
  log.Persist(second);
  node->OnPersisted(second.number);  // confirms both
  EXPECT_EQ(node->commit_index(), 3u);
  node->OnPersisted(first.number);  // A late, repeated confirmation is harmless.
  EXPECT_EQ(Next(node.get()).committed_entries.size(), 2u);
}

TEST(CoreTest, RestartedNodeReturnsUnappliedEntries) {
  TestLog log({1});
  {
    auto node = Start(1, &log);
    ASSERT_TRUE(node->Campaign().ok());
    Settle(node.get(), &log);
    ASSERT_TRUE(node->Propose(Bytes("a")).ok());
    ASSERT_TRUE(node->Propose(Bytes("b")).ok());
    Settle(node.get(), &log);
  }
  auto node = Start(1, &log, 2);
  ASSERT_TRUE(node->Campaign().ok());
  EXPECT_EQ(node->term(), 2u);
  std::vector<std::string> applied;
  while (node->HasReady()) {
    const Ready ready = Next(node.get());
    Persist(node.get(), &log, ready);
    for (const Entry& e : ready.committed_entries) {
      applied.emplace_back(e.bytes());
      node->OnApplied(e.index);
    }
  }
  EXPECT_EQ(applied, (std::vector<std::string>{"b", ""}));
}

TEST(CoreTest, RefusesInconsistentStoredState) {
  TestLog log({1});
  log.SetHardState({.term = 1, .vote = 1, .commit = 5});
  CoreOptions options;
  options.id = 1;
  EXPECT_EQ(Core::Create(options, &log).status().code(), StatusCode::kCorruption);
  log.SetHardState({});
  options.applied = 3;
  EXPECT_EQ(Core::Create(options, &log).status().code(), StatusCode::kCorruption);
  options.applied = 0;
  options.id = 0;
  EXPECT_EQ(Core::Create(options, &log).status().code(), StatusCode::kConfig);
}

TEST(CoreTest, RefusesProposalAboveUncommittedLimit) {
  TestLog log({1});
  CoreOptions options;
  options.id = 1;
  options.max_uncommitted_bytes = 10;
  auto node = std::move(*Core::Create(options, &log));
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  ASSERT_TRUE(node->Propose(Bytes(std::string(100, 'x'))).ok()) << "one of any size passes";
  EXPECT_EQ(node->Propose(Bytes("y")).status().code(), StatusCode::kBusy);
  EXPECT_EQ(node->last_index(), 2u);
  Settle(node.get(), &log);
  EXPECT_TRUE(node->Propose(Bytes("y")).ok());
}

TEST(CoreTest, MembershipChangesApplyOneAtATime) {
  TestLog log({1});
  auto node = Start(1, &log);
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  const ConfChange learner = One(ConfChangeType::kAddLearner, 2);
  ASSERT_TRUE(node->ProposeConfChange(learner).ok());
  EXPECT_EQ(node->ProposeConfChange(learner).status().code(), StatusCode::kBusy);
  Settle(node.get(), &log);
  EXPECT_EQ(node->membership().learners, (std::vector<NodeId>{2}));
  EXPECT_EQ(node->membership().index, 2u);
  EXPECT_EQ(node->ProposeConfChange(One(ConfChangeType::kRemove, 1)).status().code(),
            StatusCode::kInvalidArgument)
      << "the last voter stays";
}

// Replaying a change has no effect, even if it only updates a member's record.
TEST(CoreTest, ReplayedUpdateDoesNotRestoreOldAddress) {
  TestLog log({1});
  const auto move = [&](Core* node, const char* host) {
    ConfChange change = One(ConfChangeType::kUpdate, 1);
    change.members = {{.id = 1, .raft_host = host}};
    ASSERT_TRUE(node->ProposeConfChange(change).ok());
    Settle(node, &log);
  };
  Membership known;
  {
    auto node = Start(1, &log);
    ASSERT_TRUE(node->Campaign().ok());
    Settle(node.get(), &log);
    move(node.get(), "old");
    move(node.get(), "new");
    known = node->membership();
  }
  log.SetMembership(known);
  auto node = Start(1, &log, 0);
  EXPECT_TRUE(node->Campaign().ok()) << "nobody else ever voted: there is no lease to wait for";
  for (Ready ready; node->HasReady();) {
    ready = Next(node.get());
    Persist(node.get(), &log, ready);
    for (const Entry& e : ready.committed_entries) {
      if (e.type == EntryType::kConfChange) {
        EXPECT_EQ(node->ApplyConfChange(*DecodeConfChange(e.bytes()))->Find(1)->raft_host, "new");
      }
      node->OnApplied(e.index);
    }
  }
  EXPECT_EQ(node->membership(), known);
}

TEST(CoreTest, SingleVoterLeadsAfterPossibleLeaseEnds) {
  TestLog log({1, 2});
  Membership alone;
  alone.voters = {1};
  alone.index = 1;
  alone.voters_term = 5;  // Another node may have led in that term.
  log.SetMembership(alone);
  log.Append({{.term = 5, .index = 1, .type = EntryType::kConfChange}});
  log.SetHardState({.term = 5, .vote = 1, .commit = 1});
  auto node = Start(1, &log, 1);
  EXPECT_EQ(node->Campaign().code(), StatusCode::kBusy);
  for (int i = 0; i < 12; ++i) {
    node->Tick();
    Settle(node.get(), &log);
  }
  EXPECT_EQ(node->role(), Role::kLeader);
}

TEST(CoreTest, SendsWholeLogToMemberWithNewLog) {
  TestLog log({1});
  auto node = Start(1, &log);
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  const auto add = [&](ConfChangeType type, uint64_t disk_id) {
    ConfChange change = One(type, 2);
    change.members = {{.id = 2, .disk_id = disk_id}};
    ASSERT_TRUE(node->ProposeConfChange(change).ok());
    Settle(node.get(), &log);
  };
  const auto acknowledge = [&](LogIndex index) {
    Message m;
    m.type = MessageType::kAppendResponse;
    m.from = 2;
    m.to = 1;
    m.term = node->term();
    m.index = index;
    ASSERT_TRUE(node->Step(m).ok());
    Settle(node.get(), &log);
  };
  const auto match = [&] { return node->GetProgress().back().match; };
  add(ConfChangeType::kAddLearner, 7);
  acknowledge(node->last_index());
  EXPECT_EQ(match(), node->last_index());
  const LogIndex before = match();
  add(ConfChangeType::kAddVoter, 7);
  EXPECT_EQ(match(), before) << "the same log";
  acknowledge(node->last_index());
  ConfChange fresh = One(ConfChangeType::kAddLearner, 2);
  fresh.members = {{.id = 2, .disk_id = 8}};
  ASSERT_TRUE(node->ProposeConfChange(fresh).ok());
  Settle(node.get(), &log);
  acknowledge(node->last_index());  // The old log's last acknowledgement commits the change.
  EXPECT_EQ(node->membership().learners, (std::vector<NodeId>{2}));
  EXPECT_EQ(match(), 0u);
  EXPECT_EQ(node->GetProgress().back().state, "probe");
}

TEST(CoreTest, DoesNotApplyReplayedMembershipChangeTwice) {
  TestLog log({1});
  Membership conf;
  {
    auto node = Start(1, &log);
    ASSERT_TRUE(node->Campaign().ok());
    Settle(node.get(), &log);
    ASSERT_TRUE(node->ProposeConfChange(One(ConfChangeType::kAddLearner, 2)).ok());
    Settle(node.get(), &log);
    ASSERT_TRUE(node->ProposeConfChange(One(ConfChangeType::kRemove, 2)).ok());
    Settle(node.get(), &log);
    conf = node->membership();
  }
  log.SetMembership(conf);
  auto node = Start(1, &log, 0);  // the state machine lost everything
  ASSERT_TRUE(node->Campaign().ok());
  Settle(node.get(), &log);
  EXPECT_EQ(node->membership(), conf);
  EXPECT_EQ(node->applied_index(), node->last_index());
}

TEST(CoreTest, RestoresMembershipFromLog) {
  TestLog log({1});
  Membership conf;
  LogIndex applied = 0;
  {
    auto node = Start(1, &log);
    ASSERT_TRUE(node->Campaign().ok());
    Settle(node.get(), &log);
    ASSERT_TRUE(node->ProposeConfChange(One(ConfChangeType::kAddLearner, 2)).ok());
    Settle(node.get(), &log);
    conf = node->membership();
    applied = node->applied_index();
  }
  auto node = Start(1, &log, applied);
  EXPECT_EQ(node->membership(), conf);
}

}  // namespace
}  // namespace kiwi::raft
