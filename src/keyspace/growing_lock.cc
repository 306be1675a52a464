#include "keyspace/growing_lock.h"

#include <bit>

#include "base/clock.h"
#include "keyspace/impl.h"

namespace kiwi::keyspace {

GrowingLock::GrowingLock(Keyspace& keyspace, StripeSet first,
                         AroundWait around_wait) KIWI_NO_THREAD_SAFETY_ANALYSIS
    : keyspace_(keyspace),
      around_wait_(around_wait) {
  if (SharedMutex& order = keyspace_.impl().order_mu; !order.TryLock()) {
    const UntimedWait waiting;
    order.Lock();
  }
  current_ = this;
  Extend(first);
  for (int stripe = kStripeCount - 1; held_.empty() && stripe > 0; --stripe) TryAdd(stripe);
  if (held_.empty()) Extend(StripeSet::Of(0));
  // A migration must not copy a slot between two writes of one script.
  if (keyspace_.slot_watch().listener() != nullptr) Extend(StripeSet::All());
}

GrowingLock::~GrowingLock() KIWI_NO_THREAD_SAFETY_ANALYSIS {
  current_ = nullptr;
  Keyspace::Impl& impl = keyspace_.impl();
  if (impl.script_revealed.load(std::memory_order_relaxed)) impl.script_revealed = false;
  for (uint64_t bits = held_.bits(); bits != 0; bits &= bits - 1)
    keyspace_.stripe_mutex(std::countr_zero(bits)).Unlock();
  impl.order_mu.Unlock();
}

void GrowingLock::Extend(StripeSet stripes) {
  for (uint64_t bits = stripes.bits() & ~held_.bits(); bits != 0; bits &= bits - 1) {
    const int stripe = std::countr_zero(bits);
    if (TryAdd(stripe)) continue;
    const UntimedWait waiting;
    around_wait_([&]() KIWI_NO_THREAD_SAFETY_ANALYSIS { keyspace_.stripe_mutex(stripe).Lock(); });
    held_.Merge(StripeSet::Of(stripe));
  }
}

bool GrowingLock::TryAdd(int stripe) KIWI_NO_THREAD_SAFETY_ANALYSIS {
  if (!keyspace_.stripe_mutex(stripe).TryLock()) return false;
  held_.Merge(StripeSet::Of(stripe));
  return true;
}

void GrowingLock::Reveal() {
  std::atomic<bool>& revealed = keyspace_.impl().script_revealed;
  if (!revealed.load(std::memory_order_relaxed)) revealed = true;
}

}  // namespace kiwi::keyspace
