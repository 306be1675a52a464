// Decides when the nodes of raft.initial-members may form their cluster (docs/decisions/020). A
// node with a new log cannot know whether this is the cluster's first start, or whether it has lost
// its disk. In the latter case it must not vote, because it may have acknowledged entries that only
// one other node still has. The other nodes know the answer.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "raft/core/types.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// Collects, for a node with a new log, what the other nodes have reported since it started. The class
// is not thread-safe.
class Bootstrap {
 public:
  // `first` contains the initial members.
  Bootstrap(raft::NodeId self, uint64_t incarnation, const raft::Membership& first);

  // Adds the report of a member of the same cluster, including members that joined later.
  void AddPeer(const raft::PeerIdentity& peer);
  // Notes that the node at this host has asked to join, and thus has no data of the cluster.
  void AddJoiner(const std::string& host) { joiners_.insert(host); }

  // Returns true if each of the other nodes is new as well, or has formed the cluster together with this
  // log. Then this log has everything that was acknowledged under this node's id.
  bool CanForm() const { return !must_rejoin_ && Missing().empty(); }
  // Returns true if another node belongs to a cluster that knows another log for this node's id. This node
  // has then lost its log and must rejoin.
  bool must_rejoin() const { return must_rejoin_; }
  // Returns the initial members that have not reported yet.
  std::vector<raft::NodeId> Missing() const;
  // Returns those of `hosts`, which are not initial members, that may still hold the cluster's data. If
  // all initial members have lost their logs, only these nodes know that the cluster exists.
  std::vector<std::string> MissingJoiners(std::vector<std::string> hosts) const;

  // Returns the first membership, with the logs that form the cluster. Missing members get an
  // incarnation that no log has, so that they must rejoin.
  raft::Membership FirstMembership() const;

 private:
  const raft::NodeId self_;
  const uint64_t incarnation_;
  const raft::Membership first_;
  std::map<raft::NodeId, uint64_t> incarnations_;
  std::set<std::string> joiners_;
  bool must_rejoin_ = false;
  bool known_to_cluster_ = false;  // A peer belongs to a cluster that was formed with this log.
};

}  // namespace kiwi::membership
