// Orders the large requests that wait until others have released their share of the node's memory
// account. The picker chooses the priority, and within one the order is first in, first out.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <list>
#include <utility>

#include "base/mutex.h"
#include "base/scheduler/picker.h"

namespace kiwi::request {

// Thread-safe. Sizes are in bytes, and times are monotonic.
class MemoryQueue {
 public:
  // Returns true if a request for `bytes` must wait, while the admitted places total `admitted`.
  using MustWait = std::function<bool(uint64_t bytes, uint64_t admitted)>;

  // The place of one request. It counts as admitted from its turn until it is destroyed.
  class Place {
   public:
    // Joins `queue`, which must outlive the place. Critical is admitted at once. If the place has
    // to wait, any thread calls `on_turn` later. That may be null, and must not use the queue.
    Place(MemoryQueue* queue, scheduler::Priority priority, uint64_t bytes,
          std::function<void()> on_turn);
    ~Place();
    Place(const Place&) = delete;
    Place& operator=(const Place&) = delete;

    void Resize(uint64_t bytes);
    uint64_t bytes() const { return bytes_; }
    scheduler::Priority priority() const { return priority_; }
    bool admitted() const { return admitted_ns_ != 0; }
    int64_t admitted_ns() const { return admitted_ns_; }  // 0 while the place waits.

   private:
    friend class MemoryQueue;

    MemoryQueue& queue_;
    const scheduler::Priority priority_;
    std::atomic<int64_t> admitted_ns_{0};
    // Written under the queue's lock.
    uint64_t bytes_;
    std::function<void()> on_turn_;
    std::list<Place*>::iterator position_;
  };

  explicit MemoryQueue(MustWait must_wait) : must_wait_(std::move(must_wait)) {}

  // Returns true if `bytes` are so small a part of the unreserved memory that they need not wait.
  static bool IsMinor(uint64_t bytes);
  // Admits the places whose turn has come. That happens by itself whenever a place joins or leaves.
  void Advance() KIWI_EXCLUDES(mu_);

 private:
  void AdvanceLocked() KIWI_REQUIRES(mu_);

  const MustWait must_wait_;
  Mutex mu_;
  std::array<std::list<Place*>, scheduler::kPriorityCount> waiting_ KIWI_GUARDED_BY(mu_);
  scheduler::Picker picker_ KIWI_GUARDED_BY(mu_);
  uint64_t admitted_bytes_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::request
