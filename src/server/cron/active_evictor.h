// Evicts keys when no write of a client does so: after maxmemory was lowered, or for slots that arrive.
#pragma once

#include <cstdint>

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
  // Proposes evictions that free memory for `bytes` more, or for a part, and counts it as free at once. Returns
  // false if the bytes fit already, or no eviction can help. It may block, and the caller must hold no stripe.
  bool MakeRoom(uint64_t bytes);

 private:
  void Evict(UniqueTask& task);
  void Propose(const request::Evictor::Victims& victims);

  raft::Node* const node_;
  request::MemoryLimiter* const memory_;
  request::Stats* const stats_;
  UniqueTask task_;
};

}  // namespace kiwi::server
