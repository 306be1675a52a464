#include "raft/node/cluster_meter.h"

#include <algorithm>

namespace kiwi::raft {
namespace {

bool Campaigns(Role role) { return role == Role::kPreCandidate || role == Role::kCandidate; }

}  // namespace

void ClusterMeter::OnSoftState(const SoftState& state, int64_t now_ns) {
  const bool won = state.role == Role::kLeader && last_.role != Role::kLeader;
  // An election may be won between two calls, because a single node elects itself at once.
  const bool begun = !Campaigns(last_.role) && (Campaigns(state.role) || won);
  stats_.elections_begun += begun ? 1 : 0;
  stats_.elections_won += won ? 1 : 0;
  if (state.leader != last_.leader) {
    if (last_.leader == kNoNode) {
      leaderless_.Record(
          static_cast<uint64_t>(std::max<int64_t>(0, now_ns - leaderless_since_ns_)));
    }
    leaderless_since_ns_ = now_ns;
    stats_.leader_changes += state.leader != kNoNode ? 1 : 0;
  }
  last_ = state;
}

void ClusterMeter::OnSent(const Message& message) {
  ++stats_.sent[IndexOf(message)];
  if (message.type == MessageType::kVoteResponse || message.type == MessageType::kPreVoteResponse) {
    ++(message.reject ? stats_.votes_refused : stats_.votes_granted);
  }
}

ClusterStats ClusterMeter::stats() const {
  ClusterStats stats = stats_;
  stats.leaderless.Add(leaderless_);
  stats.commit.Add(commit_);
  return stats;
}

}  // namespace kiwi::raft
