// Tracks the addresses of the other nodes, keeps the transport's table of peers up to date, and
// notices when the cluster has removed this node.
//
// The membership alone cannot supply the addresses, because changing it needs a leader, and
// electing a leader needs addresses. So each node also reports its own record to the nodes to which
// it connects. They use the record at once, and the leader later stores it in the membership.
#pragma once

#include <atomic>
#include <cstdint>
#include <set>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "cluster/membership/cluster_options.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

// Thread-safe. No method waits or takes a lock of the Raft node.
class AddressBook {
 public:
  // All pointers must outlive the object.
  AddressBook(const ClusterOptions* options, raft::Node* node, raft::Transport* transport,
              Clock* clock);

  // Replaces the list of members. A leader notifies the nodes that are no longer in it. A node that
  // was itself removed (`self_removed`) never tells others that they were removed.
  void SetMembership(const raft::Membership& membership, bool self_removed) KIWI_EXCLUDES(mu_);
  // Disconnects from all members permanently.
  void Clear() KIWI_EXCLUDES(mu_);
  // Disconnects from removed nodes once they have had time to receive the notice of their removal.
  void ExpireRemoved() KIWI_EXCLUDES(mu_);

  // Sends a newly connected peer this node's record, and the records of members that have moved.
  void SendRecords(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  // Handles a kMemberKind message, in which a peer reports its own raft::Member record or relays
  // another's.
  void OnRecord(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(mu_);
  // Notes that the service stream from `peer` has closed.
  void OnPeerDisconnected(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  // Uses the address in `member` from now on, although the membership does not have it yet.
  void AddRecord(const raft::Member& member) KIWI_EXCLUDES(mu_);

  // Admits a peer that is not in this node's membership, if the peer has a newer membership that
  // includes this node. Such a peer joined or rejoined while this node was down, and may lead now.
  void AddIfNewer(const raft::PeerIdentity& peer) KIWI_EXCLUDES(mu_);
  // Returns true if the peer was admitted by AddIfNewer, and not by this node's membership.
  bool IsNewer(raft::NodeId id) const KIWI_EXCLUDES(mu_);

  // Returns the current addresses of all members, including this node.
  std::vector<raft::PeerAddress> MemberAddresses() const KIWI_EXCLUDES(mu_);
  // Returns the member records that OnRecord and AddRecord have received.
  std::vector<raft::Member> reported() const KIWI_EXCLUDES(mu_);
  raft::LogIndex membership_index() const KIWI_EXCLUDES(mu_);

 private:
  struct RemovedMember {
    raft::Member member;
    int64_t until_ns = 0;
  };

  bool HasMoved(const raft::Member& record) const KIWI_REQUIRES(mu_);
  void Relay(const raft::Member& record) KIWI_EXCLUDES(mu_);
  void DropStaleRecord(const raft::Member& before, const raft::Member* now) KIWI_REQUIRES(mu_);
  raft::PeerAddress AddressOf(const raft::Member& member) const KIWI_REQUIRES(mu_);
  void UpdateTransport() KIWI_REQUIRES(mu_);

  const ClusterOptions& options_;
  raft::Node* const node_;
  raft::Transport* const transport_;
  Clock* const clock_;
  std::atomic<bool> any_newer_{false};  // Lets IsNewer skip the lock for almost all messages.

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
};

// Detects that the cluster has removed this node, or has replaced its disk, and then retires the
// node.
//
// A removed node keeps responding until another member confirms the removal. The change may not be
// durable on the others yet, and after a restart they would need this node's vote.
//
// Thread-safe. No method waits. Only OnMembership() and removed() may be called under the Raft
// node's locks.
class RemovalDetector {
 public:
  // All pointers must outlive the object.
  RemovalDetector(raft::NodeId self, raft::Node* node, AddressBook* addresses);

  // Checks whether this node's new membership still includes it.
  void OnMembership(const raft::Membership& membership);
  // Handles a kRemovedKind message, in which a peer sends a membership that no longer includes this
  // node.
  void OnRemovalNotice(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(mu_);
  // Notes that a peer has refused this node's connection. A node that was removed while it was down
  // learns of it this way.
  void OnRefused(raft::NodeId by) KIWI_EXCLUDES(mu_);
  // Notes that a peer has accepted this node's connection, which cancels its earlier refusal.
  void OnAccepted(raft::NodeId by) KIWI_EXCLUDES(mu_);

  // Returns true once this node knows that it is no longer a member.
  bool removed() const { return removed_.load(std::memory_order_relaxed); }

 private:
  // Records the refusal, and returns true if most of the other members have refused this node.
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
