#include "identity_sim/operator.h"

#include <algorithm>
#include <set>

#include "identity_sim/ledger.h"
#include "identity_sim/mutant.h"
#include "identity_sim/servers.h"
#include "identity_sim/shards.h"
#include "raft/identity/admission.h"
#include "raft/identity/recovery.h"

namespace kiwi::identity::sim {
namespace {

// Returns the shard for which the machine was set up, or whose disk a spare has.
shards::ShardId ShardOf(const State& state, int machine) {
  const int size = state.layout->shard_size;
  if (size != 0 && machine < size * state.layout->shards) return 1 + machine / size;
  const Machine& m = state.machines[machine];
  return m.added_as != shards::kNoShard ? m.added_as : m.drive.group().shard;
}

// Performs one action. The operator is on the same side of the cut as the machine that the action
// names.
class Operator final : public Nodes {
 public:
  Operator(State& state, const Action& action)
      : state_(state),
        servers_(state),
        action_(action),
        cut_(action.a > kAll && state.machines[action.a].cut) {}

  void Act();
  std::vector<Result<std::string>> CallEach(std::span<const Address> addresses,
                                            const Request& request) override;

 private:
  void Harm(int m);
  Result<std::string> Send(int machine, const Request& request);
  int FindLeader(int machine) const;
  void Create(const std::vector<int>& machines, bool stores_record);
  bool Add(int leader, int machine);
  void Replace(int leader, raft::NodeId id, int machine);
  void AddShard(int machine);
  // Returns kAborted if the shard needs no recovery.
  Status RecoverFrom(int machine, Source source, raft::NodeId donor);
  Status Prepare(const RecoveryRequest& request, const RecoveryPlan& confirmed, RecoveryPlan& plan);
  // Fills answering_ and stored_, and returns what they know of the machine's shard.
  raft::Membership SurveyShards(int machine);
  Result<shards::GenerationStart> PlanStart(const raft::Membership& group);
  void FollowAdvice(int machine);

  State& state_;
  Servers servers_;
  const Action action_;
  bool cut_;
  int requests_ = 0;
  bool stopped_ = false;
  // The findings of the latest recovery.
  std::vector<Surveyed> surveyed_;
  std::vector<shards::ShardState> answering_;
  std::vector<shards::ShardState> stored_;
  uint64_t users_ = 0;
};

Result<std::string> Operator::Send(int machine, const Request& request) {
  static const Status kSilent(StatusCode::kNetwork, "no reply");
  const bool counts = !std::holds_alternative<Hello>(request);
  const Slip slip = counts && requests_++ == action_.slip_at ? action_.slip : Slip::kNone;
  if (slip == Slip::kHeal) {
    for (Machine& m : state_.machines) m.cut = cut_ = false;
    servers_.Run(kUntilRest);
  }
  if (slip == Slip::kLate) state_.late = std::make_shared<LateRequest>(machine, request);
  stopped_ |= slip == Slip::kStop || slip == Slip::kLate;
  const Machine& callee = state_.machines[machine];
  if (stopped_ || !callee.up || callee.cut != cut_) return kSilent;
  if (counts) servers_.Serve();
  Result<std::string> reply = servers_.Handle(machine, request);
  if (slip == Slip::kLose) return kSilent;
  return reply;
}

std::vector<Result<std::string>> Operator::CallEach(std::span<const Address> addresses,
                                                    const Request& request) {
  std::vector<Result<std::string>> replies;
  replies.reserve(addresses.size());
  for (const Address& address : addresses) replies.push_back(Send(MachineAt(address), request));
  return replies;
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
      if (Planted(Mutant::kFenceNotDurable)) drive.fenced_by = 0;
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
      if (action_.b > 1) drive.checkpoint = {};
      if (action_.b > 1) drive.fenced_by = 0;
      if (action_.b > 1) drive.forked = false;
      drive.log = drive.checkpoint;
      break;
    case Verb::kPowerCut:
      if (!intact) return;
      drive.log = drive.checkpoint;
      drive.maybe_short = true;
      break;
    case Verb::kSnapshot:
      if (!machine.foreign) machine.shelved = drive;
      return;
    case Verb::kPutBack:
      if (!machine.shelved) return;
      drive = *machine.shelved;
      drive.copy = true;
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
  const std::vector<Surveyed> nodes = Survey(*this, addresses);
  const bool stored = stores_record && state_.job_record;
  if (stored && !Planted(Mutant::kRecordNotStored)) {
    if (CheckUnspent(nodes, *state_.job_record).ok())
      (void)Deliver(*this, nodes, *state_.job_record);
    return;
  }
  const Result<JoinToken> record = PlanBootstrap(nodes, 0, 1, servers_);
  if (!record.ok()) return;
  state_.Require(!stored, "2: a repeated job bootstraps a second cluster");
  NoteBootstrap(state_, *record);
  if (stores_record) state_.job_record = std::make_shared<JoinToken>(*record);
  (void)Deliver(*this, nodes, *record);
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
  cut_ = state_.machines[leader].cut;
  servers_.CommitLearner(leader, *token->membership.Find(id));
  token->membership = own.group();
  (void)Call(AddressOfMachine(machine), Adopt{*token});
}

void Operator::AddShard(int machine) {
  std::vector<Address> addresses = state_.layout->peers[machine].listed;
  addresses.insert(addresses.begin(), AddressOfMachine(machine));
  for (int m = 0; m < state_.size(); ++m) {
    const Machine& first = state_.machines[m];
    if (first.leader == m && first.cut == cut_ && first.drive.group().shard == shards::kFirstShard)
      return (void)Shards(state_).Add(m, *this, addresses);
  }
}

Status Operator::Prepare(const RecoveryRequest& request, const RecoveryPlan& confirmed,
                         RecoveryPlan& plan) {
  if (Planted(Mutant::kNoSecondPlan) && plan.record.staged.empty()) plan = confirmed;
  if (Planted(Mutant::kAbsentNotNamed)) plan.absent.clear();
  if (request.source == Source::kFile) {
    KIWI_ASSIGN_OR_RETURN(plan.record.staged, Call(plan.initial_members.front().address,
                                                   WriteStaged{request.group.shard}));
  }
  NotePlan(state_, request, plan);
  if (Planted(Mutant::kDonorLast))
    (void)Call(plan.initial_members.back().address, Adopt{plan.record});
  return {};
}

raft::Membership Operator::SurveyShards(int machine) {
  raft::Membership group{.shard = ShardOf(state_, machine)};
  answering_.clear();
  for (const Machine& m : state_.machines) {
    if (!m.up || m.cut != cut_ || m.drive.kind != Disk::kIntact || !m.drive.log.shard) continue;
    answering_.push_back(*m.drive.log.shard);
    users_ = std::max(users_, m.drive.log.users);
  }
  // The cluster id is that of the first bootstrap.
  group.cluster_id = state_.generations.front().cluster_id;
  shards::Directory directory = shards::NewestDirectory(answering_);
  directory.Merge(shards::NewestDirectory(stored_));
  const shards::ShardInfo* const entry = directory.Find(group.shard);
  if (entry == nullptr) return group;
  group.generation = entry->generation;
  for (const shards::NodeInfo& node : entry->nodes)
    group.Put({.id = node.id, .raft_host = node.address.host, .raft_port = node.address.port});
  return group;
}

// An operator who follows advice names other shards as lost if nothing else helps.
Result<shards::GenerationStart> Operator::PlanStart(const raft::Membership& group) {
  Result<shards::GenerationStart> start = shards::PlanGeneration(group, answering_, stored_, {});
  if (!start.ok() && action_.verb == Verb::kAdvice) {
    start = shards::PlanGeneration(group, answering_, stored_,
                                   std::array<shards::ShardId, kShardIdMax>{1, 2, 3, 4, 5});
    state_.beyond_limits |= start.ok();
  }
  if (start.ok() && !Planted(Mutant::kOldUsersRestored)) start->users.version = users_;
  if (start.ok() && Planted(Mutant::kBackupOwnsSlots) && !stored_.empty())
    start->directory.slots.Assign(stored_.front().owned, group.shard, 1000);
  return start;
}

Status Operator::RecoverFrom(int machine, Source source, raft::NodeId donor) {
  RecoveryRequest request{.source = source, .donor = donor};
  if (!Planted(Mutant::kEarlierRecoveryWins)) request.time_s = ++state_.time_s;
  const bool sharded = state_.layout->shard_size != 0;
  stored_.clear();
  if (source == Source::kFile) {
    const std::optional<Log>& backup = state_.backups[ShardOf(state_, machine)];
    if (!backup) return {StatusCode::kNotFound, "no backup"};
    const raft::Membership& saved = *backup->membership;
    request.group = {
        .cluster_id = saved.cluster_id, .shard = saved.shard, .generation = saved.generation};
    if (sharded) stored_.push_back(*backup->shard);
  }
  if (sharded) request.group = SurveyShards(machine);
  surveyed_ = SurveyGroup(*this, {AddressOfMachine(machine)}, request.group);
  const auto is_behind = [this](const Surveyed& node) {
    const int m = MachineAt(node.address);
    return node.view && state_.machines[m].leader == m &&
           state_.machines[m].checked.state == identity::State::kNeedsRecovery;
  };
  const bool asked = source != Source::kSurvivors || donor != raft::kNoNode ||
                     std::ranges::any_of(surveyed_, is_behind);
  std::vector<Surveyed> seen = surveyed_;
  for (Surveyed& node : seen) {
    if (Planted(Mutant::kEmptyCanLead) && node.view && node.view->disk == Disk::kEmpty)
      node.view->disk = Disk::kIntact;
  }
  if (!asked && !Planted(Mutant::kRecoverAlways) && CanContinue(seen, request.group))
    return {StatusCode::kAborted, "nothing to do"};
  KIWI_ASSIGN_OR_RETURN(const RecoveryPlan plan, PlanRecovery(request, surveyed_, servers_));
  const auto is_sound = [&](const Surveyed& node) {
    const Machine& m = state_.machines[MachineAt(node.address)];
    return m.leader != kNobody && m.leader == state_.machines[machine].leader &&
           !IsSuperseded(state_, m.drive.group());
  };
  state_.Require(asked || !std::ranges::all_of(plan.initial_members, is_sound),
                 "2: recover ends a generation that can continue");
  for (const Machine& m : state_.machines) {
    const raft::Membership& group = m.drive.group();
    state_.Require(asked || m.leader == kNobody || m.cut != cut_ ||
                       !SameShard(group, plan.record.membership) ||
                       group.generation != plan.ended ||
                       FindMember(group, AddressOfMachine(machine)) == nullptr ||
                       state_.machines[machine].drive.fenced_by != group.generation,
                   "2: recover at a fenced node ends the generation that has fenced it");
  }
  std::vector<std::vector<std::string>> commands;
  if (sharded) {
    KIWI_ASSIGN_OR_RETURN(const shards::GenerationStart start, PlanStart(plan.record.membership));
    commands = CommandsFor(start);
  }
  const auto prepare = [&](RecoveryPlan& last) {
    KIWI_RETURN_IF_ERROR(Prepare(request, plan, last));
    last.record.commands = commands;
    return Status();
  };
  return Recover(*this, request, plan, servers_, prepare).status();
}

// Where a message offers a choice, this takes the one that loses least.
void Operator::FollowAdvice(int machine) {
  if (!state_.machines[machine].up) return;
  const auto [state, reason, advice] = servers_.Describe(machine);
  if (state == identity::State::kFenced && advice == Advice::kNone) {  // "Stop this copy."
    servers_.Wipe(machine);
    state_.machines[machine].Restart();
    return servers_.Disconnect();
  }
  if (state == identity::State::kWaiting && advice == Advice::kNone &&
      state_.machines[machine].drive.log.shard) {  // "kiwi-ctl shard add lists it."
    return AddShard(machine);
  }
  if (advice == Advice::kNone) return;
  Status recovered = RecoverFrom(machine, Source::kSurvivors, raft::kNoNode);
  if (recovered.code() == StatusCode::kInvalidArgument && advice != Advice::kAdd) {
    recovered = RecoverFrom(machine, Source::kFile, raft::kNoNode);
    if (!recovered.ok() && advice == Advice::kCreate && state_.layout->shard_size == 0)
      return Create(state_.layout->initial_members, false);
    if (!recovered.ok()) (void)RecoverFrom(machine, Source::kNothing, raft::kNoNode);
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
    if (a == m || a == kAll || a == AllOf(static_cast<int>(ShardOf(state_, m)))) Harm(m);
  }
  servers_.Disconnect();
  const int leader = FindLeader(a);
  switch (verb) {
    case Verb::kReuse: {
      Surveyed outsider{AddressOfMachine(a), servers_.View(a)};
      outsider.view->caller.reset();  // It was bootstrapped elsewhere.
      (void)servers_.Handle(a, Adopt{*PlanBootstrap({&outsider, 1}, 0, 1, servers_)});
      return;
    }
    case Verb::kClone:
      if (a == b || state_.machines[a].drive.kind == Disk::kUninitialized) return;
      state_.machines[b].drive = state_.machines[a].drive;
      state_.machines[b].drive.copy = true;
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
      (void)RecoverFrom(std::max(a, 0), static_cast<Source>(b), std::max(c, 0));
      return;
    case Verb::kMove:
      return Shards(state_).Move(b, c);
    case Verb::kUsers:
      return Shards(state_).ChangeUsers();
    case Verb::kShardAdd:
      return AddShard(b);
    case Verb::kBackup:
      for (int m = 0; m < state_.size(); ++m) {
        const Drive& drive = state_.machines[m].drive;
        if (state_.machines[m].leader == m && (m == leader || drive.log.shard))
          state_.backups[drive.group().shard] = drive.log;
      }
      return;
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
        state.machines[m].drive.kind != Disk::kIntact) {
      continue;  // A shard that was never listed has nothing to recover.
    }
    const Condition condition = servers.Describe(m);
    if (spare || condition.state == identity::State::kServing) continue;
    if (condition.advice != Advice::kNone || condition.state == identity::State::kFenced) return m;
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

}  // namespace

State Begin(const Layout& layout, uint64_t seed) {
  State state{.layout = &layout, .random = Random(seed)};
  state.machines.resize(layout.peers.size());
  for (int m = 0; m < state.size(); ++m) Servers(state).Wipe(m);
  if (layout.bootstrapped) Play(state, {Verb::kCreate});
  for (int id = 2; id <= layout.shards; ++id) {
    Play(state, {Verb::kShardAdd, kAll, (id - 1) * layout.shard_size});
    Play(state, {Verb::kMove, kAll, id, id});
  }
  return state;
}

void Play(State& state, const Action& action) {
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
    state.Require(commands < 3 * state.size(), "7: the advice does not lead to service");
    play({Verb::kAdvice, machine});
  }
}

}  // namespace kiwi::identity::sim
