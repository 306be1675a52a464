// Gives the status page the health scores of all nodes without making it wait for the first shard.
#pragma once

#include <cstdint>
#include <vector>

#include "base/mutex.h"
#include "commands/views/balancer_view.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe. It causes no traffic while nobody reads it.
class HealthCache {
 public:
  explicit HealthCache(const LocalShard& local) : local_(local) {}

  // Returns the last answer of the first shard's leader, or nothing if there is no recent one. It also asks
  // for a new answer, at most once a second, which a later call returns.
  std::vector<commands::NodeHealth> Read() KIWI_EXCLUDES(mu_);

 private:
  void Ask() KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  Mutex mu_;
  std::vector<commands::NodeHealth> nodes_ KIWI_GUARDED_BY(mu_);
  int64_t valid_until_ns_ KIWI_GUARDED_BY(mu_) = 0;  // Both times are monotonic.
  int64_t next_question_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::shard
