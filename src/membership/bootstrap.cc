#include "membership/bootstrap.h"

#include "base/random.h"

namespace kiwi::membership {

Bootstrap::Bootstrap(raft::NodeId self, uint64_t incarnation, const raft::Membership& first)
    : self_(self), incarnation_(incarnation), first_(first) {}

void Bootstrap::Heard(const raft::PeerIdentity& peer) {
  if (peer.begun && peer.knows != incarnation_) formed_without_ = true;
  heard_[peer.id] = peer.incarnation;
}

std::vector<raft::NodeId> Bootstrap::Missing() const {
  std::vector<raft::NodeId> missing;
  for (const raft::NodeId id : first_.voters) {
    if (id != self_ && !heard_.contains(id)) missing.push_back(id);
  }
  return missing;
}

raft::Membership Bootstrap::Begun() const {
  raft::Membership begun = first_;
  for (raft::Member& member : begun.members) {
    const auto heard = heard_.find(member.id);
    member.incarnation = member.id == self_      ? incarnation_
                         : heard != heard_.end() ? heard->second
                                                 : EntropySeed() | 1;
  }
  return begun;
}

}  // namespace kiwi::membership
