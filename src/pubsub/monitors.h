// The clients of MONITOR. Costs the others one load of a flag for each command while there is none.
#pragma once

#include <atomic>
#include <memory>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "commands/core/command.h"
#include "connection/push_queue.h"

namespace kiwi::pubsub {

// Thread-safe.
class Monitors {
 public:
  explicit Monitors(Clock* clock) : clock_(clock) {}

  void Add(std::shared_ptr<connection::PushQueue> client) KIWI_EXCLUDES(mu_);
  void Remove(const connection::PushQueue& client) KIWI_EXCLUDES(mu_);
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Tells all of them of a command that was executed. PushQueue::Wake is to follow.
  void Tell(const commands::Command& command, commands::Args args, int db,
            std::string_view client_address) KIWI_EXCLUDES(mu_);
  // The same in two steps. Null: nobody is told of this command.
  connection::PushMessage Describe(const commands::Command& command, commands::Args args, int db,
                                   std::string_view client_address) const;
  void Send(const connection::PushMessage& line) KIWI_EXCLUDES(mu_);

 private:
  Clock* const clock_;
  std::atomic<bool> any_{false};
  Mutex mu_;
  std::vector<std::shared_ptr<connection::PushQueue>> clients_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::pubsub
