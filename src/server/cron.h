// Runs the server's periodic work ten times a second.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/scheduler/unique_task.h"
#include "net/loop.h"

namespace kiwi::server {

struct Components;

// The periodic work runs on a single net loop. PauseHousekeeping and housekeeping_paused may be
// called from any thread.
class Cron {
 public:
  explicit Cron(Components* parts);

  // Adds the timer to `loop`. Call it once, before the loop's thread starts.
  void Attach(net::Loop& loop);
  // Implements DEBUG PAUSE-CRON. Pauses only the periodic work that a standalone Redis also does;
  // cluster work continues.
  void PauseHousekeeping(bool on) { housekeeping_paused_ = on; }
  bool housekeeping_paused() const { return housekeeping_paused_; }

 private:
  void Tick();
  void Housekeeping(int64_t now_ms);
  // Proposes an empty write after the leader's wall clock has been changed, to put the new time
  // into the log. Otherwise an idle cluster would keep using the old time, even after a restart.
  void LogWallClock();
  // Runs Engine::PersistLossMark on a worker, because it blocks on the disk.
  void PersistLossMark(scheduler::UniqueTask& task);

  Components& parts_;
  scheduler::UniqueTask loss_mark_task_;
  std::atomic<bool> housekeeping_paused_{false};
  std::atomic<bool> wall_clock_under_way_{false};
  int64_t memory_noted_ms_ = 0;
};

}  // namespace kiwi::server
