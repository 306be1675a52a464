#include "keyspace/reaper.h"

#include <utility>

namespace kiwi::keyspace {

void Reaper::Discard(std::shared_ptr<void> garbage) {
  pending_.fetch_add(1, std::memory_order_relaxed);
  thread_.Post([this, garbage = std::move(garbage)]() mutable {
    garbage.reset();
    freed_.fetch_add(1, std::memory_order_relaxed);
    pending_.fetch_sub(1, std::memory_order_relaxed);
  });
  // If no thread can be started, the garbage waits for the next attempt.
  MutexLock lock(start_mu_);
  (void)thread_.Start("kiwi-reaper");
}

}  // namespace kiwi::keyspace
