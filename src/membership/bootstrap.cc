#include "membership/bootstrap.h"

#include "base/random.h"

namespace kiwi::membership {

Bootstrap::Bootstrap(raft::NodeId self, uint64_t incarnation, const raft::Membership& first)
    : self_(self), incarnation_(incarnation), first_(first) {}

void Bootstrap::AddPeer(const raft::PeerIdentity& peer) {
  if (peer.begun && peer.knows != incarnation_) must_rejoin_ = true;
  if (peer.begun && peer.knows == incarnation_) known_to_cluster_ = true;
  incarnations_[peer.id] = peer.incarnation;
}

std::vector<raft::NodeId> Bootstrap::Missing() const {
  std::vector<raft::NodeId> missing;
  for (const raft::NodeId id : first_.voters) {
    if (id != self_ && !incarnations_.contains(id)) missing.push_back(id);
  }
  return missing;
}

std::vector<std::string> Bootstrap::MissingJoiners(std::vector<std::string> hosts) const {
  std::erase_if(hosts, [this](const std::string& host) {
    return known_to_cluster_ || joiners_.contains(host);
  });
  return hosts;
}

raft::Membership Bootstrap::FirstMembership() const {
  raft::Membership membership = first_;
  for (raft::Member& member : membership.members) {
    const auto peer = incarnations_.find(member.id);
    member.incarnation = member.id == self_            ? incarnation_
                         : peer != incarnations_.end() ? peer->second
                                                       : EntropySeed() | 1;
  }
  return membership;
}

}  // namespace kiwi::membership
