// Merges logged and direct messages, so that the messages of one connection keep their order on
// every node.
//
// The messages of scripts travel in the log. All others go directly from node to node, and either
// route may be faster. So each kind waits for the other:
// - A direct message names the last entry that published anything on its node. The receiver holds
//   it until that entry is applied.
// - A logged message names a barrier, which its node has sent after its direct messages. The
//   receiver holds it until that barrier arrives.
#pragma once

#include <atomic>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/mutex.h"
#include "commands/views/pubsub_view.h"
#include "raft/core/types.h"

namespace kiwi::pubsub {

// The class is thread-safe.
class HoldbackQueue {
 public:
  // The queue copies the texts if the message has to wait.
  struct Message {
    commands::SubscriptionKind kind = commands::SubscriptionKind::kChannel;
    std::string_view channel;
    std::string_view text;
  };

  // Beyond these limits a message is delivered early, so that a lagging node still serves its
  // subscribers.
  static constexpr size_t kBytesMax = size_t{16} << 20;
  static constexpr int64_t kWaitNsMax = 5'000'000'000;

  // The clock must outlive the queue. `deliver` is called under the queue's lock.
  HoldbackQueue(Clock* clock, std::function<void(const Message&)> deliver)
      : clock_(clock), deliver_(std::move(deliver)) {}

  // Delivers a direct message after the messages of the entry at `after`.
  void PushDirect(const Message& message, raft::LogIndex after) KIWI_EXCLUDES(mu_);
  // Delivers a message of the entry at `index`, which is being applied, after the direct messages
  // that precede `barrier`.
  void PushLogged(const Message& message, raft::LogIndex index, uint64_t barrier)
      KIWI_EXCLUDES(mu_);
  // Notes that the log is applied up to `index`, and delivers the messages that are ready.
  void Advance(raft::LogIndex index) KIWI_EXCLUDES(mu_);
  // Notes that all direct messages that `peer` sent before `barrier` have been pushed.
  void OnBarrier(raft::NodeId peer, uint64_t barrier) KIWI_EXCLUDES(mu_);
  // Stops waiting for the barriers of `peer`, until the next one arrives.
  void ForgetBarriers(raft::NodeId peer) KIWI_EXCLUDES(mu_);

  // Returns true if every message that was pushed has been delivered.
  bool empty() const { return bytes_.load() == 0; }

 private:
  // The messages of an entry come before the direct messages that name it.
  struct Position {
    raft::LogIndex index = 0;
    bool direct = false;

    auto operator<=>(const Position&) const = default;
  };
  struct Held {
    commands::SubscriptionKind kind = commands::SubscriptionKind::kChannel;
    std::string channel;
    std::string text;
    uint64_t barrier = 0;
    int64_t deadline_ns = 0;

    size_t bytes() const { return sizeof(Held) + channel.size() + text.size(); }
  };

  void Push(const Message& message, Position position, uint64_t barrier) KIWI_EXCLUDES(mu_);
  void RaiseApplied(raft::LogIndex index);
  bool MustWait(Position position, uint64_t barrier) const KIWI_REQUIRES(mu_);
  void DeliverReady() KIWI_REQUIRES(mu_);

  Clock* const clock_;
  const std::function<void(const Message&)> deliver_;
  // Push and Advance each write one of these fields and then read the other, so at least one of
  // them sees both writes.
  std::atomic<raft::LogIndex> applied_{0};
  std::atomic<size_t> bytes_{0};

  Mutex mu_;
  // Messages with the same position stay in the order of their arrival.
  std::multimap<Position, Held> held_ KIWI_GUARDED_BY(mu_);
  std::map<raft::NodeId, uint64_t> last_barriers_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::pubsub
