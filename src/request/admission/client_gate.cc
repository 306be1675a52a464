#include "request/admission/client_gate.h"

#include <algorithm>

#include "base/clock.h"

namespace kiwi::request {

void ClientGate::Set(Source source, const identity::Condition& condition) {
  MutexLock lock(mu_);
  conditions_[source] = condition;
  if (!barred()) barred_ms_ = SystemClock().MonotonicNs() / 1'000'000;
  state_ = std::ranges::max_element(conditions_, {}, &identity::Condition::state)->state;
  checked_in_ = conditions_[kShard].state == identity::State::kServing;
}

identity::Condition ClientGate::condition() const {
  MutexLock lock(mu_);
  return *std::ranges::max_element(conditions_, {}, &identity::Condition::state);
}

}  // namespace kiwi::request
