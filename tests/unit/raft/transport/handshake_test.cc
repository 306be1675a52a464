// Tests the admission of peers: members must know the secret, and be known to the cluster.
#include "raft/transport/handshake.h"

#include "base/coding.h"
#include "base/fields.h"
#include "unit/raft/transport/transport_test_util.h"

namespace kiwi::raft {
namespace {

using Side = Handshake::Side;
using Answer = std::pair<FrameType, std::string>;

std::function<void(TransportOptions&)> Secrets(std::vector<std::string> secrets) {
  return [secrets = std::move(secrets)](TransportOptions& o) { o.secrets = secrets; };
}

// Two sides without a network between them.
struct Pair {
  Pair(NodeId wanted, NodeId listening, const std::vector<std::string>& theirs)
      : secrets{"secret"}, listener_secrets(theirs) {
    dialer = std::make_unique<Handshake>(Side::kDialer, secrets, wanted);
    listener = std::make_unique<Handshake>(Side::kListener, listener_secrets, listening);
  }
  // Sends the dialer's proof, and returns the listener's verdict.
  Status Prove() {
    Pass(*dialer, *listener, FrameType::kHello);
    Pass(*listener, *dialer, FrameType::kChallenge);
    proof = dialer->Write(FrameType::kProof);
    return listener->Read({.type = FrameType::kProof, .payload = proof}).status();
  }
  static void Pass(Handshake& from, Handshake& to, FrameType type) {
    const std::string payload = from.Write(type);
    ASSERT_TRUE(to.Read({.type = type, .payload = payload}).ok());
  }

  std::vector<std::string> secrets;
  std::vector<std::string> listener_secrets;
  std::unique_ptr<Handshake> dialer;
  std::unique_ptr<Handshake> listener;
  std::string proof;
};

TEST(Handshake, ProofIsValidOnlyForRequestedNode) {
  EXPECT_TRUE(Pair(2, 2, {"secret"}).Prove().ok());
  EXPECT_TRUE(Pair(kNoNode, 2, {"secret"}).Prove().ok()) << "whoever listens there";
  EXPECT_FALSE(Pair(3, 2, {"secret"}).Prove().ok()) << "relayed from the address of node 3";
}

TEST(Handshake, AcceptsEachOfSeveralSecrets) {
  EXPECT_TRUE(Pair(2, 2, {"new", "secret"}).Prove().ok());
  EXPECT_FALSE(Pair(2, 2, {"new"}).Prove().ok());
  EXPECT_FALSE(Pair(2, 2, {""}).Prove().ok());
}

TEST(Handshake, RefusesReplayedProof) {
  Pair first(2, 2, {"secret"});
  ASSERT_TRUE(first.Prove().ok());
  Pair second(2, 2, {"secret"});
  Pair::Pass(*second.dialer, *second.listener, FrameType::kHello);
  (void)second.listener->Write(FrameType::kChallenge);
  EXPECT_FALSE(second.listener->Read({.type = FrameType::kProof, .payload = first.proof}).ok());
}

TEST(Handshake, RefusesReflectedProof) {
  Pair pair(2, 2, {"secret"});
  ASSERT_TRUE(pair.Prove().ok());
  EXPECT_FALSE(pair.dialer->Read({.type = FrameType::kProof, .payload = pair.proof}).ok());
}

TEST(Handshake, RefusesFramesOutOfOrder) {
  Pair pair(2, 2, {"secret"});
  const std::string identity =
      pair.dialer->Write(FrameType::kIdentity, 1, Encode(PeerIdentity{.id = 1}));
  const Frame early{.type = FrameType::kIdentity, .kind = 1, .payload = identity};
  EXPECT_EQ(pair.listener->Read(early).status().code(), StatusCode::kCorruption);
}

// An unproven client learns nothing, whatever it sends and whichever node it asks for.
TEST(UnauthenticatedPeers, LearnNothing) {
  TestNode a(1, Secrets({"right"}));
  TestNode b(2, Secrets({"right"}));
  a.Start(kCluster);
  b.Start(kCluster + 1);
  const Answer nothing{FrameType::kRefuse, ""};
  for (const TestNode* node : {&a, &b}) {
    const int port = node->transport->port();
    EXPECT_EQ(RawPeer(port).Greet(3, 1, kCluster, StreamKind::kMessages, "wrong"), nothing);
    EXPECT_EQ(RawPeer(port).Greet(3, 2, kCluster, StreamKind::kService, ""), nothing);
    EXPECT_EQ(RawPeer(port).Greet(3, 9, 0, StreamKind::kMessages, "righ"), nothing);
    EXPECT_EQ(RawPeer(port).Greet(3, 0, 0, StreamKind::kService, "right "), nothing) << "a join";
  }
}

TEST(UnauthenticatedPeers, LearnOnlyThatVersionDiffers) {
  TestNode node(1);
  node.Start();
  RawPeer peer(node.transport->port());
  std::string hello = "KIWIPEER";
  PutFixed<uint32_t>(&hello, 900);
  peer.SendFrame(FrameType::kHello, hello + "whatever stands there in version 900");
  EXPECT_EQ(peer.Next(), (Answer{FrameType::kRefuse, ""}));
  EXPECT_TRUE(peer.Closes());
}

TEST(Members, ConnectOnlyWithSameSecret) {
  TestNode a(1, Secrets({"new", "old"}));
  TestNode b(2, Secrets({"old", "new"}));
  a.Start();
  b.Start();
  Introduce({&a, &b});
  TestNode c(3, Secrets({"other"}));
  c.Start();
  a.transport->SetPeers({b.address(), c.address()});
  c.transport->SetPeers({a.address()});
  EXPECT_TRUE(Eventually([&] {
    return a.errors(3, LinkError::kHandshake) > 0 && c.errors(1, LinkError::kHandshake) > 0;
  }));
  EXPECT_FALSE(a.Up(3));
  EXPECT_FALSE(c.Up(1));
}

// An impostor at a member's address cannot convince other nodes that they were removed.
TEST(Members, IgnoreUnprovenRefusals) {
  TestNode node(1, Secrets({"right"}));
  node.Start();
  TestNode impostor(2, Secrets({"wrong"}));
  impostor.Start();
  impostor.transport->SetPeers({}, /*last_id=*/100);  // "node 1 was removed"
  node.transport->SetPeers({impostor.address()});
  EXPECT_TRUE(Eventually([&] { return node.errors(2, LinkError::kHandshake) > 2; }));
  EXPECT_EQ(node.recorder.told_count(), 0u);
}

TEST(Members, AreToldWhenTheyWereRemoved) {
  TestNode a(1);
  TestNode removed(2);
  a.Start();
  removed.Start();
  a.transport->SetPeers({}, /*last_id=*/2);
  removed.transport->SetPeers({a.address()});
  EXPECT_TRUE(Eventually([&] { return removed.recorder.told_count() > 0; }));
  EXPECT_EQ(removed.recorder.told(), 1u);
}

TEST(Members, CopyOfADiskIsRefusedWhileTheOriginalRuns) {
  const auto disk_at = [](int port) {
    return [port](TransportOptions& o) {
      o.disk_id = 22;
      o.announced_port = port;
    };
  };
  TestNode a(1), original(2, disk_at(7001)), copy(2, disk_at(7002));
  a.Start();
  original.Start();
  copy.Start();
  Introduce({&a, &original});
  copy.transport->SetPeers({a.address()});
  ASSERT_TRUE(Eventually([&] { return copy.errors(1, LinkError::kHandshake) > 2; }));
  EXPECT_EQ(copy.recorder.told_count(), 0u);
  EXPECT_EQ(a.recorder.identity(2).port, 7001);
  EXPECT_EQ(original.stats(1).reconnects, 0u);

  original.transport->Stop();
  EXPECT_TRUE(Eventually([&] { return copy.stats(1).service_connected; }))
      << "now it is a member that has moved";
}

TEST(Members, AreIdentifiedByDiskId) {
  TestNode a(1, [](TransportOptions& o) { o.disk_id = 11; });
  TestNode b(2, [](TransportOptions& o) { o.disk_id = 22; });
  a.Start();
  b.Start();
  Introduce({&a, &b});
  const PeerIdentity expected{.cluster_id = kCluster, .id = 2, .disk_id = 22};
  EXPECT_EQ(a.recorder.identity(2), expected);

  PeerAddress known = b.address();
  known.disk_id = 22;
  a.transport->SetPeers({known});
  a.transport->Send(Heartbeat(1, 2, 1));
  EXPECT_TRUE(Eventually([&] { return b.recorder.message_count() == 1; }));
  EXPECT_EQ(a.stats(2).reconnects, 0u) << "it is the log that was there before";

  known.disk_id = 23;
  a.transport->SetPeers({known});
  EXPECT_TRUE(Eventually([&] { return b.recorder.told_count() > 0; }));
  EXPECT_EQ(b.recorder.told(), 1u);
  EXPECT_TRUE(Eventually([&] { return a.errors(2, LinkError::kHandshake) > 0; }));
  EXPECT_FALSE(a.Up(2));
}

}  // namespace
}  // namespace kiwi::raft
