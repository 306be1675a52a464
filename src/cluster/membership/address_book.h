// Tracks the addresses of the other nodes, keeps the transport's peer table up to date, and notices
// when the cluster has removed this node.
//
// The membership alone cannot supply the addresses, because changing the membership needs a leader,
// and electing a leader needs addresses. So each node also sends its own member record to every
// node that it connects to. The receivers use the record immediately, and the leader later stores
// it in the membership.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <set>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "clients/peers/peer_calls.h"
#include "cluster/membership/cluster_options.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// Tells a node that the membership no longer includes it.
inline constexpr rpc::Notice<raft::Membership> kRemoved("members.removed");

// Thread-safe. No method blocks or takes any of the Raft node's locks.
class AddressBook {
 public:
  // All pointers must outlive the object.
  AddressBook(const ClusterOptions* options, raft::Node* node, raft::Transport* transport,
              peers::PeerCalls* calls, Clock* clock);

  // Replaces the member list. If this node is the leader, it notifies the nodes that have been
  // removed. If this node was itself removed (`self_removed`), it never sends such notices.
  void SetMembership(const raft::Membership& membership, bool self_removed) KIWI_EXCLUDES(mu_);
  // Disconnects from all members permanently.
  void Clear() KIWI_EXCLUDES(mu_);
  // Disconnects from removed nodes once they have had time to receive the notice of their removal.
  void ExpireRemoved() KIWI_EXCLUDES(mu_);

  // Starts using the address in `member` immediately, before it is stored in the membership.
  void AddRecord(const raft::Member& member) KIWI_EXCLUDES(mu_);

  // Admits a peer that is missing from this node's membership, provided that the peer has a newer
  // membership that includes this node. Such a peer joined or rejoined while this node was down,
  // and may now be the leader.
  void AddIfNewer(const raft::PeerIdentity& peer) KIWI_EXCLUDES(mu_);
  // Returns true if the peer was admitted by AddIfNewer, and not by this node's membership.
  bool IsNewer(raft::NodeId id) const KIWI_EXCLUDES(mu_);

  // Returns the last peer that has connected with a newer membership than this node has now.
  std::optional<raft::PeerIdentity> PeerAhead() const KIWI_EXCLUDES(mu_);

  // Returns the current addresses of all members, including this node.
  std::vector<raft::PeerAddress> MemberAddresses() const KIWI_EXCLUDES(mu_);
  // Returns the member records that peers and operators have reported.
  std::vector<raft::Member> reported() const KIWI_EXCLUDES(mu_);
  raft::LogIndex membership_index() const KIWI_EXCLUDES(mu_);

 private:
  struct RemovedMember {
    raft::Member member;
    int64_t until_ns = 0;
  };

  // Sends this node's member record to a newly connected peer, along with the records of members
  // whose address has changed.
  void SendRecords(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  // Handles a peer's own record, or one that it relays.
  Status OnRecord(raft::NodeId from, const raft::Member& record) KIWI_EXCLUDES(mu_);
  bool HasMoved(const raft::Member& record) const KIWI_REQUIRES(mu_);
  void Relay(const raft::Member& record) KIWI_EXCLUDES(mu_);
  void DropStaleRecord(const raft::Member& before, const raft::Member* now) KIWI_REQUIRES(mu_);
  raft::PeerAddress AddressOf(const raft::Member& member) const KIWI_REQUIRES(mu_);
  void UpdateTransport() KIWI_REQUIRES(mu_);

  const ClusterOptions& options_;
  raft::Node* const node_;
  raft::Transport* const transport_;
  peers::PeerCalls& calls_;
  Clock* const clock_;
  // True if newer_ is not empty. Lets IsNewer skip the lock for almost all messages.
  std::atomic<bool> any_newer_{false};

  mutable Mutex mu_;
  bool cleared_ KIWI_GUARDED_BY(mu_) = false;
  std::vector<raft::Member> members_ KIWI_GUARDED_BY(mu_);
  raft::LogIndex membership_index_ KIWI_GUARDED_BY(mu_) = 0;
  raft::NodeId last_id_ KIWI_GUARDED_BY(mu_) = raft::kNoNode;  // highest id ever used
  std::vector<raft::Member> reported_ KIWI_GUARDED_BY(mu_);
  // Members that have sent their own records, over a stream that is still connected.
  std::set<raft::NodeId> connected_ KIWI_GUARDED_BY(mu_);
  std::vector<RemovedMember> removed_ KIWI_GUARDED_BY(mu_);
  std::vector<raft::PeerIdentity> newer_ KIWI_GUARDED_BY(mu_);
  raft::PeerIdentity ahead_ KIWI_GUARDED_BY(mu_);
};

// Detects that the cluster has removed this node or replaced its disk, and then retires the node.
//
// A removed node keeps responding until another member confirms the removal. Until then, the
// membership change may not be durable on the other members, and if they restarted, they would need
// this node's vote.
//
// Thread-safe. No method blocks. Only OnMembership() and removed() may be called under the Raft
// node's locks.
class RemovalDetector {
 public:
  // All pointers must outlive the object.
  RemovalDetector(raft::NodeId self, raft::Node* node, AddressBook* addresses,
                  peers::PeerCalls* calls);

  // Called when the membership changes. Checks whether this node is still a member.
  void OnMembership(const raft::Membership& membership);
  // Notes that a peer has refused this node's connection. This is how a node finds out that it was
  // removed while it was down.
  void OnRefused(raft::NodeId by) KIWI_EXCLUDES(mu_);
  // Notes that a peer has accepted this node's connection. Any earlier refusal by that peer is
  // forgotten.
  void OnAccepted(raft::NodeId by) KIWI_EXCLUDES(mu_);

  // Returns true once this node knows that it is no longer a member.
  bool removed() const { return removed_.load(std::memory_order_relaxed); }

 private:
  void OnRemovalNotice(raft::NodeId from, const raft::Membership& now) KIWI_EXCLUDES(mu_);
  // Records the refusal, and returns true if enough of the other members have refused this node.
  bool CountRefusal(raft::NodeId by) KIWI_EXCLUDES(mu_);
  void Retire(raft::NodeId told_by);

  const raft::NodeId self_;
  raft::Node* const node_;
  AddressBook* const addresses_;
  std::atomic<bool> removed_{false};
  std::atomic<bool> retired_{false};

  Mutex mu_;
  std::set<raft::NodeId> refused_by_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
