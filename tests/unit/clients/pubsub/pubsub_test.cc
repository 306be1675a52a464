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
#include "testing/peer_wire.h"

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

class PubsubTest : public ::testing::Test {
 protected:
  PubsubTest() { settings.SetOutputLimits({}, {.hard_bytes = 1 << 20}, {}); }
  void Connect() {
    calls_one.OnPeerUp(2);
    calls_two.OnPeerUp(1);
  }

  connection::ClientSettings settings{connection::DebugAccess::kNo};
  ManualClock clock{/*wall_ms=*/0};
  runtime::Runtime runtime{&clock};
  peers::PeerCalls calls_one{1, /*acts_as_one=*/true, &runtime};
  peers::PeerCalls calls_two{2, /*acts_as_one=*/true, &runtime};
  Pubsub one{/*counts_all_nodes=*/true, &calls_one};
  Pubsub two{/*counts_all_nodes=*/true, &calls_two};
  peers::Wire::Nodes nodes{{1, &calls_one}, {2, &calls_two}};
  peers::Wire wire_one{1, &nodes};
  peers::Wire wire_two{2, &nodes};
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

TEST_F(PubsubTest, RelaysOnlyMessagesOfOwnClients) {
  std::string relayed;
  one.SetRelay([&](std::string_view, std::string_view text) { relayed += text; });
  Listener listener(&one.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "news");
  one.SetOwnRecords(false);
  one.PublishLogged(Kind::kChannel, "news", "a");
  EXPECT_NE(listener.Take(), "");
  one.SetOwnRecords(true);
  one.PublishLogged(Kind::kChannel, "news", "b");
  one.PublishLogged(Kind::kShardChannel, "news", "c");
  EXPECT_EQ(relayed, "b");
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

TEST_F(PubsubTest, CountsSubscribersOfPeers) {
  Listener early(&one.channels(), &settings);
  early.Subscribe(Kind::kChannel, "c");
  Connect();
  Listener late(&one.channels(), &settings);
  late.Subscribe(Kind::kPattern, "c*");
  one.TellChanges();
  EXPECT_EQ(two.Receivers(Kind::kChannel, "c"), 2u);
  EXPECT_EQ(two.Subscribers(Kind::kChannel, "c"), 1u);
  EXPECT_EQ(two.Names(Kind::kChannel, "*"), std::vector<std::string>{"c"});
  early.Unsubscribe(0);
  one.TellChanges();
  EXPECT_EQ(two.Receivers(Kind::kChannel, "c"), 1u);
  calls_two.OnPeerSilent(1);
  two.FetchUnheard(raft::kNoNode);
  EXPECT_EQ(two.Receivers(Kind::kChannel, "c"), 0u);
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

TEST_F(PubsubTest, DropsKeyMissesForStalledPeer) {
  Listener listener(&two.channels(), &settings);
  listener.Subscribe(Kind::kChannel, "c");
  Connect();
  wire_one.unsent = size_t{17} << 20;
  one.PublishElsewhere("c", "x");
  EXPECT_EQ(listener.Take(), "");
  wire_one.unsent = 0;
  one.PublishElsewhere("c", "x");
  EXPECT_NE(listener.Take(), "");
}

}  // namespace
}  // namespace kiwi::pubsub
