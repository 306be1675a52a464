// Collects the statistics for INFO, MEMORY STATS and RAFT.STATUS from all components.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>

#include "base/mutex.h"
#include "commands/core/info_stats.h"
#include "commands/core/server_view.h"
#include "config/config.h"
#include "server/components.h"

namespace kiwi::server {

// The class is thread-safe.
class InfoCollector {
 public:
  // The collaborators must outlive every call.
  InfoCollector(Components* parts, config::Config* config);

  // Fills the parts of `stats` that `needs`, a mask of InfoNeed bits, selects.
  void Collect(uint32_t needs, commands::InfoStats* stats);
  // Resets the counters for CONFIG RESETSTAT.
  void Reset();

 private:
  int64_t UptimeSeconds() const;
  void CollectBasics(commands::InfoStats* stats);
  void CollectClients(commands::InfoStats* stats);
  void SumUpConnections(commands::InfoStats* stats) KIWI_EXCLUDES(sums_mu_);
  void CollectMemory(commands::MemoryStats* memory);
  void CollectDatabases(commands::InfoStats* stats);
  void CollectRaft(commands::InfoStats* stats);

  Components* const parts_;
  config::Config* const config_;
  const std::string run_id_;
  std::atomic<uint64_t> memory_at_start_{0};
  std::atomic<uint64_t> frees_before_{0};  // Reset stores the count of background frees here.
  std::atomic<uint64_t> expired_keys_before_{0};
  std::atomic<uint64_t> expired_fields_before_{0};
  // The last sums over all connections.
  Mutex sums_mu_;
  commands::ClientStats sums_ KIWI_GUARDED_BY(sums_mu_);
  uint64_t client_bytes_ KIWI_GUARDED_BY(sums_mu_) = 0;
  int64_t summed_ns_ KIWI_GUARDED_BY(sums_mu_) = 0;
};

}  // namespace kiwi::server
