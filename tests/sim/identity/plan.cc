#include "sim/identity/plan.h"

#include <algorithm>
#include <bitset>
#include <memory>
#include <string>
#include <tuple>
#include <utility>

#include "sim/identity/ledger.h"
#include "sim/identity/mutant.h"

namespace kiwi::identity::sim {
namespace {

std::vector<const Machine*> AnsweringShardNodes(const State& state, const Link& link) {
  std::vector<const Machine*> found;
  for (int m = 0; m < state.size(); ++m) {
    const Drive& drive = state.machines[m].drive;
    if (link.Reaches(m) && drive.kind == Disk::kIntact && drive.log.shard)
      found.push_back(&state.machines[m]);
  }
  return found;
}

// Another shard's state counts as stale unless that shard has a leader.
Result<shards::GenerationStart> PlanShardStart(const State& state, const Link& link,
                                               const JobContext& context,
                                               const raft::Membership& group) {
  const std::vector<const Machine*> nodes = AnsweringShardNodes(state, link);
  std::bitset<kShardIdMax + 1> counts;
  counts.set(group.shard);
  for (const Machine* const m : nodes) {
    if (m->leader != kNobody) counts.set(m->drive.group().shard);
  }
  std::vector<shards::ShardState> answering;
  std::vector<shards::ShardState> stale = context.stored;
  uint64_t users = 0;
  for (const Machine* const m : nodes) {
    (counts[m->drive.group().shard] ? answering : stale).push_back(*m->drive.log.shard);
    users = std::max(users, m->drive.log.users);
  }
  KIWI_ASSIGN_OR_RETURN(shards::GenerationStart start,
                        shards::PlanGeneration(group, answering, stale, context.lost));
  if (!Planted(Mutant::kOldUsersRestored)) start.users.version = users;
  if (Planted(Mutant::kBackupOwnsSlots) && !context.stored.empty())
    start.directory.slots.Assign(context.stored.front().owned, group.shard, 1000);
  return start;
}

}  // namespace

const Log* FindSurvivor(const State& state, std::span<const Surveyed> nodes) {
  const Surveyed& best = *std::ranges::max_element(nodes, {}, [](const Surveyed& node) {
    const NodeView& view = *node.view;
    return std::tuple(view.last_index != 0, view.membership.generation, view.last_term,
                      view.last_index);
  });
  return best.view->last_index == 0 ? nullptr : &state.machines[MachineAt(best.address)].drive.log;
}

std::vector<raft::Membership> ListShards(const State& state, const Link& link,
                                         std::span<const shards::ShardState> stored) {
  shards::Directory directory;
  for (const Machine* const m : AnsweringShardNodes(state, link))
    directory.Merge(m->drive.log.shard->directory);
  directory.Merge(shards::NewestDirectory(stored));
  std::vector<raft::Membership> groups;
  for (const shards::ShardInfo& entry : directory.shards) {
    // The cluster id is that of the first bootstrap.
    raft::Membership group{.cluster_id = state.generations.front().cluster_id,
                           .shard = entry.id,
                           .generation = entry.generation};
    for (const shards::NodeInfo& node : entry.nodes)
      group.Put({.id = node.id, .raft_host = node.address.host, .raft_port = node.address.port});
    groups.push_back(std::move(group));
  }
  return groups;
}

Result<ShardStart> PlanStart(const State& state, const Link& link, const JobContext& context,
                             const RecoveryPlan& plan) {
  const raft::Membership& group = plan.record.membership;
  if (state.layout->shard_size == 0) return ShardStart{.slots = {.owned = shards::SlotSet::All()}};
  ShardStart start;
  KIWI_ASSIGN_OR_RETURN(start.generation, PlanShardStart(state, link, context, group));
  start.slots.owned = start.generation->directory.slots.SlotsOf(group.shard);
  const size_t sources =
      context.command.source == Source::kSurvivors ? 1 : plan.initial_members.size();
  const Log* const survivor = FindSurvivor(state, std::span(plan.initial_members).first(sources));
  if (survivor != nullptr && survivor->shard) {
    start.slots.held = HeldBy(*survivor);
    start.slots.arriving = survivor->shard->Arriving();
  }
  return start;
}

void AddPart(const RecoveryRequest& request, const RecoveryPlan& plan, const SlotFacts& slots,
             JobContext* context) {
  context->job.parts.push_back(MakePart(request, plan));
  context->plans.push_back(plan);
  context->slots.push_back(slots);
}

Status CommitJob(State& state, Link& link, JobContext context) {
  context.job.context = std::to_string(state.jobs.size());
  if (context.job.revision == 0) NoteJob(state, context);
  const auto shared = std::make_shared<const JobContext>(std::move(context));
  state.jobs.push_back(shared);
  const Job& job = shared->job;
  // A revision may come after the first runner has finished.
  for (const JobPart& part : std::span(job.parts).first(job.revision == 0 ? 1 : job.parts.size()))
    KIWI_RETURN_IF_ERROR(link.Ask(part.nodes.front(), kStoreJob, job).status());
  return {};
}

}  // namespace kiwi::identity::sim
