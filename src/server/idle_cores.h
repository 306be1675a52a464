// Measures how much processor time is left for more threads of this process.
#pragma once

#include <cstdint>
#include <optional>

namespace kiwi::server {

// Not thread-safe.
class IdleCores {
 public:
  IdleCores();

  // Returns the idle time of the cores that this process may run on, in cores, but no more than its
  // container's quota leaves. The mean covers about the last second, and nothing before the first
  // call after Reset, which returns 0. Reads a file of the kernel. If that tells nothing, as in
  // some sandboxes, all time that this process does not use counts as idle.
  double Measure(int64_t now_ns);
  void Reset() { older_.reset(); }

 private:
  struct Sample {
    int64_t at_ns = 0;
    double own_s = 0;   // The processor time of this process.
    double idle_s = 0;  // 0 if unknown.
  };

  const unsigned cores_;
  std::optional<Sample> older_;  // The start of the measurement.
  Sample newer_;                 // Its next start.
};

}  // namespace kiwi::server
