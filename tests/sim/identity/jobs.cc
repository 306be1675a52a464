#include "sim/identity/jobs.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "sim/identity/ledger.h"
#include "sim/identity/mutant.h"
#include "sim/identity/plan.h"
#include "sim/identity/servers.h"
#include "sim/identity/shards.h"

namespace kiwi::identity::sim {
namespace {

Status Outcome(StatusCode code) { return {code, "the job has not ended"}; }

// Summarises the state that a step of a job can change.
uint64_t ProgressOfJobs(const State& state) {
  uint64_t sum = 0;
  for (const Machine& m : state.machines) {
    const StoredJob* const held = m.drive.job.get();
    const uint64_t job = held == nullptr ? 0 : held->job.parts[0].generation() + held->job.revision;
    sum = Random(sum + job + m.drive.fenced_by + m.disks).Next() +
          2 * static_cast<uint64_t>(m.activity) + m.up;
  }
  return sum;
}

// Returns the job as a runner with a planted bug sees it. `index` follows its part.
Job Distort(Job job, size_t* index) {
  if (Planted(Mutant::kPartsIndependent)) {
    job.parts = {JobPart(job.parts[*index])};
    *index = 0;
  }
  if (Planted(Mutant::kJobLosesMore)) job.parts[*index].lost_with = {1, 2, 3};
  // A runner checks the disks again, which would hide these bugs of the planner.
  if (Planted(Mutant::kDamagePassesForCrash) || Planted(Mutant::kCopyRecoversItself) ||
      Planted(Mutant::kOldCopyRecoversItself) || Planted(Mutant::kSilentVoterIgnored))
    job.automatic = false;
  return job;
}

bool MayRecover(std::vector<Surveyed> nodes) {
  for (Surveyed& node : nodes) {
    if (!node.view) continue;
    NodeView& view = *node.view;
    if (Planted(Mutant::kDamagePassesForCrash)) view.lost_unsynced = view.maybe_short;
    if (Planted(Mutant::kCopyRecoversItself) && view.membership.Find(view.self.id) != nullptr)
      view.membership.Put(view.self);
    if (!Planted(Mutant::kSilentVoterIgnored)) continue;
    std::erase_if(view.membership.voters, [&nodes](raft::NodeId id) {
      return std::ranges::none_of(nodes, [id](auto& n) { return n.view && n.view->self.id == id; });
    });
  }
  return MayRecoverAutomatically(nodes);
}

// Adds the shards that a power cut has stopped until shard 1 has a leader again.
void AddStoppedShards(const State& state, Link& link, std::vector<shards::ShardId>* lost) {
  if (Planted(Mutant::kShardsRecoverAlone)) return;
  for (const raft::Membership& known : ListShards(state, link, {})) {
    if (known.shard == shards::kFirstShard) continue;
    const std::vector<Surveyed> nodes = SurveyGroup(link, {}, known);
    if (MayRecover(nodes) ||
        (!Planted(Mutant::kFencedShardAwaited) && AwaitsFirstShard(link, nodes, known.generation)))
      lost->push_back(known.shard);
  }
}

// Returns true if the machine has begun its part of a recovery after a power cut, which another
// machine runs. As in JobService::Tick, it then watches for a second crash of the donor.
bool AwaitsDonor(State& state, int machine) {
  const StoredJob* const stored = state.machines[machine].drive.job.get();
  if (stored == nullptr || !IsPowerCutJob(stored->job)) return false;
  const Address address = AddressOfMachine(machine);
  const JobPart& part = stored->job.parts[stored->job.PartOf(address).value()];
  return part.nodes.front() != address && HasBegun(part, Servers(state).View(machine));
}

}  // namespace

Status Jobs::Accept(int machine, Job job) {
  Machine& m = state_.machines[machine];
  const StoredJob* const old = m.drive.job.get();
  const bool compares =
      old != nullptr && (old->job.context == job.context || !Planted(Mutant::kEarlierJobWins));
  KIWI_ASSIGN_OR_RETURN(const bool is_new, ShouldStore(Servers(state_).View(machine),
                                                       compares ? &old->job : nullptr, job));
  if (!is_new) return {};
  NoteStored(state_, machine, job);
  const uint64_t generation = job.parts[job.PartOf(AddressOfMachine(machine)).value()].generation();
  std::optional<JoinToken> record = old != nullptr ? old->record : std::nullopt;
  if (record && record->membership.generation != generation) record.reset();
  m.drive.job = std::make_shared<const StoredJob>(std::move(job), std::move(record));
  m.activity = StatusCode::kBusy;
  return {};
}

Status Jobs::PrepareRecord(Link& link, const Job& job, size_t index, RecoveryPlan& plan) {
  const JobContext& context = state_.ContextOf(job);
  const RecoveryRequest& request = job.parts[index].request;
  if (Planted(Mutant::kNoSecondPlan) && plan.record.staged.empty()) plan = context.plans[index];
  if (Planted(Mutant::kAbsentNotNamed)) plan.absent.clear();
  JobContext current = context;
  if (IsPowerCutJob(job) && plan.record.membership.shard == shards::kFirstShard)
    AddStoppedShards(state_, link, &current.lost);
  KIWI_ASSIGN_OR_RETURN(const ShardStart start, PlanStart(state_, link, current, plan));
  const SlotFacts& agreed = context.slots[index];
  const SlotFacts& now = start.slots;
  const bool from_file = request.source == Source::kFile;
  const bool as_agreed =
      from_file ? now == agreed : (agreed.owned - agreed.held).Contains(now.owned - now.held);
  if ((from_file && request.staged.empty()) || (!as_agreed && !Planted(Mutant::kSlotsNotRechecked)))
    return Outcome(StatusCode::kFailedPrecondition);
  if (start.generation) plan.record.commands = CommandsFor(*start.generation);
  NotePlan(state_, context, index, plan);
  if (Planted(Mutant::kDonorLast))
    (void)link.Ask(plan.initial_members.back().address, kAdopt, plan.record);
  return {};
}

Status Jobs::Run(int machine, const std::shared_ptr<const StoredJob>& stored, size_t index) {
  Machine& m = state_.machines[machine];
  Link link(state_, m.cut, machine);
  Servers entropy(state_);
  const Job& job = stored->job;
  const auto prepare = [&](RecoveryPlan& plan) -> Status {
    if (link.stopped() || m.drive.job != stored) return Outcome(StatusCode::kBusy);
    KIWI_RETURN_IF_ERROR(PrepareRecord(link, job, index, plan));
    if (!Planted(Mutant::kRunnerForgetsRecord))
      m.drive.job = std::make_shared<const StoredJob>(job, plan.record);
    return {};
  };
  if (index == 0 && !stored->record && !Planted(Mutant::kJobNotSpread))
    KIWI_RETURN_IF_ERROR(SpreadJob(link, job));
  size_t seen_index = index;
  const Job seen = Distort(job, &seen_index);
  return AdvancePart(link, seen, seen_index, stored->record ? &*stored->record : nullptr, entropy,
                     prepare);
}

Status Jobs::Follow(int machine, const JobPart& part) const {
  const int runner = MachineAt(part.nodes.front());
  if (!Servers(state_).Reaches(machine, runner)) return Outcome(StatusCode::kBusy);
  const Machine& m = state_.machines[runner];
  if (!m.drive.job) return Outcome(StatusCode::kNotFound);
  return m.activity == StatusCode::kOk ? Status() : Outcome(m.activity);
}

void Jobs::Tick(int machine) {
  Machine& m = state_.machines[machine];
  const std::shared_ptr<const StoredJob> stored = m.drive.job;
  const Job& job = stored->job;
  if (IsOver(Servers(state_).View(machine), job, m.activity == StatusCode::kOk))
    return m.drive.job.reset();
  const size_t index = job.PartOf(AddressOfMachine(machine)).value();
  const bool runs = job.parts[index].nodes.front() == AddressOfMachine(machine);
  if (runs && m.blocked()) return;
  const StatusCode code =
      (runs ? Run(machine, stored, index) : Follow(machine, job.parts[index])).code();
  if (!m.up || !m.drive.job || m.drive.job->job.context != job.context) return;
  const bool told = code == StatusCode::kOk || code == StatusCode::kFailedPrecondition || !runs;
  m.activity = told ? code : StatusCode::kBusy;
}

Status Jobs::RecoverAfterPowerCut(int machine) {
  Servers servers(state_);
  const NodeView self = servers.View(machine);
  if (!PlansAutomatically(self) || self.fenced()) return {};
  Link link(state_, state_.machines[machine].cut, machine);
  const shards::ShardId own = self.membership.shard;
  std::vector<std::pair<raft::Membership, std::vector<Surveyed>>> groups;
  groups.emplace_back(raft::Membership(), SurveyGroup(link, {AddressOfMachine(machine)}, {}));
  if (!MayRecover(groups.front().second)) return {};
  JobContext context{.job = {.automatic = true}, .command = {.machine = machine}, .lost = {own}};
  for (const raft::Membership& known : ListShards(state_, link, {})) {
    if (known.shard == own) groups.front().first = known;
    if (known.shard == own || own != shards::kFirstShard || Planted(Mutant::kShardsRecoverAlone))
      continue;
    std::vector<Surveyed> nodes = SurveyGroup(link, {}, known);
    if (MayRecover(nodes) && !HoldsJob(link, nodes)) groups.emplace_back(known, std::move(nodes));
  }
  if (own == shards::kFirstShard) AddStoppedShards(state_, link, &context.lost);
  const uint32_t time_s = Planted(Mutant::kAutomaticByClock) ? ++state_.time_s : 0;
  for (const auto& [known, nodes] : groups) {
    const RecoveryRequest request{.group = known, .time_s = time_s};
    KIWI_ASSIGN_OR_RETURN(const RecoveryPlan plan, PlanRecovery(request, nodes, servers));
    KIWI_ASSIGN_OR_RETURN(const ShardStart start, PlanStart(state_, link, context, plan));
    const NodeView& donor = *plan.initial_members.front().view;
    if (donor.disk != Disk::kIntact ||
        (donor.membership.generation != plan.ended && !Planted(Mutant::kOldCopyRecoversItself)) ||
        (start.generation && !start.slots.held.Contains(start.slots.owned))) {
      return {};
    }
    AddPart(request, plan, start.slots, &context);
  }
  context.disks = state_.Disks();
  return CommitJob(state_, link, std::move(context));
}

bool Jobs::Work() {
  const bool crashed = std::ranges::any_of(state_.machines, [](const Machine& m) {
    return m.drive.maybe_short && (m.drive.lost_unsynced || Planted(Mutant::kDamagePassesForCrash));
  });
  if (state_.jobs.empty() && !crashed) return false;
  const uint64_t before = ProgressOfJobs(state_);
  for (int machine = 0; machine < state_.size(); ++machine) {
    Machine& m = state_.machines[machine];
    // With Slip::kHeal, the servers run in the middle of one server's step.
    if (!m.up || std::exchange(m.in_step, true)) continue;
    const bool has_job = m.drive.job != nullptr;
    if (has_job) Tick(machine);
    if (m.up && crashed && m.leader == kNobody && (!has_job || AwaitsDonor(state_, machine)))
      (void)RecoverAfterPowerCut(machine);
    m.in_step = false;
  }
  return ProgressOfJobs(state_) != before;
}

}  // namespace kiwi::identity::sim
