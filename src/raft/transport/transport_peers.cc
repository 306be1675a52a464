// Who may connect to this node: what the two sides of a new connection tell each other, and what
// follows from it. All of it comes from nodes that know the secret.
#include <string>
#include <utility>

#include "raft/transport/transport_impl.h"

namespace kiwi::raft {
namespace {

Status Deny(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

std::string Named(NodeId id) { return "node " + std::to_string(id); }

}  // namespace

std::vector<std::string> Transport::Impl::MemberHosts() const {
  std::vector<std::string> hosts = {options_.announced_host};
  if (const Callee* const callee = calls_.callee()) {
    for (std::string& host : callee->CallerHosts()) hosts.push_back(std::move(host));
  }
  MutexLock lock(mu_);
  for (const auto& [id, peer] : peers_) {
    hosts.push_back(peer->address.host);
    hosts.push_back(peer->address.other_host);
  }
  return hosts;
}

PeerIdentity Transport::Impl::Introduce(const Link& link) {
  if (link.stream() == StreamKind::kCalls) return {.id = CallHub::kStranger};
  // Who asks to join has no id yet that means anything there: answers need one that nobody else
  // has.
  if (RecordOf(link).ask != nullptr) return {.id = random_.Next() | (uint64_t{1} << 63)};
  const std::shared_ptr<Peer> peer = FindPeer(link.peer());
  return {.cluster_id = link.join_only() ? 0 : cluster_id(),
          .id = options_.self,
          .incarnation = options_.incarnation,
          .begun = begun_.load(std::memory_order_acquire),
          .knows = peer != nullptr ? peer->incarnation.load(std::memory_order_acquire) : 0,
          .membership = membership_.load(std::memory_order_acquire),
          .host = options_.announced_host,
          .port = options_.announced_port};
}

Status Transport::Impl::OnIntroduced(Link& link, const PeerIdentity& peer) {
  if (!link.dialed()) return CheckDialer(link, peer);
  if (link.join_only()) return {};
  if (peer.cluster_id == cluster_id()) return CheckMember(link, peer);
  link.SetJoinOnly();
  return {};
}

Status Transport::Impl::CheckDialer(Link& link, const PeerIdentity& peer) {
  if (link.stream() == StreamKind::kCalls) {
    if (calls_.callee() != nullptr) return {};
    return Deny("this node takes no calls of other clusters, because cluster-enabled is off");
  }
  const uint64_t cluster_id = this->cluster_id();
  if (peer.id == options_.self) return Deny(Named(peer.id) + " is this node itself");
  if (link.wanted() == kNoNode && peer.cluster_id != 0) {
    return Deny("a member must say which node it wants to reach");
  }
  if (link.stream() == StreamKind::kService && (cluster_id == 0 || peer.cluster_id == 0)) {
    link.SetJoinOnly();
    return {};
  }
  if (cluster_id == 0) return Deny("this node belongs to no cluster yet");
  if (peer.cluster_id != cluster_id) return Deny("this node belongs to another cluster");
  return CheckMember(link, peer);
}

Status Transport::Impl::CheckMember(Link& link, const PeerIdentity& peer) {
  handler_->OnPeerIdentity(peer);
  // One of the two has data of another life of the cluster, and no one can say which: neither
  // believes the other what it says of members.
  if (peer.knows != 0 && peer.knows != options_.incarnation) {
    return Deny(Named(peer.id) + " expects another log of node " + std::to_string(options_.self));
  }
  const std::shared_ptr<Peer> known = FindPeer(peer.id);
  if (known == nullptr && peer.id <= last_id_.load(std::memory_order_acquire)) {
    link.SetRefusal(Refusal::kRemoved);
    return Deny(Named(peer.id) + " was removed from this cluster");
  }
  if (known == nullptr) return Deny(Named(peer.id) + " is not a member known to this node");
  if (!known->Accepts(peer.incarnation)) {
    link.SetRefusal(Refusal::kOtherLog);
    return Deny("the cluster expects another log of " + Named(peer.id));
  }
  return {};
}

}  // namespace kiwi::raft
