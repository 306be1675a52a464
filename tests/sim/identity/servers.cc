#include "sim/identity/servers.h"

#include <algorithm>

#include "raft/identity/admission.h"
#include "raft/identity/cache.h"
#include "raft/identity/sole_voter.h"
#include "sim/identity/caches.h"
#include "sim/identity/jobs.h"
#include "sim/identity/ledger.h"
#include "sim/identity/mutant.h"
#include "sim/identity/shards.h"

namespace kiwi::identity::sim {
namespace {

bool Votes(const raft::Membership& group, raft::NodeId id) {
  return std::ranges::binary_search(group.voters, id);
}

void Insert(std::vector<raft::NodeId>* ids, raft::NodeId id) {
  ids->insert(std::ranges::lower_bound(*ids, id), id);
}

bool Lists(const raft::Membership& group, int machine) {
  return std::ranges::any_of(group.members, [machine](const raft::Member& member) {
    return member.raft_host[1] == 'a' + machine;
  });
}

std::string NameOfFile(const Log& file) {
  return std::to_string(file.tip) + "-" + std::to_string(std::hash<Writes>()(file.writes));
}

}  // namespace

bool Servers::Reaches(int from, int to) const {
  if (to == kNobody || to >= state_.size()) return false;
  const Machine& a = state_.machines[from];
  const Machine& b = state_.machines[to];
  return a.up && b.up && a.cut == b.cut;
}

NodeView Servers::View(int machine) const {
  const Machine& m = state_.machines[machine];
  const Drive& d = m.drive;
  const Address address = AddressOfMachine(machine);
  NodeView view{
      .self = {.id = d.node,
               .raft_host = address.host,
               .raft_port = address.port,
               .disk_id = d.id,
               .feature_level = raft::kBaseFeatureLevel},
      .peers = m.foreign ? Peers{} : state_.layout->peers[machine],
      .disk = d.kind,
      .membership = d.group(),
      .fenced_by = d.fenced_by,
      .removed = d.removed,
      .maybe_short = d.maybe_short && !Planted(Mutant::kShortLogTrusted),
      .diverged = d.diverged,
      .leader = m.leader == kNobody ? raft::kNoNode : drive(m.leader).node,
      .last_term = Planted(Mutant::kDonorByLength) ? 0 : d.log.term,
      .last_index = d.log.index,
      .applied_index = d.log.index,
      .staged = d.staged ? NameOfFile(*d.staged) : "",
  };
  view.forked = d.forked;
  view.lost_unsynced = view.maybe_short && d.lost_unsynced;
  if (d.record) view.record = *d.record;
  if (Planted(Mutant::kListIgnored) && !view.peers.bootstrap) view.peers.may_add = true;
  for (int other = 0; view.orphaned() && other < state_.size(); ++other) {
    const Drive& d2 = drive(other);
    if (!Reaches(other, machine) || !Lists(d2.group(), machine)) continue;
    const NodeView greeter{
        .disk = d2.kind,
        .membership = {.cluster_id = d2.group().cluster_id, .shard = d2.group().shard},
        .fenced_by = d2.fenced_by,
        .removed = d2.removed};
    if (IsCaller(view, greeter) && !Planted(Mutant::kCallerIgnored))
      view.caller = AddressOfMachine(other);
  }
  return view;
}

Condition Servers::Describe(int machine) {
  const Condition condition = DescribeDisk(machine);
  if (condition.state == identity::State::kServing || !state_.machines[machine].names_job())
    return condition;
  return {condition.state, "a recovery is under way"};
}

Condition Servers::DescribeDisk(int machine) {
  if (drive(machine).kind == Disk::kUninitialized) return Enter(machine, /*act=*/false);
  const bool led = state_.machines[machine].leader != kNobody;
  if (led) return drive(machine).log.shard ? state_.machines[machine].checked : Condition();
  const Condition condition = ConditionOf(View(machine));
  return condition.state != identity::State::kServing
             ? condition
             : Condition{identity::State::kWaiting, "there is no leader", Advice::kRecover};
}

Result<std::string> Servers::Handle(int machine, const Request& request) {
  Drive& d = drive(machine);
  if (const auto token = request.As(kAdopt)) {
    KIWI_RETURN_IF_ERROR(Take(machine, *token));
  } else if (const auto fence = request.As(kFence)) {
    if (fence->IsStaleFor(View(machine)))
      return Status(StatusCode::kInvalidArgument, "the node belongs to a later generation");
    Fence(machine, fence->successor);
  } else if (request.As(kStageOwn)) {
    if (d.log.index == 0) return Status(StatusCode::kInvalidArgument, "no data");
    d.staged = d.log;
    return NameOfFile(d.log);
  } else if (const auto job = request.As(kStoreJob)) {
    KIWI_RETURN_IF_ERROR(Jobs(state_).Accept(machine, *job));
  } else if (request.As(kReadJob)) {
    JobStatus status = {.blocked = state_.machines[machine].blocked()};
    if (d.job) status.job = d.job->job;
    return Encode(status);
  } else if (request.As(kWriteStaged)) {
    d.staged = state_.upload;
    return NameOfFile(*d.staged);
  } else {
    return Encode(View(machine));
  }
  return Encode(rpc::Nothing());
}

void Servers::Wipe(int machine) {
  Drive& d = drive(machine);
  ++state_.machines[machine].disks;
  uint64_t id = NewId(*this);
  if (Planted(Mutant::kWipeKeepsDiskId)) id = machine + 1;
  d = {.id = id, .node = static_cast<raft::NodeId>(machine + 1)};
}

// --- Raft ---

bool Servers::Runs(int machine) const {
  const Drive& d = drive(machine);
  return state_.machines[machine].up && (d.kind == Disk::kIntact || d.kind == Disk::kEmpty) &&
         (d.fenced_by == 0 || Planted(Mutant::kFenceIgnored)) && !d.removed && !d.diverged;
}

bool Servers::Connects(int leader, int machine) const {
  const raft::Membership& group = drive(leader).group();
  const Drive& d = drive(machine);
  if (!Runs(machine) || !Reaches(leader, machine) || d.group().generation != group.generation)
    return false;
  const raft::Member* const member = group.Find(d.node);
  if (member == nullptr || (member->disk_id != d.id && !Planted(Mutant::kAnyDiskVotes)))
    return false;
  const int home = MachineAt(AddressOf(*member));
  if (machine != leader && d.node == drive(leader).node) return false;
  if (home == machine) return true;
  // A disk that has moved tells the others its new address, unless its twin is connected at the old
  // one.
  return (machine == leader || Lists(d.group(), leader)) &&
         (group.members.size() == 1 || drive(home).id != d.id || !Runs(home) ||
          drive(home).maybe_short || !Reaches(leader, home));
}

bool Servers::IsMajority(int leader, FunctionRef<bool(int)> counts) const {
  const raft::Membership& group = drive(leader).group();
  std::bitset<kWritesMax> votes;
  for (int m = 0; m < state_.size(); ++m) {
    if (counts(m) && Votes(group, drive(m).node) && Connects(leader, m)) votes.set(drive(m).node);
  }
  return 2 * votes.count() > group.voters.size();
}

void Servers::Disconnect() {
  std::vector<Machine>& machines = state_.machines;
  for (int l = 0; l < state_.size(); ++l) {
    const auto follows = [&](int m) { return machines[m].leader == l; };
    if (!follows(l) || (Connects(l, l) && IsMajority(l, follows))) continue;
    machines[l].leader = kNobody;
    if (Runs(l)) drive(l).log.index += 3;  // It keeps appending for a moment.
  }
  for (int m = 0; m < state_.size(); ++m) {
    const int l = machines[m].leader;
    if (l != kNobody && (machines[l].leader != l || !Connects(l, m))) machines[m].leader = kNobody;
  }
}

void Servers::CatchUp(int leader, int machine) {
  Drive& d = drive(machine);
  d.log = drive(leader).log;
  if (d.kind == Disk::kEmpty) d.checkpoint = d.log;
  d.kind = Disk::kIntact;
  d.stored |= d.log.writes;
  const auto is_twin = [&d](const Machine& m) { return &m.drive != &d && m.drive.id == d.id; };
  if (d.copy && std::ranges::any_of(state_.machines, is_twin)) NoteCopy(state_, d);
  d.maybe_short = d.lost_unsynced = false;
  d.copy &= d.job != nullptr;  // The job on a copy may run a second time.
  d.record.reset();
}

void Servers::Commit(int leader, FunctionRef<void(Log&)> change, bool sync) {
  for (Machine& m : state_.machines) {
    if (m.leader != leader) continue;
    if (sync) m.drive.synced.reset();
    if (!sync && !m.drive.synced) m.drive.synced = m.drive.log;
  }
  Log& log = drive(leader).log;
  state_.parents.push_back(log.tip);
  log.tip = state_.parents.size() - 1;
  ++log.index;
  change(log);
  if (log.shard && !IsSuperseded(state_, *log.membership))
    state_.newest_entry[log.membership->shard] = log.tip;
  for (int m = 0; m < state_.size(); ++m) {
    if (state_.machines[m].leader == leader) CatchUp(leader, m);
  }
}

void Servers::ChangeMembership(int leader, FunctionRef<void(raft::Membership&)> change) {
  Commit(leader, [&](Log& log) {
    auto next = std::make_shared<raft::Membership>(*log.membership);
    change(*next);
    next->index = log.index;
    if (next->voters != log.membership->voters) next->voters_term = log.term;
    log.membership = std::move(next);
  });
  Disconnect();
}

void Servers::CommitLearner(int leader, const raft::Member& member) {
  ChangeMembership(leader, [&member](raft::Membership& group) {
    group.Put(member);
    std::erase(group.voters, member.id);
    if (!group.HasRole(member.id)) Insert(&group.learners, member.id);
  });
}

void Servers::CommitRemoval(int leader, raft::NodeId id) {
  ChangeMembership(leader, [id](raft::Membership& group) {
    std::erase(group.voters, id);
    std::erase(group.learners, id);
    std::erase_if(group.members, [id](const raft::Member& member) { return member.id == id; });
  });
}

bool Servers::IsOutgrown(int machine) const {
  const Drive& d = drive(machine);
  if (d.group().voters != std::vector{d.node}) return false;
  for (int m = 0; m < state_.size(); ++m) {
    const raft::Membership& group = drive(m).group();
    if (m != machine && Reaches(m, machine) && !drive(m).removed && Lists(group, machine) &&
        group.generation == d.group().generation && group.index > d.group().index &&
        group.voters != d.group().voters) {
      return true;
    }
  }
  return false;
}

bool Servers::Listen(int machine) {
  Drive& d = drive(machine);
  if (!Runs(machine) || d.maybe_short || d.group().voters.size() != 1) return false;
  const bool leads = state_.machines[machine].leader == machine;
  if (Planted(leads ? Mutant::kForkKeepsLeading : Mutant::kSoleVoterLeadsAtOnce)) return false;
  const NodeView self = View(machine);
  for (int m = 0; m < state_.size() && (leads || MustListen(self)); ++m) {
    const raft::Membership& group = drive(m).group();
    const bool meet = Lists(d.group(), m) || (!drive(m).removed && Lists(group, machine));
    if (m == machine || !meet || !Reaches(m, machine)) continue;
    const Rollback rollback = JudgeRollback(self, {.has_led = leads}, group);
    if (rollback == Rollback::kNone) continue;
    if (rollback == Rollback::kFollow) {
      d.maybe_short = true;
    } else {
      d.fenced_by = group.generation;
      d.forked = d.was_fenced = true;
    }
    Disconnect();
    return true;
  }
  return false;
}

bool Servers::Elect(int candidate) {
  Drive& d = drive(candidate);
  const auto grants = [&](int m) {
    const Drive& voter = drive(m);
    return state_.machines[m].leader == kNobody && !voter.maybe_short &&
           std::tie(voter.log.term, voter.log.index) <= std::tie(d.log.term, d.log.index);
  };
  if (d.kind != Disk::kIntact || !grants(candidate) || !Connects(candidate, candidate) ||
      !Votes(d.group(), d.node) || !IsMajority(candidate, grants)) {
    return false;
  }
  const bool needs_copy =
      !IsMajority(candidate, [&](int m) { return grants(m) && !drive(m).copy; });
  if ((needs_copy || d.copy) && !IsOutgrown(candidate)) NoteCopy(state_, d);
  for (int m = 0; m < state_.size(); ++m) {
    if (!grants(m) || !Connects(candidate, m)) continue;
    drive(m).diverged = !state_.IsPrefix(drive(m).log, d.log);
    if (!drive(m).diverged) state_.machines[m].leader = candidate;
  }
  d.log.term = ++state_.last_term;
  state_.machines[candidate].exporter = {};
  Commit(candidate, [](Log&) {});
  Disconnect();
  return true;
}

// Connects the members, notifies removed ones, and promotes a learner or stores a new address.
bool Servers::Lead(int leader) {
  bool changed = false;
  for (int m = 0; m < state_.size(); ++m) {
    Drive& d = drive(m);
    const raft::Membership& group = drive(leader).group();
    if (state_.machines[m].leader == kNobody && Connects(leader, m)) {
      d.diverged = !state_.IsPrefix(d.log, drive(leader).log);
      changed = true;
      if (d.diverged) continue;
      state_.machines[m].leader = leader;
      d.synced.reset();
      CatchUp(leader, m);
    } else if (state_.machines[m].leader == kNobody && Runs(m) && Reaches(leader, m) &&
               d.group().generation == group.generation && Lists(d.group(), leader) &&
               d.group().index <= group.index &&
               std::ranges::count(group.members, d.id, &raft::Member::disk_id) == 0) {
      d.removed = changed = true;
    }
  }
  for (int m = 0; m < state_.size() && !changed; ++m) {
    if (state_.machines[m].leader != leader) continue;
    const raft::Membership& group = drive(leader).group();
    const raft::NodeId id = drive(m).node;
    if (Votes(group, id) && MachineAt(AddressOf(*group.Find(id))) == m) continue;
    ChangeMembership(leader, [&](raft::Membership& next) {
      next.Put(View(m).self);
      if (std::erase(next.learners, id) != 0) Insert(&next.voters, id);
    });
    changed = true;
  }
  Disconnect();
  return changed;
}

void Servers::Write(int leader, int slot) {
  if (!CheckService(state_, leader, slot) || state_.writes.size() == kWritesMax) return;
  // A new write adds nothing if there already is one that only the current members have.
  const Log& log = drive(leader).log;
  Writes exclusive = log.writes & state_.owed & state_.writes_in[slot];
  state_.ForEachLog([&](const Log& other) {
    if ((exclusive & other.writes).none()) return;
    const auto is_live = [&](const Machine& m) {
      return &m.drive.log == &other && m.leader == leader;
    };
    if (std::ranges::none_of(state_.machines, is_live)) exclusive &= ~other.writes;
  });
  if (exclusive.any()) return;
  const size_t write = state_.writes.size();
  state_.writes.push_back({log.membership->cluster_id, log.membership->generation});
  state_.owed.set(write);
  state_.writes_in[slot].set(write);
  Commit(leader, [write](Log& next) { next.writes.set(write); }, /*sync=*/false);
}

void Servers::Serve() {
  for (int l = 0; l < state_.size(); ++l) {
    if (state_.machines[l].leader != l) continue;
    const std::shared_ptr<const shards::ShardState> own = drive(l).log.shard;
    if (!own) Write(l, 0);
    if (!own || state_.machines[l].checked.state != identity::State::kServing) continue;
    const shards::SlotSet frozen = own->migrating() ? own->Frozen() : shards::SlotSet();
    for (int slot = 0; slot < kSlots; ++slot) {
      const auto first = static_cast<uint16_t>(slot * (kSlotCount / kSlots));
      if (own->owned.Contains(first) && !frozen.Contains(first)) Write(l, slot);
    }
  }
}

// --- Identity ---

Status Servers::Take(int machine, const JoinToken& token) {
  NodeView self = View(machine);
  state_.Require(token.Valid(), "a join token is not valid");
  if (Planted(Mutant::kClusterIdIgnored)) self.membership = {};
  if (HasTaken(self, token)) return {};
  KIWI_RETURN_IF_ERROR(CheckToken(self, token));
  Drive& old = drive(machine);
  Drive next{.node = FindReservation(token, self)->node, .kind = Disk::kEmpty};
  next.id = token.membership.Find(next.node)->disk_id;
  if (token.donor == raft::kNoNode || token.donor == next.node) {
    next.kind = Disk::kIntact;
    next.record = std::make_shared<JoinToken>(token);
    if (token.donor == next.node) next.log = token.staged.empty() ? old.log : *old.staged;
    if (Planted(Mutant::kSurvivorKeepsKeys)) next.log.writes = old.log.writes;
    ++next.log.index;
    ApplyCommands(token, &next.log);
  }
  next.log.membership = std::make_shared<raft::Membership>(token.membership);
  next.checkpoint = next.log;
  next.stored = next.log.writes;
  next.copy = old.copy;
  next.job = old.job;
  ++state_.machines[machine].disks;
  NoteToken(state_, machine, token, next.log);
  old = std::move(next);
  state_.machines[machine].Restart();
  Disconnect();
  return {};
}

void Servers::Fence(int machine, const raft::Membership& successor) {
  if (!IsFencedBy(View(machine), successor)) return;
  drive(machine).fenced_by = successor.generation;
  drive(machine).was_fenced = true;
  Disconnect();
}

bool Servers::Hear(int machine, const NodeView& self, const NodeView& other) {
  if (const JoinToken* const record = OfferedRecord(self, other))
    return !HasTaken(self, *record) && Take(machine, *record).ok();
  if (!IsFencedBy(self, NewestKnown(other)) || Planted(Mutant::kNoGreeting)) return false;
  Fence(machine, NewestKnown(other));
  return true;
}

bool Servers::Greet(int from, int to) {
  const Drive& a = drive(from);
  const Drive& b = drive(to);
  if (from == to || a.removed || !Reaches(from, to) || !Lists(a.group(), to)) return false;
  // Saves time: neither has anything to tell.
  if (a.group().generation == b.group().generation &&
      (a.fenced_by == b.fenced_by && !a.record && !b.record)) {
    return false;
  }
  const NodeView caller = View(from);
  const NodeView callee = View(to);
  return Hear(to, callee, caller) || Hear(from, caller, callee);
}

std::vector<Surveyed> Servers::SurveyFrom(int machine, std::span<const Address> addresses) const {
  std::vector<Surveyed> surveyed;
  for (const Address& address : addresses) {
    if (Reaches(machine, MachineAt(address))) {
      surveyed.push_back({.address = address, .view = View(MachineAt(address))});
    } else if (!Planted(Mutant::kSilentPeerIgnored)) {
      surveyed.push_back({.address = address});
    }
  }
  return surveyed;
}

Status Servers::Ask(int machine, const NodeView& self, int leader, bool act) {
  if (!Reaches(machine, leader) || state_.machines[leader].leader != leader)
    return {StatusCode::kBusy, "no leader"};
  const Drive& d = drive(leader);
  const raft::Member* const known = FindMember(d.group(), AddressOfMachine(machine));
  KIWI_ASSIGN_OR_RETURN(JoinToken token,
                        Admit(d.group(), d.node, self, known, Connects(leader, machine), *this));
  if (!act) return {};
  CommitLearner(leader, *token.membership.Find(token.reservations.front().node));
  token.membership = d.group();
  return Take(machine, token);
}

Status Servers::Bootstrap(int machine, const NodeView& self) {
  std::vector<Surveyed> nodes = SurveyFrom(machine, self.peers.listed);
  nodes.push_back({.address = AddressOfMachine(machine), .view = self});
  for (Surveyed& node : nodes) {
    if (Planted(Mutant::kSilentPeerIgnored)) node.view->peers.may_add = true;
  }
  KIWI_ASSIGN_OR_RETURN(const JoinToken record, PlanBootstrap(nodes, 0, 1, *this));
  NoteBootstrap(state_, record);
  // The other initial members get the record in later rounds.
  return Take(MachineAt(record.reservations.front().address), record);
}

Condition Servers::Enter(int machine, bool act) {
  const NodeView self = View(machine);
  const std::vector<Surveyed> contacts = SurveyFrom(machine, ContactsOf(self));
  for (const Surveyed& contact : contacts) {
    const JoinToken* const record = contact.view ? OfferedRecord(self, *contact.view) : nullptr;
    if (act && record != nullptr && Take(machine, *record).ok()) return {};
  }
  Step step = NextStep(self, contacts);
  if (step.action == Step::Action::kBootstrap && act && Bootstrap(machine, self).ok()) return {};
  if (step.action == Step::Action::kAsk) {
    const Status asked = Ask(machine, self, MachineAt(step.leader), act);
    if (act && asked.ok()) return {};
    if (asked.code() == StatusCode::kInvalidArgument) step.condition.advice = Advice::kAdd;
  }
  return step.condition;
}

bool Servers::Run(int rounds) {
  const int size = state_.size();
  for (; rounds > 0; --rounds) {
    bool changed = false;
    for (int m = 0; m < size; ++m) changed |= Listen(m);
    for (int m = 0; m < size; ++m) changed |= state_.machines[m].leader == m && Lead(m);
    for (int m = 0; m < size; ++m) changed |= Elect(m);
    Serve();  // Before the greetings, so that old disks can serve before they are fenced.
    for (int pair = 0; pair < size * size; ++pair) changed |= Greet(pair / size, pair % size);
    for (int m = 0; m < size; ++m) {
      const bool asks = drive(m).kind == Disk::kUninitialized ||
                        (drive(m).removed && state_.layout->hosts_by_pattern) ||
                        (state_.layout->cache() && RejoinsAfterFence(View(m)) &&
                         !Planted(Mutant::kFencedCacheWaits));
      if (state_.machines[m].up && asks)
        changed |= Enter(m, /*act=*/true).state == identity::State::kServing;
    }
    changed |= Jobs(state_).Work();
    const bool sharded = state_.layout->shard_size != 0;
    if (sharded) changed |= Shards(state_).Work();
    if (sharded && !changed) changed = Shards(state_).Gossip();
    if (state_.layout->cache()) changed |= Caches(state_).Work(/*idle=*/!changed);
    if (!changed) {
      CheckRest();
      CheckJobs(state_);
      if (sharded) Shards(state_).CheckRest();
      return true;
    }
  }
  return false;
}

// An old generation may keep serving only while it cannot meet a later one.
void Servers::CheckRest() {
  for (int m = 0; m < state_.size(); ++m) {
    if (state_.machines[m].leader == kNobody) continue;
    const raft::Membership& group = drive(m).group();
    state_.Require(!IsOutgrown(m), "3: a sole voter leads although its grown cluster calls it");
    for (int o = 0; o < state_.size(); ++o) {
      const Drive& other = drive(o);
      const bool meet = Lists(group, o) || (!other.removed && Lists(other.group(), m));
      state_.Require(!meet || !Reaches(m, o) || !SameShard(group, other.group()) ||
                         other.group().generation <= group.generation,
                     "3: an old generation serves although it has met a later one");
    }
  }
}

}  // namespace kiwi::identity::sim
