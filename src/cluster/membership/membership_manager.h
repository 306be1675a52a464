// Checks and proposes membership changes: those that operators request, and those that the leader
// makes by itself.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <set>

#include "base/address.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "cluster/membership/address_book.h"
#include "cluster/membership/cluster_options.h"
#include "raft/core/storage.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
struct NodeStatus;
}  // namespace kiwi::raft

namespace kiwi::membership {

// Thread-safe. The Raft core allows only one membership change at a time, so the class needs no
// lock.
class MembershipManager {
 public:
  // All of these must outlive the manager.
  struct Collaborators {
    raft::Node* node;
    raft::Storage* log;
    const raft::Transport* transport;
    AddressBook* addresses;
    const NodeSet* set;
    // Once this flag is true, blocked calls return kUnknownOutcome.
    const std::atomic<bool>* stopping;
  };

  MembershipManager(const ClusterOptions* options, const Collaborators& collaborators);

  // Makes the automatic membership changes: stores the records that members have reported, promotes
  // learners that have caught up, demotes standbys, and removes stopped members that are surplus
  // according to raft.size-file. Call this a few times per second on the leader. Never blocks.
  // The members in `leaving` are about to stop, so they get no vote, and may lose theirs.
  void Maintain(const raft::NodeStatus& status, const std::set<raft::NodeId>& leaving);
  // Returns true if `id` votes, and should become a learner before it stops, because its stop may
  // be a scale-down of the NodeSet.
  bool ShouldDemoteAtStop(const raft::Membership& membership, raft::NodeId id) const;

  // The following methods wait until this node has applied the change. They return kNotLeader on a
  // follower, kBusy while another change is in progress, and kUnknownOutcome if the change was
  // proposed but is not known to have taken effect.

  // Adds a learner that is not bound to a disk yet. The uninitialized node at the learner's address
  // can then ask to become this member.
  Status AddNode(const raft::Member& member);
  // Adds `member` as a learner, or demotes it if it is already a voter, and binds it to the disk
  // member.disk_id. Acknowledgements and votes from the member's old disk no longer count. Maintain
  // promotes the learner later.
  Status PutLearner(raft::Member member);
  // Prepares to remove or replace member `id`, by checking that a majority of the other voters is
  // reachable. If `id` is this node, transfers the leadership and returns kNotLeader, so that the
  // caller retries on the new leader. With `force`, a failed transfer is ignored.
  Status PrepareToLose(raft::NodeId id, bool force);
  // Promotes a learner to voter, provided that a majority of the voters would be reachable
  // afterwards. Without `force`, the learner must also have caught up, and the cluster must need
  // another voter. A standby is always refused.
  Status PromoteNode(raft::NodeId id, bool force);
  // Removes a member, if PrepareToLose allows it.
  Status RemoveNode(raft::NodeId id, bool force);
  // Sets the address of a member that cannot report its own. If there is no leader, the new address
  // is only used locally, which may be enough for a leader to be elected.
  Status SetAddress(raft::NodeId id, const Address& address);

  // Transfers the leadership to `to`, or to any voter if `to` is kNoNode, and waits for the
  // transfer. Returns kUnknownOutcome if no node takes over.
  Status HandOver(raft::NodeId to);
  // Returns kNotLeader, with the leader's address in the message.
  Status NotLeader() const;

 private:
  void UpdateRecords(const raft::Membership& membership);
  void PromoteCaughtUp(const raft::NodeStatus& status, const std::set<raft::NodeId>& leaving);
  void DemoteLeaving(const raft::NodeStatus& status, const std::set<raft::NodeId>& leaving);
  void DemoteStandby(const raft::NodeStatus& status);
  void RemoveSurplus(const raft::NodeStatus& status);
  std::optional<raft::Member> NextUpdate(const raft::Membership& membership) const;
  bool HasEnoughVoters(const raft::NodeStatus& status) const;
  bool IsReachable(const raft::NodeStatus& status, raft::NodeId id) const;
  size_t ReachableVoters(const raft::NodeStatus& status, raft::NodeId without) const;
  Status RecordOwnAddress();
  runtime::Deadline After(int64_t timeout_ms) const;
  Status ProposeAndWait(const raft::ConfChange& change);

  const ClusterOptions& options_;
  raft::Node* const node_;
  raft::Storage* const log_;
  const raft::Transport* const transport_;
  AddressBook* const addresses_;
  const NodeSet* const set_;
  const std::atomic<bool>& stopping_;
  std::atomic<int64_t> next_handover_ns_{0};  // When a standby may try again to give up the lead.
};

}  // namespace kiwi::membership
