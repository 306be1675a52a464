// The exception by which the simulator reports a violated invariant.
#pragma once

#include <stdexcept>

namespace kiwi::sim {

struct Violation : std::runtime_error {
  using std::runtime_error::runtime_error;
};

}  // namespace kiwi::sim
