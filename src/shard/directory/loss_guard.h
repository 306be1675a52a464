// Detaches a shard whose cluster was recovered as a new one, or has accepted a loss. Its log may then lack
// migrations, so it must not serve by its own slot map (shard/core/reconnect.h).
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "shard/directory/blocking_calls.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class LossGuard {
 public:
  // Create the guard before the server starts. `calls` must outlive it.
  LossGuard(const LocalShard& local, BlockingCalls* calls);

  // An only voter has applied its log by now, and is detached before this returns. So call it before clients or
  // other services start. Other nodes check shortly after their election.
  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  // Returns the command that notes the present history, or nothing if none is due.
  std::vector<std::string> DueCommand() const;

  const LocalShard local_;
  BlockingCalls& calls_;
  ServiceThread thread_;
};

}  // namespace kiwi::shard
