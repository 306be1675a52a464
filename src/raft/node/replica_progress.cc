#include "raft/node/replica_progress.h"

#include <algorithm>

namespace kiwi::raft {
namespace {

// Followers usually answer within a few intervals.
constexpr runtime::Duration kGoalPollInterval = 2ms;
// With raft.fsync everysec, members may take up to a second to sync, so they are asked less often.
constexpr uint64_t kGoalPollsPerQuestion = 10;

}  // namespace

size_t Replicas::With(LogIndex index) const {
  if (index == 0) return connected_;
  const auto count =
      std::ranges::count_if(positions_, [index](LogIndex position) { return position >= index; });
  return std::max(static_cast<size_t>(count), with_committed_);
}

Replicas ReplicaProgress::Acknowledged() const {
  Replicas replicas;
  bool leads = false;
  size_t voters = 0;
  driver_->Inspect([&](const Core& core, const Membership& membership) {
    leads = core.role() == Role::kLeader;
    voters = membership.voters.size();
    for (const Core::PeerProgress& peer : core.GetProgress()) {
      if (peer.id == core.id()) continue;
      replicas.connected_ += peer.recently_active;
      replicas.positions_.push_back(peer.match);
    }
  });
  if (leads) return replicas;
  replicas = Reported(&LogProgress::written);
  replicas.with_committed_ = voters / 2;
  return replicas;
}

void ReplicaProgress::AskWritten(LogIndex wanted) {
  if (peers_ == nullptr) return;
  // Asking for index 0 makes no member sync its log.
  for (const NodeId id : Lacking(&LogProgress::written, wanted)) peers_->AskSynced(id, 0);
}

LogIndex ReplicaProgress::OwnWrittenIndex() const { return driver_->stored_index(); }

std::vector<NodeId> ReplicaProgress::OtherMembers() const {
  std::vector<NodeId> others;
  driver_->Inspect([&others](const Core& core, const Membership& membership) {
    for (const Member& member : membership.members) {
      if (member.id != core.id()) others.push_back(member.id);
    }
  });
  return others;
}

Replicas ReplicaProgress::Reported(LogIndex LogProgress::* position) const {
  const std::vector<NodeId> others = OtherMembers();
  Replicas replicas;
  MutexLock lock(mu_);
  for (const NodeId id : others) {
    if (const auto found = reported_.find(id); found != reported_.end())
      replicas.positions_.push_back(found->second.*position);
  }
  replicas.connected_ = replicas.positions_.size();
  return replicas;
}

std::vector<NodeId> ReplicaProgress::Lacking(LogIndex LogProgress::* position,
                                             LogIndex wanted) const {
  std::vector<NodeId> lacking;
  const std::vector<NodeId> others = OtherMembers();
  MutexLock lock(mu_);
  for (const NodeId id : others) {
    const auto found = reported_.find(id);
    if (found == reported_.end() || found->second.*position < wanted) lacking.push_back(id);
  }
  return lacking;
}

Replicas ReplicaProgress::Synced() const { return Reported(&LogProgress::synced); }

void ReplicaProgress::AskSynced(LogIndex wanted) {
  if (peers_ == nullptr) return;
  for (const NodeId id : Lacking(&LogProgress::synced, wanted)) peers_->AskSynced(id, wanted);
}

LogIndex ReplicaProgress::OwnSyncedIndex(LogIndex wanted) {
  if (!log_on_disk()) return 0;
  const LogIndex index = driver_->synced_index();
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
    for (const auto& [id, progress] : reported_) synced[id] = progress.synced;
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

bool ReplicaProgress::Reached(const ReplicaGoal& goal, const Replicas& written,
                              const Replicas& synced) {
  if (!goal.synced) return written.With(goal.index) >= goal.replicas;
  if (goal.own && !log_on_disk()) return true;  // WAITAOF then replies with an error.
  if (goal.own && OwnSyncedIndex(goal.index) < goal.index) return false;
  return synced.With(goal.index) >= goal.replicas;
}

void ReplicaProgress::Ask(const ReplicaGoal& goal) {
  if (goal.replicas == 0) return;
  if (goal.synced) return AskSynced(goal.index);
  if (driver_->leader() != options_.core.id) AskWritten(goal.index);
}

runtime::Future<Status> ReplicaProgress::WhenReached(const ReplicaGoal& goal) {
  Ask(goal);
  MutexLock lock(mu_);
  if (waiters_.empty()) runtime_->In(kGoalPollInterval, [this] { Poll(1); });
  return waiters_.emplace_back(goal, runtime::Future<Status>()).second;
}

void ReplicaProgress::Poll(uint64_t round) {
  const Replicas written = Acknowledged();
  const Replicas synced = Synced();
  std::vector<runtime::Future<Status>> ended;
  ReplicaGoal highest[2];  // By ReplicaGoal::synced.
  {
    MutexLock lock(mu_);
    std::erase_if(waiters_, [&](const Waiter& waiter) {
      const auto& [goal, reached] = waiter;
      const bool ends = reached.cancelled() || Reached(goal, written, synced);
      if (ends) ended.push_back(reached);
      if (!ends && goal.replicas > 0 && goal.index >= highest[goal.synced].index)
        highest[goal.synced] = goal;
      return ends;
    });
    if (!waiters_.empty()) runtime_->In(kGoalPollInterval, [this, round] { Poll(round + 1); });
  }
  for (const runtime::Future<Status>& reached : ended) reached.Completion()({});
  if (round % kGoalPollsPerQuestion != 0) return;
  for (const ReplicaGoal& goal : highest) Ask(goal);
}

void ReplicaProgress::OnSyncedReply(NodeId from, LogProgress progress) {
  MutexLock lock(mu_);
  reported_[from] = progress;
}

// Forgets what the peer has reported, because it may reconnect with a different or truncated log.
void ReplicaProgress::OnLinkDown(NodeId peer) {
  MutexLock lock(mu_);
  reported_.erase(peer);
}

}  // namespace kiwi::raft
