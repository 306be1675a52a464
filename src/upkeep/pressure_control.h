// Connects memory::Pressure to the means of freeing memory, and to the other members.
//
// The members of a cache also report their capacity: the bytes of data that fit their containers.
// While the capacities differ, the cache evicts down to the smallest. A member that restarts in a
// smaller container gets its snapshot only after that.
#pragma once

#include <cstdint>
#include <map>

#include "base/memory_usage.h"
#include "base/mutex.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "request/memory/maxmemory.h"
#include "request/memory/pressure.h"
#include "upkeep/defragmenter.h"

namespace kiwi::upkeep {

class PressureControl {
 public:
  // The collaborators must outlive every call. Construct it before the first peer connects.
  // `capacity_bytes` is 0 on a durable node, and UINT64_MAX on a cache without a container.
  PressureControl(memory::Pressure* pressure, engine::Engine* engine,
                  request::MemoryLimiter* limiter, const Defragmenter* defragmenter,
                  peers::PeerCalls* peers, uint64_t capacity_bytes);

  // Call it ten times a second from one thread, after Defragmenter::Tick.
  void Tick() KIWI_EXCLUDES(mu_);
  // Returns the lowest index of a checkpoint that may be sent to `peer`. Returns kBusy while the
  // cache shrinks, and kNetwork until the peer has reported its capacity. Thread-safe.
  Result<raft::LogIndex> OldestFittingIndex(raft::NodeId peer) KIWI_EXCLUDES(mu_);

 private:
  void UpdateCap() KIWI_REQUIRES(mu_);

  memory::Pressure& pressure_;
  engine::Engine& engine_;
  request::MemoryLimiter& limiter_;
  const uint64_t container_bytes_ = memory::LimitBytes();
  const Defragmenter& defragmenter_;
  peers::PeerCalls& peers_;
  const uint64_t capacity_bytes_;
  memory::Pressure::Report sent_;

  Mutex mu_;
  // The capacity that each connected peer has reported.
  std::map<raft::NodeId, uint64_t> capacities_ KIWI_GUARDED_BY(mu_);
  uint64_t last_maxmemory_ KIWI_GUARDED_BY(mu_) = 0;
  // The smallest size of the data since they exceeded the cap, and its time. 0 while they fit.
  uint64_t shrunk_to_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t shrunk_at_ns_ KIWI_GUARDED_BY(mu_) = 0;
  raft::LogIndex fitting_index_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::upkeep
