#include "sim/identity/shards.h"

#include <algorithm>
#include <utility>

#include "raft/identity/admission.h"
#include "sim/identity/action.h"
#include "sim/identity/ledger.h"
#include "sim/identity/mutant.h"

namespace kiwi::identity::sim {
namespace {

using shards::kFirstShard;
using shards::ShardId;
using shards::ShardState;
using shards::StepKind;
using Verdict = identity::State;

// Summarises the state that a round can change.
uint64_t Progress(const State& state) {
  uint64_t sum = state.parents.size();
  for (const Machine& m : state.machines)
    sum = sum * 31 + static_cast<uint64_t>(m.checked.state) + m.drive.fenced_by;
  return sum;
}

}  // namespace

std::vector<std::vector<std::string>> CommandsFor(const shards::GenerationStart& start) {
  return {{Encode(start), std::to_string(start.users.version)}};
}

void ApplyCommands(const JoinToken& record, Log* log) {
  for (const std::vector<std::string>& command : record.commands) {
    auto next = std::make_shared<ShardState>(log->shard ? *log->shard : ShardState());
    shards::BeginGeneration(*next, *Decode<shards::GenerationStart>(command[0]));
    log->shard = std::move(next);
    log->users = std::max<uint64_t>(log->users, std::stoull(command[1]));
  }
}

bool Shards::Serves(int machine) const {
  if (machine == kNobody) return false;
  const Machine& m = state_.machines[machine];
  return m.leader == machine && m.checked.state == Verdict::kServing && m.drive.log.shard;
}

// A connection fences a disk if the other side lists a later generation of its shard.
int Shards::Route(int machine, ShardId id) {
  const auto fences = [this](int knower, int other) {
    const raft::Membership& group = *log(other).membership;
    const shards::ShardInfo* const entry = log(knower).shard->directory.Find(group.shard);
    if (entry == nullptr || entry->generation <= group.generation) return false;
    (void)servers_.Handle(other, {kFence.name, Encode(Fence{{.cluster_id = group.cluster_id,
                                                             .shard = group.shard,
                                                             .generation = entry->generation}})});
    return true;
  };
  const shards::ShardInfo* const listed = log(machine).shard->directory.Find(id);
  int found = kNobody;
  for (int m = 0; listed != nullptr && m < state_.size(); ++m) {
    if (state_.machines[m].leader != m || !log(m).shard || log(m).shard->id != id ||
        !servers_.Reaches(machine, m) || fences(machine, m)) {
      continue;
    }
    if (fences(m, machine)) return kNobody;
    const bool known =
        std::ranges::count(listed->nodes, AddressOfMachine(m), &shards::NodeInfo::address) != 0;
    if (found == kNobody || (known && !Serves(found)) || (Serves(m) && !Serves(found))) found = m;
  }
  return found;
}

Status Shards::Change(int leader, FunctionRef<Status(ShardState&, Writes&)> change) {
  const Log& before = log(leader);
  ShardState next = before.shard ? *before.shard : ShardState();
  Writes writes = before.writes;
  KIWI_RETURN_IF_ERROR(change(next, writes));
  if (before.shard && next == *before.shard) return {};
  servers_.Commit(leader, [&](Log& after) {
    after.shard = std::make_shared<ShardState>(std::move(next));
    after.writes = writes;
  });
  return {};
}

Status Shards::Apply(int leader, const shards::DirectoryChange& change) {
  return Change(leader,
                [&](ShardState& next, Writes&) { return ApplyDirectoryChange(next, change); });
}

Status Shards::Apply(int leader, const shards::Step& step, const Writes& chunk) {
  NoteDealings(state_, leader);
  return Change(leader, [&](ShardState& next, Writes& writes) {
    if (IsNextChunk(next, step)) writes |= chunk;
    return ApplyStep(next, step, {.index = log(leader).index + 1});
  });
}

void Shards::GiveUsers(int from, int to) {
  if (log(from).shard->id != kFirstShard || log(from).users <= log(to).users) return;
  NoteDealings(state_, from);
  servers_.Commit(to, [&](Log& next) { next.users = log(from).users; });
}

void Shards::Move(int slot, ShardId target) {
  const shards::Step step{.migration = {.target = target, .slots = RangeOf(slot)}};
  for (int m = 0; m < state_.size(); ++m) {
    if (Serves(m) && log(m).shard->owned.Overlaps(step.migration.slots)) (void)Apply(m, step);
  }
}

void Shards::ChangeUsers() {
  for (int m = 0; m < state_.size(); ++m) {
    if (!Serves(m) || log(m).shard->id != kFirstShard) continue;
    servers_.Commit(m, [](Log& next) {
      next.users = shards::NextNumber(next.users, next.membership->generation);
    });
  }
}

// --- Adding a shard ---

Result<shards::ShardInfo> Shards::Bootstrap(int first, Nodes& nodes,
                                            std::span<const Surveyed> surveyed) {
  const ShardId id = log(first).shard->directory.last_id + 1;
  if (id > kShardIdMax) return Status(StatusCode::kInvalidArgument, "too many shards");
  KIWI_ASSIGN_OR_RETURN(JoinToken record,
                        PlanBootstrap(surveyed, log(first).membership->cluster_id, id, servers_));
  if (!Planted(Mutant::kShardIdNotReserved))
    KIWI_RETURN_IF_ERROR(Apply(first, shards::ReserveShardId{id}));
  shards::GenerationStart start{.id = id, .directory = log(first).shard->directory};
  start.directory.Put(shards::DescribeShard(record.membership));
  start.users.version = log(first).users;
  record.commands = CommandsFor(start);
  KIWI_RETURN_IF_ERROR(Deliver(nodes, surveyed, record));
  return shards::DescribeShard(record.membership);
}

Status Shards::Add(int first, Nodes& nodes, std::span<const Address> addresses) {
  if (!log(first).shard) {
    KIWI_RETURN_IF_ERROR(
        Apply(first, shards::CreateDirectory{shards::DescribeShard(*log(first).membership)}));
    state_.machines[first].checked = {};
    state_.listed.set(kFirstShard);
  }
  if (!Serves(first)) return {StatusCode::kBusy, "shard 1 does not serve"};
  for (const shards::ShardInfo& entry : log(first).shard->directory.shards) {
    if (std::ranges::count(entry.nodes, addresses.front(), &shards::NodeInfo::address) != 0)
      return {};
  }
  const std::vector<Surveyed> surveyed = Survey(nodes, addresses);
  const std::optional<NodeView>& node = surveyed.front().view;
  const bool begun = node && !node->orphaned() && !Planted(Mutant::kAddNotResumed);
  KIWI_ASSIGN_OR_RETURN(const shards::ShardInfo entry, begun
                                                           ? shards::DescribeShard(node->membership)
                                                           : Bootstrap(first, nodes, surveyed));
  if (!Serves(first)) return {StatusCode::kBusy, "shard 1 has changed its leader"};
  NoteDealings(state_, first);
  state_.listed.set(entry.id);
  return Apply(first, shards::ListShard{entry});
}

// --- Checking in ---

shards::Standing Shards::Present(int leader) const {
  const Machine& m = state_.machines[leader];
  shards::Standing standing{m.drive.group().cluster_id, shards::DescribeShard(m.drive.group()),
                            *m.drive.log.shard, m.drive.node, static_cast<uint64_t>(leader)};
  if (!Planted(Mutant::kUsersNotJudged)) standing.shard.users_version = m.drive.log.users;
  standing.cold = m.checked.state != Verdict::kServing;
  return standing;
}

std::vector<Surveyed> Shards::SurveyFrom(int machine, std::span<const Address> addresses) const {
  std::vector<Surveyed> places;
  for (const Address& address : addresses) {
    const int m = MachineAt(address);
    places.push_back({address});
    if (!servers_.Reaches(machine, m)) continue;
    places.back().view = servers_.View(m);
    places.back().view->shard = Encode(shards::ShardView{.condition = state_.machines[m].checked,
                                                         .run = static_cast<uint64_t>(m)});
  }
  return places;
}

// A node that serves does not go back to waiting, and only a restart or its leader ends a worse
// state.
void Shards::Settle(int machine, const Condition& verdict) {
  Condition& checked = state_.machines[machine].checked;
  if (checked.state == Verdict::kWaiting ||
      (checked.state == Verdict::kServing && verdict.state >= Verdict::kNeedsRecovery)) {
    checked = {verdict.state, "", verdict.advice};
  }
}

void Shards::Vouch(int leader) {
  Machine& head = state_.machines[leader];
  for (const Machine& m : state_.machines) {
    if (m.leader != leader || m.checked.state != Verdict::kServing ||
        head.checked.state != Verdict::kWaiting) {
      continue;
    }
    head.checked = {};
  }
  for (Machine& m : state_.machines) {
    if (m.leader == leader &&
        (m.checked.state != Verdict::kServing || head.checked.state != Verdict::kWaiting))
      m.checked = head.checked;
  }
}

void Shards::CheckIn(int leader) {
  const ShardId id = log(leader).shard->id;
  if (id == kFirstShard && Serves(leader))
    (void)Apply(leader, shards::UpdateShard{Present(leader).shard});
  if (Planted(Mutant::kNoCheckIn)) Settle(leader, {});
  Ask(leader, WitnessOf(id, log(leader).shard->directory));
}

void Shards::Ask(int leader, ShardId other) {
  const int knower = Route(leader, other);
  if (knower == kNobody || knower == leader) return;
  const Condition verdict = Testify(knower, leader);
  const ShardState& own = *log(leader).shard;
  if (verdict.state < Verdict::kNeedsRecovery && other != WitnessOf(own.id, own.directory)) return;
  if (verdict.state != Verdict::kServing || !own.unsettled) return Settle(leader, verdict);
  (void)Apply(leader, shards::SettleSlots{});
}

void Shards::Waive(int leader) {
  const Machine& machine = state_.machines[leader];
  const std::shared_ptr<const ShardState> own = log(leader).shard;
  if (!own || machine.checked.state != Verdict::kWaiting) return;
  for (const shards::ShardInfo& other : own->directory.shards) {
    if (machine.leader == leader && !Planted(Mutant::kWaiverOverrules)) Ask(leader, other.id);
  }
  if (machine.leader != leader || machine.checked.state != Verdict::kWaiting) return;
  const shards::Standing subject = Present(leader);
  if (!Planted(Mutant::kWaiverBesideOwner) &&
      !WhyNoWaiver(subject, SurveyFrom(leader, PlacesOfOwners(subject))).empty())
    return;
  NoteWaiver(state_, leader);
  Settle(leader, {});
}

Condition Shards::Testify(int witness, int leader) {
  const shards::Standing subject = Present(leader);
  const shards::Standing own = Present(witness);
  if (const Condition verdict = Judge(own, subject); verdict.state >= Verdict::kNeedsRecovery)
    Settle(witness, verdict);
  if (state_.machines[witness].checked.state >= Verdict::kNeedsRecovery) return Machine().checked;
  std::vector<Surveyed> places = SurveyFrom(witness, PlacesOfCopies(subject, own.state.directory));
  // A shard other than the witness is asked only for a waiver.
  const bool blind = Planted(Mutant::kCopiesIgnored) ||
                     (Planted(Mutant::kWaiverBesideOwner) && !subject.HasWitness(own.shard.id));
  std::erase_if(places,
                [&](const Surveyed& place) { return blind || MachineAt(place.address) == leader; });
  Condition verdict = std::ranges::max(JudgeCopies(subject, own.state.directory, places),
                                       Judge(subject, own), {}, &Condition::state);
  if (verdict.state != Verdict::kServing || !subject.HasWitness(own.shard.id)) return verdict;
  (void)Apply(witness, shards::UpdateShard{subject.shard});
  (void)Apply(witness, shards::MergeDirectory{{.slots = subject.state.directory.slots}});
  NoteConfirmed(state_, witness, leader);
  GiveUsers(witness, leader);
  return verdict;
}

// --- Migrating ---

Status Shards::Send(int leader, const shards::Step& step) {
  const ShardState& own = *log(leader).shard;
  const bool witnesses = step.kind == StepKind::kWitness;
  if (witnesses && Planted(Mutant::kCommitNotWitnessed)) return {};
  const int to =
      Route(leader, witnesses ? WitnessOf(own.id, own.directory) : step.migration.target);
  if (to == kNobody || (!witnesses && !Serves(to))) return {StatusCode::kUnavailable, "no answer"};
  NoteDealings(state_, leader);
  return Apply(to, step, log(leader).writes & WritesIn(state_, step.migration.slots));
}

// Takes one step of the oldest open export.
bool Shards::Export(int leader) {
  using Do = shards::ExportDriver::Verb;
  const std::shared_ptr<const ShardState> own = log(leader).shard;
  const auto open = std::ranges::find_if_not(own->exports, &shards::Migration::ended);
  Exporter& exporter = state_.machines[leader].exporter;
  if (open == own->exports.end() || open->number != exporter.number) exporter = {};
  if (open == own->exports.end()) return false;
  exporter.number = open->number;
  const shards::ExportDriver::Action action = *exporter.driver.Next(*open);
  Status status;
  if (action.verb == Do::kLog) {
    status = Apply(leader, action.step);
  } else if (action.verb != Do::kSync) {
    status = Send(leader, action.step);
  }
  if (status.code() == StatusCode::kBusy && open->phase == shards::Phase::kCopying) return false;
  exporter.chunks += status.ok() && action.step.kind == StepKind::kChunk;
  exporter.driver.OnDone(action, status, exporter.chunks);
  return status.ok() || status.code() == StatusCode::kInvalidArgument ||
         open->phase < shards::Phase::kCommitted;
}

void Shards::WatchImport(int leader) {
  const std::shared_ptr<const ShardState> own = log(leader).shard;
  const shards::Migration* const import = CurrentImport(*own);
  if (import == nullptr) return;
  if (const int source = Route(leader, import->source); Serves(source)) {
    NoteDealings(state_, leader);
    (void)Apply(source, shards::Step{StepKind::kInquire, *import});
  }
  if (import->phase == shards::Phase::kCopying && Serves(leader))
    (void)Apply(leader, shards::Step{StepKind::kGiveUp, *import});
}

// --- Rounds ---

bool Shards::Work() {
  const uint64_t before = Progress(state_);
  bool changed = false;
  for (int l = 0; l < state_.size(); ++l) {
    if (state_.machines[l].leader != l || !log(l).shard) continue;
    Vouch(l);
    if (state_.machines[l].checked.state == Verdict::kWaiting) CheckIn(l);
    if (Serves(l) && !log(l).shard->garbage.empty()) {
      (void)Change(l, [this](ShardState& next, Writes& writes) {
        writes &= ~WritesIn(state_, std::exchange(next.garbage, {}));
        return Status();
      });
    }
    changed |= Serves(l) && Export(l);
  }
  return changed || Progress(state_) != before;
}

bool Shards::Gossip() {
  const uint64_t before = Progress(state_);
  for (int l = 0; l < state_.size(); ++l) {
    if (Serves(l)) CheckIn(l);
    for (ShardId id = kFirstShard; Serves(l) && id < log(l).shard->id; ++id) {
      const int hub = Route(l, id);
      if (!Serves(hub) || !Serves(l)) continue;
      if (log(l).shard->directory != log(hub).shard->directory) {
        NoteDealings(state_, l);
        NoteDealings(state_, hub);
        (void)Apply(hub, shards::MergeDirectory{log(l).shard->directory});
        (void)Apply(l, shards::MergeDirectory{log(hub).shard->directory});
      }
      GiveUsers(hub, l);
      break;
    }
  }
  for (int l = 0; l < state_.size() && Progress(state_) == before; ++l) {
    if (Serves(l)) WatchImport(l);
  }
  return Progress(state_) != before;
}

void Shards::CheckRest() {
  std::array<int, kShardIdMax + 1> near_first{};  // Per shard: serving leaders that reach shard 1.
  int first = kNobody;
  for (int l = 0; l < state_.size(); ++l) {
    if (Serves(l) && log(l).shard->id == kFirstShard) first = l;
  }
  for (int l = 0; first != kNobody && l < state_.size(); ++l) {
    if (Serves(l) && servers_.Reaches(first, l)) ++near_first[log(l).shard->id];
  }
  state_.Require(state_.beyond_limits || std::ranges::max(std::span(near_first).subspan(2)) <= 1,
                 "3: two copies of a shard serve, and both reach its witness");
  if (std::cmp_equal(std::ranges::count(near_first, 1), state_.listed.count()))
    state_.forgetful.reset();
}

}  // namespace kiwi::identity::sim
