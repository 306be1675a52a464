#include "sim/identity/caches.h"

#include <algorithm>
#include <cstddef>
#include <utility>

#include "sim/identity/mutant.h"
#include "sim/identity/plan.h"
#include "sim/identity/servers.h"

namespace kiwi::identity::sim {
namespace {

// Makes the voters that do not answer look like learners.
void DemoteSilentVoters(std::vector<Surveyed>& nodes) {
  const auto is_silent = [&nodes](raft::NodeId id) {
    return std::ranges::none_of(nodes, [id](auto& n) { return n.view && n.view->self.id == id; });
  };
  for (Surveyed& node : nodes) {
    if (!node.view) continue;
    raft::Membership& group = node.view->membership;
    for (const raft::NodeId id : std::exchange(group.voters, {}))
      (is_silent(id) ? group.learners : group.voters).push_back(id);
    std::ranges::sort(group.learners);
  }
}

}  // namespace

bool Caches::GivesUp(const Machine& machine, bool idle) const {
  if (!machine.drive.job) return false;
  if (machine.activity == StatusCode::kNotFound) return true;
  return (idle || machine.blocked()) && !Planted(Mutant::kStuckJobKept);
}

bool Caches::SuspectsLoss(int machine, bool idle) const {
  const Machine& m = state_.machines[machine];
  if (m.drive.kind == Disk::kUninitialized || m.drive.removed) return false;
  if (m.leader == kNobody || m.checked.state >= identity::State::kNeedsRecovery) return true;
  return idle && m.leader == machine && m.drive.log.shard &&
         !Planted(Mutant::kWipedShardOverlooked);
}

bool Caches::NeedsHealing(const std::vector<Surveyed>& nodes, const raft::Membership& known) const {
  const auto is_outdated = [this](const Surveyed& node) {
    const int m = MachineAt(node.address);
    return node.view && state_.machines[m].leader == m &&
           state_.machines[m].checked.state == identity::State::kNeedsRecovery;
  };
  return HasLostQuorum(nodes, known) || std::ranges::any_of(nodes, is_outdated) ||
         Planted(Mutant::kRestartEmptiesCache);
}

std::vector<Healing> Caches::PlanShards(int machine, Link& link) {
  Servers entropy(state_);
  const raft::Membership& own = state_.machines[machine].drive.group();
  const std::vector<raft::Membership> groups =
      state_.layout->shard_size != 0
          ? ListShards(state_, link, {})
          : std::vector{raft::Membership{.cluster_id = own.cluster_id, .shard = own.shard}};
  std::vector<Healing> healings;
  for (const raft::Membership& known : groups) {
    std::vector<Address> contacts;
    if (known.shard == own.shard) contacts.push_back(AddressOfMachine(machine));
    std::vector<Surveyed> nodes = SurveyGroup(link, std::move(contacts), known);
    if (!NeedsHealing(nodes, known)) continue;
    if (Planted(Mutant::kCacheIgnoresSilentVoter)) DemoteSilentVoters(nodes);
    Result<Healing> healing = PlanHealing(nodes, known, entropy);
    if (healing.ok()) healings.push_back(*std::move(healing));
  }
  return healings;
}

Status Caches::Heal(int machine) {
  Link link(state_, state_.machines[machine].cut, machine);
  const std::vector<Healing> healings = PlanShards(machine, link);
  if (healings.empty()) return {};
  JobContext context{.job = {.automatic = true},
                     .command = {.machine = machine, .source = Source::kNothing}};
  for (const Healing& healing : healings) context.lost.push_back(healing.request.group.shard);
  for (const auto& [request, plan] : healings) {
    KIWI_RETURN_IF_ERROR(PlanStart(state_, link, context, plan).status());
    for (const Surveyed& node : plan.initial_members) {
      const StoredJob* const held = state_.machines[MachineAt(node.address)].drive.job.get();
      if (held != nullptr && AwaitsJob(*node.view, held->job)) return {};
    }
    AddPart(request, plan, {.owned = shards::SlotSet::All()}, &context);
  }
  context.disks = state_.Disks();
  return CommitJob(state_, link, std::move(context));
}

bool Caches::Work(bool idle) {
  const size_t jobs = state_.jobs.size();
  bool dropped = false;
  // A new job ends the round, because the servers are no longer idle.
  for (int machine = 0; machine < state_.size() && state_.jobs.size() == jobs; ++machine) {
    Machine& m = state_.machines[machine];
    if (!m.up || std::exchange(m.in_step, true)) continue;
    if (GivesUp(m, idle)) {
      m.drive.job.reset();
      dropped = true;
    } else if (SuspectsLoss(machine, idle)) {
      (void)Heal(machine);
    }
    m.in_step = false;
  }
  return dropped || state_.jobs.size() != jobs;
}

}  // namespace kiwi::identity::sim
