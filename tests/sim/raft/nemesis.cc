// Injects faults and operator actions, preferably at the worst moments.
#include <algorithm>

#include "raft/core/core.h"
#include "raft/core/quorum.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {

using raft::ConfChange;
using raft::ConfChangeTransition;
using raft::ConfChangeType;
using raft::Membership;
using raft::Role;

namespace {

constexpr size_t kMembersMax = 7;
constexpr size_t kNodesMax = 16;

}  // namespace

void Simulation::Nemesis() {
  if (healing_) return;
  Schedule(1 + random_.Below(2 * profile_.nemesis_us), EventKind::kNemesis);
  Node& node = *nodes_[random_.Below(nodes_.size())];
  if (node.up) TakeCheckpoint(node);
  if (empties_) random_.OneIn(8) ? EmptyDisk(node) : LetBackIn();
  if (damages_) DrawDamage(node);
  switch (random_.Below(18)) {
    case 0:
    case 1:
      if (profile_.crashes && lax_) {
        random_.OneIn(2) ? LoseWithLeader(node) : CrashMachine(node);
      } else if (profile_.crashes) {
        CrashNode(node, true);
      }
      break;
    case 2:
      if (profile_.crashes && random_.OneIn(4)) {
        ++report_.crash_all;
        for (auto& each : nodes_) CrashNode(*each, true);
      }
      break;
    case 3:
      if (profile_.pauses && node.up) {
        ++report_.pauses;
        node.paused_until = now_ + random_.Below(400000);
        Schedule(node.paused_until - now_ + 1, EventKind::kPump,
                 static_cast<uint32_t>(node.id - 1));
      }
      break;
    case 4:
    case 5:
      if (profile_.partitions) Partition();
      break;
    case 6:
      if (profile_.read_leases && random_.OneIn(2)) {
        ++report_.clogged_types;
        const bool leads = node.up && node.raw->role() == Role::kLeader;
        node.lost_type = leads ? raft::MessageType::kHeartbeatResponse : raft::MessageType::kAppend;
        node.lost_until = now_ + random_.Below(400000);
      } else if (profile_.partitions) {
        ++report_.clogged_links;
        for (int i = 0; i < 3; ++i) {
          clogged_[{1 + random_.Below(nodes_.size()), 1 + random_.Below(nodes_.size())}] =
              now_ + random_.Below(300000);
        }
      }
      break;
    case 7:
      Heal();
      break;
    case 8:
    case 9:
    case 10:
      if (profile_.membership) ChangeMembership();
      break;
    case 11:
      if (Node* leader = PickLeader(); profile_.transfers && leader != nullptr) {
        ++report_.transfers;
        if (leader->raw->lease_forfeited()) {
          leader->raw->RenewTerm();
        } else if (leader->id == node.id) {
          leader->raw->Resign();
        } else if (leader->raw->TransferLeadership(node.id).ok()) {
          transfer_target_ = node.id;
          transfer_deadline_ = now_ + profile_.tick_us * 5;
          if (profile_.partitions && random_.OneIn(2)) {
            Schedule(random_.Below(2 * profile_.delay_us_max), EventKind::kIsolate,
                     static_cast<uint32_t>(leader->id - 1));
            Schedule(100000 + random_.Below(300000), EventKind::kHeal);
          }
        }
        AfterStep(*leader);
      }
      break;
    case 12:
      if (profile_.disk_faults) {
        if (random_.OneIn(2))
          node.fail_next_sync = true;
        else
          node.full_disk_until = now_ + random_.Below(200000);
      }
      break;
    case 13:
      if (profile_.disk_faults) {
        ++report_.slow_disks;
        node.slow_disk_until = now_ + random_.Below(500000);
      }
      break;
    case 14:
      CampaignAt(node);
      break;
    case 15:
      if (const Node* leader = PickLeader(); profile_.partitions && leader != nullptr) {
        ++report_.flapping_links;
        Flap(leader->id, node.id);
      }
      break;
    case 16:
      if (Node* leader = PickLeader(); profile_.transfers && leader != nullptr)
        Reelect(*leader, node.id);
      break;
    default:
      if (profile_.bit_flips) FlipBit();
      break;
  }
}

void Simulation::CampaignAt(Node& node) {
  if (healing_ || !node.up || node.paused_until > now_ || node.missed_ticks > 0) return;
  (void)node.raw->Campaign();
  AfterStep(node);
}

void Simulation::Isolate(NodeId id) {
  for (NodeId other = 1; other <= nodes_.size(); ++other) {
    blocked_.insert({other, id});
    blocked_.insert({id, other});
  }
}

// Both ends notice that a connection broke. The next connection may carry messages at once.
void Simulation::BreakConnection(NodeId a, NodeId b) {
  for (const auto& [at, lost] : {std::pair(a, b), std::pair(b, a)}) {
    if (a != b)
      Schedule(random_.Below(2000), EventKind::kUnreachable, static_cast<uint32_t>(at - 1), lost);
  }
}

void Simulation::BreakConnections(NodeId id) {
  for (NodeId other = 1; other <= nodes_.size(); ++other) BreakConnection(other, id);
}

// The connection between two nodes breaks again and again. Messages pass in between, or do not.
void Simulation::Flap(NodeId a, NodeId b) {
  if (healing_) return;
  BreakConnection(a, b);
  for (const auto& link : {std::pair(a, b), std::pair(b, a)}) {
    if (random_.OneIn(2))
      blocked_.erase(link);
    else
      blocked_.insert(link);
  }
  if (random_.OneIn(20)) {
    Heal();
  } else {
    Schedule(random_.Below(5 * profile_.tick_us), EventKind::kFlap, static_cast<uint32_t>(a - 1),
             b);
  }
}

// While a leader is cut off and may not know it, the others try hard to elect a new one: they are
// told to campaign, and may just have been restarted.
void Simulation::Usurp(NodeId id) {
  const bool restarts = profile_.crashes && random_.OneIn(3);
  for (const auto& node : nodes_) {
    if (node->id == id) continue;
    if (restarts) CrashNode(*node, true);
    if (random_.OneIn(2)) {
      Schedule(random_.Below(2 * node->election_us), EventKind::kCampaign,
               static_cast<uint32_t>(node->id - 1));
    }
  }
}

void Simulation::Partition() {
  blocked_.clear();
  cuts_in_flight_ = random_.OneIn(2);
  const size_t n = nodes_.size();
  switch (random_.Below(6)) {
    case 0: {  // two partitions
      ++report_.partitions;
      std::vector<bool> side(n);
      for (size_t i = 0; i < n; ++i) side[i] = random_.OneIn(2);
      for (NodeId a = 1; a <= n; ++a) {
        for (NodeId b = 1; b <= n; ++b) {
          if (side[a - 1] != side[b - 1]) blocked_.insert({a, b});
        }
      }
      break;
    }
    case 1:
    case 2:
    case 3: {  // one node, perhaps the leader, is cut off
      ++report_.partitions;
      Node* const leader = PickLeader();
      const NodeId cut = leader != nullptr && random_.OneIn(2) ? leader->id : 1 + random_.Below(n);
      // This write may reach the peers, whose answers then no longer reach the leader.
      if (leader != nullptr) Write(*leader, /*client=*/0, /*sequence=*/0);
      Isolate(cut);
      if (random_.OneIn(2)) BreakConnections(cut);
      if (random_.OneIn(2)) Usurp(cut);
      break;
    }
    case 4: {  // one direction only
      ++report_.one_way_partitions;
      const NodeId cut = 1 + random_.Below(n);
      const bool in = random_.OneIn(2);
      for (NodeId a = 1; a <= n; ++a) blocked_.insert(in ? std::pair(a, cut) : std::pair(cut, a));
      break;
    }
    default: {  // a chain: each node reaches only its neighbours
      ++report_.chains;
      for (NodeId a = 1; a <= n; ++a) {
        for (NodeId b = 1; b <= n; ++b) {
          if (a + 1 < b || b + 1 < a) blocked_.insert({a, b});
        }
      }
      break;
    }
  }
  const Time duration = 50000 + random_.Below(random_.OneIn(2) ? 300000 : 600000);
  Schedule(duration, EventKind::kHeal);
  // After these checkpoints, a node that was cut off needs a snapshot.
  if (random_.OneIn(2)) Schedule(duration - 30000, EventKind::kCheckpointAll);
}

void Simulation::CheckpointAll() {
  for (const auto& node : nodes_) {
    if (node->up) TakeCheckpoint(*node);
  }
}

void Simulation::Heal() {
  if (healing_) return;  // Unreachable nodes stay so in the healed phase.
  blocked_.clear();
  clogged_.clear();
}

// The latest configuration that any node has applied.
const Membership& Simulation::LatestConf() const {
  static const Membership kNone;
  const Membership* latest = &kNone;
  for (const auto& node : nodes_) {
    if (node->up && node->raw->membership().index >= latest->index &&
        !node->raw->membership().voters.empty()) {
      latest = &node->raw->membership();
    }
  }
  return *latest;
}

// Returns true if both majorities still have intact disks without the node `extra_loss`.
bool Simulation::Affordable(const Membership& conf, NodeId extra_loss) const {
  return raft::QuorumVote(conf, [&](NodeId id) {
           const bool lost =
               id == extra_loss || id == emptied_ || id > nodes_.size() || nodes_[id - 1]->corrupt;
           return lost ? raft::Vote::kRejected : raft::Vote::kGranted;
         }) == raft::VoteResult::kWon;
}

std::optional<ConfChange> Simulation::DrawChange(const Membership& conf) {
  ConfChange change;
  if (!conf.voters_outgoing.empty()) return change;  // leave
  change.transition = static_cast<ConfChangeTransition>(random_.Below(3));
  std::vector<NodeId> members = conf.voters;
  members.insert(members.end(), conf.learners.begin(), conf.learners.end());
  const size_t steps = random_.OneIn(2) ? 1 : 1 + random_.Below(3);
  for (size_t i = 0; i < steps; ++i) {
    raft::ConfChangeStep step;
    if (random_.OneIn(2) && members.size() < kMembersMax && nodes_.size() < kNodesMax) {
      step.type = random_.OneIn(2) ? ConfChangeType::kAddVoter : ConfChangeType::kAddLearner;
      step.node = AddNode().id;
      ++report_.nodes_joined;
    } else {
      step.type = static_cast<ConfChangeType>(random_.Below(3));
      step.node = members[random_.Below(members.size())];
    }
    members.push_back(step.node);
    change.steps.push_back(step);
  }
  return change;
}

void Simulation::ChangeMembership() {
  Node* leader = PickLeader();
  if (leader == nullptr) return;
  const Membership before = leader->raw->membership();
  const auto change = DrawChange(before);
  // An operator checks that the new majority can exist.
  Membership after = before;
  for (const auto& step : change->steps) {
    std::erase(after.voters, step.node);
    if (step.type == ConfChangeType::kAddVoter) after.voters.push_back(step.node);
  }
  if (after.voters.empty() || !Affordable(after, raft::kNoNode)) return;
  (void)leader->raw->ProposeConfChange(*change);
  AfterStep(*leader);
}

void Simulation::TakeCheckpoint(Node& node) {
  if (node.checkpoint_meta || node.machine.applied <= node.log->snapshot().index) return;
  const std::optional<raft::Term> term = node.raw->log().TermAt(node.machine.applied);
  if (!term) return;
  node.checkpoint = std::make_shared<const Machine>(node.machine);
  node.checkpoint_meta = {node.machine.applied, *term, node.raw->membership()};
  node.log->SetSnapshotBusy(true);
  Schedule(random_.Below(healing_ ? 2000 : 30000), EventKind::kCheckpointed,
           static_cast<uint32_t>(node.id - 1));
}

// Crashes a machine, which may lose entries. A sole voter loses none, because it could not recover
// them from a peer.
void Simulation::CrashMachine(Node& node) {
  if (!node.up) return;
  const bool alone = LatestConf().voters.size() < 2 || node.raw->membership().voters.size() < 2;
  CrashNode(node, true, !alone);
}

// Entries lost in a crash matter most if few other nodes have them, and the leader is unreachable
// just then.
void Simulation::LoseWithLeader(Node& node) {
  Node* const leader = PickLeader();
  if (leader == nullptr || leader == &node) return CrashMachine(node);
  blocked_.clear();
  const Membership& conf = LatestConf();
  size_t left = conf.voters.size() / 2;
  for (const NodeId id : conf.voters) {
    if (id == leader->id || id == node.id || left == 0) continue;
    Isolate(id);
    --left;
  }
  Schedule(50000 + random_.Below(200000), EventKind::kMachineCrash,
           static_cast<uint32_t>(node.id - 1), leader->id);
}

void Simulation::OnMachineCrash(Node& node, NodeId leader) {
  if (healing_) return;
  CrashMachine(node);
  blocked_.clear();
  Isolate(leader);
  Schedule(300000 + random_.Below(700000), EventKind::kHeal);
}

// Returns true if the intact nodes, without `extra_loss`, can elect a leader in every configuration
// that a node knows.
bool Simulation::CompleteLogQuorum(NodeId extra_loss) const {
  const auto intact = [&](NodeId id) {
    return id != extra_loss && id <= nodes_.size() && !nodes_[id - 1]->log_maybe_truncated;
  };
  const auto suffices = [&](const Membership& conf) {
    if (raft::HasTwoVoters(conf) && conf.voters_term == 0)
      return std::ranges::any_of(conf.voters, intact);
    return raft::QuorumVote(conf, [&](NodeId id) {
             return intact(id) ? raft::Vote::kGranted : raft::Vote::kRejected;
           }) == raft::VoteResult::kWon;
  };
  if (LatestConf().voters.empty()) return false;  // Every node has lost its membership.
  return suffices(LatestConf()) && std::all_of(nodes_.begin(), nodes_.end(), [&](const auto& node) {
           return node->up && suffices(node->raw->membership());
         });
}

// Corrupts a stored record, on one node only, and only if a quorum keeps clean copies.
void Simulation::FlipBit() {
  for (const auto& node : nodes_) {
    if (node->corrupt) return;
  }
  const Membership& conf = LatestConf();
  if (conf.voters.size() < 3) return;
  const NodeId id = conf.voters[random_.Below(conf.voters.size())];
  Node& node = *nodes_[id - 1];
  // A pending change could make this node indispensable.
  for (const auto& each : nodes_) {
    if (each->up && !Affordable(each->raw->membership(), id)) return;
  }
  if (profile_.membership || !node.up) return;
  CrashNode(node, true);
  if (!node.disk.FlipDurableBit(&random_)) return;
  node.corrupt = true;
  // It restarts, and must notice the damage.
  RestartNow(node);
}

}  // namespace kiwi::sim
