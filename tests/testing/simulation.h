// Runs the services and timers of several runtimes on the test's thread, by a manual clock.
#pragma once

#include <algorithm>
#include <functional>
#include <vector>

#include "base/check.h"
#include "base/runtime/runtime.h"
#include "testing/manual_clock.h"

namespace kiwi::testing {

class Simulation {
 public:
  ManualClock* clock() { return &clock_; }
  // `runtime` must use clock(), and must exist until it is removed or the last step has run.
  void Add(runtime::Runtime* runtime) {
    runtime->Simulate([this] { Step(); });
    KIWI_CHECK(runtime->StartTimers().ok(), "a simulated service needs no thread");
    runtimes_.push_back(runtime);
  }
  void Remove(runtime::Runtime* runtime) { std::erase(runtimes_, runtime); }

  // Advances the clock by one step, and runs everything that is due.
  void Step() {
    clock_.AdvanceMs(runtime::Runtime::kStep / 1ms);
    for (bool any = true; any;) {
      any = settle && settle();
      for (runtime::Runtime* const runtime : std::vector(runtimes_)) any |= runtime->RunDue();
    }
  }
  void RunFor(runtime::Duration time) {
    RunUntil([] { return false; }, time);
  }
  // Returns false if `done` does not hold within `limit`.
  bool RunUntil(const std::function<bool()>& done, runtime::Duration limit) {
    const int64_t end_ns = clock_.MonotonicNs() + limit.count();
    while (!done() && clock_.MonotonicNs() < end_ns) Step();
    return done();
  }

  // Does the work that takes no simulated time, such as delivering messages. Returns true if there
  // was any.
  std::function<bool()> settle;

 private:
  ManualClock clock_{/*wall_ms=*/1'700'000'000'000};
  std::vector<runtime::Runtime*> runtimes_;
};

}  // namespace kiwi::testing
