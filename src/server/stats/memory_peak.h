// Remembers the highest memory usage that was sampled.
#pragma once

#include <atomic>
#include <cstdint>

namespace kiwi::server {

// The class is thread-safe.
class MemoryPeak {
 public:
  void Record(uint64_t used_bytes) {
    uint64_t seen = bytes_.load(std::memory_order_relaxed);
    while (used_bytes > seen && !bytes_.compare_exchange_weak(seen, used_bytes)) {
    }
  }

  uint64_t bytes() const { return bytes_.load(std::memory_order_relaxed); }

 private:
  std::atomic<uint64_t> bytes_{0};
};

}  // namespace kiwi::server
