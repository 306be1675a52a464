#pragma once

#include <cstdint>
#include <vector>

#include "base/mutex.h"
#include "commands/views/balancer_view.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// Gives the status page the health scores of all nodes without making it wait for the first shard.
// Thread-safe. Causes no traffic unless it is read.
class HealthCache {
 public:
  explicit HealthCache(const LocalShard& local) : local_(local) {}

  // Returns the last answer of the first shard's leader, or an empty list if there is no recent
  // one. Also requests a new answer, at most once a second, for a later call to return.
  std::vector<commands::NodeHealth> Read() KIWI_EXCLUDES(mu_);

 private:
  void Ask() KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  Mutex mu_;
  std::vector<commands::NodeHealth> nodes_ KIWI_GUARDED_BY(mu_);
  int64_t valid_until_ns_ KIWI_GUARDED_BY(mu_) = 0;  // monotonic, like the next field
  int64_t next_question_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::shard
