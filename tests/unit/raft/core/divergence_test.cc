// Tests a leader that lacks entries which a follower has committed (divergence.cc). The leader and
// the third node have lost them.
#include <gtest/gtest.h>

#include <memory>
#include <utility>
#include <vector>

#include "unit/raft/core/test_log.h"

namespace kiwi::raft {
namespace {

std::vector<Entry> FirstTerm(LogIndex to) {
  std::vector<Entry> entries;
  for (LogIndex i = 1; i <= to; ++i) entries.push_back({.term = 1, .index = i});
  return entries;
}

class DivergenceTest : public ::testing::Test {
 protected:
  struct Node {
    Node(NodeId id, LogIndex last, LogIndex committed) : log({1, 2, 3}) {
      log.SetHardState({.term = 1, .vote = 1, .commit = committed});
      log.Append(FirstTerm(last));
      CoreOptions options;
      options.id = id;
      options.applied = committed;
      core = std::move(*Core::Create(options, &log));
    }
    TestLog log;
    std::unique_ptr<Core> core;
  };

  void Elect() {
    for (int i = 0; i < 30; ++i) leader_.core->Tick();  // Any old lease ends, and it campaigns.
    Deliver();
  }

  // Delivers messages until none are left. Node 3 accepts every request of the leader.
  void Deliver() {
    for (bool any = true; any;) {
      any = false;
      for (Node* const node : {&leader_, &follower_}) {
        for (Message& m : Take(*node)) {
          any = true;
          snapshots_ += m.type == MessageType::kSnapshot;
          if (m.to == 3) {
            Agree(m);
          } else {
            EXPECT_TRUE((m.to == 1 ? leader_ : follower_).core->Step(std::move(m)).ok());
          }
        }
      }
    }
  }
  static std::vector<Message> Take(Node& node) {
    std::vector<Message> said;
    while (node.core->HasReady()) {
      Ready ready = node.core->TakeReady();
      node.core->Advance(ready.number);
      node.log.Persist(ready);
      node.core->OnPersisted(ready.number);
      for (const Entry& e : ready.committed_entries) {
        if (e.type == EntryType::kConfChange) {
          EXPECT_TRUE(node.core->ApplyConfChange(*DecodeConfChange(e.bytes())).ok());
        }
        node.core->OnApplied(e.index);
      }
      for (auto* list : {&ready.messages, &ready.messages_after_persist}) {
        said.insert(said.end(), list->begin(), list->end());
      }
    }
    return said;
  }
  void Agree(const Message& m) {
    Message answer{.from = 3, .to = m.from, .term = m.term, .context = m.context};
    if (m.type == MessageType::kPreVote) {
      answer.type = MessageType::kPreVoteResponse;
    } else if (m.type == MessageType::kVote) {
      answer.type = MessageType::kVoteResponse;
    } else if (m.type == MessageType::kAppend) {
      answer.type = MessageType::kAppendResponse;
      answer.index = m.index + m.entries.size();
    } else {
      answer.type = MessageType::kHeartbeatResponse;
    }
    if (m.from != 1) return;
    EXPECT_TRUE(leader_.core->Step(answer).ok());
  }
  void Beat() {
    for (int i = 0; i < 10; ++i) leader_.core->Tick();
    Deliver();
  }
  LogIndex Match() const {
    for (const auto& peer : leader_.core->GetProgress()) {
      if (peer.id == 2) return peer.match;
    }
    return 0;
  }

  Node leader_{1, 3, 3};
  Node follower_{2, 6, 5};
  int snapshots_ = 0;
};

TEST_F(DivergenceTest, LeaderIgnoresFollowersAcknowledgements) {
  Elect();
  ASSERT_EQ(leader_.core->role(), Role::kLeader);
  EXPECT_TRUE(follower_.core->diverged());
  EXPECT_EQ(follower_.core->commit_index(), 5u);
  EXPECT_EQ(Match(), 0u);
  Beat();
  EXPECT_EQ(Match(), 0u);
  EXPECT_EQ(snapshots_, 0);
}

TEST_F(DivergenceTest, FollowerKeepsItsData) {
  Elect();
  for (int i = 0; i < 5; ++i) ASSERT_TRUE(leader_.core->Propose(nullptr).ok());
  Deliver();
  leader_.log.CreateSnapshot(8, leader_.core->membership());
  leader_.log.Compact(8);
  for (int i = 0; i < 3; ++i) Beat();
  EXPECT_EQ(snapshots_, 0);
  EXPECT_EQ(leader_.core->GetProgress()[1].state, "diverged");
  EXPECT_FALSE(follower_.core->ReadIndex().ok());
  const Message snapshot{
      .type = MessageType::kSnapshot,
      .from = 1,
      .to = 2,
      .term = leader_.core->term(),
      .snapshot_meta = std::make_shared<SnapshotMeta>(*leader_.log.GetSnapshot())};
  ASSERT_TRUE(follower_.core->Step(snapshot).ok());
  EXPECT_TRUE(follower_.core->log().Matches(6, 1));
  EXPECT_TRUE(follower_.core->diverged());
}

}  // namespace
}  // namespace kiwi::raft
