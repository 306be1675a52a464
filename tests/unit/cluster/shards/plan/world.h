// Simulates a deployment for the planner, one second at a time. The planner, its history and the
// slot map are the real ones. Nodes, elections and the copying of data are modelled.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "cluster/shards/plan/planner.h"

namespace kiwi::shards {

inline constexpr uint64_t kMB = uint64_t{1} << 20;
inline constexpr uint64_t kGB = uint64_t{1} << 30;

class World {
 public:
  // Bytes per second that migrations and new members copy.
  static constexpr uint64_t kCopyRate = 70 * kMB;

  struct Node {
    Vitals vitals;
    bool runs = true;
    bool reports = true;  // Otherwise only its own shard hears it.
    int64_t caught_up_ms = 0;
    int64_t reported_ms = 0;
  };

  // Creates shards with equal numbers of empty slots. The first node of each shard leads.
  World(int shards, int nodes);

  ShardId AddShard(int nodes);
  Address AddSpare(const std::string& host, const std::string& zone = "");
  void Drain(ShardId id) { InfoOf(id).draining = true; }
  void Fill(const std::function<uint64_t(int slot)>& bytes);
  // Makes the planner forget everything but the directory, like a new leader of the first shard.
  void ChangeFirstLeader() { history_ = {}; }
  Node& node(ShardId shard, uint64_t id) { return shards_.at(shard).nodes.at(id); }

  void Run(int seconds);
  // Runs until the planner has had nothing to do for a minute. Returns the seconds until its last
  // action ended, or -1 if it is still busy after `seconds_max`.
  int Settle(int seconds_max = 3600);
  // Returns the migrations of PlanSlots.
  Result<std::vector<Action>> PlanAll();
  void Commit(const Action& migration);

  const Snapshot& snapshot() const { return snapshot_; }
  const std::vector<Action>& actions() const { return actions_; }
  std::vector<std::string_view> ActionNames() const;
  const std::string& obstacle() const { return obstacle_; }
  uint64_t leader(ShardId id) const { return shards_.at(id).leader; }
  SlotSet SlotsOf(ShardId id) const { return shards_.at(id).sizes.slots; }
  uint64_t BytesOf(ShardId id) const { return shards_.at(id).bytes; }
  Health HealthOf(ShardId shard, uint64_t id) const;
  size_t migrations_at_once() const { return migrations_at_once_; }

  Policy policy;
  // Returns true for the migrations that should fail.
  std::function<bool(const Action&)> fails = [](const Action&) { return false; };
  // Called each second, after the reports have arrived.
  std::function<void()> on_second = [] {};

 private:
  struct Shard {
    std::map<uint64_t, Node> nodes;
    uint64_t leader = 1;
    uint64_t term = 1;
    uint64_t last_id = 0;
    SlotSizes sizes;
    uint64_t bytes = 0;
    uint64_t largest = 0;
    bool migrating = false;
  };
  struct Running {
    Action action;
    int64_t end_ms = 0;
  };

  ShardInfo& InfoOf(ShardId id) { return snapshot_.directory.shards.at(id - 1); }
  void AddNode(ShardId id, const Address& address, bool voter, Node node);
  void Own(ShardId id, const SlotSet& slots);
  void Step();
  void EndMigrations();
  void SendReports();
  void FillReport(ShardId id, uint64_t node_id, Report* report) const;
  void CarryOut(const Action& action);

  Snapshot snapshot_;
  History history_;
  std::map<ShardId, Shard> shards_;
  std::vector<uint64_t> slot_bytes_ = std::vector<uint64_t>(kSlotCount);
  std::vector<Running> running_;
  std::vector<Action> actions_;
  std::string obstacle_;
  size_t migrations_at_once_ = 0;
};

}  // namespace kiwi::shards
