// Checks and proposes membership changes: those that operators request, and those that the leader
// makes by itself.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>

#include "base/address.h"
#include "base/clock.h"
#include "base/function_ref.h"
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

// Thread-safe. The Raft core admits one change at a time, so the class needs no lock.
class MembershipManager {
 public:
  // All of these must outlive the manager.
  struct Collaborators {
    raft::Node* node;
    raft::Storage* log;
    const raft::Transport* transport;
    AddressBook* addresses;
    const NodeSet* set;
    Clock* clock;
    const std::atomic<bool>* stopping;  // Waiting calls return kUnknownOutcome once it is true.
  };

  MembershipManager(const ClusterOptions* options, const Collaborators& collaborators);

  // Stores the records that members have reported, promotes learners that have caught up, and
  // removes stopped members beyond raft.size-file. Call a few times per second on the leader. Never
  // waits.
  void Maintain(const raft::NodeStatus& status);

  // The following methods wait until this node has applied the change. They return kNotLeader on a
  // follower, kBusy while another change is in progress, and kUnknownOutcome if the change was
  // proposed but not confirmed.

  // Adds a learner that is not bound to a disk yet. An uninitialized node at its address then asks
  // to take this place.
  Status AddNode(const raft::Member& member);
  // Adds a learner, or demotes a member to one, and binds it to the disk that member.disk_id
  // identifies. The acknowledgements and votes of its old disk no longer count. Maintain promotes
  // it later.
  Status PutLearner(raft::Member member);
  // Prepares to remove or replace member `id`: checks that a majority of the other voters is
  // reachable. If `id` is this leader, hands over and returns kNotLeader, so that the caller asks
  // the next leader. With `force`, a failed handover is ignored.
  Status PrepareToLose(raft::NodeId id, bool force);
  // Makes a learner a voter, if a majority of the voters would be reachable. Without `force`, the
  // learner must have caught up, and the cluster must need another voter.
  Status PromoteNode(raft::NodeId id, bool force);
  // Removes a member, if PrepareToLose allows it.
  Status RemoveNode(raft::NodeId id, bool force);
  // Sets the address of a member that cannot report it. Without a leader, only this node uses the
  // address, which may be enough to elect one.
  Status SetAddress(raft::NodeId id, const Address& address);

  // Transfers the leadership to `to`, or with kNoNode to any voter, and waits. Returns
  // kUnknownOutcome if no node takes over.
  Status HandOver(raft::NodeId to);
  // Returns kNotLeader, with the leader's address in the message.
  Status NotLeader() const;

 private:
  void UpdateRecords(const raft::Membership& membership);
  void PromoteCaughtUp(const raft::NodeStatus& status);
  void RemoveSurplus(const raft::NodeStatus& status);
  std::optional<raft::Member> NextUpdate(const raft::Membership& membership) const;
  bool HasEnoughVoters(const raft::NodeStatus& status) const;
  bool IsReachable(const raft::NodeStatus& status, raft::NodeId id) const;
  size_t ReachableVoters(const raft::NodeStatus& status, raft::NodeId without) const;
  Status RecordOwnAddress();
  // Polls `done`, and returns false if the time is up or the node stops first.
  bool Await(int64_t timeout_ms, FunctionRef<bool()> done);
  Status ProposeAndWait(const raft::ConfChange& change);

  const ClusterOptions& options_;
  raft::Node* const node_;
  raft::Storage* const log_;
  const raft::Transport* const transport_;
  AddressBook* const addresses_;
  const NodeSet* const set_;
  Clock* const clock_;
  const std::atomic<bool>& stopping_;
};

}  // namespace kiwi::membership
