#include "membership/removal_detector.h"

#include <optional>
#include <vector>

#include "base/fields.h"
#include "base/log.h"
#include "membership/impl.h"

namespace kiwi::membership {

RemovalDetector::RemovalDetector(raft::NodeId self, raft::Node* node, AddressBook* addresses)
    : self_(self), node_(node), addresses_(addresses) {}

void RemovalDetector::OnMembership(const raft::Membership& membership) {
  if (!WasRemoved(membership, self_) || removed_.exchange(true)) return;
  KIWI_LOG(kWarn, "a membership change has removed this node from the cluster node={}", self_);
}

void RemovalDetector::OnRemovalNotice(raft::NodeId from, std::string_view payload) {
  const std::optional<raft::Membership> now = Decode<raft::Membership>(payload);
  if (!now || !WasRemoved(*now, self_)) return;
  if (now->index < addresses_->membership_index()) return;
  if (now->generation != node_->membership().generation) return;
  // The leader's notice is trusted like its entries. Any other notice counts as one refusal.
  from == node_->leader() ? Retire(from) : OnRefused(from);
}

void RemovalDetector::OnRefused(raft::NodeId by) {
  // If a leader still accepts this node, the refusing peer is out of date. A learner never forgets its leader.
  if (const raft::NodeId leader = node_->leader(); leader != raft::kNoNode && leader != by) {
    MutexLock lock(mu_);
    if (!refused_by_.contains(leader)) return;
  }
  // One peer may have been restored from old data, so its refusal alone proves nothing.
  if (CountRefusal(by) || WasRemoved(node_->membership(), self_)) Retire(by);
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

void RemovalDetector::Retire(raft::NodeId told_by) {
  if (retired_.exchange(true)) return;
  removed_ = true;
  node_->driver().Retire();
  addresses_->Clear();
  KIWI_LOG(kWarn, "the cluster has removed this node, or has replaced its disk node={} told_by={}",
           self_, told_by);
}

}  // namespace kiwi::membership
