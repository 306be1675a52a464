// Simulates a member whose disk is emptied, and so loses its acknowledgements and votes. As with
// the real transport, no node hears it until the membership names its new disk id. An operator or
// the leader readmits it as a learner, and it votes once it has caught up.
#include <algorithm>

#include "raft/core/core.h"
#include "raft/core/quorum.h"
#include "sim/raft/simulation.h"

namespace kiwi::sim {

using raft::ConfChange;
using raft::ConfChangeType;

bool Simulation::Accepts(const Node& node, const Node& peer) {
  if (!node.up) return true;  // checked again later
  const raft::Membership& own = node.raw->membership();
  const raft::Member* const known = own.Find(peer.id);
  if (known == nullptr || known->disk_id == 0 || known->disk_id == peer.log_id) return true;
  if (!peer.up) return false;
  // This node may be behind, and then only the peer can tell it what has changed.
  const raft::Membership& newer = peer.raw->membership();
  const raft::Member* const self = newer.Find(peer.id);
  return newer.index > own.index && self != nullptr && self->disk_id == peer.log_id;
}

void Simulation::EmptyDisk(Node& node) {
  if (emptied_ != raft::kNoNode) return;
  // A node that has not seen the last change may still need this node.
  for (const auto& each : nodes_) {
    if (!each->up || each->raw->membership().voters.empty()) return;
    if (!Affordable(each->raw->membership(), node.id)) return;
  }
  CrashNode(node, true);
  ++report_.disks_emptied;
  emptied_ = node.id;
  ++node.log_id;
  node.disk = {};
  node.disk.SyncTo(node.disk.Write({}));  // it knows no members, and waits for a snapshot
}

void Simulation::LetBackIn() {
  Node* const leader = PickLeader();
  if (emptied_ == raft::kNoNode || leader == nullptr) return;
  const Node& node = *Find(emptied_);
  const raft::Membership& conf = leader->raw->membership();
  const raft::Member member{.id = emptied_, .disk_id = node.log_id};
  ConfChange change;
  if (conf.Find(emptied_)->disk_id != node.log_id) {
    change.steps = {{ConfChangeType::kAddLearner, emptied_}};
    change.members = {member};
  } else if (raft::IsVoter(conf, emptied_)) {
    ++report_.emptied_back;
    emptied_ = raft::kNoNode;
    return;
  } else {
    const auto peers = leader->raw->GetProgress();
    const auto peer = std::find_if(peers.begin(), peers.end(),
                                   [this](const auto& pr) { return pr.id == emptied_; });
    if (peer == peers.end() || peer->state != "replicate") return;
    change.steps = {{ConfChangeType::kAddVoter, emptied_}};
  }
  (void)leader->raw->ProposeConfChange(change);
  AfterStep(*leader);
}

// At the end of a run, excludes an emptied node that has not returned.
void Simulation::LeaveOutEmptied() {
  if (emptied_ == raft::kNoNode) return;
  Node& node = *Find(emptied_);
  const raft::Member* const known = LatestConf().Find(emptied_);
  if (known != nullptr && known->disk_id == node.log_id) return;
  CrashNode(node, false);
  ++node.run_id;  // no restart either
  node.corrupt = true;
}

}  // namespace kiwi::sim
