// Checks and proposes membership changes: those that operators request, and those that the leader
// makes by itself.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>

#include "base/clock.h"
#include "base/status.h"
#include "membership/address_book.h"
#include "membership/admin_thread.h"
#include "membership/cluster_options.h"
#include "membership/join_gate.h"
#include "membership/node_set.h"
#include "raft/node/node.h"
#include "raft/transport/transport.h"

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
    JoinGate* gate;
    AdminThread* admin;
    Clock* clock;
    const std::atomic<bool>* stopping;  // Waiting calls return kAborted once it is true.
  };

  MembershipManager(const ClusterOptions* options, const Collaborators& collaborators);

  // Stores the records that members have reported, prepares a snapshot for new learners, promotes
  // learners that have caught up, and removes members that a set has dropped. Call this a few times per second on the leader. It never waits.
  void Maintain(const raft::NodeStatus& status);

  // The following five methods wait until this node has applied the change. They return kNotLeader
  // on a follower, kBusy while another change is in progress, and kAborted if the outcome is unknown.

  // Adds a learner, which Maintain promotes later.
  Status AddNode(const raft::Member& member, int64_t timeout_ms);
  // Makes a member that has lost its log a learner with the new log in `member`. The old log's
  // acknowledgements and votes no longer count.
  Status ReplaceLog(const raft::Member& member, int64_t timeout_ms);
  // Makes a learner a voter, if a majority of the voters would be reachable. Without `force`, the
  // learner must have caught up, and the cluster must need another voter.
  Status PromoteNode(raft::NodeId id, bool force, int64_t timeout_ms);
  // Removes a member, if a majority of the remaining voters is reachable. Asked to remove itself, the
  // leader hands over and returns kNotLeader, so that the caller asks the next leader.
  Status RemoveNode(raft::NodeId id, bool force, int64_t timeout_ms);
  // Sets the address of a member that cannot report it. Without a leader, only this node uses the
  // address, which may be enough to elect one.
  Status SetAddress(raft::NodeId id, const std::string& host, int port, int64_t timeout_ms);

  // Returns kNotLeader, with the leader's address in the message.
  Status NotLeader() const;

 private:
  void CompactForLearners(const raft::NodeStatus& status);
  void UpdateRecords(const raft::Membership& membership);
  void PromoteCaughtUp(const raft::NodeStatus& status);
  void RemoveSurplus(const raft::NodeStatus& status);
  std::optional<raft::Member> NextUpdate(const raft::Membership& membership) const;
  bool HasEnoughVoters(const raft::NodeStatus& status) const;
  bool IsReachable(const raft::NodeStatus& status, raft::NodeId id) const;
  size_t ReachableVoters(const raft::NodeStatus& status, raft::NodeId without) const;
  Status RecordOwnAddress(int64_t timeout_ms);
  Status EnsureCompacted(int64_t timeout_ms);
  Status HandOver(int64_t timeout_ms);
  Result<raft::ProposeResult> ProposeWhenFree(const raft::ConfChange& change);
  Status ProposeAndWait(const raft::ConfChange& change, int64_t timeout_ms);

  const ClusterOptions& options_;
  raft::Node* const node_;
  raft::Storage* const log_;
  const raft::Transport* const transport_;
  AddressBook* const addresses_;
  const NodeSet* const set_;
  JoinGate* const gate_;
  AdminThread* const admin_;
  Clock* const clock_;
  const std::atomic<bool>& stopping_;
  std::atomic<bool> compacting_{false};
};

}  // namespace kiwi::membership
