// INFO replication shows a cluster as redis-server shows a master with its replicas.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/metrics/report.h"
#include "clients/replicas/feed.h"

namespace kiwi::monitoring {
namespace {

using ::testing::HasSubstr;
using ::testing::StartsWith;

class InfoReplicationTest : public ::testing::Test {
 protected:
  InfoReplicationTest() {
    cluster_.nodes = {{.node = 1, .host = "10.0.0.1", .port = 6379, .offset = 90},
                      {.node = 2,
                       .host = "10.0.0.2",
                       .port = 6380,
                       .leader = true,
                       .heard_ms = 1700,
                       .lag_s = 1,
                       .offset = 100},
                      {.node = 3, .host = "10.0.0.3", .port = 6381, .offset = 70}};
  }

  std::string InfoOf(uint64_t node) {
    cluster_.own = node;
    metrics::Report report(metrics::kInfoReplication);
    replicas::AddReplicationStats(cluster_, feed_, replicas_,
                                  metrics::Rows(report, metrics::kInfoReplication));
    return report.InfoText();
  }

  commands::ClusterState cluster_{.ok = true};
  replicas::ReplicationStats feed_;
  std::vector<commands::ClientInfo> replicas_;
};

TEST_F(InfoReplicationTest, FollowerIsReplicaOfLeader) {
  EXPECT_THAT(
      InfoOf(1),
      StartsWith("# Replication\r\nrole:slave\r\nmaster_host:10.0.0.2\r\nmaster_port:6380\r\n"
                 "master_link_status:up\r\nmaster_last_io_seconds_ago:1\r\n"));
  EXPECT_THAT(InfoOf(1), HasSubstr("slave_repl_offset:90\r\n"));
}

TEST_F(InfoReplicationTest, LeaderListsFollowers) {
  EXPECT_THAT(
      InfoOf(2),
      StartsWith("# Replication\r\nrole:master\r\nconnected_slaves:2\r\n"
                 "slave0:ip=10.0.0.1,port=6379,state=online,offset=90,lag=0,type=replica\r\n"
                 "slave1:ip=10.0.0.3,port=6381,state=online,offset=70,lag=0,type=replica\r\n"));
  EXPECT_THAT(InfoOf(2), HasSubstr("master_repl_offset:100\r\n"));
}

TEST_F(InfoReplicationTest, OneServerListsNoMember) {
  cluster_.hides_members = cluster_.acts_as_primary = true;
  for (const uint64_t node : {1, 2})
    EXPECT_THAT(InfoOf(node), StartsWith("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"));
}

TEST_F(InfoReplicationTest, OffsetsFollowStreamIfThereIsOne) {
  feed_ = {.stream = {"id", 5000}, .backlog_begin = 4000, .backlog_size = 999};
  replicas_ = {{.address = "10.0.0.9:50000",
                .synchronized = true,
                .acknowledged = 4990,
                .announced_port = 6400}};
  const std::string info = InfoOf(2);
  EXPECT_THAT(
      info,
      HasSubstr("slave0:ip=10.0.0.1,port=6379,state=online,offset=4990,lag=0,type=replica\r\n"
                "slave1:ip=10.0.0.3,port=6381,state=online,offset=4970,lag=0,type=replica\r\n"
                "slave2:ip=10.0.0.9,port=6400,state=online,offset=4990,lag=0,type=replica\r\n"));
  EXPECT_THAT(info, HasSubstr("master_replid:id\r\n"));
  EXPECT_THAT(info,
              HasSubstr("master_repl_offset:5000\r\nsecond_repl_offset:-1\r\n"
                        "repl_backlog_active:1\r\nrepl_backlog_size:999\r\n"
                        "repl_backlog_first_byte_offset:4001\r\nrepl_backlog_histlen:1000\r\n"));
}

TEST_F(InfoReplicationTest, LinkIsDownWithoutLeader) {
  cluster_.ok = false;
  EXPECT_THAT(InfoOf(1), HasSubstr("master_link_status:down\r\nmaster_last_io_seconds_ago:-1\r\n"));
  EXPECT_THAT(InfoOf(1), HasSubstr("master_link_down_since_seconds:1\r\n"));
}

TEST_F(InfoReplicationTest, FollowerThatGetsSnapshotIsNotOnline) {
  cluster_.nodes[2].loading = true;
  EXPECT_THAT(
      InfoOf(2),
      HasSubstr("slave1:ip=10.0.0.3,port=6381,state=send_bulk,offset=70,lag=0,type=replica\r\n"));
}

}  // namespace
}  // namespace kiwi::monitoring
