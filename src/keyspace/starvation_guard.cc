#include "keyspace/starvation_guard.h"

#include <algorithm>

#include "base/clock.h"
#include "base/runtime/runtime.h"

namespace kiwi::keyspace {
namespace {

// Shorter waits are normal, for example when the kernel preempts the holder of a lock.
constexpr uint64_t kStarvedNsMin = 10'000'000;
constexpr uint64_t kStarvedNsMax = 1'000'000'000;

thread_local StarvationGuard* t_starvation_guard = nullptr;

}  // namespace

// Counts its lifetime as a wait of the reader.
class StarvationGuard::Wait {
 public:
  explicit Wait(StarvationGuard* guard) : guard_(*guard) {
    const uint64_t now = Ticks::Now();
    guard_.starved_ns_ -=
        std::min(guard_.starved_ns_.load(), Ticks::ToNs(guard_.works_since_, now));
    guard_.waits_since_ = now;
  }
  ~Wait() {
    guard_.works_since_ = Ticks::Now();
    guard_.starved_ns_ = std::min(
        guard_.starved_ns_ + Ticks::ToNs(guard_.waits_since_.exchange(0), guard_.works_since_),
        kStarvedNsMax);
  }
  Wait(const Wait&) = delete;
  Wait& operator=(const Wait&) = delete;

 private:
  StarvationGuard& guard_;
};

Status StarvationGuard::Protect(FunctionRef<Status()> read) {
  t_starvation_guard = this;
  starved_ns_ = 0;
  active_ = true;
  Status status = read();
  active_ = false;
  t_starvation_guard = nullptr;
  return status;
}

StripeLock StarvationGuard::LockShared(Keyspace& keyspace, int stripe) {
  if (t_starvation_guard == nullptr) return {keyspace, StripeSet::Of(stripe), LockMode::kShared};
  const Wait wait(t_starvation_guard);
  return {keyspace, StripeSet::Of(stripe), LockMode::kShared};
}

void StarvationGuard::GiveWay() const {
  const uint64_t since = waits_since_.load(std::memory_order_relaxed);
  if (since == 0) [[likely]]
    return;
  const uint64_t now = Ticks::Now();
  const uint64_t starved_ns = std::min(starved_ns_ + Ticks::ToNs(since, now), kStarvedNsMax);
  if (starved_ns < kStarvedNsMin) return;
  runtime::System().After(runtime::Duration(starved_ns)).Poll([this] { return !active_; });
}

}  // namespace kiwi::keyspace
