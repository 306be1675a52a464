#include "cluster/settings/settings_exchange.h"

#include <utility>

namespace kiwi::membership {

constexpr rpc::Notice<std::string> kAnnounceSettings("members.settings");

SettingsExchange::SettingsExchange(peers::PeerCalls* calls) : calls_(*calls) {
  calls_.Serve(kAnnounceSettings, [this](raft::NodeId from, std::string announcement) {
    MutexLock lock(mu_);
    received_[from] = std::move(announcement);
  });
  const auto announce = [this](raft::NodeId peer) {
    MutexLock lock(mu_);
    if (!own_.empty()) calls_.Notify(peer, kAnnounceSettings, own_);
  };
  // The peer may come back with another configuration.
  const auto forget = [this](raft::NodeId peer) {
    MutexLock lock(mu_);
    received_.erase(peer);
  };
  calls_.Watch({.on_up = announce, .on_silent = forget});
}

void SettingsExchange::Announce(std::string announcement) {
  MutexLock lock(mu_);
  if (announcement == own_) return;
  own_ = std::move(announcement);
  calls_.NotifyAll(kAnnounceSettings, own_);
}

std::map<raft::NodeId, std::string> SettingsExchange::received() const {
  MutexLock lock(mu_);
  return received_;
}

}  // namespace kiwi::membership
