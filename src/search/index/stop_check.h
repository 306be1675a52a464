// Lets the caller end a long operation, for a deadline, a shutdown, or a lack of memory.
#pragma once

#include <cstddef>
#include <functional>
#include <utility>

#include "base/memory_account.h"
#include "base/status.h"
#include "search/language/query.h"

namespace kiwi::search {

// Asks `should_stop` after about every 100 microseconds of work. Once that has returned true, all
// operations that are given this object fail with kAborted. Not thread-safe.
class StopCheck {
 public:
  StopCheck() = default;  // Never stops.
  // `memory` must outlive this object. If it is null, Hold counts nothing.
  explicit StopCheck(std::function<bool()> should_stop, memory::Reservation* memory = nullptr)
      : should_stop_(std::move(should_stop)), memory_(memory) {}

  // Counts work, in units of a few nanoseconds. Returns false if the operation must stop.
  bool Spend(size_t work) {
    work_ += work;
    if (work_ >= kWorkBetweenChecks) {
      work_ = 0;
      stopped_ = stopped_ || (should_stop_ && should_stop_());
    }
    return !stopped_;
  }
  // Adds `bytes` to the reservation, for a result that outlives the operation. Returns false if
  // the operation must stop. After a refusal, its status is QueryLacksMemory.
  bool Hold(size_t bytes) {
    if (!stopped_ && memory_ != nullptr) stopped_ = refused_ = !memory_->TryGrow(bytes);
    return !stopped_;
  }
  void Release(size_t bytes) {
    if (memory_ != nullptr) memory_->Resize(memory_->bytes() - bytes);
  }
  bool stopped() const { return stopped_; }
  Status status() const {
    return refused_ ? QueryLacksMemory() : stopped_ ? QueryTimedOut() : Status();
  }

 private:
  static constexpr size_t kWorkBetweenChecks = 32'768;

  std::function<bool()> should_stop_;
  memory::Reservation* memory_ = nullptr;
  size_t work_ = 0;
  bool stopped_ = false;
  bool refused_ = false;
};

// A part of a StopCheck's reservation, which the destructor releases. `stop` must outlive it.
class WorkingMemory {
 public:
  explicit WorkingMemory(StopCheck& stop) : stop_(stop) {}
  WorkingMemory(WorkingMemory&& other) noexcept
      : stop_(other.stop_), bytes_(std::exchange(other.bytes_, 0)) {}
  ~WorkingMemory() { Clear(); }

  // Grow and GrowTo return false if the operation must stop. GrowTo never shrinks the part.
  bool Grow(size_t bytes) {
    if (!stop_.Hold(bytes)) return false;
    bytes_ += bytes;
    return true;
  }
  bool GrowTo(size_t bytes) { return bytes > bytes_ ? Grow(bytes - bytes_) : !stop_.stopped(); }
  void Clear() { stop_.Release(std::exchange(bytes_, 0)); }

 private:
  StopCheck& stop_;
  size_t bytes_ = 0;
};

}  // namespace kiwi::search
