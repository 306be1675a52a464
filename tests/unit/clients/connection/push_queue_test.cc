#include "clients/connection/push_queue.h"

#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "clients/connection/client_settings.h"
#include "net/loop.h"
#include "testing/wait.h"

namespace kiwi::connection {
namespace {

constexpr size_t kPublishers = 3;

// A client that moves to the other loop whenever it receives a message.
class MovingClient final : public PushQueue::Receiver {
 public:
  MovingClient(const ClientSettings* settings, std::array<net::Loop, 2>* loops)
      : loops_(*loops), queue_(std::make_shared<PushQueue>(this, settings)) {
    queue_->SetLoop(&loops_[0]);
  }
  PushQueue& queue() { return *queue_; }
  net::Loop& loop() override { return loops_[at_]; }

  void OnPushes() override {
    EXPECT_TRUE(loop().InLoopThread());
    std::vector<PushMessage> messages;
    EXPECT_TRUE(queue_->Take(&messages));
    for (const PushMessage& message : messages) {
      const size_t publisher = static_cast<size_t>(message->front() - '0');
      EXPECT_EQ(message->substr(2), std::to_string(next_[publisher]++));
    }
    received += messages.size();
    if (messages.empty()) return;
    queue_->SetLoop(nullptr);
    at_ = 1 - at_;
    loops_[at_].PostFunction([this] { queue_->SetLoop(&loop()); });
  }

  std::atomic<size_t> received{0};

 private:
  std::array<net::Loop, 2>& loops_;
  size_t at_ = 0;
  std::array<size_t, kPublishers> next_{};
  const std::shared_ptr<PushQueue> queue_;
};

TEST(PushQueueTest, ClientsThatMoveGetAllMessagesInOrder) {
  constexpr size_t kMessages = 20'000;
  const ClientSettings settings(DebugAccess::kNo);
  std::array<net::Loop, 2> loops{net::Loop({.name = "one"}), net::Loop({.name = "two"})};
  for (net::Loop& loop : loops) ASSERT_TRUE(loop.Start().ok());
  std::array<MovingClient, 4> clients{
      MovingClient(&settings, &loops), MovingClient(&settings, &loops),
      MovingClient(&settings, &loops), MovingClient(&settings, &loops)};
  std::vector<std::thread> publishers;
  for (size_t publisher = 0; publisher < kPublishers; ++publisher) {
    publishers.emplace_back([&clients, publisher] {
      for (size_t i = 0; i < kMessages; ++i) {
        const auto message = std::make_shared<const std::string>(std::to_string(publisher) + " " +
                                                                 std::to_string(i));
        for (MovingClient& client : clients) client.queue().Add(message);
        if (i % 7 == 0 || i + 1 == kMessages) PushQueue::Wake();
      }
    });
  }
  for (std::thread& publisher : publishers) publisher.join();
  for (MovingClient& client : clients) {
    EXPECT_TRUE(testing::Eventually([&] { return client.received == kPublishers * kMessages; }));
  }
  for (net::Loop& loop : loops) loop.Stop();
  for (MovingClient& client : clients) client.queue().Close();
}

TEST(PushQueueTest, ClosedQueueDeliversNothing) {
  const ClientSettings settings(DebugAccess::kNo);
  std::array<net::Loop, 2> loops{net::Loop({.name = "one"}), net::Loop({.name = "two"})};
  ASSERT_TRUE(loops[0].Start().ok());
  MovingClient client(&settings, &loops);
  client.queue().Add(std::make_shared<const std::string>("0 0"));
  client.queue().Close();
  PushQueue::Wake();
  loops[0].Stop();
  EXPECT_EQ(client.received, 0u);
}

}  // namespace
}  // namespace kiwi::connection
