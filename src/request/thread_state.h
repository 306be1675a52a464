// Tells code on the request path which kind of thread runs it.
#pragma once

#include <cstdint>

#include "base/thread.h"
#include "net/loop.h"

namespace kiwi::request {

// Marks the calling thread as that of `loop`, which began to drain the priority channel at
// `since_ticks`.
void SetCurrentLoop(net::Loop* loop, uint64_t since_ticks);
// Returns the loop of the calling thread, or null on any other thread.
net::Loop* CurrentLoop();
// Returns true if the current loop has been draining the channel for so long that it should leave
// longer reads to workers.
bool LoopIsLate();

// Returns true inside a HoldingStripes. A nested read then takes no locks, and the thread must not
// wait for another thread, which might need the stripes.
bool HoldsStripes();
// Returns kNo on net loops and on threads that hold stripes.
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

}  // namespace kiwi::request
