// The network pool: a set of event loops that can be resized without disconnecting clients.
// Connections move to new loops when the pool grows, and move off a loop before it is removed.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "net/connection.h"
#include "net/loop.h"

namespace kiwi::net {

struct LoopPoolStats {
  int wanted = 0;
  int alive = 0;  // includes loops that are being drained
  uint64_t moves_asked = 0;
  // Sums over all loops, including those that have ended.
  int64_t alive_loop_ns = 0;
  LoopStats totals;
};

// Thread-safe. Start, Resize, Maintain and Stop may block, so do not call them on a loop.
class LoopPool {
 public:
  // setup(loop) runs for each new loop before its thread starts, to set its hook and timers. Loops
  // are named "<options.name>-<n>". Loop 0 is never removed, because listeners use it.
  LoopPool(const LoopOptions& options, std::function<void(Loop&)> setup);
  ~LoopPool();  // Calls Stop.
  LoopPool(const LoopPool&) = delete;
  LoopPool& operator=(const LoopPool&) = delete;

  // Creates loop 0 without starting it, so that a listener can bind before clients are served.
  // Optional; call it before Start.
  Loop& Prepare();
  Status Start(int loops);
  // Sets the number of loops (>= 1). When growing, returns once the new loops are running and have
  // been assigned their share of the connections. When shrinking, returns at once; Maintain stops
  // the surplus loops once they are empty.
  Status Resize(int loops);
  // Asks the connections on loops that are being removed to move, and stops those loops once they
  // are empty. Call this a few times per second while size() and alive() differ.
  void Maintain();
  void Stop();  // stops all loops and closes their connections. Idempotent.

  // Passes a connected, non-blocking descriptor to the loop with the fewest connections.
  // adopt(loop, fd) runs on that loop and takes ownership of the descriptor (see AdoptDescriptor).
  void Place(int fd, std::function<void(Loop&, int fd)> adopt);
  // Moves the connection to the least loaded loop, if its current loop is being removed or has at
  // least two more connections than the least loaded one. Returns false if the connection stays.
  // Call this on the connection's loop. `done` is passed to Connection::MoveTo.
  bool MoveToOtherLoop(Connection& connection, std::function<void(Connection&)> done);
  // Returns true if `loop` is being removed, so that all its connections must move.
  bool IsDraining(const Loop& loop) const;

  Loop& first();
  bool WakeFirst();   // Returns false if that loop is not running.
  int size() const;   // The target number of loops.
  int alive() const;  // Includes loops that are being drained.
  size_t connection_count() const;
  void ForEachLoop(const std::function<void(Loop&)>& fn) const;
  LoopPoolStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::net
