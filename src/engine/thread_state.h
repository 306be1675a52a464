// Thread-local state of the request path: which kind of thread runs the code, whether it may block,
// and at which priority it runs.
#pragma once

#include <cstdint>

#include "base/scheduler/priority.h"
#include "base/scheduler/priority_channel.h"
#include "base/thread.h"

namespace kiwi::net {
class Loop;
}

namespace kiwi::engine {

// Marks the calling thread as the thread of `loop`. `since_ticks` is the time at which the loop
// began its current turn.
void SetCurrentLoop(net::Loop* loop, uint64_t since_ticks);
// Returns the net loop that the calling thread runs, or null if it does not run one.
net::Loop* CurrentLoop();
// Returns true if the current loop has been in its turn for so long that it should leave
// longer reads to workers.
bool LoopIsLate();

// Returns true within the scope of a HoldingStripes object. A nested read then takes no locks. The
// thread must not wait for another thread, because that thread might need the same stripe locks.
bool HoldsStripes();
// Returns the monotonic time of the first call within the outermost HoldingStripes. The commands of
// a transaction or script share a time limit by counting from it.
int64_t StripesHeldSinceNs();
// Returns kNo on net loops and on threads that hold stripe locks.
MayBlock ThreadMayBlock();

// Marks the calling thread as holding stripe locks until the end of the scope.
class HoldingStripes {
 public:
  HoldingStripes();
  ~HoldingStripes();
  HoldingStripes(const HoldingStripes&) = delete;
  HoldingStripes& operator=(const HoldingStripes&) = delete;

 private:
  const bool held_before_;
};

// --- yielding to urgent work ---
//
// Lets long reads yield to urgent work. A worker runs such a read in steps
// (commands/core/deferred_reply.h), and runs tasks of higher priority between the steps. So an
// urgent task waits for at most one step, even if all workers are busy with long reads. The read
// stays on its worker meanwhile, so its partial reply never has to wait in the queue.

// Sets the priority of the calling thread's work until the end of the scope. Scopes may nest, each
// with a higher priority than the enclosing one.
class RunningAt {
 public:
  explicit RunningAt(scheduler::Priority level);
  ~RunningAt();
  RunningAt(const RunningAt&) = delete;
  RunningAt& operator=(const RunningAt&) = delete;

 private:
  const scheduler::Priority before_;
};

// Yields to the queued tasks that have a higher priority than the thread's current work. Call this
// between the steps of a long read, while holding no lock.
void RunMoreUrgent(scheduler::PriorityChannel& channel);

}  // namespace kiwi::engine
