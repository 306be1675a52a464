// Keeps the applier from starving a thread that needs stripe locks again and again.
//
// The stripe locks prefer writers, and the applier takes its next lock sooner than a sleeping
// reader can wake up. A backlog of scripts, which lock all stripes, would thus stop a checkpoint
// entirely. So the reader accounts for its waits, and the applier sleeps when they exceed the
// reader's work. Each of the two then gets at least half of the time.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class StarvationGuard {
 public:
  // Calls `read`, and accounts for its calls of LockShared. One thread at a time may call this.
  Status Protect(FunctionRef<Status()> read);
  // Locks a stripe for reading. Outside of Protect, this is a plain StripeLock.
  static StripeLock LockShared(Keyspace& keyspace, int stripe);
  // Sleeps if the reader is starving, for at most a second. The caller must hold no stripe.
  void GiveWay() const;

 private:
  class Wait;

  std::atomic<bool> active_{false};
  std::atomic<uint64_t> waits_since_{0};  // Ticks; 0 unless the reader is waiting for a lock.
  // The time by which the reader's earlier waits exceed the work that it has done since.
  std::atomic<uint64_t> starved_ns_{0};
  uint64_t works_since_ = 0;  // Ticks at the end of the last wait. Only the reader uses this.
};

}  // namespace kiwi::keyspace
