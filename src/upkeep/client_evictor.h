// Enforces maxmemory-clients by closing the clients that hold the most memory.
#pragma once

#include <atomic>
#include <cstdint>

#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"
#include "config/option.h"
#include "request/batch/stats.h"
#include "request/memory/maxmemory.h"

namespace kiwi::upkeep {

// The class is thread-safe.
class ClientEvictor {
 public:
  // The collaborators must outlive every call.
  ClientEvictor(connection::ClientRegistry* registry, connection::ClientSettings* settings,
                const request::MemoryLimiter* memory, request::Stats* stats)
      : registry_(registry), settings_(settings), memory_(memory), stats_(stats) {}

  // Takes a size in bytes, or a percentage of maxmemory as a negative number. 0 means no limit.
  void SetLimit(int64_t limit);
  void RunCycle();

 private:
  // Publishes the limit, in bytes, to the sessions, so that they can also enforce it between calls
  // to RunCycle.
  void PublishLimit();

  connection::ClientRegistry* const registry_;
  connection::ClientSettings* const settings_;
  const request::MemoryLimiter* const memory_;
  request::Stats* const stats_;
  std::atomic<int64_t> limit_{0};
};

config::Rows ClientEvictorRows(int64_t& limit);
config::Rows AccountRows(uint64_t& capacity_max);

}  // namespace kiwi::upkeep
