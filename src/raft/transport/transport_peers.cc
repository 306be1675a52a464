#include <string>
#include <utility>

#include "raft/transport/transport_impl.h"

namespace kiwi::raft {
namespace {

Status Deny(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

std::string Named(NodeId id) { return "node " + std::to_string(id); }

}  // namespace

PeerIdentity Transport::Impl::Introduce(const Link& link) {
  if (link.stream() == StreamKind::kCalls) return {.id = CallHub::kStranger};
  const Group own = group();
  const std::shared_ptr<Peer> peer = FindPeer(link.peer());
  return {.cluster_id = own.cluster_id,
          .generation = own.generation,
          .id = options_.self,
          .incarnation = options_.incarnation,
          .knows = peer != nullptr ? peer->incarnation.load(std::memory_order_acquire) : 0,
          .membership = membership_.load(std::memory_order_acquire),
          .host = options_.announced_host,
          .port = options_.announced_port};
}

Status Transport::Impl::OnIntroduced(Link& link, const PeerIdentity& peer) {
  if (link.stream() == StreamKind::kCalls) return {};
  const Group own = group();
  if (own.cluster_id == 0) return Deny("this node belongs to no cluster yet");
  if (peer.cluster_id != own.cluster_id) return Deny("this node belongs to another cluster");
  if (peer.generation != own.generation) {
    return Deny(Named(options_.self) + " is of generation " + std::to_string(own.generation) +
                ", but " + Named(peer.id) + " is of generation " + std::to_string(peer.generation));
  }
  if (peer.id == options_.self) return Deny(Named(peer.id) + " is this node itself");
  if (link.wanted() == kNoNode) return Deny("a member must say which node it wants to reach");
  return CheckMember(link, peer);
}

// Refuses a second node with the same disk id at another address. A member that has moved is
// accepted once its old links are down.
Status Transport::Impl::CheckNotCopy(const PeerIdentity& peer) const {
  for (const auto& [link, record] : links_) {
    const PeerIdentity& running = link->identity();
    if (!link->established() || running.id != peer.id || running.incarnation != peer.incarnation)
      continue;
    if (running.host == peer.host && running.port == peer.port) continue;
    return Deny(Named(peer.id) + " is still running at " + running.host + ":" +
                std::to_string(running.port) + ", so the node at " + peer.host + ":" +
                std::to_string(peer.port) + " has a copy of its data directory");
  }
  return {};
}

Status Transport::Impl::CheckMember(Link& link, const PeerIdentity& peer) {
  KIWI_RETURN_IF_ERROR(CheckNotCopy(peer));
  handler_->OnPeerIdentity(peer);
  // The two nodes have data from different histories of the cluster, and neither can tell which is
  // current. So neither trusts the other's view of the members.
  if (peer.knows != 0 && peer.knows != options_.incarnation) {
    return Deny(Named(peer.id) + " expects another log of node " + std::to_string(options_.self));
  }
  const std::shared_ptr<Peer> known = FindPeer(peer.id);
  if (known == nullptr && peer.id <= last_id_.load(std::memory_order_acquire)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny(Named(peer.id) + " was removed from this cluster");
  }
  if (known == nullptr) return Deny(Named(peer.id) + " is not a member known to this node");
  if (!known->Accepts(peer.incarnation)) {
    link.SetRefusal(Refusal::kNoMember);
    return Deny("the cluster expects another log of " + Named(peer.id));
  }
  return {};
}

}  // namespace kiwi::raft
