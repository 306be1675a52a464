// Checks the conditions of the request path and of the process. HealthCheck has those of Raft and
// of the log, and Sharding those of shards.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/health/conditions.h"

namespace kiwi::server {

struct Components;

// One thread at a time may call Check.
class ServerConditions {
 public:
  // `parts` must outlive every call.
  explicit ServerConditions(Components* parts) : parts_(*parts) {}

  // Adds the rows. Never blocks.
  void Check(health::ConditionList& out);

 private:
  std::string DescribeMemory();

  Components& parts_;
  uint64_t out_of_memory_replies_ = 0;
  std::optional<int64_t> out_of_memory_ns_;  // When that number last rose. Monotonic.
};

}  // namespace kiwi::server
