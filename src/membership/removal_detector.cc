#include "membership/removal_detector.h"

#include <vector>

#include "base/log.h"
#include "membership/impl.h"

namespace kiwi::membership {

RemovalDetector::RemovalDetector(raft::NodeId self, raft::Node* node,
                                 const raft::Transport* transport, AddressBook* addresses)
    : self_(self), node_(node), transport_(transport), addresses_(addresses) {}

void RemovalDetector::OnMembership(const raft::Membership& membership) {
  if (!WasRemoved(membership, self_) || removed_.exchange(true)) return;
  KIWI_LOG(kWarn, "a membership change has removed this node from the cluster node={}", self_);
}

void RemovalDetector::OnRemovalNotice(raft::NodeId from, std::string_view payload) {
  const Result<raft::Membership> now = raft::DecodeMembership(&payload);
  if (!now.ok() || !WasRemoved(*now, self_)) return;
  if (now->index < addresses_->membership_index()) return;
  if (now->cluster_id != transport_->cluster_id()) return;
  // The leader's notice is trusted like its entries. Any other notice counts as one refusal.
  if (from != node_->leader()) return OnRefused(from, Reason::kRemoved);
  told_removed_ = true;
  Retire(from, Reason::kRemoved);
}

void RemovalDetector::OnRefused(raft::NodeId by, Reason reason) {
  // If a leader still accepts this node, the refusing peer is out of date.
  if (node_->leader() != raft::kNoNode) return;
  if (reason == Reason::kRemoved) told_removed_ = true;
  // One peer may have been restored from old data, so its refusal alone proves nothing.
  if (CountRefusal(by) || WasRemoved(node_->membership(), self_)) Retire(by, reason);
}

void RemovalDetector::OnAccepted(raft::NodeId by) {
  MutexLock lock(mu_);
  refused_by_.erase(by);
}

bool RemovalDetector::CountRefusal(raft::NodeId by) {
  const std::vector<raft::PeerAddress> members = addresses_->MemberAddresses();
  MutexLock lock(mu_);
  refused_by_.insert(by);
  size_t others = 0;
  size_t refusing = 0;
  for (const raft::PeerAddress& member : members) {
    if (member.id == self_) continue;
    ++others;
    refusing += refused_by_.count(member.id);
  }
  return 2 * refusing > others;
}

void RemovalDetector::Retire(raft::NodeId told_by, Reason reason) {
  if (retired_.exchange(true)) return;
  removed_ = true;
  node_->driver().Retire();
  addresses_->Clear();
  if (reason == Reason::kLogReplaced) {
    KIWI_LOG(kError,
             "this node's data are outdated, because the cluster has a newer log for this node id. "
             "To rejoin, restart the node with an empty data directory node={} told_by={}",
             self_, told_by);
    return;
  }
  KIWI_LOG(kWarn,
           "the cluster has removed this node and will not reuse its id; to rejoin, empty its data "
           "directory and join it as a new node node={} told_by={}",
           self_, told_by);
}

}  // namespace kiwi::membership
