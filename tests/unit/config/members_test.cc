// Checks the errors about raft.initial-members, raft.join and the addresses of a node.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "cluster/membership/cluster_options.h"
#include "config/config.h"

namespace kiwi::config {
namespace {

using ::testing::AllOf;
using ::testing::HasSubstr;
using ::testing::StartsWith;

constexpr std::string_view kThree = "1@10.0.0.1:1,2@b.example:2,3@[fd00::3]:3";

constexpr const char* kStrongSecret = "0123456789abcdef0123456789abcdef";

// Returns the error for a file with raft.port in line 2 and `line` in line 3, or an empty string.
std::string MembersRefusal(std::string_view line,
                           const Override& option = {"raft.secret", {kStrongSecret}}) {
  const auto config = Config::Parse("[raft]\nport = 7000\n" + std::string(line) + "\n", "k.conf",
                                    std::span(&option, 1));
  return config.ok() ? "" : std::string(config.status().message());
}

std::string RefusalOfMembers(std::string_view members) {
  return MembersRefusal("initial-members = " + std::string(members));
}

TEST(Members, AcceptsAllAddressForms) {
  const auto members = membership::ParseMembers(kThree);
  ASSERT_TRUE(members.ok()) << members.status().message();
  ASSERT_EQ(members->size(), 3U);
  EXPECT_EQ((*members)[1].host, "b.example");
  EXPECT_EQ((*members)[2].host, "fd00::3");
  EXPECT_EQ((*members)[2].port, 3);
  EXPECT_EQ(RefusalOfMembers(kThree), "");
  EXPECT_EQ(RefusalOfMembers("1@localhost:1"), "") << "a single member may list itself";
  EXPECT_EQ(RefusalOfMembers(""), "");
}

TEST(Members, ErrorNamesPlaceAndAllowedValues) {
  EXPECT_EQ(RefusalOfMembers("1@a:1,2@b:2"),
            "k.conf:3: [raft] initial-members = 1@a:1,2@b:2: two members tolerate no failure: "
            "without either of them there is no majority; use id@host:port,id@host:port,… "
            "with one or at least three members; ids above 0, ids and addresses distinct");
}

TEST(Members, EachFaultIsNamed) {
  const std::pair<std::string_view, std::string_view> cases[] = {
      {"0@a:1,2@b:2,3@c:3", "\"0@a:1\" has no id above 0"},
      {"-1@a:1,2@b:2,3@c:3", "has no id above 0"},
      {"x@a:1,2@b:2,3@c:3", "has no id above 0"},
      {"1@a:1,2@b:2,2@c:3", "node 2 is named twice"},
      {"1@a:1,2@b:2,3@b:2", "nodes 2 and 3 have the same address"},
      {"4@a:1,2@b:2,3@c:3", "this node, raft.node-id 1, is missing"},
      {"1@a:1,2@b:0,3@c:3", "\"2@b:0\" is not host:port with a port from 1 to 65535"},
      {"1@a:1,2@b:65536,3@c:3", "with a port from"},
      {"1@a:1,2@b,3@c:3", "is not id@host:port"},
      {"1@a:1,,3@c:3", "\"\" is not id@host:port"},
      {"1@a:1,2@300.1.2.3:2,3@c:3", "\"2@300.1.2.3:2\" has no valid address or host name"},
      {"1@a:1,2@b/c:2,3@c:3", "has no valid address or host name"},
      {"1@a:1,2@-b:2,3@c:3", "has no valid address"},
      {"1@a:1,2@0.0.0.0:2,3@c:3", "is not an address at which other nodes can reach a node"},
  };
  for (const auto& [members, why] : cases) {
    EXPECT_THAT(RefusalOfMembers(members), AllOf(StartsWith("k.conf:3: [raft] initial-members = "),
                                                 HasSubstr(why), HasSubstr("; use id@host:port,")))
        << members;
  }
}

TEST(Members, ChecksOwnAddresses) {
  EXPECT_THAT(MembersRefusal("bind = node.example"),
              HasSubstr("[raft] bind = node.example: is not an IP address"));
  EXPECT_EQ(MembersRefusal("bind = ::1"), "");
  EXPECT_THAT(MembersRefusal("bind = *"),
              HasSubstr("k.conf:3: [raft] announce-host =  (the default)"));
  EXPECT_EQ(MembersRefusal("bind = *\nannounce-host = node.example"), "");
  EXPECT_EQ(MembersRefusal("bind = *\ninitial-members = " + std::string(kThree)), "");
  EXPECT_THAT(MembersRefusal("announce-host = 0.0.0.0"), HasSubstr("others can reach this node"));
  EXPECT_THAT(MembersRefusal("announce-host = 1.2.3"), HasSubstr("others can reach this node"));
}

TEST(Members, ReachableRaftPortNeedsStrongSecret) {
  const Override none{"timeout", {"0"}};
  EXPECT_THAT(MembersRefusal("bind = 10.0.0.1", none),
              AllOf(StartsWith("k.conf:3: [raft] bind = 10.0.0.1: other machines can reach"),
                    HasSubstr("use a raft.secret")));
  EXPECT_NE(MembersRefusal("bind = ::*\nannounce-host = a.example", none), "");
  EXPECT_NE(MembersRefusal("bind = 10.0.0.1\nsecret =", none), "")
      << "an empty secret does not count";
  EXPECT_EQ(MembersRefusal("bind = 127.8.0.1", none), "");
  EXPECT_EQ(MembersRefusal("bind = ::1", none), "");
  const std::string strong = "bind = 10.0.0.1\nsecret = " + std::string(kStrongSecret);
  EXPECT_EQ(MembersRefusal(strong, none), "");
  EXPECT_THAT(MembersRefusal(strong.substr(0, strong.size() - 1), none), HasSubstr("guessed"));
  EXPECT_THAT(MembersRefusal(strong + " 'old'", none), HasSubstr("guessed"));
  EXPECT_EQ(MembersRefusal("bind = 127.0.0.1\nsecret = s", none), "");
  EXPECT_EQ(MembersRefusal("bind = 10.0.0.1\ninsecure = yes", none), "");
  EXPECT_EQ(MembersRefusal("bind = 10.0.0.1", {"raft.port", {"0"}}), "");
}

TEST(Members, ChecksOwnPorts) {
  EXPECT_THAT(MembersRefusal("[network]\nport = 7000"),
              HasSubstr("k.conf:2: [raft] port = 7000: clients connect to this port"));
  EXPECT_EQ(MembersRefusal("bind = 10.0.0.1\n[network]\nport = 7000"), "");
  EXPECT_THAT(MembersRefusal("[network]\nport = 7000\nbind = *"), HasSubstr("clients connect"));
  EXPECT_THAT(
      MembersRefusal(
          "[tls]\ntls-port = 7000\ntls-cert-file = c\ntls-key-file = k\ntls-ca-cert-file = a"),
      HasSubstr("clients connect"));
  const auto no_port =
      Config::Parse("[raft]\ninitial-members = " + std::string(kThree), "k.conf", {});
  EXPECT_THAT(std::string(no_port.status().message()),
              HasSubstr("k.conf:2: [raft] port = 0 (the default): raft.initial-members needs it"));
}

TEST(Members, ChecksJoinList) {
  EXPECT_EQ(MembersRefusal("join = 10.0.0.1:7000,[::1]:7000,node-3:7000"), "");
  EXPECT_THAT(MembersRefusal("join = 1@a:7000"), HasSubstr("\"1@a:7000\" is not host:port"));
  EXPECT_THAT(MembersRefusal("join = a:7000,b"), HasSubstr("\"b\" is not host:port"));
  EXPECT_THAT(MembersRefusal("join = a:70000"), HasSubstr("with a port from 1 to 65535"));
  EXPECT_THAT(MembersRefusal("join = 0.0.0.0:7000"),
              HasSubstr("is not an address at which other nodes can reach a node"));
  EXPECT_THAT(MembersRefusal("join = a:7000\ninitial-members = " + std::string(kThree)),
              HasSubstr("as raft.initial-members does"));
  EXPECT_THAT(MembersRefusal("join = a:7000\nbootstrap = yes"),
              HasSubstr("cannot bootstrap a cluster"));
  const auto no_port = Config::Parse("[raft]\njoin = a:7000", "k.conf", {});
  EXPECT_THAT(std::string(no_port.status().message()), HasSubstr("raft.join needs it"));
}

TEST(Members, ChecksReplicationFactor) {
  EXPECT_EQ(MembersRefusal("replication-factor = 3\ninitial-members = " + std::string(kThree)), "");
  EXPECT_THAT(MembersRefusal("replication-factor = 1\ninitial-members = " + std::string(kThree)),
              HasSubstr("names 3 nodes, all of which vote; use 0 (every node votes), or at "
                        "least 3"));
  EXPECT_THAT(MembersRefusal("replication-factor = 2"),
              HasSubstr("two voters tolerate no failure"));
}

}  // namespace
}  // namespace kiwi::config
