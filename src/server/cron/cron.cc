#include "server/cron/cron.h"

#include <string>

#include "request/internal_write.h"
#include "request/thread_state.h"
#include "server/stats/allocator.h"

namespace kiwi::server {

namespace {

constexpr int64_t kCronMs = 100;
constexpr int64_t kMemoryMs = 500;

}  // namespace

Cron::Cron(request::Engine* engine, request::ReadPath* reads, request::MemoryLimiter* memory,
           request::Dispatcher* dispatcher, Clock* clock, runtime::PriorityChannel* channel,
           const Jobs& jobs)
    : engine_(engine),
      reads_(reads),
      memory_(memory),
      dispatcher_(dispatcher),
      clock_(clock),
      jobs_(jobs),
      loss_mark_task_(channel, runtime::Priority::kLow, runtime::Affinity::kWorkerOnly,
                      [this](UniqueTask& task) { PersistLossMark(task); }) {}

void Cron::Attach(net::Loop& loop) {
  loop.AddTimer(kCronMs, [this] { Tick(); });
}

void Cron::Tick() {
  reads_->SetAccessSecond(engine_->node().running_clock().WallMs() / 1000);
  jobs_.stall_watch->Look(clock_->WallMs() / 1000);
  if (const uint64_t limit = memory_->limit_bytes(); limit != 0) memory_->budget().Measure(limit);
  const int64_t now_ms = clock_->MonotonicNs() / 1'000'000;
  dispatcher_->EndPauseInTime(now_ms);
  if (!dispatcher_->paused()) jobs_.blocked->ResumeAfterPause();
  if (!jobs_.admission->ServesAll())
    jobs_.blocked->ResumeIf(
        [this](const request::Batch& b) { return !jobs_.admission->Serves(b); });
  jobs_.slot_waits->EndOverdue();
  if (engine_->CheckLossMark()) loss_mark_task_.Schedule();
  jobs_.cluster_watch->Tick();
  jobs_.isolation_watch->Tick();
  jobs_.divergence_watch->Tick();
  jobs_.settings->Maintain();
  jobs_.cluster_users->Maintain();
  jobs_.backup_fetches->DropIdle();
  jobs_.pubsub->Maintain();
  jobs_.feed->Maintain(now_ms);
  if (!dispatcher_->draining()) LogWallClock();
  if (!housekeeping_paused_) Housekeeping(now_ms);
}

void Cron::Housekeeping(int64_t now_ms) {
  jobs_.stats->Sample(clock_->MonotonicNs());
  if (now_ms - memory_noted_ms_ >= kMemoryMs) {
    memory_noted_ms_ = now_ms;
    jobs_.memory_peak->Record(ReadAllocator().allocated);
  }
  jobs_.tracking->Maintain();
  jobs_.client_evictor->RunCycle();
  jobs_.reclaimer->Tick();
  jobs_.defragmenter->Tick(kCronMs * 1'000'000);
}

void Cron::LogWallClock() {
  raft::Node& node = engine_->node();
  if (!node.ReadAllowed() || node.storage_failed() || !node.running_clock().WallClockWasSet())
    return;
  if (wall_clock_under_way_.exchange(true)) return;
  request::InternalWrite::Propose(
      node, runtime::Priority::kHigh, 0, {std::string(commands::kExpireCommand)},
      [this](const request::WriteResult&) { wall_clock_under_way_ = false; });
  node.Kick(request::ThreadMayBlock());
}

void Cron::PersistLossMark(UniqueTask& task) {
  engine_->PersistLossMark();
  task.Rearm();
}

}  // namespace kiwi::server
