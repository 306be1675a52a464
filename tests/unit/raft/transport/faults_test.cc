// Tests injected faults. Each is configured on one side only, which must enforce it.
#include <algorithm>
#include <set>

#include "unit/raft/transport/transport_test_util.h"

namespace kiwi::raft {
namespace {

using fault::LinkFaultKind;

class Faults : public ::testing::TestWithParam<bool> {
 protected:
  Faults() : a_(1), b_(2) {
    a_.Start();
    b_.Start();
    Introduce({&a_, &b_});
  }
  // Messages go from a to b. Returns the faults of the sender or the receiver, by the test's
  // parameter.
  fault::LinkFaults& told() { return GetParam() ? a_.faults : b_.faults; }
  void SendBeats(uint64_t first, uint64_t last) {
    for (uint64_t i = first; i <= last; ++i) a_.transport->Send(Heartbeat(1, 2, i));
  }
  std::vector<uint64_t> Received() {
    std::vector<uint64_t> contexts;
    for (const Message& m : b_.recorder.messages()) contexts.push_back(m.context);
    return contexts;
  }

  TestNode a_;
  TestNode b_;
};

TEST_P(Faults, PartitionIsOneWayAndHeals) {
  const uint64_t rule = told().Inject({1, 2, LinkFaultKind::kPartition});
  ASSERT_NE(rule, 0u);
  SendBeats(1, 20);
  b_.transport->Send(Heartbeat(2, 1, 99));
  ASSERT_TRUE(Eventually([&] { return a_.recorder.message_count() == 1; }));
  // Wait until the rule has dropped all messages before clearing it.
  ASSERT_TRUE(Eventually([&] { return told().HitsOf(rule) >= 20; }));
  ASSERT_TRUE(told().Clear(rule));
  SendBeats(21, 21);
  ASSERT_TRUE(Eventually([&] { return b_.recorder.message_count() == 1; }));
  EXPECT_EQ(Received()[0], 21u);
}

TEST_P(Faults, PartitionClosesServiceStream) {
  ASSERT_TRUE(a_.transport->SendService(2, 1, "one").ok());
  ASSERT_TRUE(Eventually([&] { return b_.recorder.service_count() == 1; }));
  const uint64_t rule = told().Inject({1, 2, LinkFaultKind::kPartition});
  EXPECT_TRUE(Eventually([&] { return a_.recorder.down_count(ServiceEnd::kOurs) >= 1; }));
  EXPECT_TRUE(Eventually([&] { return b_.recorder.down_count(ServiceEnd::kTheirs) >= 1; }));
  EXPECT_TRUE(Eventually(
      [&] { return a_.transport->SendService(2, 1, "two").code() == StatusCode::kNetwork; }));
  ASSERT_TRUE(told().Clear(rule));
  EXPECT_TRUE(Eventually([&] { return a_.transport->SendService(2, 1, "three").ok(); }));
  EXPECT_TRUE(Eventually([&] { return b_.recorder.service_count() == 2; }));
  EXPECT_EQ(b_.recorder.services()[1].payload, "three");
}

TEST_P(Faults, ClearingADelayReleasesItsMessagesInOrder) {
  const uint64_t rule = told().Inject({1, 2, LinkFaultKind::kDelay, 1.0, 600'000});
  SendBeats(1, 3);
  ASSERT_TRUE(Eventually([&] { return told().HitsOf(rule) >= 3; }));
  EXPECT_TRUE(Received().empty());
  told().Clear(rule);
  SendBeats(4, 4);
  EXPECT_TRUE(Eventually([&] { return Received() == std::vector<uint64_t>{1, 2, 3, 4}; }));
}

TEST_P(Faults, DelayShowsInTheRoundTripTimeOfBothEnds) {
  told().Inject({1, 2, LinkFaultKind::kDelay, 1.0, 200});
  EXPECT_TRUE(Eventually([&] { return a_.stats(2).rtt_us >= 190'000; }));
  EXPECT_TRUE(Eventually([&] { return b_.stats(1).rtt_us >= 190'000; }));
}

TEST(Partition, LinksTimeOutOnBothEndsAndRecover) {
  const auto impatient = [](TransportOptions& o) {
    o.ping_interval_ms = 20;
    o.link_timeout_ms = o.handshake_timeout_ms = 500;
  };
  TestNode a(1, impatient), b(2, impatient);
  a.Start();
  b.Start();
  Introduce({&a, &b});
  const uint64_t rule = a.faults.Inject({0, 0, LinkFaultKind::kPartition});
  ASSERT_TRUE(Eventually([&] { return !a.stats(2).connected && !b.stats(1).connected; }));
  // Attempts to connect time out, and count as no contact.
  const auto await_attempts = [&] {
    const uint64_t timeouts = b.errors(1, LinkError::kTimeout);
    EXPECT_TRUE(Eventually([&] { return b.errors(1, LinkError::kTimeout) >= timeouts + 2; }));
  };
  await_attempts();
  const int64_t contact_ms = b.stats(1).last_contact_ms;
  await_attempts();
  EXPECT_EQ(b.stats(1).last_contact_ms, contact_ms);
  EXPECT_GT(a.errors(2, LinkError::kTimeout), 0U);
  EXPECT_EQ(b.errors(1, LinkError::kHandshake), 0U);
  ASSERT_TRUE(a.faults.Clear(rule));
  EXPECT_TRUE(Eventually([&] { return a.Up(2) && b.Up(1); }));
}

TEST_P(Faults, SomeMessagesAreDropped) {
  const uint64_t rule = told().Inject({1, 2, LinkFaultKind::kDrop, 0.5});
  SendBeats(1, 400);
  ASSERT_TRUE(Eventually([&] { return b_.recorder.message_count() + told().HitsOf(rule) == 400; }));
  EXPECT_GT(b_.recorder.message_count(), 0u);
  EXPECT_LT(b_.recorder.message_count(), 400u);
  const std::vector<uint64_t> got = Received();
  EXPECT_TRUE(std::is_sorted(got.begin(), got.end()));
}

TEST_P(Faults, DelaysKeepOrder) {
  const uint64_t rule = told().Inject({0, 0, LinkFaultKind::kDelay, 0.5, 30});
  SendBeats(1, 50);
  for (int i = 1; i <= 50; ++i) {
    ASSERT_TRUE(a_.transport->SendService(2, 1, std::to_string(i)).ok());
  }
  told().Clear(rule);
  SendBeats(51, 60);
  ASSERT_TRUE(a_.transport->SendService(2, 1, "51").ok());
  ASSERT_TRUE(Eventually(
      [&] { return b_.recorder.message_count() == 60 && b_.recorder.service_count() == 51; }));
  for (uint64_t i = 0; i < 60; ++i) EXPECT_EQ(Received()[i], i + 1);
  for (int i = 0; i < 51; ++i) EXPECT_EQ(b_.recorder.services()[i].payload, std::to_string(i + 1));
}

TEST_P(Faults, DuplicatesAndReordersMessages) {
  const uint64_t rule = told().Inject({1, 2, LinkFaultKind::kDuplicate});
  SendBeats(1, 10);
  ASSERT_TRUE(Eventually([&] { return b_.recorder.message_count() == 20; }));
  ASSERT_TRUE(told().Clear(rule));
  told().Inject({1, 2, LinkFaultKind::kReorder, 0.5, 40});
  SendBeats(11, 110);
  ASSERT_TRUE(Eventually([&] { return b_.recorder.message_count() == 120; }));
  std::vector<uint64_t> got = Received();
  got.erase(got.begin(), got.begin() + 20);
  EXPECT_FALSE(std::is_sorted(got.begin(), got.end()));
  EXPECT_EQ(std::set<uint64_t>(got.begin(), got.end()).size(), 100u);
}

INSTANTIATE_TEST_SUITE_P(Told, Faults, ::testing::Bool(),
                         [](const auto& who) { return who.param ? "Sender" : "Receiver"; });

}  // namespace
}  // namespace kiwi::raft
