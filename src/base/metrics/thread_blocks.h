// Keeps one block of counters for each thread. A thread writes only its own block, so recording
// takes no lock and shares no cache line. Readers sum all blocks.
//
// When a thread exits, its block keeps its counts and is reused by the next new thread. No count is
// lost or duplicated, and there are never more blocks than the peak number of concurrent threads.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "base/mutex.h"

namespace kiwi::metrics {

// Adds to a counter that has only one writer, without a locked instruction.
inline void Bump(std::atomic<uint64_t>& value, uint64_t n) {
  value.store(value.load(std::memory_order_relaxed) + n, std::memory_order_relaxed);
}

// Thread-safe. Each thread caches only one block per Block type. So if a thread alternates between
// two ThreadBlocks of the same type, every switch makes Local take a lock.
template <typename Block>
class ThreadBlocks {
 public:
  // make() is called for each new block, on the thread that needs it.
  explicit ThreadBlocks(std::function<std::unique_ptr<Block>()> make)
      : id_(NextId()), shared_(std::make_shared<Shared>(std::move(make))) {}
  ThreadBlocks(const ThreadBlocks&) = delete;
  ThreadBlocks& operator=(const ThreadBlocks&) = delete;

  // Returns the calling thread's block, which is valid until the thread or this object ends.
  Block& Local() {
    // Cache the Lease's block pointer in `held`. Lease has a destructor, and each access to such a
    // thread_local costs a function call.
    thread_local constinit Held held;
    if (held.id != id_) [[unlikely]]
      held = {id_, TakeBlock()};
    return *held.block;
  }

  // Calls fn(const Block&) for all blocks, including those of threads that have exited. While this
  // runs, a new thread blocks in its first call to Local.
  template <typename Fn>
  void ForEach(Fn fn) const {
    MutexLock lock(shared_->mu);
    for (const auto& block : shared_->blocks) fn(static_cast<const Block&>(*block));
  }

 private:
  struct Shared {
    explicit Shared(std::function<std::unique_ptr<Block>()> make_) : make(std::move(make_)) {}
    const std::function<std::unique_ptr<Block>()> make;
    Mutex mu;
    std::vector<std::unique_ptr<Block>> blocks KIWI_GUARDED_BY(mu);
    std::vector<Block*> idle KIWI_GUARDED_BY(mu);  // Blocks of threads that have exited.
  };
  struct Held {
    uint64_t id = 0;
    Block* block = nullptr;
  };
  struct Lease {
    Block* block = nullptr;
    std::shared_ptr<Shared> shared;  // Keeps the block alive if the ThreadBlocks is destroyed.

    static Lease& OfThread() {
      thread_local Lease lease;
      return lease;
    }
    ~Lease() { Return(); }
    void Return() {
      if (shared == nullptr) return;
      MutexLock lock(shared->mu);
      shared->idle.push_back(block);
    }
    Block* Take(const std::shared_ptr<Shared>& from) {
      Return();
      MutexLock lock(from->mu);
      if (from->idle.empty()) {
        from->blocks.push_back(from->make());
        block = from->blocks.back().get();
      } else {
        block = from->idle.back();
        from->idle.pop_back();
      }
      shared = from;
      return block;
    }
  };

  // Kept out of line, so that Local is small enough to be inlined.
  [[gnu::noinline]] Block* TakeBlock() { return Lease::OfThread().Take(shared_); }

  static uint64_t NextId() {
    static std::atomic<uint64_t> next{1};
    return next.fetch_add(1);
  }

  // A unique id, because a later instance may be allocated at the same address.
  const uint64_t id_;
  const std::shared_ptr<Shared> shared_;
};

}  // namespace kiwi::metrics
