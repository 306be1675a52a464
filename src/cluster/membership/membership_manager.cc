#include "cluster/membership/membership_manager.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/log.h"
#include "cluster/membership/impl.h"
#include "raft/core/confchange.h"
#include "raft/core/quorum.h"
#include "raft/identity/view.h"
#include "raft/node/node.h"

namespace kiwi::membership {
namespace {

using identity::CheckMember;
using identity::kIdStrideMax;
using identity::kMembersMax;

// A learner may be promoted once it is at most this many entries behind the leader, because it will
// then not delay commits.
constexpr raft::LogIndex kPromoteLag = 1000;
// A node counts as reachable for this long after its last message. Its transport pings twice a
// second.
constexpr int64_t kContactMs = 1500;
constexpr int64_t kCommitMs = 10'000;
constexpr int64_t kTransferMs = 5'000;
// If another membership change is in progress, a request waits this long for it to finish. Such
// overlaps are normal, because the leader also proposes changes on its own.
constexpr int64_t kBusyWaitMs = 500;
// If the leader steps down while its membership change is still pending, it waits this long for the
// new leader to commit the change.
constexpr int64_t kAfterLeadingMs = 1000;

// Writes wait during a handover, so a failed one is not repeated at once.
constexpr int64_t kStandbyHandoverPauseNs = 10'000 * kNsPerMs;

bool IsStandby(const raft::Membership& membership, raft::NodeId id) {
  const raft::Member* const member = membership.Find(id);
  return member != nullptr && member->standby;
}

size_t CountRegularVoters(const raft::Membership& membership) {
  return static_cast<size_t>(std::ranges::count_if(
      membership.voters, [&membership](raft::NodeId id) { return !IsStandby(membership, id); }));
}

// Returns true if the peer is no standby, and would not delay commits.
bool IsFitToVote(const raft::NodeStatus& status, const raft::Core::PeerProgress& peer) {
  return !IsStandby(status.membership, peer.id) && peer.state == "replicate" &&
         peer.recently_active && peer.match + kPromoteLag >= status.last_index;
}

raft::ConfChange OneStep(raft::ConfChangeType type, raft::NodeId id) {
  raft::ConfChange change;
  change.steps.push_back({.type = type, .node = id});
  return change;
}

// Returns a change that also stores the member's record.
raft::ConfChange OneStep(raft::ConfChangeType type, const raft::Member& member) {
  raft::ConfChange change = OneStep(type, member.id);
  change.members.push_back(member);
  return change;
}

// Returns `reported`, the record that a node has sent about itself. If that record has no non-TLS
// client port, keeps the client address from `known`, because an operator may have set that
// address.
raft::Member Merged(const raft::Member& known, raft::Member reported) {
  if (reported.ClientPort(false) == 0) {
    reported.client_host = known.client_host;
    reported.client_port = known.client_port;
  }
  return reported;
}

// Returns kNoQuorum unless a majority of the voters is reachable. FORCE does not override this
// check, because without a quorum the membership change could not be undone.
Status CheckMajority(size_t reachable, size_t voters) {
  if (2 * reachable > voters) return {};
  return {StatusCode::kNoQuorum, "only " + std::to_string(reachable) + " of " +
                                     std::to_string(voters) +
                                     " voters would then be reachable, which is no majority; "
                                     "remove the nodes that are down first"};
}

Status CheckAddressIsFree(const std::vector<raft::Member>& others, const raft::Member& member) {
  for (const raft::Member& other : others) {
    if (other.id != member.id && SameRaftAddress(other, member)) {
      return Invalid(Named(other.id) + " already has this address");
    }
  }
  return {};
}

Status CheckNewMember(const raft::Membership& now, const raft::Member& member) {
  KIWI_RETURN_IF_ERROR(CheckMember(member));
  if (now.members.size() >= kMembersMax) {
    return Invalid("the cluster has " + std::to_string(kMembersMax) +
                   " members, which is the limit");
  }
  if (now.Find(member.id) != nullptr)
    return Invalid(now.NameOf(member.id) + " is already a member");
  const std::string id = "node id " + std::to_string(member.id);
  const std::string hint = "; the next free one is " + std::to_string(now.last_id + 1);
  if (member.id <= now.last_id) return Invalid(id + " was used before" + hint);
  if (member.id - now.last_id > kIdStrideMax)
    return Invalid(id + " is far beyond the others" + hint);
  return CheckAddressIsFree(now.members, member);
}

}  // namespace

MembershipManager::MembershipManager(const ClusterOptions* options,
                                     const Collaborators& collaborators)
    : options_(*options),
      node_(collaborators.node),
      log_(collaborators.log),
      transport_(collaborators.transport),
      addresses_(collaborators.addresses),
      set_(collaborators.set),
      stopping_(*collaborators.stopping) {}

// --- Automatic changes ---

void MembershipManager::Maintain(const raft::NodeStatus& status,
                                 const std::set<raft::NodeId>& leaving) {
  UpdateRecords(status.membership);
  RemoveSurplus(status);
  PromoteCaughtUp(status, leaving);
  DemoteLeaving(status, leaving);
  DemoteStandby(status);
}

// Proposes an update for one member whose reported record differs from the one in the membership.
// If the update fails, the next call retries it.
void MembershipManager::UpdateRecords(const raft::Membership& membership) {
  const std::optional<raft::Member> member = NextUpdate(membership);
  if (!member) return;
  const raft::ConfChange update = OneStep(raft::ConfChangeType::kUpdate, *member);
  if (!node_->driver().ProposeConfChange(update).ok()) return;
  KIWI_LOG(kInfo, "updating the record of a member node={} address={}:{} clients={}:{}", member->id,
           member->raft_host, member->raft_port, member->client_host, member->client_port);
}

std::optional<raft::Member> MembershipManager::NextUpdate(
    const raft::Membership& membership) const {
  std::vector<raft::Member> records = addresses_->reported();
  records.insert(records.begin(), options_.self);
  for (const raft::Member& record : records) {
    const raft::Member* const known = membership.Find(record.id);
    if (known == nullptr) continue;
    // Ignore a record that comes from a different disk than the member's: the leader must first
    // admit that disk.
    if (known->disk_id != record.disk_id) continue;
    // Skip a node that was downgraded below the cluster's feature level: Raft would refuse its
    // record on every call, which would block all other updates.
    if (!raft::CheckFeatureLevel(membership.FeatureLevel(), record.feature_level).ok()) continue;
    if (const raft::Member merged = Merged(*known, record); merged != *known) return merged;
  }
  return std::nullopt;
}

void MembershipManager::PromoteCaughtUp(const raft::NodeStatus& status,
                                        const std::set<raft::NodeId>& leaving) {
  if (!status.membership.voters_outgoing.empty() || HasEnoughVoters(status)) return;
  for (const auto& peer : status.peers) {
    if (!peer.learner || leaving.contains(peer.id) || !IsFitToVote(status, peer)) continue;
    const auto proposed =
        node_->driver().ProposeConfChange(OneStep(raft::ConfChangeType::kAddVoter, peer.id));
    if (proposed.ok()) KIWI_LOG(kInfo, "learner caught up, promoting node={}", peer.id);
    return;  // Raft allows one change at a time.
  }
}

bool MembershipManager::ShouldDemoteAtStop(const raft::Membership& membership,
                                           raft::NodeId id) const {
  const raft::Member* const member = membership.Find(id);
  return member != nullptr && set_->MayBecomeSurplus(member->raft_host) &&
         raft::IsVoter(membership, id);
}

void MembershipManager::DemoteLeaving(const raft::NodeStatus& status,
                                      const std::set<raft::NodeId>& leaving) {
  for (const raft::NodeId id : leaving) {
    if (!ShouldDemoteAtStop(status.membership, id) ||
        !CheckMajority(ReachableVoters(status, id), status.membership.voters.size() - 1).ok()) {
      continue;
    }
    if (node_->driver().ProposeConfChange(OneStep(raft::ConfChangeType::kAddLearner, id)).ok())
      KIWI_LOG(kInfo, "demoting a stopping member to a learner node={}", id);
    return;  // Raft allows one change at a time.
  }
}

// Takes the vote from one standby, provided that a full set of voters stays in reach. A standby
// votes if it was a voter before it got the option, or if a recovery has needed it.
void MembershipManager::DemoteStandby(const raft::NodeStatus& status) {
  const raft::Membership& membership = status.membership;
  const raft::NodeId self = options_.self.id;
  if (options_.self.standby) {
    if (2 * CountRegularVoters(membership) < membership.voters.size()) return;
    const auto successor = std::ranges::find_if(status.peers, [&](const auto& peer) {
      return peer.id != self && !peer.learner && IsFitToVote(status, peer);
    });
    const int64_t now_ns = node_->runtime().NowNs();
    if (successor == status.peers.end() || now_ns < next_handover_ns_) return;
    next_handover_ns_ = now_ns + kStandbyHandoverPauseNs;
    (void)node_->handover().Transfer(successor->id);
    return;
  }
  const size_t wanted = options_.voters_max != 0 ? options_.voters_max : 3;
  for (const raft::NodeId id : membership.voters) {
    if (id == self || !IsStandby(membership, id)) continue;
    const size_t reachable = ReachableVoters(status, id);
    if (reachable < wanted || !CheckMajority(reachable, membership.voters.size() - 1).ok())
      continue;
    if (node_->driver().ProposeConfChange(OneStep(raft::ConfChangeType::kAddLearner, id)).ok())
      KIWI_LOG(kInfo, "demoting a standby to a learner node={}", id);
    return;  // Raft allows one change at a time.
  }
}

// Removes a member only if it is both surplus according to raft.size-file and unreachable. Neither
// condition is enough alone: an unreachable member may just be restarting, and this node's copy of
// the file may be stale. Removing an unreachable member cannot cause a quorum loss.
void MembershipManager::RemoveSurplus(const raft::NodeStatus& status) {
  for (const raft::Member& member : status.membership.members) {
    if (!set_->IsSurplus(member.raft_host) || IsReachable(status, member.id)) continue;
    if (node_->driver().ProposeConfChange(OneStep(raft::ConfChangeType::kRemove, member.id)).ok()) {
      KIWI_LOG(kInfo, "removing a stopped member beyond raft.size-file node={} size={}", member.id,
               set_->size());
    }
    return;  // Raft allows one change at a time.
  }
}

// --- Requested changes ---

Status MembershipManager::AddNode(const raft::Member& member) {
  if (!node_->is_leader()) return NotLeader();
  KIWI_RETURN_IF_ERROR(CheckNewMember(node_->membership(), member));
  return PutLearner(member);
}

Status MembershipManager::PutLearner(raft::Member member) {
  KIWI_RETURN_IF_ERROR(RecordOwnAddress());
  const raft::Membership now = node_->membership();
  KIWI_RETURN_IF_ERROR(now.Find(member.id) == nullptr ? CheckNewMember(now, member)
                                                      : CheckAddressIsFree(now.members, member));
  KIWI_RETURN_IF_ERROR(CheckMember(member));
  // Operators do not specify a feature level, so assume the cluster's current level. That is safe,
  // because a node with an older build would not be admitted.
  if (member.feature_level == 0) member.feature_level = now.FeatureLevel();
  return ProposeAndWait(OneStep(raft::ConfChangeType::kAddLearner, member));
}

Status MembershipManager::PromoteNode(raft::NodeId id, bool force) {
  if (!node_->is_leader()) return NotLeader();
  const raft::NodeStatus status = node_->GetStatus();
  if (status.membership.Find(id) == nullptr) return {StatusCode::kNotFound, "no " + Named(id)};
  const auto& voters = status.membership.voters;
  if (raft::Contains(voters, id)) return {};
  if (IsStandby(status.membership, id))
    return Invalid(status.membership.NameOf(id) + " is a standby; restart it with raft.standby no");
  if (!force && HasEnoughVoters(status)) {
    return Invalid(std::to_string(voters.size()) +
                   " nodes vote, which is the limit (raft.replication-factor); " +
                   status.membership.NameOf(id) +
                   " will replace a voter that is removed; FORCE overrides");
  }
  const auto peer = std::find_if(status.peers.begin(), status.peers.end(),
                                 [id](const auto& p) { return p.id == id; });
  // A learner that has stored no entries never counts as caught up, even if the log is shorter than
  // kPromoteLag.
  const bool answers = peer != status.peers.end() && peer->recently_active && peer->match > 0;
  const bool caught_up = answers && peer->match + kPromoteLag >= status.last_index;
  if (!force && !caught_up) {
    return Invalid(status.membership.NameOf(id) +
                   " has not caught up yet and would slow the cluster down; FORCE overrides");
  }
  KIWI_RETURN_IF_ERROR(
      CheckMajority(ReachableVoters(status, raft::kNoNode) + answers, voters.size() + 1));
  return ProposeAndWait(OneStep(raft::ConfChangeType::kAddVoter, id));
}

Status MembershipManager::PrepareToLose(raft::NodeId id, bool force) {
  if (!node_->is_leader()) return NotLeader();
  const raft::NodeStatus status = node_->GetStatus();
  if (status.membership.Find(id) == nullptr) return {StatusCode::kNotFound, "no " + Named(id)};
  const auto& voters = status.membership.voters;
  if (raft::Contains(voters, id)) {
    const size_t remaining = voters.size() - 1;
    if (remaining == 0) return Invalid(status.membership.NameOf(id) + " is the only voter");
    KIWI_RETURN_IF_ERROR(CheckMajority(ReachableVoters(status, id), remaining));
  }
  // Transfer the leadership first. If a leader removed itself, the cluster would have no leader
  // until an election timeout expired.
  if (id == options_.self.id) {
    const Status handed = HandOver(raft::kNoNode);
    if (handed.ok()) return NotLeader();
    if (!force) return handed;
  }
  return {};
}

Status MembershipManager::RemoveNode(raft::NodeId id, bool force) {
  const raft::Membership now = node_->membership();
  if (node_->is_leader() && id <= now.last_id && now.Find(id) == nullptr)
    return {};  // The member has already been removed.
  KIWI_RETURN_IF_ERROR(PrepareToLose(id, force));
  return ProposeAndWait(OneStep(raft::ConfChangeType::kRemove, id));
}

Status MembershipManager::SetAddress(raft::NodeId id, const Address& address) {
  const raft::Membership membership = node_->membership();
  const raft::Member* const known = membership.Find(id);
  if (known == nullptr) return {StatusCode::kNotFound, "there is no node " + std::to_string(id)};
  if (id == options_.self.id) {
    return {StatusCode::kInvalidArgument,
            "this is node " + std::to_string(id) +
                " itself: set its address in its configuration (raft.port, raft.bind, "
                "raft.announce-host, raft.announce-raft-port)"};
  }
  raft::Member moved = *known;
  moved.raft_host = address.host;
  moved.raft_port = address.port;
  KIWI_RETURN_IF_ERROR(CheckMember(moved));
  std::vector<raft::Member> others = membership.members;
  others.push_back(options_.self);
  for (const raft::Member& record : addresses_->reported()) others.push_back(record);
  KIWI_RETURN_IF_ERROR(CheckAddressIsFree(others, moved));
  const bool leading = node_->is_leader();
  if (!leading && node_->leader() != raft::kNoNode) return NotLeader();
  addresses_->AddRecord(moved);
  KIWI_LOG(kInfo, "an operator has set the address of a member node={} address={}", id,
           address.ToString());
  // If there is no leader, the new address is only used locally. That may be enough for an
  // election, and the winner then stores the address in the membership.
  return leading ? ProposeAndWait(OneStep(raft::ConfChangeType::kUpdate, moved)) : Status();
}

Status MembershipManager::NotLeader() const {
  const raft::NodeId leader = node_->leader();
  if (leader == raft::kNoNode || leader == options_.self.id) {
    return {StatusCode::kNotLeader, "no leader is known at the moment"};
  }
  const raft::Membership membership = node_->membership();
  const raft::Member* const member = membership.Find(leader);
  std::string where = "the leader is " + Named(leader);
  if (member != nullptr && member->ClientPort(false) != 0) {
    where += " at " + member->client_host + ":" + std::to_string(member->ClientPort(false));
  }
  return {StatusCode::kNotLeader, where};
}

// --- Helpers ---

bool MembershipManager::HasEnoughVoters(const raft::NodeStatus& status) const {
  return options_.voters_max != 0 && CountRegularVoters(status.membership) >= options_.voters_max;
}

bool MembershipManager::IsReachable(const raft::NodeStatus& status, raft::NodeId id) const {
  const auto active = [id](const auto& peer) { return peer.id == id && peer.recently_active; };
  if (id == options_.self.id || std::ranges::any_of(status.peers, active)) return true;
  return transport_->StatsOf(id).HeardWithin(kContactMs);
}

size_t MembershipManager::ReachableVoters(const raft::NodeStatus& status,
                                          raft::NodeId without) const {
  return static_cast<size_t>(std::ranges::count_if(status.membership.voters, [&](raft::NodeId id) {
    return id != without && IsReachable(status, id);
  }));
}

// Updates this leader's address in the membership, where a new member will look for it.
Status MembershipManager::RecordOwnAddress() {
  const raft::Membership membership = node_->membership();
  const raft::Member* const known = membership.Find(options_.self.id);
  if (known == nullptr || SameRaftAddress(*known, options_.self)) return {};
  return ProposeAndWait(OneStep(raft::ConfChangeType::kUpdate, Merged(*known, options_.self)));
}

Status MembershipManager::HandOver(raft::NodeId to) {
  const raft::NodeId from = node_->leader();
  if (from == raft::kNoNode) return NotLeader();
  if (to == from) return {};
  // A follower must check this itself, because the leader does not answer its request.
  if (to != raft::kNoNode && !raft::IsVoter(node_->membership(), to))
    return Invalid("the target of a transfer must be a voter");
  const Status begun = node_->handover().Transfer(to);
  if (!begun.ok()) return begun.code() == StatusCode::kNotLeader ? NotLeader() : begun;
  const auto replaced = [&] {
    const raft::NodeId leader = node_->leader();
    return leader != from && leader != raft::kNoNode;
  };
  if (After(kTransferMs).Poll(replaced)) return {};
  return {StatusCode::kUnknownOutcome, "no other node took over the leadership in time"};
}

runtime::Deadline MembershipManager::After(int64_t timeout_ms) const {
  return node_->runtime().After(timeout_ms * 1ms, &stopping_);
}

Status MembershipManager::ProposeAndWait(const raft::ConfChange& change) {
  Result<raft::ProposeResult> proposed = NotLeader();
  After(kBusyWaitMs).Poll([&] {
    proposed = node_->driver().ProposeConfChange(change);
    return proposed.status().code() != StatusCode::kBusy;
  });
  if (proposed.status().code() == StatusCode::kNotLeader) return NotLeader();
  KIWI_RETURN_IF_ERROR(proposed.status());
  // A node stuck at a record that it cannot apply still applies membership changes, without
  // advancing applied_index.
  const auto applied = [&] {
    return node_->applied_index() >= proposed->index ||
           (node_->poison().holds() && node_->membership().index >= proposed->index);
  };
  // Also wait until the change is stored on this node's disk. If this node restarted before that,
  // it would use the old membership, and might need a removed node's vote.
  const auto stored = [&] {
    const Result<raft::InitialState> log = log_->GetInitialState();
    return log.ok() && log->membership.index >= proposed->index;
  };
  const auto settled = [&] {
    return applied() ? stored() : node_->GetStatus().term != proposed->term;
  };
  if (After(kCommitMs).Poll([&] { return settled() || !node_->is_leader(); }))
    After(kAfterLeadingMs).Poll(settled);
  if (applied() && stored()) return {};
  return {StatusCode::kUnknownOutcome,
          "the change was proposed, but it is not known whether it takes effect"};
}

}  // namespace kiwi::membership
