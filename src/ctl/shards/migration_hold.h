// Keeps all slots with their shards, by SHARD HOLD. Migrations go on copying meanwhile.
#pragma once

#include <cstdint>
#include <future>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// A thread for each shard renews the hold with its leader. The hold expires within seconds if this process dies,
// and has a gap after an election.
class MigrationHold {
 public:
  explicit MigrationHold(Clock* clock);
  // Releases the hold, and waits until the shards have been told.
  ~MigrationHold();

  // Sets the hold, and waits until the handovers that have begun before have ended. Call it once.
  Status Acquire(const Topology& topology, const ClusterClientOptions& options);
  // Any thread may call this. It does not wait.
  void Release() KIWI_EXCLUDES(mu_);

 private:
  Status Tell(const ClusterClientOptions& shard, int64_t duration_ms) const;
  void RenewUntilReleased(ClusterClientOptions shard);
  // Waits until the hold is released or due for renewal. Returns true if it is released.
  bool AwaitRelease() KIWI_EXCLUDES(mu_);

  Clock* const clock_;
  const std::string id_;
  Mutex mu_;
  CondVar changed_;
  bool released_ KIWI_GUARDED_BY(mu_) = false;
  std::vector<std::future<void>> threads_;
};

}  // namespace kiwi::ctl
