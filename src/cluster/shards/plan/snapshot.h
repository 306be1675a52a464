// The planner's inputs, and the actions that it can choose. All are plain values.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "cluster/shards/core/report.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"

namespace kiwi::shards {

struct Policy {
  int64_t dead_ms = 600'000;  // A member is replaced once it has been silent for this long.
  int64_t ill_ms = 30'000;  // A leader transfers its leadership once it has been ill for this long.
  int64_t rest_ms = 10'000;  // A shard's cooldown after an action. It is longer after failures.
  // The size limit for one migration. A single-slot migration may exceed it.
  uint64_t migration_bytes = uint64_t{1} << 30;
};

// A node's answer when asked whether it could be a spare.
struct SpareState {
  std::string refusal;  // why the node cannot join a shard now, or empty
  Vitals vitals;

  static auto Fields(auto& s) { return std::tie(s.refusal, s.vitals); }
};

// The slots that a shard owns, and their sizes in the same order.
struct SlotSizes {
  SlotSet slots;
  std::vector<uint64_t> bytes;

  bool Valid() const { return bytes.size() == slots.size(); }
  static auto Fields(auto& s) { return std::tie(s.slots, s.bytes); }
};

// The planner's input: everything that the leader of shard 1 knows about the cluster at one moment.
struct Snapshot {
  int64_t now_ms = 0;  // monotonic
  Directory directory;
  std::vector<ReceivedReport> reports;
  std::map<Address, SpareState> spares;  // Only the spares that have been asked.
  std::map<ShardId, SlotSizes> sizes;    // Only the shards whose sizes the planner has asked for.
};

// The numbers are part of the wire format. The first five kinds are the steps of replacing a member
// with a spare.
enum class ActionKind : uint8_t {
  kReserveSpare,  // Reserves `spare` to replace `node`.
  kAddLearner,    // Adds `spare` to the shard.
  kPromote,       // Makes `node` a voter.
  kRemove,  // Removes `node`. If it is a voter, `successor` must be a voter that has caught up.
  kForgetSpare,     // Takes `spare` off the list, because it has become a member.
  kReleaseSpare,    // Frees `spare` for other replacements.
  kTransferLeader,  // Makes `node` the leader.
  kMigrate,         // Begins to migrate `slots` to `target`.
};
inline constexpr std::string_view kActionNames[] = {
    "reserve-spare", "add-learner",   "promote",         "remove",
    "forget-spare",  "release-spare", "transfer-leader", "migrate"};

struct Action {
  ActionKind kind = ActionKind::kMigrate;
  ShardId shard = kNoShard;  // The shard whose leader carries out the action.
  // The shard's members at planning time. The shard's leader refuses the action if the actual
  // members differ. Empty for migrations.
  std::vector<uint64_t> members;
  uint64_t node = 0;
  uint64_t successor = 0;
  Address spare;
  ShardId target = kNoShard;
  SlotSet slots;
  uint64_t bytes = 0;
  std::string description;  // Tells operators what is done, and why.

  std::string_view name() const { return kActionNames[static_cast<size_t>(kind)]; }
  bool Valid() const { return kind <= ActionKind::kMigrate; }
  static auto Fields(auto& a) {
    return std::tie(a.kind, a.shard, a.members, a.node, a.successor, a.spare, a.target, a.slots,
                    a.bytes, a.description);
  }
};

}  // namespace kiwi::shards
