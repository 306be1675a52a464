// Shows the health of all nodes and the balancer's plans and spares.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::commands {

struct NodeHealth {
  shard::ShardId shard = shard::kNoShard;
  uint64_t node = 0;
  Address address;  // It has the raft.port.
  std::string host;
  std::string zone;
  int score = 0;  // It ranges from 0 to 100.
  std::string reason;

  static auto Fields(auto& h) {
    return std::tie(h.shard, h.node, h.address, h.host, h.zone, h.score, h.reason);
  }
};

struct PlanStep {
  std::string action;  // It is "wait" if the description names an obstacle.
  std::string description;
  // Only migrations have the following fields.
  shard::ShardId source = shard::kNoShard;
  shard::ShardId target = shard::kNoShard;
  shard::SlotSet slots;
  uint64_t bytes = 0;

  static auto Fields(auto& s) {
    return std::tie(s.action, s.description, s.source, s.target, s.slots, s.bytes);
  }
};

struct SpareStatus {
  shard::Spare spare;
  std::string host;
  std::string zone;
  std::string problem;  // It says why a free spare cannot be used now, or is empty.

  static auto Fields(auto& s) { return std::tie(s.spare, s.host, s.zone, s.problem); }
};

struct ActionCount {
  std::string_view action;  // The text is static.
  uint64_t succeeded = 0;
  uint64_t failed = 0;
};

// The numbers are part of the wire format.
enum class BalancerQuestion : uint8_t {
  kHealth,
  kPlan,        // The next action and the first obstacle, regardless of the switch and the rests.
  kMigrations,  // All that would even out the data, in the order in which they can run.
  kSpares,
};

// Only the list that was asked for is filled.
struct BalancerAnswer {
  std::vector<NodeHealth> nodes;
  std::vector<PlanStep> steps;
  std::vector<SpareStatus> spares;

  static auto Fields(auto& a) { return std::tie(a.nodes, a.steps, a.spares); }
};

// Implementations are thread-safe.
class BalancerView {
 public:
  virtual ~BalancerView() = default;

  // Waits for the first shard's leader. Returns kBusy if a later call may succeed, and kInvalidArgument without shards.
  virtual Result<BalancerAnswer> Ask(BalancerQuestion question) = 0;
};

}  // namespace kiwi::commands
