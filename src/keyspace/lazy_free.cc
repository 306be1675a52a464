#include "keyspace/lazy_free.h"

#include <utility>

namespace kiwi::keyspace {

void LazyFree::Discard(std::shared_ptr<void> garbage) {
  pending_.fetch_add(1, std::memory_order_relaxed);
  thread_.Post([this, garbage = std::move(garbage)]() mutable {
    garbage.reset();
    freed_.fetch_add(1, std::memory_order_relaxed);
    pending_.fetch_sub(1, std::memory_order_relaxed);
  });
  // Start the thread if it is not running yet. If that fails, the task stays queued until the next
  // Discard.
  MutexLock lock(start_mu_);
  (void)thread_.Start("kiwi-lazyfree");
}

}  // namespace kiwi::keyspace
