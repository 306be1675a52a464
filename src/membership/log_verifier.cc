#include "membership/log_verifier.h"

#include <algorithm>
#include <string>

#include "base/log.h"
#include "membership/impl.h"

namespace kiwi::membership {
namespace {

// The first warning waits a little, because the other nodes may start a moment later.
constexpr int64_t kFirstMissingLogNs = 2000 * kNsPerMs;
constexpr int64_t kMissingLogIntervalNs = 10'000 * kNsPerMs;

}  // namespace

LogVerifier::LogVerifier(const raft::Member* self, raft::Node* node, const AddressBook* addresses,
                         const NodeSet* set, RemovalDetector* removal, Clock* clock)
    : self_(*self),
      node_(node),
      addresses_(addresses),
      set_(set),
      removal_(removal),
      clock_(clock) {}

void LogVerifier::Start() {
  if (node_->log_identity().verified()) return;
  const raft::Membership initial = node_->membership();
  MutexLock lock(mu_);
  bootstrap_.emplace(self_.id, self_.incarnation, initial);
}

void LogVerifier::Maintain() {
  if (set_->enabled()) FormIfComplete();  // A joiner may have reported, or the set may have shrunk.
  std::optional<commands::HostPort> contact;
  std::vector<std::string> missing;
  {
    MutexLock lock(mu_);
    contact = rejoin_contact_;
    if (bootstrap_) {
      for (const raft::NodeId id : bootstrap_->Missing()) missing.push_back(std::to_string(id));
      for (std::string& host : bootstrap_->MissingJoiners(set_->JoiningHosts())) {
        missing.push_back(std::move(host));
      }
    }
  }
  contact ? Rejoin(*contact) : LogMissing(missing);
}

// The node deletes its data only after a leader has committed its admission. That leader has every
// acknowledged write.
void LogVerifier::RejoinIfRemoved() {
  if (!set_->enabled() || !removal_->told_removed()) return;
  if (std::exchange(rejoining_, true) || !rejoin_) return;
  KIWI_LOG(kWarn,
           "the cluster has removed this node, refusing clients and joining it again node={}",
           self_.id);
  std::vector<commands::HostPort> founders;
  for (std::string& host : set_->FounderHosts()) {
    founders.push_back({std::move(host), self_.raft_port});
  }
  rejoin_(std::move(founders));
}

void LogVerifier::FormIfComplete() {
  if (node_->log_identity().used()) return;
  std::optional<raft::Membership> first;
  {
    MutexLock lock(mu_);
    if (bootstrap_ && bootstrap_->CanForm() &&
        bootstrap_->MissingJoiners(set_->JoiningHosts()).empty()) {
      first = bootstrap_->FirstMembership();
    }
  }
  if (!first || *first == node_->membership()) return;
  KIWI_LOG(kInfo, "all initial members are connected, forming the cluster node={}", self_.id);
  node_->driver().BeginCluster(*first);
}

void LogVerifier::OnJoinRequest(const std::string& host) {
  if (std::ranges::count(set_->JoiningHosts(), host) == 0) return;
  MutexLock lock(mu_);
  if (bootstrap_) bootstrap_->AddJoiner(host);
}

void LogVerifier::OnPeerIdentity(const raft::PeerIdentity& peer) {
  const bool new_log = !node_->log_identity().used();
  {
    MutexLock lock(mu_);
    if (bootstrap_) {
      bootstrap_->AddPeer(peer);
      if (bootstrap_->must_rejoin()) rejoin_contact_ = commands::HostPort{peer.host, peer.port};
    }
  }
  FormIfComplete();
  // The cluster may have recorded this log while this node was down.
  if (!new_log && !node_->log_identity().verified() && peer.knows == self_.incarnation) {
    node_->log_identity().SetVerified(true);
  }
}

void LogVerifier::OnLogRefused(raft::NodeId by) {
  if (node_->log_identity().verified() && node_->log_identity().used()) {
    return removal_->OnRefused(by, RemovalDetector::Reason::kLogReplaced);
  }
  for (const raft::PeerAddress& member : addresses_->MemberAddresses()) {
    if (member.id != by) continue;
    MutexLock lock(mu_);
    rejoin_contact_ = commands::HostPort{member.host, member.port};
  }
}

Status LogVerifier::FormWithoutMissing() {
  raft::Membership first;
  {
    MutexLock lock(mu_);
    if (!bootstrap_ || node_->log_identity().used() || bootstrap_->must_rejoin()) {
      return Invalid("the cluster exists already, and this node is rejoining it");
    }
    first = bootstrap_->FirstMembership();
  }
  KIWI_LOG(kWarn,
           "forming the cluster without all initial members, as an operator has asked node={}",
           self_.id);
  node_->driver().BeginCluster(first);
  return {};
}

void LogVerifier::Rejoin(const commands::HostPort& first_contact) {
  if (std::exchange(rejoining_, true) || !rejoin_) return;
  std::vector<commands::HostPort> contacts{first_contact};
  for (const raft::PeerAddress& member : addresses_->MemberAddresses()) {
    contacts.push_back({member.host, member.port});
  }
  KIWI_LOG(
      kWarn,
      "this node's log was lost or replaced, refusing clients and rejoining the cluster node={}",
      self_.id);
  rejoin_(std::move(contacts));
}

void LogVerifier::LogMissing(const std::vector<std::string>& missing) {
  const int64_t now_ns = clock_->MonotonicNs();
  if (next_missing_log_ns_ == 0) next_missing_log_ns_ = now_ns + kFirstMissingLogNs;
  if (missing.empty() || now_ns < next_missing_log_ns_) return;
  next_missing_log_ns_ = now_ns + kMissingLogIntervalNs;
  std::string ids;
  for (const std::string& id : missing) ids += (ids.empty() ? "" : ",") + id;
  KIWI_LOG(kWarn,
           "waiting for missing members to form the new cluster missing={}. All of "
           "its first nodes must be connected at the same time, because a node cannot know "
           "otherwise whether it has lost its data. To form the cluster without the missing ones, "
           "run RAFT.ACCEPT_LOSS on each node of a majority",
           ids);
}

}  // namespace kiwi::membership
