#include "keyspace/lazy_free.h"

#include <utility>

namespace kiwi::keyspace {

// NOLINTNEXTLINE(performance-unnecessary-value-param): the lambda takes the last reference.
void LazyFree::Discard(std::shared_ptr<void> garbage) {
  pending_.fetch_add(1, std::memory_order_relaxed);
  auto discard = [this, last = std::move(garbage)]() mutable {
    last.reset();
    freed_.fetch_add(1, std::memory_order_relaxed);
    pending_.fetch_sub(1, std::memory_order_relaxed);
  };
  thread_.Post(std::move(discard));
  // Start the thread if it is not running yet. If that fails, the task stays queued until the next
  // Discard.
  (void)thread_.Start();
}

}  // namespace kiwi::keyspace
