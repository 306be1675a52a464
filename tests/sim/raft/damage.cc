// Disk damage: a member loses any suffix of its log, its term and vote, or everything with its
// checkpoint. The member knows that it is damaged, and safety must hold however many members are
// damaged. At the end of a run, a follower's disk is also rolled back without its knowledge.
#include <algorithm>

#include "raft/core/core.h"
#include "raft/core/quorum.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {

void Simulation::DrawDamage(Node& node) {
  if (!node.up) return;
  if (!node.old_disk || random_.OneIn(3)) {
    node.old_disk = node.disk;
    node.old_disk_damaged = node.vote_maybe_lost;
  }
  // Most runs keep an intact quorum, because nothing happens without one.
  if (!random_.OneIn(3) || (!CompleteLogQuorum(node.id) && !random_.OneIn(20))) return;
  const Node* const leader = PickLeader();
  if (leader == nullptr || leader == &node || random_.OneIn(2)) return DamageDisk(node);
  // The others elect a new leader, and the damaged node then meets only the old one.
  Isolate(leader->id);
  Schedule(100000 + random_.Below(300000), EventKind::kDamage, static_cast<uint32_t>(node.id - 1),
           leader->id);
}

void Simulation::OnDamage(Node& node, NodeId old_leader) {
  if (healing_ || !node.up) return;
  DamageDisk(node);
  Isolate(node.id);
  blocked_.erase({node.id, old_leader});
  blocked_.erase({old_leader, node.id});
  Schedule(200000 + random_.Below(300000), EventKind::kHeal);
}

void Simulation::DamageDisk(Node& node) {
  Trace("damage " + std::to_string(node.id));
  CrashNode(node, true);
  SimLog before;
  MachinePtr state;
  if (!node.disk.Recover(&before, &state).ok()) throw Violation("recovery before the damage");
  DiskBatch batch;
  const uint64_t kind = random_.Below(4);
  const bool keeps_vote = kind == 0;
  if (kind <= 1) {
    ++report_.suffixes_lost;
    RollBack(node);
    if (keeps_vote)
      batch.hard_state = {.term = before.hard_state().term, .vote = before.hard_state().vote};
  } else if (kind == 2) {
    ++report_.votes_lost;
    batch.hard_state.emplace();
  } else {
    ++report_.logs_lost;
    node.disk = {};
    if (random_.OneIn(2)) batch.membership = first_conf_;
  }
  node.disk.SyncTo(node.disk.Write(batch));
  node.old_disk.reset();
  node.log_maybe_truncated = true;
  node.vote_maybe_lost |= !keeps_vote;
}

void Simulation::RollBack(Node& node) {
  if (!node.old_disk) return;
  node.disk = *node.old_disk;
  (void)node.disk.Crash(&random_);
}

// Leaves a freshly damaged member to the healed phase, in which it must recover.
void Simulation::DamageAtEnd() {
  for (const auto& node : nodes_) {
    if (!node->up) RestartNow(*node);
  }
  Node& node = *nodes_[random_.Below(nodes_.size())];
  if (!CompleteLogQuorum(node.id)) return;
  DamageDisk(node);
  RestartNow(node);
}

// Undetected damage is safe only while the leader stays, as it does in a healed cluster with a
// spare voter.
void Simulation::CheckUnnoticedLoss(const std::set<NodeId>& core) {
  if (profile_.membership || core.size() < std::max<size_t>(3, nodes_.size())) return;
  Node& node = *nodes_[random_.Below(nodes_.size())];
  // Skip a copy that was taken during a recovery: it is marked as damaged, so the node would know.
  if (node.raw->role() == raft::Role::kLeader || node.old_disk_damaged) return;
  ++report_.losses_unnoticed;
  CrashNode(node, false);
  RollBack(node);
  RestartNow(node);
  Converge(core);
}

}  // namespace kiwi::sim
