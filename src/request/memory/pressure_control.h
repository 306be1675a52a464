// Connects memory::Pressure to the means of freeing memory, and to the other members.
#pragma once

#include "base/memory_usage.h"
#include "clients/peers/peer_calls.h"
#include "request/maxmemory.h"
#include "request/memory/defragmenter.h"
#include "request/memory/pressure.h"

namespace kiwi::memory {

class PressureControl {
 public:
  // The collaborators must outlive every call. Construct it before the first peer connects.
  PressureControl(Pressure* pressure, request::Engine* engine, request::MemoryLimiter* limiter,
                  const Defragmenter* defragmenter, peers::PeerCalls* peers);

  // Call it ten times a second from one thread, after Defragmenter::Tick.
  void Tick();

 private:
  Pressure& pressure_;
  request::Engine& engine_;
  request::MemoryLimiter& limiter_;
  const uint64_t container_bytes_ = LimitBytes();
  const Defragmenter& defragmenter_;
  peers::PeerCalls& peers_;
  Pressure::Report sent_;
};

}  // namespace kiwi::memory
