// Holds batches, without a thread, while a slot that they need is being handed over between shards
// (keyspace/slot_states.h). Each connection has at most one wait.
#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "keyspace/slot_states.h"

namespace kiwi::request {

class Batch;

// The class is thread-safe.
class SlotWaits {
 public:
  // `slots` must not change after this object is destroyed. The other arguments must outlive it.
  SlotWaits(keyspace::SlotStates* slots, Clock* clock, std::function<void(Batch&)> resume);

  // Takes ownership of `batch`, and resumes it when the slot states differ from those of its pass.
  // If the wait ends for another reason, Pass::gave_up_on_slots() is true afterwards.
  void Add(Batch& batch) KIWI_EXCLUDES(mu_);
  // Ends the waits that have lasted too long or have lost their client. Call this several times a
  // second.
  void EndOverdue() KIWI_EXCLUDES(mu_);
  // Ends all waits. Later waits end immediately.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Waiting {
    Batch* batch;
    int64_t deadline_ns;  // Monotonic.
  };

  void ResumeAll() KIWI_EXCLUDES(mu_);
  void GiveUp(Batch& batch);

  const keyspace::SlotStates& slots_;
  Clock* const clock_;
  const std::function<void(Batch&)> resume_;

  Mutex mu_;
  std::vector<Waiting> waiting_ KIWI_GUARDED_BY(mu_);  // In order of arrival.
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::request
