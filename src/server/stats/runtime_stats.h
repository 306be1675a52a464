// Takes a snapshot of the pools, the channel and the clients, and defines the rows that INFO runtime
// and /metrics/runtime share.
#pragma once

#include <span>

#include "request/dispatcher.h"
#include "server/pool_autoscaler.h"
#include "server/stats/stat_table.h"

namespace kiwi::server {

struct Components;

struct RuntimeSnapshot {
  AutoscalerStatus scaling;
  net::LoopPoolStats loops;
  runtime::WorkerPoolStats workers;
  runtime::ChannelStats channel;
  std::array<size_t, runtime::kPriorityCount> depth{};
  uint64_t backpressure_events = 0;
  uint64_t backpressure_waited_ns = 0;
  size_t backpressure_clients = 0;
  size_t backpressure_requests = 0;
  uint64_t pubsub_dropped_messages = 0;
};

// Any thread; takes no lock that a request waits for.
RuntimeSnapshot TakeRuntimeSnapshot(Components& parts);

// Sums the latencies of all batches since startup. Any thread may call it.
request::BatchLatencies SumBatchLatencies(const Components& parts);

// Returns the rows in the order of INFO.
std::span<const Stat<RuntimeSnapshot>> RuntimeStats();

}  // namespace kiwi::server
