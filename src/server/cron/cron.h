// Runs the server's periodic work ten times a second.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"
#include "net/loop.h"
#include "pubsub/tracking.h"
#include "request/admission.h"
#include "request/blocking.h"
#include "request/dispatcher.h"
#include "request/engine.h"
#include "request/maxmemory.h"
#include "request/read_path.h"
#include "server/admin/backup_fetches.h"
#include "server/cron/client_evictor.h"
#include "server/cron/cluster_watch.h"
#include "server/cron/defragmenter.h"
#include "server/cron/divergence_watch.h"
#include "server/cron/isolation_watch.h"
#include "server/cron/reclaimer.h"
#include "server/settings/cluster_settings.h"
#include "server/settings/cluster_users.h"
#include "server/stats/memory_peak.h"
#include "server/stats/stall_watch.h"
#include "server/unique_task.h"

namespace kiwi::server {

// The work runs on one net loop. Any thread may pause the housekeeping, or ask for that.
class Cron {
 public:
  // Lists the components that have periodic work, in the order in which they run.
  struct Jobs {
    StallWatch* stall_watch = nullptr;
    ClusterWatch* cluster_watch = nullptr;
    IsolationWatch* isolation_watch = nullptr;
    DivergenceWatch* divergence_watch = nullptr;
    ClusterSettings* settings = nullptr;
    ClusterUsers* cluster_users = nullptr;
    BackupFetches* backup_fetches = nullptr;
    pubsub::Pubsub* pubsub = nullptr;
    replication::ReplicationFeed* feed = nullptr;
    request::Stats* stats = nullptr;
    MemoryPeak* memory_peak = nullptr;
    pubsub::Tracking* tracking = nullptr;
    ClientEvictor* client_evictor = nullptr;
    const request::Admission* admission = nullptr;
    request::BlockedClients* blocked = nullptr;
    request::SlotWaits* slot_waits = nullptr;
    Reclaimer* reclaimer = nullptr;
    Defragmenter* defragmenter = nullptr;
  };

  // The collaborators must outlive every call.
  Cron(request::Engine* engine, request::ReadPath* reads, request::MemoryLimiter* memory,
       request::Dispatcher* dispatcher, Clock* clock, runtime::PriorityChannel* channel,
       const Jobs& jobs);

  // Adds the timer to `loop`. Call it once, before the loop's thread starts.
  void Attach(net::Loop& loop);
  // Pauses the work that a standalone Redis also does, for DEBUG PAUSE-CRON. Cluster work continues.
  void PauseHousekeeping(bool on) { housekeeping_paused_ = on; }
  bool housekeeping_paused() const { return housekeeping_paused_; }

 private:
  void Tick();
  void Housekeeping(int64_t now_ms);
  // Proposes an empty write after the leader's wall clock was set. Without it, an idle cluster would
  // keep using the old time, even after a restart.
  void LogWallClock();
  // Runs on a worker, because it waits for the disk.
  void PersistLossMark(UniqueTask& task);

  request::Engine* const engine_;
  request::ReadPath* const reads_;
  request::MemoryLimiter* const memory_;
  request::Dispatcher* const dispatcher_;
  Clock* const clock_;
  const Jobs jobs_;
  UniqueTask loss_mark_task_;
  std::atomic<bool> housekeeping_paused_{false};
  std::atomic<bool> wall_clock_under_way_{false};
  int64_t memory_noted_ms_ = 0;
};

}  // namespace kiwi::server
