#pragma once

#include <atomic>
#include <cstdint>
#include <set>
#include <string_view>

#include "base/mutex.h"
#include "membership/address_book.h"
#include "raft/node/node.h"

namespace kiwi::membership {

// Detects that the cluster has removed this node, or has replaced its disk, and then retires the
// node.
//
// A removed node keeps responding until another member confirms the removal. The change may not be
// durable on the others yet, and after a restart they would need this node's vote.
//
// Thread-safe. No method waits. Only OnMembership and removed may be called under the node's locks.
class RemovalDetector {
 public:
  // All pointers must outlive the object.
  RemovalDetector(raft::NodeId self, raft::Node* node, AddressBook* addresses);

  // Checks whether this node's new membership still includes it.
  void OnMembership(const raft::Membership& membership);
  // Handles a kRemovedKind message.
  void OnRemovalNotice(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(mu_);
  // Notes that a peer has refused this node's connection. A node that was removed while it was down
  // learns of it this way.
  void OnRefused(raft::NodeId by) KIWI_EXCLUDES(mu_);
  // Withdraws an earlier refusal of this peer.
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
