// Frees large structures, such as a flushed database or a hash with a million fields, on a
// background thread, so that no command has to wait for that.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>

#include "base/runtime/service.h"

namespace kiwi::keyspace {

// Thread-safe. The thread starts on first use, and the destructor frees what is left.
class LazyFree {
 public:
  void Discard(std::shared_ptr<void> garbage);
  size_t pending() const { return pending_.load(std::memory_order_relaxed); }
  uint64_t freed() const { return freed_.load(std::memory_order_relaxed); }  // since the start

 private:
  std::atomic<size_t> pending_{0};
  std::atomic<uint64_t> freed_{0};
  // Declared last, and so destroyed first, because its tasks use the counters above.
  runtime::Service thread_{"kiwi-lazyfree", /*tasks_max=*/SIZE_MAX};
};

}  // namespace kiwi::keyspace
