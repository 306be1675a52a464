#include "raft/transport/transport.h"

#include <atomic>
#include <set>

#include "net/loop.h"
#include "unit/raft/transport/transport_test_util.h"

namespace kiwi::raft {
namespace {

constexpr ServiceKind kRequest = 1;
constexpr ServiceKind kReply = 1 | kServiceReply;
constexpr ServiceKind kChunk = 2 | kServiceBulk;

TEST(Transport, DeliversMessagesInOrder) {
  TestNode a(1), b(2), c(3);
  for (TestNode* node : {&a, &b, &c}) node->Start();
  Introduce({&a, &b, &c});
  constexpr LogIndex kCount = 500;
  for (LogIndex i = 1; i <= kCount; ++i) {
    for (const NodeId to : {2, 3}) {
      a.transport->Send(Append(1, to, i, {"entry-" + std::to_string(i)}));
      a.transport->Send(Heartbeat(1, to, i));
    }
  }
  for (TestNode* node : {&b, &c}) {
    ASSERT_TRUE(Eventually([&] { return node->recorder.message_count() == 2 * kCount; }));
    LogIndex appends = 0;
    uint64_t heartbeats = 0;
    for (const Message& m : node->recorder.messages()) {
      EXPECT_EQ(m.from, 1u);
      EXPECT_EQ(m.to, node->options.self);
      if (m.type == MessageType::kHeartbeat) {
        EXPECT_EQ(m.context, ++heartbeats);
        continue;
      }
      ASSERT_EQ(m.entries.size(), 1u);
      EXPECT_EQ(m.entries[0].index, ++appends);
      EXPECT_EQ(m.entries[0].bytes(), "entry-" + std::to_string(appends));
    }
    EXPECT_EQ(appends, kCount);
  }
  EXPECT_EQ(a.stats(2).messages_sent, 2 * kCount);
  EXPECT_EQ(b.stats(1).messages_received, 2 * kCount);
  EXPECT_EQ(a.stats(2).messages_dropped, 0u);
}

TEST(Transport, DeliversEntriesOfAllSizes) {
  TestNode a(1, [](TransportOptions& o) { o.frame_bytes = 4096; }), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  std::vector<std::string> payloads = {"",
                                       "x",
                                       std::string(300'000, 'z'),
                                       Noise(4095),
                                       Noise(200'000),
                                       "",
                                       std::string(17'000, 'y')};
  for (size_t n = 4040; n < 4110; ++n) payloads.push_back(Noise(n));
  Message m = Append(1, 2, 10, payloads);
  m.entries[1].type = EntryType::kConfChange;
  a.transport->Send(m);
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 1; }));
  const Message got = b.recorder.messages()[0];
  ASSERT_EQ(got.entries.size(), payloads.size());
  for (size_t i = 0; i < payloads.size(); ++i) {
    EXPECT_EQ(got.entries[i].bytes(), payloads[i]) << i;
    EXPECT_EQ(got.entries[i].index, 10 + i);
    EXPECT_EQ(got.entries[i].type, m.entries[i].type);
  }
  // 'z' and 'y' were compressed, so fewer bytes arrived.
  size_t raw = 0;
  for (const std::string& payload : payloads) raw += payload.size();
  EXPECT_LT(b.stats(1).bytes_received, raw);
}

TEST(Transport, HeartbeatsOvertakeLargeAppend) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  constexpr uint64_t kBeats = 50;
  constexpr size_t kBytes = size_t{300} << 20;
  const Message append = Append(1, 2, 1, {Noise(kBytes)});
  a.transport->Send(append);
  for (uint64_t i = 1; i <= kBeats; ++i) a.transport->Send(Heartbeat(1, 2, i));
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == kBeats + 1; }));
  const std::vector<Message> got = b.recorder.messages();
  size_t before = 0;
  while (got[before].type == MessageType::kHeartbeat) ++before;
  EXPECT_GT(before, 0u);
  ASSERT_EQ(got[before].entries.size(), 1u);
  EXPECT_EQ(got[before].entries[0].data->size(), kBytes);
}

// Uncompressed bytes count, because later messages wait until the peer has unpacked them.
TEST(Transport, LimitsUnprocessedDataPerPeer) {
  constexpr size_t kBytes = 64 << 20;
  std::atomic<bool> busy{false};
  std::atomic<bool> proceed{false};
  const auto options = [](TransportOptions& o) {
    o.window_bytes = 1 << 20;
    o.link_timeout_ms = 600'000;  // b answers no ping while its loop is busy.
  };
  TestNode a(1, options);
  TestNode b(2, options);
  b.recorder.on_service = [&](NodeId, ServiceKind, const std::string&) {  // on its loop
    busy = true;
    EXPECT_TRUE(Eventually([&] { return proceed.load(); }));
  };
  a.Start();
  b.Start();
  Introduce({&a, &b});
  ASSERT_TRUE(a.transport->SendService(2, 1, "keeps the loop busy").ok());
  ASSERT_TRUE(Eventually([&] { return busy.load(); }));

  a.transport->Send(Append(1, 2, 1, {std::string(kBytes, 'x')}));
  a.transport->Send(Heartbeat(1, 2, 1));
  ASSERT_TRUE(Eventually([&] { return a.stats(2).messages_sent == 1; }))
      << "heartbeats do not wait";
  EXPECT_GT(a.stats(2).bytes_queued, kBytes - (4 << 20));

  proceed = true;
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 2; }));
  const std::vector<Message> messages = b.recorder.messages();
  EXPECT_EQ(messages[0].type, MessageType::kHeartbeat);
  EXPECT_EQ(messages[1].entries.at(0).bytes().size(), kBytes);
}

TEST(Transport, StalledDataLoopDelaysAppendsButNoHeartbeats) {
  TestNode a(1), b(2, [](TransportOptions& o) { o.link_timeout_ms = 600'000; });
  net::Loop loop({});
  b.transport->SetDataLoop(&loop);
  ASSERT_TRUE(loop.Start().ok());
  a.Start();
  b.Start();
  Introduce({&a, &b});
  EXPECT_EQ(loop.connection_count(), 0u) << "a data link is no load that a pool could move";

  std::atomic<bool> stalled{false};
  std::atomic<bool> proceed{false};
  loop.PostFunction([&] {
    stalled = true;
    EXPECT_TRUE(Eventually([&] { return proceed.load(); }));
  });
  ASSERT_TRUE(Eventually([&] { return stalled.load(); }));
  a.transport->Send(Append(1, 2, 1, {"entry"}));
  a.transport->Send(Heartbeat(1, 2, 1));
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 1; }));
  EXPECT_EQ(b.recorder.messages()[0].type, MessageType::kHeartbeat);
  proceed = true;
  EXPECT_TRUE(Eventually([&] { return b.recorder.message_count() == 2; }));
  b.transport->Stop();
}

TEST(Transport, ReadIndexTakesDataLink) {
  TestNode a(1), b(2, [](TransportOptions& o) { o.link_timeout_ms = 600'000; });
  net::Loop loop({});
  b.transport->SetDataLoop(&loop);
  ASSERT_TRUE(loop.Start().ok());
  a.Start();
  b.Start();
  Introduce({&a, &b});

  // The data loop stalls until the heartbeat has overtaken the request.
  loop.PostFunction([&] {
    a.transport->Send(
        {.type = MessageType::kReadIndex, .from = 1, .to = 2, .term = 1, .context = 1});
    a.transport->Send(
        {.type = MessageType::kHeartbeat, .from = 1, .to = 2, .term = 1, .context = 2});
    EXPECT_TRUE(Eventually([&] { return b.recorder.message_count() > 0; }));
  });
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 2; }));
  EXPECT_EQ(b.recorder.messages()[0].context, 2u);
  b.transport->Stop();
}

TEST(Transport, HeartbeatsStopOnceOwnDataLoopHangs) {
  TestNode a(1, [](TransportOptions& o) {
    o.link_timeout_ms = 1000;
    o.ping_interval_ms = 50;
  });
  TestNode b(2);
  net::Loop loop({});
  a.transport->SetDataLoop(&loop);
  ASSERT_TRUE(loop.Start().ok());
  a.Start();
  b.Start();
  Introduce({&a, &b});
  const auto is_sent = [&] {
    const uint64_t dropped = a.stats(2).messages_dropped;
    a.transport->Send(Heartbeat(1, 2, 1));
    return a.stats(2).messages_dropped == dropped;
  };

  std::atomic<bool> proceed{false};
  loop.PostFunction([&] { EXPECT_TRUE(Eventually([&] { return proceed.load(); })); });
  EXPECT_TRUE(Eventually([&] { return !is_sent(); }));
  proceed = true;
  EXPECT_TRUE(Eventually(is_sent));
  a.transport->Stop();
}

TEST(Transport, DataLinkCarriesServicesBothWaysAndReportsItsBreak) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  for (const ServiceKind kind : {kRequest, kReply, kChunk}) {
    ASSERT_TRUE(a.transport->SendService(2, kind | kServiceData, "to b").ok());
    ASSERT_TRUE(b.transport->SendService(1, kind | kServiceData, "to a").ok());
  }
  ASSERT_TRUE(
      Eventually([&] { return a.recorder.service_count() + b.recorder.service_count() == 6; }));

  const uint64_t rule = b.faults.Inject({1, 2, fault::LinkFaultKind::kPartition});
  ASSERT_TRUE(Eventually([&] { return a.recorder.data_downs == 1 && b.recorder.data_downs == 1; }));
  EXPECT_EQ(a.transport->SendService(2, kServiceData, "").code(), StatusCode::kNetwork);
  b.faults.Clear(rule);
  EXPECT_TRUE(Eventually([&] { return a.Up(2) && b.Up(1); }));
}

Message CommitNotice(LogIndex commit, bool awaited) {
  return {.type = MessageType::kCommit,
          .from = 1,
          .to = 2,
          .term = 1,
          .commit = commit,
          .awaits_commit = awaited};
}

TEST(Transport, AppendSupersedesCommitNoticeThatNobodyAwaits) {
  TestNode a(1, [](TransportOptions& o) { o.commit_delay_us = 600'000'000; }), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  a.transport->Send(CommitNotice(1, /*awaited=*/false));
  a.transport->Send(Append(1, 2, 2, {"entry"}));
  a.transport->Send(CommitNotice(2, /*awaited=*/true));
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 2; }));
  EXPECT_EQ(b.recorder.messages()[0].type, MessageType::kAppend);
  EXPECT_EQ(b.recorder.messages()[1].commit, 2u);
}

TEST(Transport, SendsDelayedCommitNoticeWithoutAnAppend) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  a.transport->Send(CommitNotice(7, /*awaited=*/false));
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 1; }));
  EXPECT_EQ(b.recorder.messages()[0].commit, 7u);
}

TEST(Transport, FullQueueDropsAndReports) {
  TestNode a(1, [](TransportOptions& o) { o.data_queue_bytes = 1 << 20; }), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  // Delay at the sender, so that the queue does not drain meanwhile.
  const uint64_t rule = a.faults.Inject({1, 2, fault::LinkFaultKind::kDelay, 1.0, 600'000});
  const std::string payload = Noise(100'000);
  for (LogIndex i = 1; i <= 30; ++i) a.transport->Send(Append(1, 2, i, {payload}));
  ASSERT_TRUE(Eventually([&] { return a.recorder.unreachable_count() > 0; }));
  const uint64_t dropped = a.stats(2).messages_dropped;
  EXPECT_GE(dropped, 20u);
  a.faults.Clear(rule);
  ASSERT_TRUE(Eventually([&] { return b.recorder.message_count() == 30 - dropped; }));
  // The accepted messages arrive without a gap, and the queue has room again.
  for (LogIndex i = 0; i < 30 - dropped; ++i) {
    EXPECT_EQ(b.recorder.messages()[i].entries[0].index, i + 1);
  }
  ASSERT_TRUE(Eventually([&] { return a.stats(2).bytes_queued == 0; }));
  a.transport->Send(Append(1, 2, 31, {payload}));
  EXPECT_TRUE(Eventually([&] { return b.recorder.message_count() == 31 - dropped; }));
}

TEST(Transport, ReportsUnreachablePeer) {
  TestNode a(1);
  a.Start();
  a.transport->SetPeers({{2, "127.0.0.1", 1}});  // nobody listens on port 1
  a.transport->Send(Heartbeat(1, 2, 1));
  EXPECT_TRUE(Eventually([&] { return a.recorder.unreachable_count() >= 1; }));
  a.transport->Send(Heartbeat(1, 9, 1));  // an unknown node
  EXPECT_TRUE(Eventually([&] { return a.recorder.unreachable_count() >= 2; }));
  EXPECT_EQ(a.transport->SendService(2, kRequest, "x").code(), StatusCode::kNetwork);
  EXPECT_EQ(a.transport->SendService(9, kRequest, "x").code(), StatusCode::kNetwork);
  EXPECT_TRUE(Eventually([&] { return a.errors(2, LinkError::kRefused) >= 5; }));
  EXPECT_TRUE(Eventually([&] { return a.stats(2).breaker == BreakerState::kOpen; }));
}

TEST(Transport, TriesBothAddressesOfPeer) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  PeerAddress moved{2, "127.0.0.1", 1};  // nobody listens on port 1
  moved.other_host = "127.0.0.1";
  moved.other_port = b.transport->port();
  a.transport->SetPeers({moved});
  b.transport->SetPeers({a.address()});
  EXPECT_TRUE(Eventually([&] { return a.Up(2); }));
}

TEST(Transport, ResolvesNames) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  a.transport->SetPeers({{2, "localhost", b.transport->port()}});
  b.transport->SetPeers({a.address()});
  EXPECT_TRUE(Eventually([&] { return a.Up(2); }));
}

TEST(Transport, DeliversServicesAndRepliesInOrder) {
  TestNode a(1), b(2);
  b.recorder.on_service = [&](NodeId from, ServiceKind kind, const std::string& payload) {
    if (kind == kRequest) {
      EXPECT_TRUE(b.transport->SendService(from, kReply, "re:" + payload).ok());
    }
  };
  a.Start();
  b.Start();
  Introduce({&a, &b});
  constexpr size_t kCount = 200;
  const std::string chunk = Noise(70'000);
  for (size_t i = 0; i < kCount; ++i) {
    ASSERT_TRUE(a.transport->SendService(2, kRequest, std::to_string(i)).ok());
    ASSERT_TRUE(a.transport->SendService(2, kChunk, chunk + std::to_string(i)).ok());
  }
  ASSERT_TRUE(Eventually([&] { return a.recorder.service_count() == kCount; }));
  ASSERT_TRUE(Eventually([&] { return b.recorder.service_count() == 2 * kCount; }));
  for (size_t i = 0; i < kCount; ++i) {
    EXPECT_EQ(a.recorder.services()[i].payload, "re:" + std::to_string(i));
    EXPECT_EQ(a.recorder.services()[i].from, 2u);
  }
  size_t requests = 0;
  size_t chunks = 0;
  for (const auto& service : b.recorder.services()) {
    if (service.kind == kRequest) {
      EXPECT_EQ(service.payload, std::to_string(requests++));
    } else {
      EXPECT_EQ(service.payload, chunk + std::to_string(chunks++));
    }
  }
  EXPECT_EQ(a.transport->service_unsent(2, kChunk), 0u);
}

TEST(Transport, FullServiceLaneRefuses) {
  TestNode a(1, [](TransportOptions& o) { o.command_queue_bytes = 1 << 20; }), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  const uint64_t rule = a.faults.Inject({1, 2, fault::LinkFaultKind::kDelay, 1.0, 600'000});
  const std::string payload = Noise(200'000);
  size_t taken = 0;
  Status status;
  while ((status = a.transport->SendService(2, kRequest, payload)).ok()) ++taken;
  EXPECT_EQ(status.code(), StatusCode::kBusy);
  EXPECT_EQ(taken, 5u);
  EXPECT_GT(a.transport->service_unsent(2, kRequest), 900'000u);
  EXPECT_TRUE(a.transport->SendService(2, kChunk, payload).ok());  // a lane of its own
  a.faults.Clear(rule);
  EXPECT_TRUE(Eventually([&] { return b.recorder.service_count() == taken + 1; }));
}

TEST(Transport, ReconnectsToRestartedPeer) {
  TestNode a(1);
  auto b = std::make_unique<TestNode>(2);
  a.Start();
  b->Start();
  Introduce({&a, b.get()});
  const int port = b->transport->port();
  ASSERT_TRUE(a.transport->SendService(2, kRequest, "before").ok());
  ASSERT_TRUE(Eventually([&] { return b->recorder.service_count() == 1; }));
  b->transport->Stop();
  b.reset();
  ASSERT_TRUE(Eventually([&] { return a.recorder.down_count(ServiceEnd::kOurs) == 1; }));
  ASSERT_TRUE(Eventually([&] { return a.recorder.down_count(ServiceEnd::kTheirs) == 1; }));
  ASSERT_TRUE(Eventually([&] { return !a.stats(2).connected; }));
  EXPECT_EQ(a.transport->SendService(2, kRequest, "nobody").code(), StatusCode::kNetwork);

  b = std::make_unique<TestNode>(2, [port](TransportOptions& o) { o.port = port; });
  b->Start();
  Introduce({&a, b.get()});
  a.transport->Send(Heartbeat(1, 2, 5));
  ASSERT_TRUE(a.transport->SendService(2, kRequest, "after").ok());
  ASSERT_TRUE(Eventually(
      [&] { return b->recorder.message_count() == 1 && b->recorder.service_count() == 1; }));
  EXPECT_EQ(b->recorder.services()[0].payload, "after");
  EXPECT_GE(a.stats(2).reconnects, 2u);
  EXPECT_EQ(a.stats(2).breaker, BreakerState::kClosed);
}

TEST(Transport, DisconnectsRemovedPeer) {
  TestNode a(1), b(2);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  a.transport->SetPeers({});
  // b is no longer a member, so its connections are refused.
  ASSERT_TRUE(Eventually([&] { return b.errors(1, LinkError::kHandshake) >= 1; }));
  EXPECT_FALSE(b.stats(1).connected);
}

TEST(Transport, MembersNeedTheSameClusterAndGeneration) {
  TestNode a(1), b(2);
  a.Start();
  b.Start(/*cluster=*/0);
  a.transport->SetPeers({b.address()});
  b.transport->SetPeers({a.address()});
  ASSERT_TRUE(Eventually([&] { return a.errors(2, LinkError::kHandshake) >= 2; }));
  EXPECT_FALSE(a.stats(2).service_connected);
  b.transport->SetGroup(kCluster, 0);
  ASSERT_TRUE(Eventually([&] { return a.Up(2) && b.Up(1); }));

  b.transport->SetGroup(kCluster, 1);
  ASSERT_TRUE(Eventually([&] { return b.errors(1, LinkError::kHandshake) >= 2; }));
  EXPECT_FALSE(b.stats(1).connected);
  RawPeer old(b.transport->port());
  EXPECT_NE(old.Greet(1, 2).second.find("generation 1"), std::string::npos);
  a.transport->SetGroup(kCluster, 1);
  EXPECT_TRUE(Eventually([&] { return a.Up(2) && b.Up(1); }));
}

TEST(Transport, StopsWithUnsentMessages) {
  for (int round = 0; round < 5; ++round) {
    TestNode a(1), b(2);
    a.Start();
    b.Start();
    Introduce({&a, &b});
    std::atomic<bool> stop{false};
    std::thread sender([&] {
      for (LogIndex i = 1; !stop.load(); ++i) {
        a.transport->Send(Append(1, 2, i, {std::string(100'000, 'x')}));
        (void)a.transport->SendService(2, kRequest, "x");
      }
    });
    EXPECT_TRUE(Eventually([&] { return b.recorder.message_count() > 5; }));
    b.transport->Stop();
    a.transport->Stop();
    stop = true;
    sender.join();
    EXPECT_EQ(a.transport->SendService(2, kRequest, "x").code(), StatusCode::kNetwork);
  }
}

}  // namespace
}  // namespace kiwi::raft
