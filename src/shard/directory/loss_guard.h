// Detaches a shard whose cluster was recovered as a new one, or has accepted a loss. Its log may then lack
// migrations, so it must not serve by its own slot map (shard/core/reconnect.h).
//
// A shard that has lost all its disks looks like a new cluster, which would serve all slots. So a node without
// shard state refuses clients while other nodes take it for a member of a shard.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/status.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class LossGuard {
 public:
  // Create the guard before the server starts. Its thread calls `refuse_clients` when the answer changes.
  LossGuard(const LocalShard& local, std::function<void(bool)> refuse_clients);

  // An only voter has applied its log by now, and is detached before this returns. So call it before clients or
  // other services start. Other nodes check shortly after their election.
  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  // Returns the command that notes the present history, or nothing if none is due.
  std::vector<std::string> DueCommand() const;
  void WatchForLostState();

  const LocalShard local_;
  const std::function<void(bool)> refuse_clients_;
  // Only the thread uses these.
  int64_t mistaken_until_ns_ = 0;
  bool refusing_ = false;
  ServiceThread thread_;
};

}  // namespace kiwi::shard
