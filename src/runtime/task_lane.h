// A lock-free queue of tasks with a known length.
#pragma once

#include <concurrentqueue.h>

#include <atomic>
#include <cstddef>
#include <cstdint>

#include "runtime/priority_channel.h"

namespace kiwi::runtime {

struct TaskQueueTraits : moodycamel::ConcurrentQueueDefaultTraits {
  // Number of tasks taken from one producer before the next one has its turn. It is small, so that
  // one busy loop does not delay the connections of others.
  static const std::uint32_t EXPLICIT_CONSUMER_CONSUMPTION_QUOTA_BEFORE_ROTATE = 16;
};

// The depth is pushed - popped. These two counters only grow and are on separate cache lines, so
// producers and consumers never write to the same line. They also serve as totals.
struct TaskLane {
  alignas(64) std::atomic<uint64_t> pushed{0};
  alignas(64) std::atomic<uint64_t> popped{0};
  alignas(64) moodycamel::ConcurrentQueue<Task*, TaskQueueTraits> queue;

  size_t depth() const {
    const uint64_t out = popped.load(std::memory_order_seq_cst);
    const uint64_t in = pushed.load(std::memory_order_seq_cst);
    return in > out ? in - out : 0;
  }
};

}  // namespace kiwi::runtime
