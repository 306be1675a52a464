#include "sim/identity/recover.h"

#include <algorithm>
#include <bitset>
#include <tuple>
#include <utility>

#include "sim/identity/action.h"
#include "sim/identity/ledger.h"
#include "sim/identity/mutant.h"
#include "sim/identity/plan.h"

namespace kiwi::identity::sim {
namespace {

using shards::SlotSet;

// Maps each slot to the file, counted from 1, that owns it at the highest epoch. A file in which
// the slot was still migrating in ranks lowest.
shards::SlotMap NewestCopies(const std::vector<Log>& files, shards::ShardId shard) {
  shards::SlotMap copies;
  for (shards::ShardId at = 1; at <= files.size(); ++at) {
    const Log& file = files[at - 1];
    if (Planted(Mutant::kOwnBackupOnly) && file.membership->shard != shard) continue;
    copies.Assign(HeldBy(file), at, 1);
    if (!file.shard || Planted(Mutant::kEpochsOfBackupsIgnored)) continue;
    for (const shards::SlotMap::Run& run : file.shard->directory.slots.runs())
      copies.Assign(SlotSet(run.range) & file.shard->owned, at, run.epoch + 2);
  }
  return copies;
}

}  // namespace

// --- A stored job ---

void RecoverRun::FindJob() {
  const auto rank = [](const Job& job) {
    return std::tuple(job.parts[0].request.time_s, job.parts[0].generation(), job.revision);
  };
  std::vector<Surveyed> nodes;
  for (int m = 0; m < state_.size(); ++m) {
    const StoredJob* const held = state_.machines[m].drive.job.get();
    if (held == nullptr || !link_.Reaches(m)) continue;
    if (state_.layout->shard_size == 0) {
      if (nodes.empty()) nodes = SurveyGroup(link_, {AddressOfMachine(command().machine)}, {});
      const auto node = std::ranges::find(nodes, AddressOfMachine(m), &Surveyed::address);
      if (node == nodes.end() || !node->view) continue;
    }
    if (found_ == nullptr || rank(held->job) > rank(found_->job))
      found_ = &state_.ContextOf(held->job);
  }
}

bool RecoverRun::HasBegunEverywhere(const Job& job) {
  return std::ranges::all_of(job.parts, [this](const JobPart& part) {
    return std::ranges::any_of(Survey(link_, part.nodes), [&part](const Surveyed& node) {
      return node.view && node.view->membership.generation >= part.generation();
    });
  });
}

Result<bool> RecoverRun::Resume() {
  FindJob();
  if (found_ == nullptr) return false;
  servers_.Run(kUntilRest);
  if (HasBegunEverywhere(found_->job)) {
    const auto has_ended = [this](const JobPart& part) {
      return std::ranges::all_of(part.nodes, [&](const Address& address) {
        const int m = MachineAt(address);
        return HasBegun(part, servers_.View(m)) &&
               servers_.Describe(m).state == identity::State::kServing;
      });
    };
    return found_->command.source == command().source &&
           std::ranges::all_of(found_->job.parts, has_ended);
  }
  if (command().plain() && found_->command.source != Source::kSurvivors &&
      !Planted(Mutant::kRestoreOverlooked)) {
    return Status(StatusCode::kFailedPrecondition, "a restore is unfinished");
  }
  return false;
}

// --- The plan ---

Status RecoverRun::ReadBackups() {
  if (command().source != Source::kFile) return {};
  for (shards::ShardId id = 1; id <= kShardIdMax; ++id) {
    const std::optional<Log>& backup = state_.backups[id];
    if (!backup || (!command().all_shards && id != state_.ShardOf(command().machine))) continue;
    files_.push_back(*backup);
    if (backup->shard) context_.stored.push_back(*backup->shard);
  }
  return files_.empty() ? Status(StatusCode::kNotFound, "no backup") : Status();
}

std::vector<raft::Membership> RecoverRun::ChooseShards() {
  if (state_.layout->shard_size == 0) {
    return {files_.empty() ? raft::Membership()
                           : raft::Membership{.cluster_id = files_[0].membership->cluster_id,
                                              .generation = files_[0].membership->generation}};
  }
  std::vector<raft::Membership> groups = ListShards(state_, link_, context_.stored);
  const shards::ShardId own = state_.ShardOf(command().machine);
  if (!command().all_shards)
    std::erase_if(groups, [own](const raft::Membership& group) { return group.shard != own; });
  if (groups.empty())
    groups.push_back({.cluster_id = state_.generations.front().cluster_id, .shard = own});
  return groups;
}

void RecoverRun::CheckNeeded(const RecoveryPlan& plan) {
  const Machine& named = state_.machines[command().machine];
  const int leader = state_.machines[MachineAt(plan.initial_members.front().address)].leader;
  const auto is_sound = [&](const Surveyed& node) {
    const Machine& m = state_.machines[MachineAt(node.address)];
    return m.leader != kNobody && m.leader == leader && !IsSuperseded(state_, m.drive.group());
  };
  // The survey misses a follower that has moved, until the leader has stored its new address.
  bool moved = false;
  for (int m = 0; m < state_.size() && leader != kNobody; ++m) {
    const Drive& drive = state_.machines[m].drive;
    const raft::Member* const member = drive.group().Find(drive.node);
    const auto is_it = [m](const Surveyed& node) { return MachineAt(node.address) == m; };
    moved |= m != leader && state_.machines[m].leader == leader && member != nullptr &&
             MachineAt(AddressOf(*member)) != m &&
             std::ranges::none_of(plan.initial_members, is_it);
  }
  state_.Require(moved || !std::ranges::all_of(plan.initial_members, is_sound),
                 "2: recover ends a generation that can continue");
  for (const Machine& m : state_.machines) {
    const raft::Membership& group = m.drive.group();
    state_.Require(m.leader == kNobody || m.cut != link_.cut() ||
                       !SameShard(group, plan.record.membership) ||
                       group.generation != plan.ended ||
                       FindMember(group, AddressOfMachine(command().machine)) == nullptr ||
                       named.drive.fenced_by != group.generation,
                   "2: recover at a fenced node ends the generation that has fenced it");
  }
}

Status RecoverRun::PlanShard(const raft::Membership& known, uint32_t time_s) {
  const bool own =
      state_.layout->shard_size == 0 || known.shard == state_.ShardOf(command().machine);
  const std::vector<Surveyed> nodes = SurveyGroup(
      link_, own ? std::vector{AddressOfMachine(command().machine)} : std::vector<Address>(),
      known);
  if (own) surveyed_ = nodes;
  const auto is_behind = [this](const Surveyed& node) {
    const int m = MachineAt(node.address);
    return node.view && state_.machines[m].leader == m &&
           state_.machines[m].checked.state == identity::State::kNeedsRecovery;
  };
  const bool asked = !command().plain() || std::ranges::any_of(nodes, is_behind);
  std::vector<Surveyed> seen = nodes;
  for (Surveyed& node : seen) {
    if (Planted(Mutant::kEmptyCanLead) && node.view && node.view->disk == Disk::kEmpty)
      node.view->disk = Disk::kIntact;
  }
  if (!asked && !Planted(Mutant::kRecoverAlways) && CanContinue(seen, known)) return {};
  const RecoveryRequest request{
      .group = known, .source = command().source, .donor = command().donor, .time_s = time_s};
  KIWI_ASSIGN_OR_RETURN(const RecoveryPlan plan, PlanRecovery(request, nodes, servers_));
  if (!asked) CheckNeeded(plan);
  AddPart(request, plan, {}, &context_);
  context_.lost.push_back(known.shard);
  return {};
}

Status RecoverRun::PlanSlots(size_t index) {
  Result<ShardStart> start = PlanStart(state_, link_, context_, context_.plans[index]);
  if (!start.ok() && command().may_name_lost) {
    for (shards::ShardId id = 1; id <= kShardIdMax; ++id) context_.lost.push_back(id);
    start = PlanStart(state_, link_, context_, context_.plans[index]);
    state_.beyond_limits |= start.ok();
  }
  if (start.ok()) context_.slots[index] = start->slots;
  return start.status();
}

// --- The files ---

Log RecoverRun::Assemble(size_t index, SlotSet* unsaved) const {
  const RecoveryPlan& plan = context_.plans[index];
  const shards::ShardId id = plan.record.membership.shard;
  const SlotFacts& slots = context_.slots[index];
  const auto own = std::ranges::find(files_, id, [](const Log& f) { return f.membership->shard; });
  Log file = own != files_.end() ? *own : files_.front();
  file.shard.reset();
  file.writes.reset();
  // Slots that have come from other shards since the plan keep their keys.
  const SlotSet replaced = slots.owned - (slots.held - context_.planned);
  const shards::SlotMap copies = NewestCopies(files_, id);
  *unsaved = slots.owned;
  for (shards::ShardId at = 1; at <= files_.size(); ++at) {
    const SlotSet taken = replaced & copies.SlotsOf(at);
    file.writes |= files_[at - 1].writes & WritesIn(state_, taken);
    *unsaved = *unsaved - taken;
  }
  const Log* const survivor = FindSurvivor(state_, plan.initial_members);
  if (survivor != nullptr && !Planted(Mutant::kUnsavedSlotsEmptied))
    file.writes |= survivor->writes & WritesIn(state_, *unsaved & slots.held);
  return file;
}

SlotSet RecoverRun::Dropped(size_t index) const {
  const SlotFacts& slots = context_.slots[index];
  SlotSet unsaved;
  (void)Assemble(index, &unsaved);
  return (unsaved - slots.held) | (slots.arriving - slots.owned);
}

Status RecoverRun::Stage(size_t index, bool fenced) {
  SlotSet unsaved;
  state_.upload = Assemble(index, &unsaved);
  JobPart& part = context_.job.parts[index];
  KIWI_ASSIGN_OR_RETURN(part.request.staged, link_.Ask(part.nodes.front(), kWriteStaged));
  // Without a name, the runner fences its shard and then asks for the file.
  if (!fenced && unsaved.Overlaps(context_.slots[index].held) && !Planted(Mutant::kMergedTooEarly))
    part.request.staged.clear();
  return {};
}

Status RecoverRun::Restage(size_t index) {
  const SlotSet agreed = Dropped(index);
  std::vector<Surveyed>& members = context_.plans[index].initial_members;
  members = Survey(link_, context_.job.parts[index].nodes);
  if (!std::ranges::all_of(members, [](const Surveyed& node) { return node.view.has_value(); }))
    return {StatusCode::kBusy, "a node does not answer"};
  KIWI_RETURN_IF_ERROR(PlanSlots(index));
  if (!agreed.Contains(Dropped(index))) return {StatusCode::kBusy, "slots have moved"};
  KIWI_RETURN_IF_ERROR(Stage(index, /*fenced=*/true));
  ++context_.job.revision;
  return CommitJob(state_, link_, context_);
}

// --- The command ---

Status RecoverRun::Watch() {
  std::bitset<kShardIdMax> restaged;
  while (rounds_ == kUntilRest && !files_.empty()) {
    servers_.Run(kUntilRest);
    const std::vector<JobPart>& parts = context_.job.parts;
    const auto blocked = std::ranges::find_if(parts, [this](const JobPart& part) {
      return state_.machines[MachineAt(part.nodes.front())].blocked();
    });
    const auto index = static_cast<size_t>(blocked - parts.begin());
    if (blocked == parts.end() || restaged[index]) break;
    restaged.set(index);
    KIWI_RETURN_IF_ERROR(Restage(index));
  }
  return {};
}

Status RecoverRun::Run() {
  KIWI_ASSIGN_OR_RETURN(const bool done, Resume());
  if (done) return {};
  KIWI_RETURN_IF_ERROR(ReadBackups());
  const uint32_t time_s = Planted(Mutant::kEarlierRecoveryWins) ? 0 : ++state_.time_s;
  for (const raft::Membership& known : ChooseShards())
    KIWI_RETURN_IF_ERROR(PlanShard(known, time_s));
  const size_t parts = context_.plans.size();
  if (parts == 0) return {StatusCode::kAborted, "nothing to do"};
  for (size_t i = 0; i < parts; ++i) {
    KIWI_RETURN_IF_ERROR(PlanSlots(i));
    context_.planned = context_.planned | context_.slots[i].owned;
  }
  if (!files_.empty()) PromiseRestore(state_, files_, &context_);
  for (size_t i = 0; i < parts && !files_.empty(); ++i)
    KIWI_RETURN_IF_ERROR(Stage(i, /*fenced=*/false));
  context_.disks = state_.Disks();
  KIWI_RETURN_IF_ERROR(CommitJob(state_, link_, context_));
  (void)Watch();  // The nodes name whatever is left to do.
  return {};
}

}  // namespace kiwi::identity::sim
