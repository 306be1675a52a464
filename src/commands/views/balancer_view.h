// Shows the health of all nodes and the balancer's plans, and changes its spares.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/slots.h"

namespace kiwi::commands {

struct NodeHealth {
  shard::ShardId shard = shard::kNoShard;
  uint64_t node = 0;
  shard::Address address;  // It has the raft.port.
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

// Implementations are thread-safe.
class BalancerView {
 public:
  virtual ~BalancerView() = default;

  // All methods wait for the first shard's leader. They return kBusy if a later call may succeed, and
  // kInvalidArgument on a node without shards.
  virtual Result<std::vector<NodeHealth>> ListHealth() = 0;
  // Returns the next action and the first obstacle, if there are any. It ignores the switch and the rests.
  virtual Result<std::vector<PlanStep>> Plan() = 0;
  // Returns all migrations that would even out the data, in the order in which they can run.
  virtual Result<std::vector<PlanStep>> PlanMigrations() = 0;
  virtual Result<std::vector<SpareStatus>> ListSpares() = 0;
  // A spare is added only if it runs and is empty. It is listed under the address that it announces.
  virtual Status AddSpare(const shard::Address& address) = 0;
  // This also ends a replacement that uses the spare, at whichever step it is.
  virtual Status RemoveSpare(const shard::Address& address) = 0;
};

}  // namespace kiwi::commands
