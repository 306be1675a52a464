#include "engine/gate.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "commands/core/args.h"

namespace kiwi::engine {

void ClientGate::Set(Source source, const identity::Condition& condition) {
  MutexLock lock(mu_);
  conditions_[source] = condition;
  if (!fenced()) fenced_ms_ = SystemClock().MonotonicNs() / 1'000'000;
  state_ = std::ranges::max_element(conditions_, {}, &identity::Condition::state)->state;
  checked_in_ = conditions_[kShard].state == identity::State::kServing;
}

identity::Condition ClientGate::condition() const {
  MutexLock lock(mu_);
  return *std::ranges::max_element(conditions_, {}, &identity::Condition::state);
}

std::string_view ClientGate::StateName() const {
  const identity::State now = state();
  return now == identity::State::kServing && loading() ? "loading" : identity::NameOf(now);
}

std::string ClientGate::Error() const {
  const identity::Condition now = condition();
  if (now.state != identity::State::kServing) return "LOADING " + now.ToString();
  return std::string(commands::kLoadingError);
}

void ClientGate::SetReadFault(std::string reason) {
  MutexLock lock(mu_);
  reads_fail_ = !reason.empty();
  read_fault_ = std::move(reason);
}

std::string ClientGate::PingError() const {
  if (!reads_fail_.load(std::memory_order_relaxed)) return {};
  MutexLock lock(mu_);
  return read_fault_.empty() ? "" : "LOADING " + read_fault_;
}

}  // namespace kiwi::engine
