// Lets the caller end a long operation, for a deadline or a shutdown.
#pragma once

#include <cstddef>
#include <functional>
#include <utility>

#include "base/status.h"

namespace kiwi::search {

// Asks `should_stop` after about every 100 microseconds of work. Once that has returned true, all
// operations that are given this object fail with kAborted. Not thread-safe.
class StopCheck {
 public:
  StopCheck() = default;  // Never stops.
  explicit StopCheck(std::function<bool()> should_stop) : should_stop_(std::move(should_stop)) {}

  // Counts work, in units of a few nanoseconds. Returns false if the operation must stop.
  bool Spend(size_t work) {
    work_ += work;
    if (work_ >= kWorkBetweenChecks) {
      work_ = 0;
      stopped_ = stopped_ || (should_stop_ && should_stop_());
    }
    return !stopped_;
  }
  bool stopped() const { return stopped_; }
  Status status() const {
    return stopped_ ? Status(StatusCode::kAborted, "Timeout limit was reached") : Status();
  }

 private:
  static constexpr size_t kWorkBetweenChecks = 32'768;

  std::function<bool()> should_stop_;
  size_t work_ = 0;
  bool stopped_ = false;
};

}  // namespace kiwi::search
