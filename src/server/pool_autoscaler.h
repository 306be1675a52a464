// Resizes the pools of net loops and workers. While the server has work, it samples their load
// every few milliseconds, and asks the scaler (base/scheduler/scaler.h). It has its own thread,
// because resizing may wait for other threads.
#pragma once

#include <array>
#include <cstdint>
#include <map>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/scheduler/priority_channel.h"
#include "base/scheduler/scaler.h"
#include "base/scheduler/worker_pool.h"
#include "config/option.h"
#include "net/loop_pool.h"
#include "request/batch/dispatcher.h"
#include "request/batch/stats.h"
#include "server/idle_cores.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::server {

struct AutoscalerOptions {
  bool enabled = true;  // If false, the pools are resized only to stay within their bounds.
  scheduler::ScalerOptions scaler;
};

config::Rows AutoscalerRows(AutoscalerOptions& o);
// Caps the event loops at the number of cores. Copies the timing options from the network pool to
// the storage pool.
AutoscalerOptions CompleteAutoscalerOptions(AutoscalerOptions options);

// Thread-safe.
class PoolAutoscaler {
 public:
  // These objects must outlive the autoscaler. The dispatcher must be constructed already.
  struct Sources {
    net::LoopPool* loops = nullptr;
    scheduler::WorkerPool* workers = nullptr;
    const scheduler::PriorityChannel* channel = nullptr;
    const request::Stats* stats = nullptr;
    const request::Backpressure* backpressure = nullptr;
    request::Dispatcher* dispatcher = nullptr;
    raft::Node* node = nullptr;
    Clock* clock = nullptr;
  };

  PoolAutoscaler(const AutoscalerOptions& options, const Sources& sources);

  // Starts the autoscaler's thread. The pools must be running, at their minimum size or above.
  Status Start();
  // Replaces the options. New minimum and maximum pool sizes take effect at once.
  void SetOptions(const AutoscalerOptions& options);
  AutoscalerOptions options() const;
  // Adds the statistics of both pools and of the channel between them.
  void AddStats(metrics::Report& out) const;

 private:
  void Run();
  scheduler::Observation Observe() KIWI_REQUIRES(mu_);
  void ObserveLoops(scheduler::Observation* o) KIWI_REQUIRES(mu_);
  scheduler::ScalerDecision Decide() KIWI_REQUIRES(mu_);
  void Resize(const scheduler::ScalerDecision& decision);

  const Sources sources_;

  mutable Mutex mu_;
  AutoscalerOptions options_ KIWI_GUARDED_BY(mu_);
  scheduler::Scaler scaler_ KIWI_GUARDED_BY(mu_);
  scheduler::Observation seen_ KIWI_GUARDED_BY(mu_);
  scheduler::ScalerDecision decided_ KIWI_GUARDED_BY(mu_);
  // The time of the last sample, and each loop's Loop::total_busy_ns then.
  int64_t sampled_at_ns_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<const net::Loop*, int64_t> busy_ns_ KIWI_GUARDED_BY(mu_);
  IdleCores idle_cores_ KIWI_GUARDED_BY(mu_);
  // The response latency of the previous sample, reused if requests are in flight but none has
  // finished.
  int64_t responded_us_ KIWI_GUARDED_BY(mu_) = 0;
  // The workers' total task count at the last sample.
  uint64_t tasks_run_ KIWI_GUARDED_BY(mu_) = 0;
  // The last time at which a task finished or the queue was empty.
  int64_t stuck_since_ms_ KIWI_GUARDED_BY(mu_) = 0;
  runtime::Service thread_;  // Declared last, because the thread uses the other fields.
};

}  // namespace kiwi::server
