// Tests membership on a whole server that runs in this process.
#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string>
#include <vector>

#include "base/fields.h"
#include "cluster/membership/peer_router.h"
#include "testing/member.h"

namespace kiwi::membership {
namespace {

using testing::Member;
using testing::Port;

bool IsListening(int port) {
  const int fd = socket(AF_INET, SOCK_STREAM, 0);
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  address.sin_port = htons(static_cast<uint16_t>(port));
  const bool connected = connect(fd, reinterpret_cast<sockaddr*>(&address), sizeof address) == 0;
  close(fd);
  return connected;
}

// The other member's data may be older than this node's membership.
TEST(Membership, OneMemberCannotRetireAnother) {
  Member member({});
  ASSERT_TRUE(member.started().ok()) << member.started().ToString();
  Cluster& cluster = member.cluster();
  for (const raft::NodeId by : {2, 2, 99}) {
    cluster.router().OnToldRemoved(by);
    EXPECT_FALSE(cluster.removed()) << "told by " << by;
  }
  raft::Membership without = member.node().membership();
  without.voters = {2, 3};
  std::erase_if(without.members, [](const raft::Member& known) { return known.id == 1; });
  ++without.index;
  cluster.calls().Dispatch(kRemoved.name, 2, Encode(without), [](const auto&) {});
  EXPECT_FALSE(cluster.removed()) << "node 2 does not lead";
  cluster.router().OnPeerIdentity({.id = 2, .knows = member.node().disk_id()});
  cluster.router().OnToldRemoved(3);
  EXPECT_FALSE(cluster.removed()) << "node 2 has accepted it since";
  cluster.router().OnToldRemoved(2);
  EXPECT_TRUE(cluster.removed());
}

// The services behind the raft port are destroyed before the transport.
TEST(Membership, AFailedStartClosesTheRaftPort) {
  const Port taken(Port::Use::kListen);
  const Member member({.config = "[metrics]\nport = " + std::to_string(taken.number()) + "\n"});
  EXPECT_FALSE(member.started().ok());
  EXPECT_FALSE(IsListening(member.raft_port()));
}

}  // namespace
}  // namespace kiwi::membership
