#include "cluster/membership/address_book.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/log.h"
#include "cluster/membership/impl.h"
#include "raft/core/quorum.h"
#include "raft/identity/view.h"
#include "raft/node/node.h"

namespace kiwi::membership {

// --- AddressBook ---

namespace {

// The leader stays connected to a removed node for this long, so that the node learns of its
// removal.
constexpr int64_t kKeepRemovedMs = 2000;

constexpr rpc::Notice<raft::Member> kMemberRecord("members.record");

}  // namespace

AddressBook::AddressBook(const ClusterOptions* options, raft::Node* node,
                         raft::Transport* transport, peers::PeerCalls* calls, Clock* clock)
    : options_(*options), node_(node), transport_(transport), calls_(*calls), clock_(clock) {
  calls_.Serve(kMemberRecord, std::bind_front(&AddressBook::OnRecord, this));
  calls_.Watch({.on_up = std::bind_front(&AddressBook::SendRecords, this),
                .on_silent = [this](raft::NodeId peer) {
                  MutexLock lock(mu_);
                  connected_.erase(peer);
                }});
}

void AddressBook::SetMembership(const raft::Membership& membership, bool self_removed) {
  const bool leading = node_->is_leader();
  MutexLock lock(mu_);
  if (cleared_) return;
  const std::vector<raft::Member> before = std::exchange(members_, membership.members);
  for (const raft::Member& old : before) {
    const raft::Member* const now = membership.Find(old.id);
    DropStaleRecord(old, now);
    if (!leading || old.id == options_.self.id || now != nullptr) continue;
    removed_.push_back({old, clock_->MonotonicNs() + kKeepRemovedMs * kNsPerMs});
    calls_.Notify(old.id, kRemoved, membership);
  }
  last_id_ = self_removed ? raft::kNoNode : membership.last_id;
  membership_index_ = membership.index;
  std::erase_if(newer_, [&membership](const raft::PeerIdentity& peer) {
    return peer.membership <= membership.index;
  });
  any_newer_ = !newer_.empty();

  transport_->SetGroup(membership.cluster_id, membership.generation);
  UpdateTransport();
}

void AddressBook::Clear() {
  MutexLock lock(mu_);
  cleared_ = true;
  members_.clear();
  newer_.clear();
  removed_.clear();
  last_id_ = raft::kNoNode;
  UpdateTransport();
}

void AddressBook::ExpireRemoved() {
  MutexLock lock(mu_);
  const int64_t now_ns = clock_->MonotonicNs();
  const auto expired = [now_ns](const RemovedMember& node) { return node.until_ns < now_ns; };
  if (std::erase_if(removed_, expired) != 0) UpdateTransport();
}

void AddressBook::SendRecords(raft::NodeId peer) {
  calls_.Notify(peer, kMemberRecord, options_.self);
  MutexLock lock(mu_);
  for (const raft::Member& record : reported_) {
    if (record.id != peer && HasMoved(record)) {
      calls_.Notify(peer, kMemberRecord, record);
    }
  }
}

Status AddressBook::OnRecord(raft::NodeId from, const raft::Member& record) {
  KIWI_RETURN_IF_ERROR(identity::CheckMember(record));
  if (record.id == options_.self.id) return {};
  const bool relayed = record.id != from;
  {
    MutexLock lock(mu_);
    // Ignore a relayed record if the member is connected and has reported its own.
    if (relayed && connected_.contains(record.id)) return {};
    if (!relayed) connected_.insert(from);
  }
  AddRecord(record);
  if (!relayed) Relay(record);
  return {};
}

void AddressBook::AddRecord(const raft::Member& member) {
  MutexLock lock(mu_);
  std::erase_if(reported_, [&member](const raft::Member& m) { return m.id == member.id; });
  reported_.push_back(member);
  UpdateTransport();
}

void AddressBook::AddIfNewer(const raft::PeerIdentity& peer) {
  MutexLock lock(mu_);
  if (cleared_ || peer.membership <= membership_index_) return;
  ahead_ = peer;
  if (peer.knows != options_.self.disk_id) return;
  const bool known = std::ranges::any_of(members_, [&peer](const raft::Member& member) {
    return member.id == peer.id && member.disk_id == peer.disk_id;
  });
  if (known) return;
  std::erase_if(newer_, [&peer](const raft::PeerIdentity& p) { return p.id == peer.id; });
  newer_.push_back(peer);
  any_newer_ = true;
  UpdateTransport();
}

bool AddressBook::IsNewer(raft::NodeId id) const {
  if (!any_newer_.load(std::memory_order_relaxed)) return false;
  MutexLock lock(mu_);
  return std::ranges::any_of(newer_, [id](const raft::PeerIdentity& p) { return p.id == id; });
}

std::optional<raft::PeerIdentity> AddressBook::PeerAhead() const {
  MutexLock lock(mu_);
  return ahead_.membership > membership_index_ ? std::optional(ahead_) : std::nullopt;
}

std::vector<raft::PeerAddress> AddressBook::MemberAddresses() const {
  MutexLock lock(mu_);
  std::vector<raft::PeerAddress> addresses;
  addresses.reserve(members_.size());
  for (const raft::Member& member : members_) addresses.push_back(AddressOf(member));
  return addresses;
}

std::vector<raft::Member> AddressBook::reported() const {
  MutexLock lock(mu_);
  return reported_;
}

raft::LogIndex AddressBook::membership_index() const {
  MutexLock lock(mu_);
  return membership_index_;
}

// Returns true if the member is connected to this node and reports an address that is not in the
// membership. Such records are relayed, because two members that have both changed address can only
// find each other through a third.
bool AddressBook::HasMoved(const raft::Member& record) const {
  return connected_.contains(record.id) &&
         std::ranges::none_of(members_, [&record](const raft::Member& member) {
           return member.id == record.id && SameRaftAddress(member, record);
         });
}

void AddressBook::Relay(const raft::Member& record) {
  MutexLock lock(mu_);
  if (!HasMoved(record)) return;
  for (const raft::Member& other : members_) {
    if (other.id == record.id || other.id == options_.self.id) continue;
    calls_.Notify(other.id, kMemberRecord, record);
  }
}

// Drops a member's self-reported record if the member has been removed, or if an operator has
// changed its address since the report.
void AddressBook::DropStaleRecord(const raft::Member& before, const raft::Member* now) {
  std::erase_if(reported_, [&](const raft::Member& record) {
    if (record.id != before.id) return false;
    return now == nullptr || (!SameRaftAddress(*now, before) && !SameRaftAddress(*now, record));
  });
}

raft::PeerAddress AddressBook::AddressOf(const raft::Member& member) const {
  raft::PeerAddress address{member.id, member.raft_host, member.raft_port, member.disk_id};
  for (const raft::Member& record : reported_) {
    if (record.id != member.id) continue;
    address.host = record.raft_host;
    address.port = record.raft_port;
  }
  for (const raft::PeerAddress& configured : options_.addresses) {
    if (configured.id != member.id) continue;
    if (configured.host == address.host && configured.port == address.port) continue;
    // The member may have moved since the configuration was written, so both addresses are tried.
    address.other_host = std::exchange(address.host, configured.host);
    address.other_port = std::exchange(address.port, configured.port);
  }
  return address;
}

void AddressBook::UpdateTransport() {
  KIWI_DCHECK(!cleared_ || (members_.empty() && removed_.empty() && newer_.empty()),
              "a retired node must stay disconnected");
  KIWI_DCHECK(newer_.empty() || any_newer_.load(), "IsNewer would miss a peer");
  std::vector<raft::PeerAddress> all;
  all.reserve(members_.size() + removed_.size());
  for (const raft::Member& member : members_) all.push_back(AddressOf(member));
  for (const RemovedMember& node : removed_) all.push_back(AddressOf(node.member));
  for (const raft::PeerIdentity& peer : newer_) {
    KIWI_DCHECK(peer.membership > membership_index_, "the peer's membership is no longer newer");
    std::erase_if(all, [&peer](const raft::PeerAddress& known) { return known.id == peer.id; });
    all.push_back(AddressOf(
        {.id = peer.id, .raft_host = peer.host, .raft_port = peer.port, .disk_id = peer.disk_id}));
  }
  transport_->SetPeers(all, last_id_, membership_index_);
}

// --- RemovalDetector ---

RemovalDetector::RemovalDetector(raft::NodeId self, raft::Node* node, AddressBook* addresses,
                                 peers::PeerCalls* calls)
    : self_(self), node_(node), addresses_(addresses) {
  calls->Serve(kRemoved, std::bind_front(&RemovalDetector::OnRemovalNotice, this));
}

void RemovalDetector::OnMembership(const raft::Membership& membership) {
  if (!WasRemoved(membership, self_) || removed_.exchange(true)) return;
  KIWI_LOG(kWarn, "a membership change has removed this node from the cluster node={}", self_);
}

void RemovalDetector::OnRemovalNotice(raft::NodeId from, const raft::Membership& now) {
  if (!WasRemoved(now, self_) || now.index < addresses_->membership_index()) return;
  if (now.generation != node_->membership().generation) return;
  // Trust a removal notice from the leader, just as its log entries are trusted. A notice from any
  // other node only counts as one refusal.
  from == node_->leader() ? Retire(from) : OnRefused(from);
}

void RemovalDetector::OnRefused(raft::NodeId by) {
  // Ignore the refusal while the leader still accepts this node, because the refusing peer must be
  // out of date. Look the leader up in refused_by_, because a learner remembers its leader even
  // after being refused by it.
  if (const raft::NodeId leader = node_->leader(); leader != raft::kNoNode && leader != by) {
    MutexLock lock(mu_);
    if (!refused_by_.contains(leader)) return;
  }
  // A single refusal is not enough, because that peer may have been restored from old data. Retire
  // only if enough peers refuse, or if this node's own membership confirms the removal.
  if (CountRefusal(by) || WasRemoved(node_->membership(), self_)) Retire(by);
}

void RemovalDetector::OnAccepted(raft::NodeId by) {
  MutexLock lock(mu_);
  refused_by_.erase(by);
}

bool RemovalDetector::CountRefusal(raft::NodeId by) {
  // After a scale-down, only three of the members that this node remembers may still exist. Such a
  // node has left as a learner, which cannot cost the quorum even if it retires by mistake.
  constexpr size_t kRefusalsForLearner = 3;
  const bool votes = raft::IsVoter(node_->membership(), self_);
  const std::vector<raft::PeerAddress> members = addresses_->MemberAddresses();
  MutexLock lock(mu_);
  refused_by_.insert(by);
  size_t others = 0;
  size_t refusing = 0;
  for (const raft::PeerAddress& member : members) {
    if (member.id == self_) continue;
    ++others;
    refusing += refused_by_.count(member.id);
  }
  return 2 * refusing > others || (!votes && refusing >= kRefusalsForLearner);
}

void RemovalDetector::Retire(raft::NodeId told_by) {
  if (retired_.exchange(true)) return;
  removed_ = true;
  node_->driver().Retire();
  addresses_->Clear();
  KIWI_LOG(kWarn, "the cluster has removed this node, or has replaced its disk node={} told_by={}",
           self_, told_by);
}

}  // namespace kiwi::membership
