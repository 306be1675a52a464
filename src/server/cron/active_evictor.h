// Evicts keys while no client writes, for example after maxmemory was lowered.
#pragma once

#include "raft/node/node.h"
#include "request/admission/memory_limiter.h"
#include "request/stats.h"
#include "server/unique_task.h"

namespace kiwi::server {

// The class is thread-safe.
class ActiveEvictor {
 public:
  // The collaborators must outlive every call.
  ActiveEvictor(raft::Node* node, request::MemoryLimiter* memory, request::Stats* stats,
                runtime::PriorityChannel* channel);

  // Queues an eviction for a worker if the data exceeds maxmemory. Only the leader evicts, because
  // each node would choose different keys.
  void RunCycle();

 private:
  void Evict(UniqueTask& task);

  raft::Node* const node_;
  request::MemoryLimiter* const memory_;
  request::Stats* const stats_;
  UniqueTask task_;
};

}  // namespace kiwi::server
