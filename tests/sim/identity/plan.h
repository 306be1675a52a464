// The parts of a recovery's plan that both kiwi-ctl and the servers make. They imitate
// src/cluster/recovery/plan.cc, but read the state of other shards straight from the disks.
#pragma once

#include <optional>
#include <span>
#include <vector>

#include "cluster/shards/core/generation.h"
#include "raft/identity/recovery.h"
#include "sim/identity/link.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

struct ShardStart {
  std::optional<shards::GenerationStart> generation;  // Only with shards.
  SlotFacts slots;
};

// Returns the newest log among the nodes, or null if none has data.
const Log* FindSurvivor(const State& state, std::span<const Surveyed> nodes);
// Returns each shard that the reachable disks or `stored` list, with its listed members.
std::vector<raft::Membership> ListShards(const State& state, const Link& link,
                                         std::span<const shards::ShardState> stored);
// Returns the errors of shards::PlanGeneration.
Result<ShardStart> PlanStart(const State& state, const Link& link, const JobContext& context,
                             const RecoveryPlan& plan);
// Adds the part that carries out `plan` to the job.
void AddPart(const RecoveryRequest& request, const RecoveryPlan& plan, const SlotFacts& slots,
             JobContext* context);
// Enters the job into State::jobs, and sends it to its first runner, or a revision to all.
Status CommitJob(State& state, Link& link, JobContext context);

}  // namespace kiwi::identity::sim
