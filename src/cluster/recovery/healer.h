// Notices that a cache, or one of its shards, has lost quorum, and commits the job that starts it
// again without keys (raft/identity/cache.h).
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "cluster/membership/identity_service.h"
#include "cluster/membership/local_node.h"

namespace kiwi::recovery {

// Not thread-safe.
class Healer {
 public:
  // `identity` must outlive the healer.
  Healer(const membership::LocalNode& local, membership::IdentityService* identity)
      : local_(local), identity_(*identity) {}

  // `misses_shard` returns true while this node should look after another shard, which may have no
  // node left that knows its cluster. Call this before the first Tick.
  void WatchShards(std::function<bool()> misses_shard) { misses_shard_ = std::move(misses_shard); }
  // Call this a few times a second. Blocks on other nodes if there are signs of a quorum loss. Does
  // nothing unless this node is a cache with a raft.port.
  void Tick();

 private:
  bool SuspectsLoss() const;

  const membership::LocalNode local_;
  membership::IdentityService& identity_;
  std::function<bool()> misses_shard_;
  int64_t plan_at_ns_ = 0;  // 0 while there is no sign of a quorum loss.
  std::string logged_obstacle_;
};

}  // namespace kiwi::recovery
