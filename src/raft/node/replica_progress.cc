#include "raft/node/replica_progress.h"

#include <algorithm>

namespace kiwi::raft {

size_t Replicas::With(LogIndex index) const {
  if (index == 0) return connected_;
  return static_cast<size_t>(
      std::ranges::count_if(positions_, [index](LogIndex position) { return position >= index; }));
}

Replicas ReplicaProgress::Acknowledged() const {
  Replicas replicas;
  driver_->Inspect([&replicas](const Core& core, const Membership& membership) {
    if (core.role() != Role::kLeader) {
      replicas.connected_ = membership.voters.size() / 2;
      replicas.positions_.assign(replicas.connected_, kNoLimit);
    }
    for (const Core::PeerProgress& peer : core.GetProgress()) {
      if (peer.id == core.id()) continue;
      replicas.connected_ += peer.recently_active;
      replicas.positions_.push_back(peer.match);
    }
  });
  return replicas;
}

std::vector<NodeId> ReplicaProgress::OtherMembers() const {
  std::vector<NodeId> others;
  driver_->Inspect([&others](const Core& core, const Membership& membership) {
    for (const Member& member : membership.members) {
      if (member.id != core.id()) others.push_back(member.id);
    }
  });
  return others;
}

Replicas ReplicaProgress::Synced() const {
  const std::vector<NodeId> others = OtherMembers();
  Replicas replicas;
  MutexLock lock(mu_);
  for (const NodeId id : others) {
    if (const auto found = synced_.find(id); found != synced_.end())
      replicas.positions_.push_back(found->second);
  }
  replicas.connected_ = replicas.positions_.size();
  return replicas;
}

void ReplicaProgress::AskSynced(LogIndex wanted) {
  if (peers_ == nullptr) return;
  const std::vector<NodeId> others = OtherMembers();
  MutexLock lock(mu_);
  for (const NodeId id : others) {
    const auto found = synced_.find(id);
    if (found == synced_.end() || found->second < wanted) peers_->AskSynced(id, wanted);
  }
}

LogIndex ReplicaProgress::OwnSyncedIndex(LogIndex wanted) {
  if (!log_on_disk()) return 0;
  // Count only committed entries, because an uncommitted one may still be replaced.
  const LogIndex index = std::min(writer_->synced(), reads_->commit_index());
  if (index < wanted) writer_->WantSync();
  return index;
}

bool ReplicaProgress::MajoritySynced(LogIndex index) {
  if (!log_on_disk()) return true;
  Membership membership;
  driver_->Inspect([&](const Core&, const Membership& now) { membership = now; });
  std::map<NodeId, LogIndex> synced;
  {
    MutexLock lock(mu_);
    synced = synced_;
  }
  synced[options_.core.id] = OwnSyncedIndex(index);
  const auto is_majority = [&](const std::vector<NodeId>& voters) {
    const auto count =
        std::ranges::count_if(voters, [&](NodeId id) { return synced[id] >= index; });
    return voters.empty() || static_cast<size_t>(count) > voters.size() / 2;
  };
  if (is_majority(membership.voters) && is_majority(membership.voters_outgoing)) return true;
  AskSynced(index);
  return false;
}

void ReplicaProgress::OnSyncedReply(NodeId from, LogIndex index) {
  MutexLock lock(mu_);
  synced_[from] = index;
}

// Forgets what the peer has synced, because it may reconnect with a different or truncated log.
void ReplicaProgress::OnLinkDown(NodeId peer) {
  MutexLock lock(mu_);
  synced_.erase(peer);
}

}  // namespace kiwi::raft
