// Tests the RAFT commands as far as they need no node.
// tests/integration/cluster/raft_commands_test.py has the rest.
#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

using RaftCommandTest = ServerCommandTest;

TEST_F(RaftCommandTest, InvalidArgumentsAreRefused) {
  for (const char* line :
       {"RAFT.NODE ADD 0 h:1", "RAFT.NODE ADD x h:1", "RAFT.NODE ADD 4 h", "RAFT.NODE ADD 4 h:0",
        "RAFT.NODE ADD 4 :1", "RAFT.NODE ADDRESS 2", "RAFT.NODE ADDRESS 2 h", "RAFT.NODE REMOVE -1",
        "RAFT.NODE REMOVE 2 NOW", "RAFT.CLUSTER JOIN h:65536", "RAFT.TRANSFER_LEADER 0",
        "RAFT.TRANSFER_LEADER 1 2", "RAFT.NODE REPLACE 0", "RAFT.NODE REPLACE 2 h",
        "RAFT.NODE REPLACE 2 h:1 h:2", "RAFT.CLUSTER INIT h"}) {
    EXPECT_EQ(Do(line).substr(0, 4), "-ERR") << line;
  }
  EXPECT_EQ(Do("RAFT.STATUS WORDS"), "-ERR syntax error");
}

// All RAFT commands reply through ReplyChange. RAFT.FETCH_BACKUP passes it the result of CatchUp.
TEST_F(RaftCommandTest, StatusCodesBecomeErrorCodes) {
  server.keyspace.catch_up = {StatusCode::kNotLeader, "the leader is node 2 at h:1"};
  EXPECT_EQ(Do("RAFT.FETCH_BACKUP 0"), "-NOTLEADER the leader is node 2 at h:1");
  server.keyspace.catch_up = {StatusCode::kBusy, "another change"};
  EXPECT_EQ(Do("RAFT.FETCH_BACKUP 0"), "-TRYAGAIN another change");
  server.keyspace.catch_up = {StatusCode::kAborted, "the leader has changed"};
  EXPECT_EQ(Do("RAFT.FETCH_BACKUP 0"), "-UNKNOWN the leader has changed");
  server.keyspace.catch_up = {StatusCode::kNotFound, "no node 3"};
  EXPECT_EQ(Do("RAFT.FETCH_BACKUP 0"), "-ERR no node 3");
}

}  // namespace
}  // namespace kiwi::commands
