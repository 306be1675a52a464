#include "sim/identity/operator.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "raft/identity/admission.h"
#include "raft/identity/recovery.h"
#include "sim/identity/ledger.h"
#include "sim/identity/link.h"
#include "sim/identity/mutant.h"
#include "sim/identity/recover.h"
#include "sim/identity/servers.h"
#include "sim/identity/shards.h"

namespace kiwi::identity::sim {
namespace {

// Performs one action. The operator is on the same side of the cut as the machine that the action
// names.
class Operator {
 public:
  Operator(State& state, const Action& action)
      : state_(state),
        servers_(state),
        action_(action),
        link_(state, action.a > kAll && state.machines[action.a].cut) {}

  void Act();

 private:
  void Harm(int m);
  void CutPower(int m);
  int FindLeader(int machine) const;
  void Create(const std::vector<int>& machines, bool stores_record);
  bool Add(int leader, int machine);
  void Replace(int leader, raft::NodeId id, int machine);
  void AddShard(int machine);
  void Backup(int leader);
  Status RunRecover(const Command& command);
  Status Repeat(const JobContext& job, int machine);
  void FollowAdvice(int machine);

  State& state_;
  Servers servers_;
  const Action action_;
  Link link_;
  std::vector<Surveyed> surveyed_;     // By the latest recovery.
  const JobContext* found_ = nullptr;  // The stored job that it has found.
};

void Operator::CutPower(int m) {
  Machine& machine = state_.machines[m];
  Drive& drive = machine.drive;
  const bool accepted = static_cast<Loss>(action_.b) == Loss::kUnsynced;
  if (!accepted) {
    drive.log = drive.checkpoint;
    ++machine.disks;
  } else if (drive.synced && (action_.c >> m & 1) != 0) {
    state_.unsynced |= drive.log.writes & ~drive.synced->writes;
    drive.log = *drive.synced;
  }
  drive.synced.reset();
  drive.lost_unsynced = accepted && (drive.lost_unsynced || !drive.maybe_short);
  drive.maybe_short = true;
}

void Operator::Harm(int m) {
  Machine& machine = state_.machines[m];
  Drive& drive = machine.drive;
  const bool intact = drive.kind == Disk::kIntact;
  switch (action_.verb) {
    case Verb::kWipe:
    case Verb::kReuse:
      servers_.Wipe(m);
      machine.foreign = action_.verb == Verb::kReuse;
      machine.up |= machine.foreign;
      break;
    case Verb::kCrash:
      machine.up = false;
      break;
    case Verb::kStart:
      machine.up = true;
      if (state_.layout->cache()) servers_.Wipe(m);
      if (Planted(Mutant::kFenceNotDurable)) drive.fenced_by = 0;
      if (Planted(Mutant::kJobNotDurable)) drive.job.reset();
      break;
    case Verb::kCut:
      machine.cut = !machine.cut;
      return;
    case Verb::kHeal:
      machine.cut = false;
      return;
    case Verb::kDamage:
      if (!intact) return;
      drive.kind = Disk::kDamaged;
      drive.record.reset();
      if (action_.b > 0) drive.checkpoint = {.membership = drive.checkpoint.membership};
      if (action_.b > 1) {
        drive.checkpoint = {};
        drive.fenced_by = 0;
        drive.forked = false;
        drive.job.reset();
      }
      drive.log = drive.checkpoint;
      drive.synced.reset();
      ++machine.disks;
      break;
    case Verb::kPowerCut:
      if (!intact) return;
      CutPower(m);
      break;
    case Verb::kSnapshot:
      if (!machine.foreign) machine.shelved = drive;
      return;
    case Verb::kPutBack:
      if (!machine.shelved) return;
      drive = *machine.shelved;
      drive.copy = true;
      ++machine.disks;
      machine.foreign = false;
      break;
    default:
      return;
  }
  machine.Restart();
}

int Operator::FindLeader(int machine) const {
  if (machine > kAll) return state_.machines[machine].leader;
  for (const Machine& m : state_.machines) {
    if (m.leader != kNobody && !m.foreign && !m.cut) return m.leader;
  }
  return kNobody;
}

void Operator::Create(const std::vector<int>& machines, bool stores_record) {
  std::vector<Address> addresses(machines.size());
  std::ranges::transform(machines, addresses.begin(), AddressOfMachine);
  const std::vector<Surveyed> nodes = Survey(link_, addresses);
  const bool stored = stores_record && state_.job_record;
  if (stored && !Planted(Mutant::kRecordNotStored)) {
    if (CheckUnspent(nodes, *state_.job_record).ok())
      (void)Deliver(link_, nodes, *state_.job_record);
    return;
  }
  const Result<JoinToken> record = PlanBootstrap(nodes, 0, 1, servers_);
  if (!record.ok()) return;
  state_.Require(!stored, "2: a repeated job bootstraps a second cluster");
  NoteBootstrap(state_, *record);
  if (stores_record) state_.job_record = std::make_shared<JoinToken>(*record);
  (void)Deliver(link_, nodes, *record);
}

bool Operator::Add(int leader, int machine) {
  const raft::Membership& group = state_.machines[leader].drive.group();
  const Address address = AddressOfMachine(machine);
  if (FindMember(group, address) != nullptr) return false;
  servers_.CommitLearner(
      leader, {.id = group.last_id + 1, .raft_host = address.host, .raft_port = address.port});
  return true;
}

void Operator::Replace(int leader, raft::NodeId id, int machine) {
  const Drive& own = state_.machines[leader].drive;
  raft::Membership group = own.group();
  if (group.Find(id) == nullptr || id == own.node) return;
  raft::Member member = *group.Find(id);
  if (machine == kNobody) machine = MachineAt(AddressOf(member));
  const Machine& chosen = state_.machines[machine];
  const bool mistyped = chosen.leader == leader && chosen.drive.node != id &&
                        AddressOf(*group.Find(chosen.drive.node)) == AddressOfMachine(machine);
  if (!servers_.Reaches(leader, machine)) {
    member.raft_host = AddressOfMachine(machine).host;
    member.disk_id = NewId(servers_);
    servers_.CommitLearner(leader, member);
    return;
  }
  if (mistyped && Planted(Mutant::kAnyNodeAppointed))
    std::erase(group.members, raft::Member(*group.Find(chosen.drive.node)));
  NodeView view = servers_.View(machine);
  if (Planted(Mutant::kClusterIdIgnored)) view.membership = {};
  Result<JoinToken> token = Appoint(group, own.node, view, id, servers_);
  if (!token.ok()) return;
  state_.Require(!mistyped, "4: replace wipes another member");
  link_.set_cut(state_.machines[leader].cut);
  servers_.CommitLearner(leader, *token->membership.Find(id));
  token->membership = own.group();
  (void)link_.Ask(AddressOfMachine(machine), kAdopt, *token);
}

void Operator::AddShard(int machine) {
  std::vector<Address> addresses = state_.layout->peers[machine].listed;
  addresses.insert(addresses.begin(), AddressOfMachine(machine));
  for (int m = 0; m < state_.size(); ++m) {
    const Machine& first = state_.machines[m];
    if (first.leader == m && first.cut == link_.cut() &&
        first.drive.group().shard == shards::kFirstShard)
      return (void)Shards(state_).Add(m, link_, addresses);
  }
}

void Operator::Backup(int leader) {
  for (int m = 0; m < state_.size(); ++m) {
    const Machine& machine = state_.machines[m];
    const Drive& drive = machine.drive;
    if (machine.leader != m || (m != leader && (!drive.log.shard || action_.a != kAll))) continue;
    const bool sound = servers_.Describe(m).state == identity::State::kServing &&
                       !IsSuperseded(state_, drive.group());
    state_.backups[drive.group().shard] = drive.log;
    state_.backup_times[drive.group().shard] = sound ? ++state_.time_s : 0;
  }
}

Status Operator::RunRecover(const Command& command) {
  RecoverRun run(state_, link_, command, action_.rounds);
  const Status status = run.Run();
  surveyed_ = run.surveyed();
  found_ = run.found();
  return status;
}

// If its donor has lost its data since, the operator repeats a command without that choice.
Status Operator::Repeat(const JobContext& job, int machine) {
  Command command = job.command;
  if (state_.layout->shard_size == 0) command.machine = machine;
  command.may_name_lost = true;
  command.donor = raft::kNoNode;
  command.all_shards |= job.job.automatic;
  return RunRecover(command);
}

// Where a message offers a choice, this takes the one that loses least.
void Operator::FollowAdvice(int machine) {
  const Machine& m = state_.machines[machine];
  if (!m.up) return;
  auto [state, reason, advice] = servers_.Describe(machine);
  if (state != identity::State::kServing && m.names_job()) {
    if (Repeat(state_.ContextOf(m.drive.job->job), machine).ok()) return;
    advice = Advice::kRecover;
  }
  if (state == identity::State::kFenced && advice == Advice::kNone) {  // "Stop this copy."
    servers_.Wipe(machine);
    state_.machines[machine].foreign = false;
    state_.machines[machine].Restart();
    return servers_.Disconnect();
  }
  if (state == identity::State::kWaiting && advice == Advice::kNone && m.drive.log.shard)
    return AddShard(machine);  // "kiwi-ctl shard add lists it."
  if (advice == Advice::kNone) return;
  const auto recover = [&](Source source) {
    return RunRecover({.machine = machine, .source = source, .may_name_lost = true});
  };
  Status recovered = RunRecover({.machine = machine, .all_shards = true});
  if (recovered.code() == StatusCode::kFailedPrecondition && Repeat(*found_, machine).ok()) return;
  if (!recovered.ok() && state_.layout->shard_size != 0) recovered = recover(Source::kSurvivors);
  const bool impossible = recovered.code() == StatusCode::kInvalidArgument ||
                          recovered.code() == StatusCode::kFailedPrecondition;
  if (impossible && advice != Advice::kAdd) {
    recovered = recover(Source::kFile);
    if (!recovered.ok() && advice == Advice::kCreate && state_.layout->shard_size == 0)
      return Create(state_.layout->initial_members, false);
    if (!recovered.ok()) (void)recover(Source::kNothing);
    return;
  }
  if (recovered.code() != StatusCode::kAborted) return;
  for (const Surveyed& node : surveyed_) {
    const int leader = node.view ? FindLeader(MachineAt(node.address)) : kNobody;
    if (leader == kNobody) continue;
    Add(leader, machine);
    const raft::Membership& group = state_.machines[leader].drive.group();
    if (advice != Advice::kAdd && state_.machines[leader].leader == leader)
      Replace(leader, FindMember(group, AddressOfMachine(machine))->id, machine);
    return;
  }
}

void Operator::Act() {
  const auto [verb, a, b, c, rounds, slip, slip_at] = action_;
  for (int m = 0; m < state_.size(); ++m) {
    if (a == m || a == kAll || a == AllOf(static_cast<int>(state_.ShardOf(m)))) Harm(m);
  }
  servers_.Disconnect();
  const int leader = FindLeader(a);
  switch (verb) {
    case Verb::kReuse: {
      Surveyed outsider{AddressOfMachine(a), servers_.View(a)};
      outsider.view->caller.reset();  // It was bootstrapped elsewhere.
      (void)servers_.Handle(a,
                            {kAdopt.name, Encode(*PlanBootstrap({&outsider, 1}, 0, 1, servers_))});
      return;
    }
    case Verb::kClone:
      if (a == b || state_.machines[a].drive.kind == Disk::kUninitialized) return;
      state_.machines[b].drive = state_.machines[a].drive;
      state_.machines[b].drive.copy = true;
      ++state_.machines[b].disks;
      state_.machines[b].Restart();
      return servers_.Disconnect();
    case Verb::kArrive:
      if (const auto late = std::exchange(state_.late, {});
          late && state_.machines[late->machine].up)
        (void)servers_.Handle(late->machine, late->request);
      return;
    case Verb::kCreate:
      return Create(a == kAll ? state_.layout->initial_members : std::vector{a}, false);
    case Verb::kJob:
      return Create(state_.layout->initial_members, true);
    case Verb::kRecover:
      (void)RunRecover(
          {.machine = std::max(a, 0),
           .source = static_cast<Source>(b),
           .donor = static_cast<raft::NodeId>(std::max(c, 0)),
           .all_shards = a == kAll && static_cast<Source>(b) != Source::kNothing && c <= 0});
      return;
    case Verb::kMove:
      return Shards(state_).Move(b, c);
    case Verb::kUsers:
      return Shards(state_).ChangeUsers();
    case Verb::kShardAdd:
      return AddShard(b);
    case Verb::kBackup:
      return Backup(leader);
    case Verb::kAdvice:
      return FollowAdvice(std::max(a, 0));
    default:
      break;
  }
  if (leader == kNobody) return;
  const Drive& own = state_.machines[leader].drive;
  const auto id = static_cast<raft::NodeId>(b);
  if (verb == Verb::kAdd) Add(leader, b);
  if (verb == Verb::kWaive) Shards(state_).Waive(leader);
  if (verb == Verb::kReplace) Replace(leader, id, c);
  if (verb == Verb::kRemove && id != own.node && own.group().Find(id) != nullptr)
    servers_.CommitRemoval(leader, id);
}

bool HasJobOfOperator(const Machine& m) { return m.drive.job && !m.drive.job->job.automatic; }

// Returns true if the nodes must get over the action by themselves.
bool IsGentle(const State& state, const Action& action) {
  constexpr std::array kGentle = {Verb::kCrash,  Verb::kStart,    Verb::kCut,
                                  Verb::kHeal,   Verb::kSnapshot, Verb::kArrive,
                                  Verb::kBackup, Verb::kMove,     Verb::kUsers};
  if (action.verb == Verb::kPowerCut)
    return static_cast<Loss>(action.b) == Loss::kUnsynced &&
           std::ranges::none_of(state.machines, HasJobOfOperator);
  if (action.verb == Verb::kRecover)
    return action.a == kAll && action.c == kNobody &&
           static_cast<Source>(action.b) != Source::kNothing;
  return std::ranges::count(kGentle, action.verb) != 0;
}

// Returns a machine that should serve and does not, or kNobody. It prefers one with advice, from
// `first` on.
int FindUnserved(State& state, int first) {
  Servers servers(state);
  // If two clusters exist, only an operator can assign a node that does not know its own cluster.
  std::set<uint64_t> clusters;
  for (const Machine& machine : state.machines) clusters.insert(machine.drive.group().cluster_id);
  clusters.erase(0);
  int found = kNobody;
  for (int i = 0; i < state.size(); ++i) {
    const int m = (first + i) % state.size();
    if (state.machines[m].drive.group().cluster_id == 0 && clusters.size() > 1) continue;
    const bool spare = state.machines[m].drive.kind == Disk::kUninitialized &&
                       !servers.View(m).caller &&
                       std::ranges::count(state.layout->initial_members, m) == 0 &&
                       m >= state.layout->shard_size * state.layout->shards &&
                       !state.listed[state.machines[m].added_as];
    const shards::ShardId added_as = state.machines[m].added_as;
    if (added_as != shards::kNoShard && !state.listed[added_as] &&
        (state.machines[m].drive.kind != Disk::kIntact || state.machines[m].leader == kNobody)) {
      continue;  // A shard that was never listed has nothing to recover.
    }
    const Condition condition = servers.Describe(m);
    if (spare || condition.state == identity::State::kServing) continue;
    if (condition.advice != Advice::kNone || state.machines[m].names_job() ||
        condition.state == identity::State::kFenced)
      return m;
    found = m;
  }
  return found;
}

// If no disk knows all shards any more, the operator sets up a new cluster.
bool KnowsAllShards(const State& state) {
  return std::ranges::any_of(state.machines, [&state](const Machine& m) {
    if (m.drive.kind != Disk::kIntact || !m.drive.log.shard) return false;
    auto unknown = state.listed;
    for (const shards::ShardInfo& entry : m.drive.log.shard->directory.shards)
      unknown.reset(entry.id);
    return unknown.none();
  });
}

void CheckSlots(State& state) {
  if (state.layout->shard_size == 0) return;
  shards::SlotSet served;
  for (int m = 0; m < state.size(); ++m) {
    if (state.machines[m].leader != m) continue;
    const shards::ShardState& own = *state.machines[m].drive.log.shard;
    state.Require(!served.Overlaps(own.owned) || state.beyond_limits,
                  "3: a slot ends with two owners");
    served = served | (own.owned - own.Frozen());
  }
  state.Require(served == shards::SlotSet::All() || state.beyond_limits,
                "7: a slot ends without service");
}

State SetUp(const Layout& layout) {
  State state{.layout = &layout, .random = Random(~uint64_t{0} / 3)};
  state.machines.resize(layout.peers.size());
  for (int m = 0; m < state.size(); ++m) Servers(state).Wipe(m);
  if (layout.initial_members.size() == 1 && layout.shard_size == 0) {
    // Save a copy of the first disk while it is the only voter.
    for (const Verb verb : {Verb::kCut, Verb::kSnapshot, Verb::kHeal}) Play(state, {verb, 0});
  }
  if (layout.bootstrapped) Play(state, {Verb::kCreate});
  for (int id = 2; id <= layout.shards; ++id) {
    Play(state, {Verb::kShardAdd, kAll, (id - 1) * layout.shard_size});
    Play(state, {Verb::kMove, kAll, id, id});
  }
  state.harmed = !layout.bootstrapped;
  return state;
}

}  // namespace

State Begin(const Layout& layout, uint64_t seed) {
  // Setting a cluster up takes as long as a short sequence, so all seeds share the result.
  static std::map<std::pair<const Layout*, Mutant>, State> starts;
  const auto [start, is_new] = starts.try_emplace({&layout, active_mutant});
  if (is_new) start->second = SetUp(layout);
  State state = start->second;
  state.random = Random(seed);
  return state;
}

void Play(State& state, const Action& action) {
  state.slip = action.slip;
  state.requests_until_slip = action.slip_at;
  state.harmed |= !IsGentle(state, action);
  Operator(state, action).Act();
  Servers servers(state);
  servers.Serve();
  state.Require(servers.Run(action.rounds) || action.rounds < kUntilRest,
                "7: the servers never come to rest");
}

void Finish(State& state, FunctionRef<void(const Action&)> played) {
  const auto play = [&](const Action& action) {
    played(action);
    Play(state, action);
  };
  for (int m = 0; m < state.size(); ++m) {
    if (!state.machines[m].up) play({.verb = Verb::kStart, .a = m, .rounds = 0});
  }
  play({Verb::kHeal});
  if (state.layout->shard_size != 0 && !KnowsAllShards(state)) return;
  int machine = kNobody;
  for (int commands = 0; state.violation.empty(); ++commands) {
    machine = FindUnserved(state, machine + 1);
    if (machine == kNobody) return CheckSlots(state);
    const auto asks_for_help = [](const Machine& m) { return m.blocked() && HasJobOfOperator(m); };
    state.Require(state.harmed || std::ranges::any_of(state.machines, asks_for_help),
                  "7: the nodes need an operator, although no disk has lost a synced write");
    state.Require(commands < 3 * state.size(), "7: the advice does not lead to service");
    play({Verb::kAdvice, machine});
  }
}

}  // namespace kiwi::identity::sim
