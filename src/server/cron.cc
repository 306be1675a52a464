#include "server/cron.h"

#include <string>

#include "base/memory_usage.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "server/components.h"

namespace kiwi::server {

namespace {

constexpr int64_t kCronMs = 100;
constexpr int64_t kMemoryMs = 500;

}  // namespace

Cron::Cron(Components* parts)
    : parts_(*parts),
      loss_mark_task_(&parts->channel, scheduler::Priority::kLow,
                      [this](scheduler::UniqueTask& task) { PersistLossMark(task); }) {}

void Cron::Attach(net::Loop& loop) {
  loop.AddTimer(kCronMs, [this] { Tick(); });
}

void Cron::Tick() {
  // Nothing may act on a half-replayed keyspace, and most components have not started yet.
  if (parts_.membership.health.replaying_alone()) return;
  parts_.path.reads.SetAccessSecond(parts_.engine->node().running_clock().WallMs() / 1000);
  parts_.monitoring.stall_watch.Tick(parts_.clock->WallMs() / 1000);
  if (const uint64_t limit = parts_.path.memory.limit_bytes(); limit != 0)
    parts_.path.memory.budget().Measure(limit);
  const int64_t now_ms = parts_.clock->MonotonicNs() / 1'000'000;
  parts_.path.memory.databases().Tick(now_ms);
  parts_.path.shares.Tick(parts_.loops, parts_.client_settings.priorities_enabled(),
                          SystemClock().MonotonicNs());
  parts_.dispatcher.EndPauseInTime(now_ms);
  if (!parts_.dispatcher.paused()) parts_.path.blocked.ResumeAfterPause();
  if (!parts_.path.admission.ServesAll())
    parts_.path.blocked.ResumeIf(
        [this](const request::Batch& b) { return !parts_.path.admission.Serves(b); });
  parts_.search.Tick();
  if (parts_.engine->CheckLossMark()) loss_mark_task_.Schedule();
  if (parts_.engine->node().poison().TakeRetry()) parts_.hooks.request_restart();
  parts_.membership.Tick();
  parts_.cluster_config.Maintain();
  parts_.backups.fetches.DropIdle();
  parts_.pubsub.Maintain();
  const raft::Node& node = parts_.engine->node();
  parts_.pubsub.FetchUnheard(node.is_leader() ? raft::kNoNode : node.leader());
  parts_.invalidations.Maintain();
  parts_.feed.Maintain(now_ms);
  if (!parts_.dispatcher.draining()) LogWallClock();
  if (!housekeeping_paused_) Housekeeping(now_ms);
  parts_.defragmenter.Tick(kCronMs * kNsPerMs, /*urgent=*/parts_.pressure.high());
  parts_.pressure_control.Tick();
}

void Cron::Housekeeping(int64_t now_ms) {
  parts_.stats.Sample(parts_.clock->MonotonicNs());
  if (now_ms - memory_noted_ms_ >= kMemoryMs) {
    memory_noted_ms_ = now_ms;
    parts_.monitoring.memory.RecordPeak(memory::ReadAllocator().allocated);
  }
  parts_.tracking.Maintain();
  parts_.client_evictor.RunCycle();
  parts_.reclaimer.Tick();
  if (!parts_.dispatcher.draining() && !parts_.dispatcher.paused()) parts_.event_trimmer.Tick();
  parts_.access_reporter.Tick();
}

void Cron::LogWallClock() {
  raft::Node& node = parts_.engine->node();
  if (!node.ReadAllowed() || node.storage_failed() || !node.running_clock().WallClockWasSet())
    return;
  if (wall_clock_under_way_.exchange(true)) return;
  engine::InternalWrite::Propose(
      node, scheduler::Priority::kHigh, 0, {std::string(commands::kExpireCommand)},
      [this](const engine::WriteResult&) { wall_clock_under_way_ = false; });
  node.Kick(engine::ThreadMayBlock());
}

void Cron::PersistLossMark(scheduler::UniqueTask& task) {
  parts_.engine->PersistLossMark();
  task.Rearm();
}

}  // namespace kiwi::server
