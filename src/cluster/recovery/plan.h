// The parts of a recovery's plan that are made twice: once for the operator's consent, and again by
// the job's runner once the old generation is fenced (raft/identity/job.h).
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "cluster/recovery/survey.h"
#include "cluster/shards/core/generation.h"
#include "raft/identity/job.h"

namespace kiwi::recovery {

// The facts about a shard's slots on which the contents of its staged file, and its losses, depend.
struct SlotFacts {
  shards::SlotSet owned;     // In the new generation.
  shards::SlotSet held;      // See Survivor::slots.
  shards::SlotSet arriving;  // See Survivor::arriving.

  static auto Fields(auto& s) { return std::tie(s.owned, s.held, s.arriving); }
  bool operator==(const SlotFacts&) const = default;
};

// The decoded identity::Job::context.
struct JobContext {
  // The arguments of SurveyCluster.
  std::vector<Address> contacts;
  std::vector<SourceFile> files;
  shards::ShardId newcomers_shard = shards::kNoShard;

  std::vector<shards::ShardId> lost;  // The shards that need not have a leader.
  // If not empty, the commands that set a new password in place of all users.
  std::vector<std::vector<std::string>> new_users;
  std::vector<SlotFacts> slots;  // As planned, for each part of the job.
  uint64_t staged_bytes = 0;     // The size in memory of the largest staged data.

  // Returns true if the files come from another cluster than the one that `group` belongs to.
  bool IsForeign(const raft::Membership& group) const;
  static auto Fields(auto& c) {
    return std::tie(c.contacts, c.files, c.newcomers_shard, c.lost, c.new_users, c.slots,
                    c.staged_bytes);
  }
};

// The state with which a recovered shard starts. Points into the plan and the survey from which
// PlanStart has made it.
struct ShardStart {
  std::optional<shards::GenerationStart> generation;  // Only with shards.
  SlotFacts slots;
  // The node from which the shard copies its ACL users. Null if the shard's own data have the
  // newest users, or if no node has any.
  const identity::Surveyed* users = nullptr;
};

// Returns the errors of PlanShardStart.
Result<ShardStart> PlanStart(identity::Nodes& nodes, const ClusterSurvey& cluster,
                             const JobContext& context, identity::Source source,
                             const identity::RecoveryPlan& plan);
// Returns the first commands of the generation `group`, which set its users and its shard state.
Result<std::vector<std::vector<std::string>>> PlanFirstCommands(identity::Nodes& nodes,
                                                                const JobContext& context,
                                                                const raft::Membership& group,
                                                                const ShardStart& start);

// Completes plan.record for the part at `index`, whose nodes are fenced. Returns
// kFailedPrecondition if the part's file is not staged, or if slots have moved so that the file is
// outdated or more keys would be lost.
Status PrepareRecord(identity::Nodes& nodes, const identity::Job& job, size_t index,
                     identity::RecoveryPlan& plan);

// Returns the job that recovers the shard of `self` after a power cut, or an error that says why
// there is none. If that is shard 1, the job includes all other shards that need it, because they
// cannot be recovered without each other.
Result<identity::Job> PlanAutomaticJob(identity::Nodes& nodes, const identity::NodeView& self,
                                       identity::Entropy entropy);

}  // namespace kiwi::recovery
