// Lets a script that writes lock each stripe when it first touches it. The script thus waits only
// for the readers of its own stripes, and reads of other keys pass it.
//
// A read still sees all of a script or nothing, because the script keeps each stripe until its end
// (two-phase locking). If a message leaves earlier, such as a keyspace event, its receiver knows
// that the script is running. From then on, all new reads wait for the script's end
// (`script_revealed`).
//
// Why nothing deadlocks. A cycle needs threads that wait for a stripe while they hold another. Only
// two kinds do, and `order_mu` keeps them apart:
//
// - A StripeLock first tries to take all its stripes without waiting, and otherwise releases them.
//   It then waits for them in ascending order, and holds `order_mu` shared until it has them all.
//   A lock of one stripe holds nothing while it waits, so it needs no `order_mu`.
// - A GrowingLock waits in any order, and holds `order_mu` exclusively for its whole life.
//
// So while a GrowingLock exists, no other holder of a stripe waits. At other times, all wait in
// ascending order. Nobody waits for `order_mu` while holding a stripe. That lock is fair, so a
// series of scripts cannot starve a reader of many stripes.
#pragma once

#include <cstdint>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// Only the applier may create one, on a thread that may block and holds no stripe. The static
// methods concern the calling thread's lock, and any thread may call them.
class GrowingLock {
 public:
  // Runs `wait`, which blocks until the readers of a stripe have left.
  using AroundWait = void (*)(FunctionRef<void()> wait);

  // Locks `first` exclusively. It always holds at least one stripe, so that a holder of all stripes
  // excludes the script. While slots migrate, it locks all stripes.
  GrowingLock(Keyspace& keyspace, StripeSet first, AroundWait around_wait);
  ~GrowingLock();
  GrowingLock(const GrowingLock&) = delete;
  GrowingLock& operator=(const GrowingLock&) = delete;

  // Returns null if the thread has no GrowingLock.
  static GrowingLock* OfThread() { return current_; }
  // Also locks `stripes` exclusively.
  void Extend(StripeSet stripes);

  // Returns the locked stripes, or `otherwise` if the thread has no GrowingLock.
  static StripeSet HeldOr(StripeSet otherwise) {
    return current_ != nullptr ? current_->held_ : otherwise;
  }
  // Returns false if the thread has a GrowingLock that lacks the slot's stripe.
  static bool Covers(uint16_t slot) {
    return (HeldOr(StripeSet::All()).bits() & StripeSet::OfSlot(slot).bits()) != 0;
  }
  // Call this before a message becomes visible to a client.
  static void NoteMessage() {
    if (current_ != nullptr) current_->Reveal();
  }

 private:
  bool TryAdd(int stripe);
  void Reveal();

  static inline constinit thread_local GrowingLock* current_ = nullptr;

  Keyspace& keyspace_;
  const AroundWait around_wait_;
  StripeSet held_;
  const LoadScope loads_{LoadScope::Keep::kNothing};
};

}  // namespace kiwi::keyspace
