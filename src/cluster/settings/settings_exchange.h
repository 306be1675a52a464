// Tells the other members which settings this node's configuration holds, and collects theirs.
// ClusterConfig encodes and interprets the announcements.
#pragma once

#include <map>
#include <string>

#include "base/mutex.h"
#include "clients/peers/peer_calls.h"

namespace kiwi::membership {

// Thread-safe. No method blocks.
class SettingsExchange {
 public:
  // `calls` must outlive every call.
  explicit SettingsExchange(peers::PeerCalls* calls);

  // Sends the announcement to all peers, now and whenever one connects, unless it is unchanged.
  void Announce(std::string announcement) KIWI_EXCLUDES(mu_);
  // Returns the latest announcement of each connected peer.
  std::map<raft::NodeId, std::string> received() const KIWI_EXCLUDES(mu_);

 private:
  peers::PeerCalls& calls_;
  mutable Mutex mu_;
  std::string own_ KIWI_GUARDED_BY(mu_);
  std::map<raft::NodeId, std::string> received_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
