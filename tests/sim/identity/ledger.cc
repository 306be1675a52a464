#include "sim/identity/ledger.h"

#include <algorithm>

#include "raft/identity/cache.h"

namespace kiwi::identity::sim {
namespace {

Generation& GenerationOf(State& state, const raft::Membership& group) {
  for (Generation& generation : state.generations) {
    if (generation.id == group.generation && generation.cluster_id == group.cluster_id)
      return generation;
  }
  return state.generations.emplace_back(
      Generation{.cluster_id = group.cluster_id, .shard = group.shard, .id = group.generation});
}

Writes WritesWhere(const State& state, FunctionRef<bool(const Write&)> wanted) {
  Writes found;
  for (size_t w = 0; w < state.writes.size(); ++w) found[w] = wanted(state.writes[w]);
  return found;
}

Writes OwedBy(const State& state, const raft::Membership& group) {
  return state.owed &
         WritesWhere(state, [&](const Write& w) { return w.cluster_id == group.cluster_id; });
}

// Gives up the writes of a copy's generation that the copy lacks.
void WriteOffAfter(State& state, const Drive& copy) {
  state.owed &= copy.log.writes | ~WritesWhere(state, [&copy](const Write& w) {
                  return w.generation == copy.group().generation;
                });
}

// Returns true if most voters of the group still have an intact disk of its generation.
bool HasQuorumOfDisks(const State& state, const raft::Membership& group) {
  const auto holds = [&group](const Machine& m) {
    return m.drive.kind == Disk::kIntact && m.drive.group().generation == group.generation;
  };
  return 2 * std::ranges::count_if(state.machines, holds) > std::ssize(group.voters);
}

bool Names(const raft::Membership& group, int machine) {
  return FindMember(group, AddressOfMachine(machine)) != nullptr;
}

// Returns the writes that a plan must keep: those stored by an initial member
// that it does not list as lost, and those that a better donor would keep.
Writes Promised(State& state, const RecoveryRequest& request, const RecoveryPlan& plan,
                const raft::Membership& ended) {
  Writes promised;
  for (const Surveyed& initial_member : plan.initial_members) {
    const Drive& drive = state.machines[MachineAt(initial_member.address)].drive;
    if (std::ranges::count(ended.members, drive.id, &raft::Member::disk_id) != 0 &&
        drive.group().generation == ended.generation && !GenerationOf(state, ended).copied &&
        request.source == Source::kSurvivors &&
        std::ranges::count(plan.lost_with, drive.node) == 0) {
      promised |= drive.stored;
    }
    if (request.donor == raft::kNoNode && !GenerationOf(state, ended).copied)
      promised |= drive.log.writes;
  }
  return promised;
}

void NoteForgetful(State& state, shards::ShardId id) {
  if (state.layout->shard_size == 0) return;
  state.forgetful.set(id);
  state.first_has_forgotten |= id == shards::kFirstShard;
  state.beyond_limits |= state.forgetful.count() > 1;
}

// Shard 1 may hand out an id again only if it has lost the entry that reserved it.
void NoteNewShard(State& state, const raft::Membership& group) {
  const bool taken = std::ranges::any_of(state.generations, [&group](const Generation& g) {
    return g.born && g.cluster_id == group.cluster_id && g.shard == group.shard;
  });
  state.Require(!taken || state.first_has_forgotten, "2: two shards get the same id");
  state.beyond_limits |= taken;
}

bool IsBorn(const State& state, const JobPart& part) {
  return std::ranges::any_of(state.generations, [&part](const Generation& g) {
    return g.born && g.id == part.generation();
  });
}

// Returns the parts that a job has left behind: another part has begun, and no later recovery has
// taken their place.
std::vector<const JobPart*> PartsLeft(const State& state, const Job& job) {
  const auto is_born = [&state](const JobPart& part) { return IsBorn(state, part); };
  if (job.parts.size() == 1 || std::ranges::none_of(job.parts, is_born)) return {};
  std::vector<const JobPart*> left;
  for (const JobPart& part : job.parts) {
    const auto is_later = [&part](const JobPart& other) {
      return other.fence.successor.shard == part.fence.successor.shard &&
             other.generation() > part.generation();
    };
    const auto replaces = [&](const auto& c) {
      return std::ranges::any_of(c->job.parts, is_later);
    };
    if (!is_born(part) && std::ranges::none_of(state.jobs, replaces)) left.push_back(&part);
  }
  return left;
}

bool HasSameDisk(const State& state, const JobContext& context, const Address& node) {
  return state.machines[MachineAt(node)].disks == context.disks[MachineAt(node)];
}

// The nodes may end only their own generation by themselves, and only if nobody can continue it.
void CheckAutomatic(State& state, const RecoveryPlan& plan) {
  const raft::Membership& group = plan.initial_members.front().view->membership;
  state.Require(plan.ended == group.generation,
                "4: the nodes end a later generation than their own");
  for (const Generation& g : state.generations) {
    state.Require(g.job == nullptr || g.job->job.automatic || g.cluster_id != group.cluster_id ||
                      g.shard != group.shard || g.id <= plan.ended ||
                      g.id > plan.record.membership.generation,
                  "4: an automatic recovery prevails over a later one of the operator");
  }
  for (int m = 0; m < state.size(); ++m) {
    const Drive& drive = state.machines[m].drive;
    const raft::Member* const member = FindMember(group, AddressOfMachine(m));
    if (member == nullptr || member->disk_id != drive.id ||
        !std::ranges::binary_search(group.voters, member->id)) {
      continue;
    }
    state.Require(
        std::ranges::count(plan.initial_members, AddressOfMachine(m), &Surveyed::address) != 0,
        "2: the nodes recover by themselves without one of their voters");
  }
}

// A cache may be emptied only if its shard has no leader, or if its witness has found it outdated.
void CheckHealing(State& state, const RecoveryPlan& plan) {
  for (const Surveyed& node : plan.initial_members) {
    const Machine& m = state.machines[MachineAt(node.address)];
    state.Require(m.leader == kNobody ||
                      state.machines[m.leader].checked.state == identity::State::kNeedsRecovery,
                  "6: a cache is emptied although it has a leader");
  }
}

// A slot of a cache has its last acknowledged write, or none, and only one generation serves it.
void CheckFresh(State& state, int leader, int slot) {
  const Log& log = state.machines[leader].drive.log;
  const Writes& acknowledged = state.writes_in[slot];
  size_t end = state.writes.size();
  while (end != 0 && !acknowledged[end - 1]) --end;
  state.Require((log.writes & acknowledged).none() || log.writes[end - 1],
                "6: a cache serves a value that was overwritten");
  for (int m = 0; m < state.size(); ++m) {
    const Machine& other = state.machines[m];
    state.Require(
        m == leader || other.leader != m || !SameShard(other.drive.group(), *log.membership),
        "6: two generations of a cache serve at once");
  }
}

// Checks the first log of a generation against what a restore or an automatic recovery promises.
void CheckFirstLog(State& state, const Generation& generation, const Log& log, const Writes& lost) {
  if (generation.job == nullptr || state.beyond_limits) return;
  const JobContext& context = *generation.job;
  const Writes earlier = WritesWhere(
      state, [&](const Write& w) { return w.generation <= generation.synced_kept_up_to; });
  const shards::SlotSet owned = log.shard ? log.shard->owned : shards::SlotSet::All();
  state.Require(((log.writes ^ context.restored) & WritesIn(state, context.certain & owned)).none(),
                "4: a restored slot differs from its newest backup");
  state.Require((lost & earlier & WritesIn(state, owned) & ~state.unsynced).none(),
                "4: an automatic recovery loses a write that was synced");
}

// Returns the slots that are or may become those of the shard which begins with this log.
shards::SlotSet AtStake(const State& state, const Log& log) {
  if (!log.shard) return shards::SlotSet::All();
  shards::SlotMap newest;
  for (const Machine& m : state.machines) {
    if (m.drive.log.shard) newest.Merge(m.drive.log.shard->directory.slots);
  }
  shards::SlotSet slots = HeldBy(log) | newest.SlotsOf(log.shard->id);
  for (int slot = 0; slot < kSlots; ++slot) {
    if (state.served[slot].shard == log.shard->id) slots = slots | RangeOf(slot);
  }
  return slots;
}

uint64_t EpochOf(const Log& log, int slot) {
  return log.shard->directory.slots.At(RangeOf(slot).ranges()[0].first).epoch;
}

// A slot has one owner in each epoch, and neither epochs nor users are ever rolled back.
void CheckShard(State& state, const Log& log, int slot) {
  const uint64_t epoch = EpochOf(log, slot);
  Service& served = state.served[slot];
  state.Require(epoch > served.epoch || (epoch == served.epoch && served.shard == log.shard->id),
                "3: a shard serves a slot that another one has served since");
  served = {epoch, log.shard->id};
  state.Require(log.users >= state.witnessed_users[log.shard->id],
                "4: a shard serves with users that were changed since");
}

}  // namespace

Writes WritesIn(const State& state, const shards::SlotSet& slots) {
  Writes writes;
  for (int slot = 0; slot < kSlots; ++slot) {
    if (slots.Contains(slot * (kSlotCount / kSlots))) writes |= state.writes_in[slot];
  }
  return writes;
}

bool IsSuperseded(const State& state, const raft::Membership& group) {
  return std::ranges::any_of(state.generations, [&group](const Generation& g) {
    return g.born && g.cluster_id == group.cluster_id && g.shard == group.shard &&
           g.id > group.generation;
  });
}

void NoteBootstrap(State& state, const JoinToken& record) {
  for (const MemberReservation& reservation : record.reservations) {
    const int m = MachineAt(reservation.address);
    const Machine& initial_member = state.machines[m];
    const Peers& peers = state.layout->peers[m];
    for (const Address& peer : peers.listed) {
      state.Require(initial_member.foreign || peers.may_add ||
                        state.machines[MachineAt(peer)].drive.kind == Disk::kUninitialized,
                    "2: a cluster is bootstrapped although a listed member has data");
    }
    for (const Machine& other : state.machines) {
      state.Require(other.leader == kNobody || other.cut != initial_member.cut ||
                        !Names(other.drive.group(), m),
                    "2: a cluster is bootstrapped by a node that a running one calls");
    }
  }
}

void PromiseRestore(const State& state, std::span<const Log> files, JobContext* context) {
  const auto time_of = [&state](const Log& f) { return state.backup_times[f.membership->shard]; };
  for (const Log& file : files) context->saved = context->saved | (HeldBy(file) & context->planned);
  if (std::ranges::count(files, 0, time_of) != 0) return;
  for (int slot = 0; slot < kSlots; ++slot) {
    const Log* newest = nullptr;
    for (const Log& file : files) {
      const bool owns = !file.shard || file.shard->owned.Overlaps(RangeOf(slot));
      if (owns && (newest == nullptr || time_of(file) > time_of(*newest))) newest = &file;
    }
    if (newest == nullptr || !context->planned.Overlaps(RangeOf(slot))) continue;
    context->certain = context->certain | RangeOf(slot);
    context->restored |= newest->writes & state.writes_in[slot];
  }
}

void NoteJob(State& state, const JobContext& context) {
  for (const RecoveryPlan& plan : context.plans) {
    if (IsHealingJob(context.job)) {
      CheckHealing(state, plan);
      continue;
    }
    const raft::Membership& next = plan.record.membership;
    state.Require(context.job.automatic || !IsSuperseded(state, next),
                  "4: an earlier recovery prevails over a later one");
    state.harmed |= !plan.absent.empty();
    if (context.job.automatic) CheckAutomatic(state, plan);
  }
  if (!context.command.plain()) return;
  for (const auto& earlier : state.jobs) {
    if (earlier->command.source == Source::kSurvivors) continue;
    for (const JobPart* const left : PartsLeft(state, earlier->job)) {
      const auto revives = [&](const Address& node) {
        return context.job.PartOf(node) && HasSameDisk(state, *earlier, node);
      };
      state.Require(std::ranges::none_of(left->nodes, revives),
                    "5: a plain recovery brings a shard back that a job has not restored yet");
    }
  }
}

void NoteStored(State& state, int machine, const Job& job) {
  const auto generation_of = [machine](const Job& j) -> uint64_t {
    const std::optional<size_t> index = j.PartOf(AddressOfMachine(machine));
    return index ? j.parts[*index].generation() : 0;
  };
  const StoredJob* const held = state.machines[machine].drive.job.get();
  state.Require(held == nullptr || generation_of(held->job) <= generation_of(job),
                "5: an earlier job replaces a later one");
}

void CheckJobs(State& state) {
  for (const auto& context : state.jobs) {
    if (IsHealingJob(context->job)) continue;  // Its parts may be dropped, and planned again.
    for (const JobPart* const part : PartsLeft(state, context->job)) {
      const bool has_runner = HasSameDisk(state, *context, part->nodes.front());
      for (const Address& node : part->nodes) {
        if (!HasSameDisk(state, *context, node)) continue;
        const Machine& m = state.machines[MachineAt(node)];
        state.Require(m.leader == kNobody,
                      "5: a job has recovered one shard, and another serves on");
        state.Require(
            m.drive.job && (m.names_job() || !has_runner),
            "5: a job has recovered one shard, and another does not say what it waits for");
      }
    }
  }
}

void NotePlan(State& state, const JobContext& context, size_t index, const RecoveryPlan& plan) {
  const RecoveryRequest& request = context.job.parts[index].request;
  state.Require(std::ranges::includes(context.plans[index].lost_with, plan.lost_with),
                "4: a job loses more than the operator has agreed to");
  const raft::Membership& next = plan.record.membership;
  const raft::Membership* newest = &request.group;
  bool copies = false;
  for (const Surveyed& initial_member : plan.initial_members) {
    const Machine& machine = state.machines[MachineAt(initial_member.address)];
    const raft::Membership& group = machine.drive.group();
    state.Require(machine.leader == kNobody,
                  "3: an initial member still serves the old generation");
    if (machine.drive.copy && group.cluster_id != 0) NoteCopy(state, machine.drive);
    copies |= machine.drive.copy || (group.cluster_id != 0 && GenerationOf(state, group).copied);
    if (std::tie(group.generation, group.index) > std::tie(newest->generation, newest->index))
      newest = &group;
  }
  for (int m = 0; m < state.size(); ++m) {
    const Drive& drive = state.machines[m].drive;
    const raft::Member* const member = FindMember(*newest, AddressOfMachine(m));
    if (member == nullptr || member->disk_id != drive.id) continue;
    const auto has_it = [&](const Surveyed& s) { return s.view->self.disk_id == drive.id; };
    state.Require(std::ranges::any_of(plan.initial_members, has_it) ||
                      std::ranges::count(plan.absent, AddressOfMachine(m), AddressOf) != 0,
                  "3: a plan does not name a machine that may serve on");
  }
  const Writes promised = Promised(state, request, plan, *newest);
  Generation& generation = GenerationOf(state, next);
  state.Require(generation.job == nullptr || copies ||
                    !HasSameDisk(state, context, context.job.parts[index].nodes.front()),
                "5: a runner makes two records for one generation");
  generation.job = &context;
  if (request.source == Source::kNothing) return;
  if (context.job.automatic) generation.synced_kept_up_to = plan.ended;
  generation.promised = promised & ~WritesIn(state, context.saved);
  if (request.source == Source::kFile) {
    // The plan of a restore lists the keys that are still migrating in as lost.
    const SlotFacts& slots = context.slots[index];
    generation.promised &= ~WritesIn(state, slots.arriving - slots.owned);
    generation.informed = std::ranges::any_of(plan.initial_members, [&](const Surveyed& node) {
      const Drive& drive = state.machines[MachineAt(node.address)].drive;
      return drive.kind == Disk::kIntact && state.Has(drive.log, state.newest_entry[next.shard]);
    });
    return;
  }
  generation.lossless_up_to = plan.lost_with.empty() && !copies
                                  ? plan.initial_members.front().view->membership.generation
                                  : 0;
}

void NoteToken(State& state, int machine, const JoinToken& token, const Log& log) {
  const raft::Membership& group = token.membership;
  const Drive& drive = state.machines[machine].drive;
  state.Require(drive.group().cluster_id == 0 || SameShard(drive.group(), group),
                "4: a disk of another cluster gives up its data");
  // A copy has the disk id that the record names, and may hold the job from before its record.
  const bool copies =
      drive.copy || (drive.group().cluster_id != 0 && GenerationOf(state, drive.group()).copied);
  Generation& generation = GenerationOf(state, group);
  const bool adds_shard = log.shard && GenerationNumber(group.generation) == 1;
  const bool first_reservation = token.reservations.front().address == AddressOfMachine(machine);
  if (generation.born) {
    state.Require(!first_reservation || copies ||
                      std::ranges::count(group.voters, token.reservations.front().node) == 0,
                  "2: a bootstrap record works twice");
    if (first_reservation && copies && !IsSuperseded(state, group) &&
        !HasQuorumOfDisks(state, group))
      WriteOffAfter(state, drive);
    return;
  }
  state.Require(first_reservation, "4: a disk gives up its data before the donor has the record");
  if (adds_shard) {
    NoteNewShard(state, group);
    state.machines[machine].added_as = group.shard;
  }
  generation.born = true;
  if (IsSuperseded(state, group)) {  // The job has waited, and a later one has overtaken it.
    state.conceded |= OwedBy(state, group) & ~log.writes;
    return;
  }
  if (!generation.informed && !state.Has(log, state.newest_entry[group.shard]))
    NoteForgetful(state, group.shard);
  const Writes lost = OwedBy(state, group) & WritesIn(state, AtStake(state, log)) & ~log.writes;
  const Writes all = WritesWhere(state, [&](const Write& w) {
    return log.shard ? generation.lossless_up_to != 0 && !IsSuperseded(state, drive.group())
                     : w.generation <= generation.lossless_up_to;
  });
  // The plan lists the slots that the donor does not have.
  const Writes kept =
      WritesIn(state, HeldBy(drive.log)) & (generation.promised | all) & ~state.conceded;
  state.Require((lost & kept).none() || state.beyond_limits,
                "4: a recovery loses a write that its plan has not listed");
  CheckFirstLog(state, generation, log, lost);
  state.owed &= ~lost;
}

void NoteCopy(State& state, const Drive& copy) {
  const raft::Membership& group = copy.group();
  GenerationOf(state, group).copied = true;
  NoteForgetful(state, group.shard);
  // A node that has served vouches for its shard, so the witness is not asked.
  for (const Machine& m : state.machines) {
    state.beyond_limits |= copy.log.shard && m.up &&
                           m.drive.group().generation == group.generation &&
                           m.checked.state == identity::State::kServing && m.drive.id != copy.id;
  }
  if (!IsSuperseded(state, group)) WriteOffAfter(state, copy);
}

void NoteDealings(State& state, int leader) {
  state.beyond_limits |= IsSuperseded(state, state.machines[leader].drive.group());
}

void NoteConfirmed(State& state, int witness, int leader) {
  const Machine& subject = state.machines[leader];
  const raft::Membership& group = subject.drive.group();
  NoteDealings(state, witness);
  if (IsSuperseded(state, group)) return;
  uint64_t& users = state.witnessed_users[group.shard];
  users = std::max(users, subject.drive.log.users);
  for (const Machine& m : state.machines) {
    state.beyond_limits |= m.up && m.cut != subject.cut && m.drive.id == subject.drive.id &&
                           m.drive.group().generation == group.generation;
  }
}

void NoteWaiver(State& state, int leader) {
  const Machine& waived = state.machines[leader];
  const shards::ShardState& own = *waived.drive.log.shard;
  for (int m = 0; m < state.size(); ++m) {
    const Machine& other = state.machines[m];
    if (other.leader != m || other.cut != waived.cut || !other.drive.log.shard ||
        other.checked.state != identity::State::kServing ||
        own.directory.Find(other.drive.group().shard) == nullptr ||
        IsSuperseded(state, other.drive.group())) {
      continue;
    }
    state.Require(other.drive.id != waived.drive.id ||
                      other.drive.group().generation != own.generation() ||
                      std::ranges::count(own.directory.Find(own.id)->nodes, AddressOfMachine(m),
                                         &shards::NodeInfo::address) == 0,
                  "3: a copy is waived while its original serves");
    for (int slot = 0; slot < kSlots && other.drive.group().shard != own.id; ++slot) {
      state.Require(state.beyond_limits || !own.owned.Overlaps(RangeOf(slot)) ||
                        EpochOf(other.drive.log, slot) <= EpochOf(waived.drive.log, slot),
                    "3: a waiver overrules a shard that knows of a later owner");
    }
  }
  // The plan of a waiver names the risk of an older or a second copy.
  const auto is_twin = [&](const Machine& m) {
    return &m != &waived && m.drive.id == waived.drive.id;
  };
  state.beyond_limits |= std::ranges::any_of(state.machines, is_twin) || state.forgetful[own.id] ||
                         IsSuperseded(state, waived.drive.group());
}

bool CheckService(State& state, int leader, int slot) {
  const Drive& drive = state.machines[leader].drive;
  const raft::Membership& group = drive.group();
  state.Require(!drive.was_fenced, "3: a disk serves although it was fenced");
  if (state.layout->cache()) CheckFresh(state, leader, slot);
  // Invariant 6 holds beyond the limits of the others, so the clients of a cache keep writing.
  if (IsSuperseded(state, group) || state.beyond_limits) return state.layout->cache();
  if (drive.log.shard) CheckShard(state, drive.log, slot);
  const bool copied = GenerationOf(state, group).copied;
  Writes missing = OwedBy(state, group) & state.writes_in[slot] & ~drive.log.writes;
  if (copied) {
    state.owed &= ~(missing & WritesWhere(state, [&group](const Write& w) {
                      return w.generation == group.generation;
                    }));
    missing &= state.owed;
  }
  state.Require(missing.none(), "4: a group serves without a write that was acknowledged");
  for (int m = 0; m < state.size(); ++m) {
    const Machine& other = state.machines[m];
    state.Require(copied || m == leader || other.leader != m ||
                      other.drive.group().generation != group.generation,
                  "3: two groups serve in one generation");
  }
  return !copied;
}

}  // namespace kiwi::identity::sim
