#include "clients/pubsub/pubsub.h"

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "clients/connection/client_settings.h"
#include "testing/manual_clock.h"

namespace kiwi::pubsub {
namespace {

using Kind = SubscriptionKind;

// A subscriber whose loop is never woken: the test takes its messages.
class Listener final : public connection::PushQueue::Receiver {
 public:
  explicit Listener(Channels* channels, const connection::ClientSettings* settings)
      : channels_(channels), queue_(std::make_shared<connection::PushQueue>(this, settings)) {}
  ~Listener() override {
    for (auto& [kind, subscription] : subscriptions_) channels_->Remove(kind, subscription.get());
    queue_->Close();
  }
  void OnPushes() override {}
  net::Loop& loop() override { std::abort(); }

  void Subscribe(Kind kind, std::string_view name) {
    subscriptions_.emplace_back(kind, std::make_unique<Subscription>(queue_));
    channels_->Add(kind, name, subscriptions_.back().second.get());
  }
  void Unsubscribe(size_t i) {
    channels_->Remove(subscriptions_[i].first, subscriptions_[i].second.get());
    subscriptions_.erase(subscriptions_.begin() + static_cast<std::ptrdiff_t>(i));
  }
  // Returns the messages that have arrived, or "(too much)" if the queue has overflowed.
  std::string Take() {
    connection::PushQueue::Wake();
    std::vector<connection::PushMessage> messages;
    if (!queue_->Take(&messages)) return "(too much)";
    std::string all;
    for (const connection::PushMessage& message : messages) all += *message;
    return all;
  }

 private:
  Channels* const channels_;
  const std::shared_ptr<connection::PushQueue> queue_;
  std::vector<std::pair<Kind, std::unique_ptr<Subscription>>> subscriptions_;
};

// Nodes that are connected by function calls.
class Wire final : public raft::SnapshotWire {
 public:
  Wire(raft::NodeId self, std::map<raft::NodeId, Pubsub*>* nodes) : self_(self), nodes_(*nodes) {}
  Status Send(raft::NodeId to, raft::ServiceKind kind, std::string payload) override {
    if (busy) return {StatusCode::kBusy, "full"};
    under_way_.emplace_back([this, to, kind, payload = std::move(payload)] {
      nodes_[to]->OnMessage(self_, kind, payload);
    });
    if (!slow) Flush();
    return {};
  }
  void Flush() {
    for (const auto& arrive : std::exchange(under_way_, {})) arrive();
  }
  size_t Unsent(raft::NodeId, raft::ServiceKind) override { return unsent; }

  bool busy = false;
  bool slow = false;  // Messages arrive only by Flush.
  size_t unsent = 0;

 private:
  const raft::NodeId self_;
  std::map<raft::NodeId, Pubsub*>& nodes_;
  std::vector<std::function<void()>> under_way_;
};

class PubsubTest : public ::testing::Test {
 protected:
  PubsubTest() {
    settings.SetOutputLimits({}, {.hard_bytes = 1 << 20}, {});
    one.SetWire(&wire_one);
    two.SetWire(&wire_two);
  }
  void Connect() {
    one.OnPeerUp(2);
    two.OnPeerUp(1);
  }
  // Applies an entry that publishes `text` on the channel "news".
  static void Apply(Pubsub& node, raft::LogIndex index, std::string_view text,
                    uint64_t barrier = 0) {
    node.OnEntryBegun(index);
    node.PublishLogged(Kind::kChannel, "news", text, barrier);
    node.OnEntryApplied(index);
  }
  // Returns what a subscriber receives for these messages of one letter on the channel "news".
  static std::string News(std::string_view letters) {
    std::string all;
    for (const char letter : letters)
      all += std::string("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n") + letter + "\r\n";
    return all;
  }

  connection::ClientSettings settings{connection::DebugAccess::kNo};
  ManualClock clock{/*wall_ms=*/0};
  Pubsub one{/*counts_all_nodes=*/true, &clock, [] { return 0; }};
  Pubsub two{/*counts_all_nodes=*/true, &clock, [] { return 0; }};
  std::map<raft::NodeId, Pubsub*> nodes{{1, &one}, {2, &two}};
  Wire wire_one{1, &nodes};
  Wire wire_two{2, &nodes};
};

TEST_F(PubsubTest, DeliversToChannelsAndPatterns) {
  Listener listener(&one.channels(), &settings);
  Listener other(&one.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  other.Subscribe(Kind::kPattern, "n*");
  other.Subscribe(Kind::kShardChannel, "news");
  EXPECT_EQ(one.Publish(Kind::kChannel, "news", "x"), 2u);
  EXPECT_EQ(one.Publish(Kind::kShardChannel, "news", "y"), 1u);
  EXPECT_EQ(one.Publish(Kind::kChannel, "else", "x"), 0u);
  EXPECT_EQ(listener.Take(), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n");
  EXPECT_EQ(other.Take(),
            "*4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$1\r\nx\r\n"
            "*3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$1\r\ny\r\n");
}

TEST_F(PubsubTest, DirectMessageWaitsForEarlierEntry) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  Apply(one, 7, "first");
  one.Publish(Kind::kChannel, "news", "second");
  two.OnEntryApplied(6);
  EXPECT_EQ(listener.Take(), "");
  two.OnEntryApplied(7);
  EXPECT_NE(listener.Take(), "");
}

TEST_F(PubsubTest, LoggedMessageWaitsForEarlierDirectMessages) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  wire_one.slow = true;
  one.Publish(Kind::kChannel, "news", "a");
  Apply(two, 7, "b", one.Barrier());
  Apply(two, 8, "c", two.Barrier());
  EXPECT_EQ(two.Publish(Kind::kChannel, "news", "d"), 1u);
  EXPECT_EQ(listener.Take(), "");
  wire_one.Flush();
  EXPECT_EQ(listener.Take(), News("abcd"));

  Apply(two, 9, "e", one.Barrier());
  EXPECT_EQ(listener.Take(), News("e"));
}

TEST_F(PubsubTest, LostBarrierDelaysMessagesOnlyOnce) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  wire_one.slow = true;
  one.Publish(Kind::kChannel, "other", "x");
  Apply(two, 7, "a", one.Barrier());
  EXPECT_EQ(listener.Take(), "");
  clock.AdvanceMs(HoldbackQueue::kWaitNsMax / 1'000'000);
  two.Maintain();
  one.Publish(Kind::kChannel, "other", "x");
  Apply(two, 8, "b", one.Barrier());
  EXPECT_EQ(listener.Take(), News("ab"));
}

TEST_F(PubsubTest, IgnoresBarrierOfDisconnectedPeer) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  wire_one.slow = true;
  one.Publish(Kind::kChannel, "other", "x");
  Apply(two, 7, "a", one.Barrier());
  EXPECT_EQ(listener.Take(), "");
  two.OnPeerSilent(1);
  EXPECT_EQ(listener.Take(), News("a"));
}

TEST_F(PubsubTest, LaggingNodeHoldsMessagesWithinLimits) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  Apply(one, 7, "first");
  one.Publish(Kind::kChannel, "news", "waits too long");
  clock.AdvanceMs(HoldbackQueue::kWaitNsMax / 1'000'000);
  two.Maintain();
  EXPECT_NE(listener.Take(), "");

  one.Publish(Kind::kChannel, "news", "is pushed out");
  one.Publish(Kind::kChannel, "other", std::string(HoldbackQueue::kBytesMax, 'x'));
  EXPECT_NE(listener.Take(), "");
}

TEST_F(PubsubTest, SubscribersLeaveInAnyOrder) {
  std::vector<std::unique_ptr<Listener>> listeners;
  for (int i = 0; i < 5; ++i) {
    listeners.push_back(std::make_unique<Listener>(&one.channels(), &settings));
    listeners.back()->Subscribe(Kind::kChannel, "c");
  }
  listeners.erase(listeners.begin() + 1);
  listeners.erase(listeners.begin() + 3);
  EXPECT_EQ(one.Publish(Kind::kChannel, "c", "x"), 3u);
  for (const auto& listener : listeners) EXPECT_NE(listener->Take(), "");
  listeners.clear();
  EXPECT_EQ(one.channels().Count(Kind::kChannel), 0u);
  EXPECT_FALSE(one.channels().has_listeners());
}

TEST_F(PubsubTest, OverflowedQueueDropsItsMessages) {
  Listener listener(&one.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "c");
  const std::string large(300'000, 'x');
  for (int i = 0; i < 4; ++i) one.Publish(Kind::kChannel, "c", large);
  EXPECT_EQ(listener.Take(), "(too much)");
}

TEST_F(PubsubTest, DeliversToAndCountsSubscribersOfPeers) {
  Listener early(&one.channels(), &settings);
  early.Subscribe(Kind::kChannel, "c");
  Connect();
  Listener late(&one.channels(), &settings);
  late.Subscribe(Kind::kPattern, "c*");
  one.TellChanges();
  EXPECT_EQ(two.Publish(Kind::kChannel, "c", "x"), 2u);
  EXPECT_NE(early.Take(), "");
  EXPECT_NE(late.Take(), "");
  EXPECT_EQ(two.Subscribers(Kind::kChannel, "c"), 1u);
  EXPECT_EQ(two.Names(Kind::kChannel, "*"), std::vector<std::string>{"c"});
  early.Unsubscribe(0);
  one.TellChanges();
  EXPECT_EQ(two.Publish(Kind::kChannel, "c", "x"), 1u);
  two.OnPeerSilent(1);
  EXPECT_EQ(two.Publish(Kind::kChannel, "c", "x"), 0u);  // Delivered, but not counted.
  EXPECT_NE(late.Take(), "");
}

TEST_F(PubsubTest, ResendsCountsAfterFailedSend) {
  Connect();
  wire_one.busy = true;
  Listener listener(&one.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "c");
  one.TellChanges();
  EXPECT_EQ(two.Subscribers(Kind::kChannel, "c"), 0u);
  one.Maintain();
  wire_one.busy = false;
  one.Maintain();
  EXPECT_EQ(two.Subscribers(Kind::kChannel, "c"), 1u);
}

TEST_F(PubsubTest, DropsMessagesForStalledPeer) {
  Connect();
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "c");
  wire_one.unsent = size_t{17} << 20;
  one.Publish(Kind::kChannel, "c", "x");
  EXPECT_EQ(listener.Take(), "");
  wire_one.unsent = 0;
  one.Publish(Kind::kChannel, "c", "x");
  EXPECT_NE(listener.Take(), "");
}

TEST_F(PubsubTest, IgnoresMalformedPeerMessages) {
  for (const std::string& payload :
       {std::string(), std::string("\x07"), std::string("\x01\x01x"), std::string("\x00\xff", 2),
        std::string("\x00\x00\x01", 3), std::string("\x00\x00\x01z", 4)}) {
    one.OnMessage(2, kPublishKind, payload);
    one.OnMessage(2, kSubscribersKind, payload);
    one.OnMessage(2, kBarrierKind, payload);
  }
  EXPECT_TRUE(one.Names(Kind::kChannel, "*").empty());
}

}  // namespace
}  // namespace kiwi::pubsub
