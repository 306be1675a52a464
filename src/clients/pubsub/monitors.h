// Sends executed commands to MONITOR clients. If there are none, the cost per command is one atomic
// load.
#pragma once

#include <atomic>
#include <memory>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "clients/connection/push_queue.h"
#include "commands/core/command.h"

namespace kiwi::pubsub {

// The class is thread-safe.
class Monitors {
 public:
  explicit Monitors(Clock* clock) : clock_(clock) {}

  void Add(std::shared_ptr<connection::PushQueue> client) KIWI_EXCLUDES(mu_);
  void Remove(const connection::PushQueue& client) KIWI_EXCLUDES(mu_);
  bool any() const { return any_.load(std::memory_order_relaxed); }
  // Sends an executed command to all monitors. Call PushQueue::Wake afterwards.
  void Tell(const commands::Command& command, commands::Args args, int db,
            std::string_view client_address) KIWI_EXCLUDES(mu_);
  // Tell in two steps: Describe formats the line, and Send delivers it. Describe returns null for
  // commands that are hidden from monitors.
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
