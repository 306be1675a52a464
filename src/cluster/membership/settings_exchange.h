// Tells the other members which settings this node's configuration holds, and collects theirs.
// ClusterConfig encodes and interprets the announcements.
#pragma once

#include <map>
#include <set>
#include <string>

#include "base/mutex.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// Thread-safe. No method blocks.
class SettingsExchange {
 public:
  // The transport must outlive every call.
  explicit SettingsExchange(raft::Transport* transport) : transport_(transport) {}

  // Sends the announcement to all peers, now and whenever one connects, unless it is unchanged.
  void Announce(std::string announcement) KIWI_EXCLUDES(mu_);
  // Returns the latest announcement of each connected peer. Version 0.9 sends none.
  std::map<raft::NodeId, std::string> received() const KIWI_EXCLUDES(mu_);

  // Notes that this node's service stream to `peer` accepts messages.
  void OnPeerUp(raft::NodeId peer) KIWI_EXCLUDES(mu_);
  void OnMessage(raft::NodeId from, std::string announcement) KIWI_EXCLUDES(mu_);
  // Forgets the peer's announcement, because it may come back with another configuration.
  void OnPeerSilent(raft::NodeId peer) KIWI_EXCLUDES(mu_);

 private:
  raft::Transport* const transport_;
  mutable Mutex mu_;
  std::string own_ KIWI_GUARDED_BY(mu_);
  std::set<raft::NodeId> peers_ KIWI_GUARDED_BY(mu_);  // All peers that were ever connected.
  std::map<raft::NodeId, std::string> received_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
