#include "base/mutex.h"

#if defined(__SSE2__)
#include <emmintrin.h>
#endif

namespace kiwi {
namespace {

// The number of spin iterations before a thread sleeps. Stripe locks are held for about a
// microsecond, so spinning avoids most sleeps.
constexpr int kSpins = 64;

void Pause() {
#if defined(__SSE2__)
  _mm_pause();
#elif defined(__aarch64__)
  asm volatile("isb");  // `yield` takes no time on most cores.
#endif
}

}  // namespace

// Before a thread sleeps, it sets kSleepers in state_, the word that it waits on. Unlocking clears
// the waiters' flags and wakes all sleepers. Threads that then fail to get the lock set the flags
// again.

void SharedMutex::LockSlow() {
  for (int spins = 0;; ++spins) {
    uint32_t state = state_.load(std::memory_order_relaxed);
    if ((state & (kWriter | kReaders)) == 0) {
      // Keep the waiters' flags, so that our Unlock wakes them.
      if (state_.compare_exchange_weak(state, state | kWriter, std::memory_order_acquire,
                                       std::memory_order_relaxed)) {
        return;
      }
      continue;
    }
    if (spins < kSpins) {
      Pause();
      continue;
    }
    Sleep(state, kWriterWaits);
  }
}

void SharedMutex::LockSharedSlow() {
  bool has_slept = false;
  for (int spins = 0;; ++spins) {
    uint32_t state = state_.load(std::memory_order_relaxed);
    if ((state & (kWriter | kWriterWaits)) == 0 || (has_slept && (state & kWriter) != 0)) {
      if (state_.compare_exchange_weak(state, state + 1, std::memory_order_relaxed)) break;
    } else if (spins < kSpins) {
      Pause();
    } else {
      has_slept = Sleep(state, 0);
    }
  }
  // We are counted, so no further writer can lock. The present one may still have to unlock.
  for (;;) {
    const uint32_t state = state_.load(std::memory_order_acquire);
    if ((state & kWriter) == 0) return;
    Sleep(state, 0);
  }
}

bool SharedMutex::TryLockSlow() {
  for (int spins = 0; spins < kSpins; ++spins) {
    uint32_t state = state_.load(std::memory_order_relaxed);
    if ((state & (kWriter | kReaders)) == 0 &&
        state_.compare_exchange_weak(state, state | kWriter, std::memory_order_acquire,
                                     std::memory_order_relaxed)) {
      return true;
    }
    Pause();
  }
  return false;
}

bool SharedMutex::TryLockSharedSlow() {
  for (int spins = 0; spins < kSpins; ++spins) {
    uint32_t state = state_.load(std::memory_order_relaxed);
    const bool open =
        (state & kWriter) == 0 && ((state & kWriterWaits) == 0 || (state & kReaders) != 0);
    if (open && state_.compare_exchange_weak(state, state + 1, std::memory_order_acquire,
                                             std::memory_order_relaxed)) {
      return true;
    }
    Pause();
  }
  return false;
}

bool SharedMutex::Sleep(uint32_t state, uint32_t flags) {
  const uint32_t waiting = state | flags | kSleepers;
  if (state != waiting &&
      !state_.compare_exchange_weak(state, waiting, std::memory_order_relaxed)) {
    return false;
  }
  state_.wait(waiting, std::memory_order_relaxed);
  return true;
}

void SharedMutex::WakeSleepers() {
  // notify_all does nothing if it counts no waiter. If it could count before the flag is cleared, a
  // thread could fall asleep in between, and no later unlock would wake it.
  state_.fetch_and(~kSleepers, std::memory_order_seq_cst);
  state_.notify_all();
}

}  // namespace kiwi
