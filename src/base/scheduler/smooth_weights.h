// Smooth weighted round robin: picks each ready item in proportion to its weight, and spreads the
// picks evenly. Weights 3, 2, 1 result in a b a c b a, not a a a b b c. An item with a positive
// weight never starves.
#pragma once

#include <array>
#include <cstddef>

namespace kiwi::scheduler {

// Not thread-safe; each thread that pops tasks has its own instance.
template <size_t N>
class SmoothWeights {
 public:
  // ready(i) returns whether i can be picked. Returns N if no item with a weight is ready.
  template <typename Ready>
  size_t Pick(const std::array<int, N>& weights, Ready ready) {
    int total = 0;
    size_t best = N;
    for (size_t i = 0; i < N; ++i) {
      if (weights[i] <= 0 || !ready(i)) continue;
      credit_[i] += weights[i];
      total += weights[i];
      if (best == N || credit_[i] > credit_[best]) best = i;
    }
    if (best != N) credit_[best] -= total;
    return best;
  }

 private:
  std::array<int, N> credit_ = {};
};

}  // namespace kiwi::scheduler
