#include "cluster/membership/settings_exchange.h"

#include <utility>

#include "cluster/membership/peer_router.h"

namespace kiwi::membership {

void SettingsExchange::Announce(std::string announcement) {
  MutexLock lock(mu_);
  if (announcement == own_) return;
  own_ = std::move(announcement);
  for (const raft::NodeId peer : peers_) (void)transport_->SendService(peer, kSettingsKind, own_);
}

std::map<raft::NodeId, std::string> SettingsExchange::received() const {
  MutexLock lock(mu_);
  return received_;
}

void SettingsExchange::OnPeerUp(raft::NodeId peer) {
  MutexLock lock(mu_);
  peers_.insert(peer);
  if (!own_.empty()) (void)transport_->SendService(peer, kSettingsKind, own_);
}

void SettingsExchange::OnMessage(raft::NodeId from, std::string announcement) {
  MutexLock lock(mu_);
  received_[from] = std::move(announcement);
}

void SettingsExchange::OnPeerSilent(raft::NodeId peer) {
  MutexLock lock(mu_);
  received_.erase(peer);
}

}  // namespace kiwi::membership
