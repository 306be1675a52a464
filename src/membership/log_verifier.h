// Finds out whether this node's log is the one that the cluster expects for its id
// (docs/decisions/020). Nodes exchange the ids of their logs when they connect. A node with a new log
// either forms the cluster with the other new nodes, or has lost its log and must rejoin.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/membership_view.h"
#include "membership/address_book.h"
#include "membership/bootstrap.h"
#include "membership/node_set.h"
#include "membership/removal_detector.h"
#include "raft/node/node.h"

namespace kiwi::membership {

// Thread-safe, unless a method says otherwise. No method waits.
class LogVerifier {
 public:
  using RejoinHandler = std::function<void(std::vector<commands::HostPort> contacts)>;

  // All pointers must outlive the object.
  LogVerifier(const raft::Member* self, raft::Node* node, const AddressBook* addresses,
              const NodeSet* set, RemovalDetector* removal, Clock* clock);

  // Sets the function that makes this node rejoin under its id. It is called at most once, and must
  // not wait. Call this before Start.
  void SetRejoinHandler(RejoinHandler handler) { rejoin_ = std::move(handler); }
  // Call this after the node has started, and before the transport starts.
  void Start() KIWI_EXCLUDES(mu_);
  // Starts to rejoin, or logs which members are missing. Call this a few times per second while the
  // log is not verified, always on the same thread.
  void Maintain() KIWI_EXCLUDES(mu_);
  // Makes a node of a set join again if the cluster has removed it. Call this on Maintain's thread.
  void RejoinIfRemoved();

  // Handles the identity that a peer sent in its handshake.
  void OnPeerIdentity(const raft::PeerIdentity& peer) KIWI_EXCLUDES(mu_);
  // Handles a request to join from the node at this host.
  void OnJoinRequest(const std::string& host) KIWI_EXCLUDES(mu_);
  // Handles the refusal of a peer that expects another log for this node's id.
  void OnLogRefused(raft::NodeId by) KIWI_EXCLUDES(mu_);
  // Forms the cluster without the initial members that are still missing. Returns kInvalidArgument
  // if the cluster exists already.
  Status FormWithoutMissing() KIWI_EXCLUDES(mu_);

 private:
  void FormIfComplete() KIWI_EXCLUDES(mu_);
  void Rejoin(const commands::HostPort& first_contact);
  void LogMissing(const std::vector<std::string>& missing);

  const raft::Member& self_;
  raft::Node* const node_;
  const AddressBook* const addresses_;
  const NodeSet* const set_;
  RemovalDetector* const removal_;
  Clock* const clock_;
  RejoinHandler rejoin_;

  // Only the thread that calls Maintain uses these two fields.
  int64_t next_missing_log_ns_ = 0;
  bool rejoining_ = false;

  Mutex mu_;
  // It is empty if the log was already verified at the start.
  std::optional<Bootstrap> bootstrap_ KIWI_GUARDED_BY(mu_);
  // This member expects another log for this node's id.
  std::optional<commands::HostPort> rejoin_contact_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
