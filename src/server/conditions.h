// Checks the conditions of the request path and of the process. HealthCheck has those of Raft and
// of the log, and Sharding those of shards.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>

#include "base/health/conditions.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"

namespace kiwi::server {

struct Components;

class ServerConditions {
 public:
  // `parts` must outlive every call.
  explicit ServerConditions(Components* parts);

  // Starts the thread that takes the measurements which may block, or are costly.
  Status Start();
  // Adds the rows. Never blocks. One thread at a time may call this.
  void Check(health::ConditionList& out) KIWI_EXCLUDES(mu_);

 private:
  void Measure() KIWI_EXCLUDES(mu_);
  bool Evicts() const;
  std::string DescribeMemory() const;
  std::string DescribeStalledThreads();

  Components& parts_;
  health::StallTimer workers_;                       // Only Check uses it.
  uint64_t refused_without_victim_ = 0;              // Only Measure uses it.
  std::atomic<int64_t> eviction_fails_until_ns_{0};  // Monotonic.
  Mutex mu_;
  std::string low_disk_ KIWI_GUARDED_BY(mu_);
  std::string hidden_databases_ KIWI_GUARDED_BY(mu_);
  std::string ignored_files_ KIWI_GUARDED_BY(mu_);
  std::string adoption_notes_ KIWI_GUARDED_BY(mu_);
  runtime::Service thread_;
};

}  // namespace kiwi::server
