#include "cluster/membership/peer_router.h"

#include <algorithm>
#include <map>
#include <utility>

#include "base/log_hosts.h"
#include "cluster/membership/impl.h"
#include "datadir/log_summary.h"
#include "engine/thread_state.h"
#include "raft/node/node.h"

namespace kiwi::membership {
namespace {

// The leader's reading of the replicated clock, in microseconds.
constexpr rpc::Notice<int64_t> kLeaderTime("raft.time");
constexpr rpc::Notice<raft::PoisonReport> kPoisonReport("raft.poison");
// Asks how much of the log a member has. Unless that is synced up to the given index, the member
// syncs it soon. Not a call, because waiting clients ask often, and any answer serves them all.
constexpr rpc::Notice<raft::LogIndex> kAskProgress("raft.ask-progress");
constexpr rpc::Notice<raft::LogProgress> kLogProgress("raft.progress");

// Returns true for messages that only a leader or a candidate sends.
bool IsLeaderOrCandidateMessage(raft::MessageType type) {
  using Type = raft::MessageType;
  return type == Type::kAppend || type == Type::kCommit || type == Type::kHeartbeat ||
         type == Type::kVote || type == Type::kPreVote || type == Type::kTimeoutNow;
}

}  // namespace

PeerRouter::PeerRouter(const ClusterOptions* options, const Collaborators& collaborators)
    : options_(*options), parts_(collaborators) {
  parts_.calls->SetWire(this);
  parts_.calls->Serve(kLeaderTime, std::bind_front(&PeerRouter::OnTime, this));
  parts_.calls->Serve(kPoisonReport, [this](raft::NodeId from, const raft::PoisonReport& report) {
    parts_.node->poison().OnReport(from, report);
  });
  parts_.calls->Serve(kAskProgress, [this](raft::NodeId from, raft::LogIndex wanted) {
    raft::ReplicaProgress& own = parts_.node->replicas();
    parts_.calls->Notify(from, kLogProgress, {own.OwnSyncedIndex(wanted), own.OwnWrittenIndex()});
  });
  parts_.calls->Serve(kLogProgress, [this](raft::NodeId from, const raft::LogProgress& progress) {
    parts_.node->replicas().OnSyncedReply(from, progress);
  });
}

// --- raft::Peers ---

void PeerRouter::Send(const raft::Message& message) {
  // Send only responses to a peer that has a newer membership, so that this node never counts the
  // peer's votes or acknowledgements. The peer's log may differ from that of the member that this
  // node knows under the same id.
  if (IsLeaderOrCandidateMessage(message.type) && parts_.addresses->IsNewer(message.to)) return;
  parts_.transport->Send(message);
}

void PeerRouter::SendSnapshot(raft::Message message) { parts_.snapshots->Send(std::move(message)); }

Status PeerRouter::Forward(raft::NodeId leader, std::string proposals) {
  return parts_.transport->SendService(leader, kForwardKind, std::move(proposals));
}

void PeerRouter::AnswerForward(raft::NodeId origin, std::string answer) {
  // Ignore a send error: the forwarding node notices the broken stream, and stops waiting for the
  // answer.
  (void)parts_.transport->SendService(origin, kForwardAnswerKind, std::move(answer));
}

void PeerRouter::MembersChanged(const raft::Membership& changed) {
  // The membership in a new node's first snapshot may be older than the one that admitted the node,
  // so use whichever is newer.
  const raft::Membership& membership = datadir::NewerMembership(changed, options_.remembered);
  parts_.removal->OnMembership(membership);
  std::map<uint64_t, std::string> hosts;
  for (const raft::Member& member : membership.members) hosts[member.id] = member.raft_host;
  SetLogHosts(std::move(hosts));
  parts_.calls->SetMembers(membership);
  parts_.addresses->SetMembership(membership, parts_.removal->removed());
}

void PeerRouter::BroadcastTime(int64_t leader_us) {
  parts_.calls->NotifyAll(kLeaderTime, leader_us);  // A member that misses it gets the next one.
}

void PeerRouter::AskSynced(raft::NodeId peer, raft::LogIndex wanted) {
  parts_.calls->Notify(peer, kAskProgress, wanted);  // The caller asks again if it is lost.
}

void PeerRouter::SendPoisonReport(raft::NodeId peer, const raft::PoisonReport& report) {
  parts_.calls->Notify(peer, kPoisonReport, report);
}

raft::LogIndex PeerRouter::WantedLogEnd() const { return parts_.snapshots->LowestServedIndex(); }

void PeerRouter::LeaderChanged(bool leading) {
  if (!leading) parts_.snapshots->CancelSending();
}

// --- raft::TransportHandler ---

void PeerRouter::OnMessage(raft::Message&& message) {
  // A sole voter that leads must not follow a member that it does not know, because the two logs
  // may differ at the same term and index. IdentityService greets that member, and stops this node.
  if (parts_.addresses->IsNewer(message.from) && parts_.node->is_leader() &&
      parts_.node->membership().voters.size() == 1) {
    return;
  }
  if (!message.entries.empty() && parts_.node->backlogged()) return;
  parts_.node->driver().Step(std::move(message));
  // The data loop is a net loop, which calls Node::Kick at the end of each iteration.
  if (engine::CurrentLoop() == nullptr) parts_.node->driver().ProcessSteps();
}

void PeerRouter::OnDataUp(raft::NodeId /*peer*/) { parts_.node->proposer().Unblock(); }

void PeerRouter::OnDataDown(raft::NodeId peer) {
  parts_.node->proposer().OnLinkDown(peer);
  OnDataDropped(peer);
}

// A follower must not hurry an election here. Only the message stream shows that a leader is gone.
void PeerRouter::OnDataDropped(raft::NodeId peer) {
  parts_.node->driver().Update([peer](raft::Core& core) {
    if (core.role() == raft::Role::kLeader) core.ReportUnreachable(peer);
  });
}

void PeerRouter::OnUnreachable(raft::NodeId peer) {
  parts_.node->driver().Update([peer](raft::Core& core) { core.ReportUnreachable(peer); });
}

void PeerRouter::OnService(raft::NodeId from, raft::ServiceKind kind, std::string&& payload) {
  if (kind == kForwardKind) return parts_.node->proposer().OnForward(from, std::move(payload));
  if (kind == kForwardAnswerKind) return parts_.node->proposer().OnForwardAnswer(payload);
  if (kind == raft::kSnapshotRequestKind || kind == raft::kSnapshotReplyKind)
    return parts_.snapshots->OnService(from, kind, std::move(payload));
  parts_.calls->OnMessage(from, kind, std::move(payload));
}

void PeerRouter::OnTime(raft::NodeId from, int64_t leader_us) {
  // After a start, the time may arrive before the Raft message that names its sender as the leader.
  // Even a deposed leader knows the replicated clock better than this node's wall clock does.
  raft::EntryClock& clock = parts_.node->running_clock();
  if (from == parts_.node->leader() || !clock.synchronized()) clock.Heard(leader_us);
}

void PeerRouter::OnServiceUp(raft::NodeId peer) {
  // A node that has just started may lead before the next broadcast. It would then continue the
  // replicated clock from its own wall clock, and keys could expire early.
  if (parts_.node->is_leader())
    parts_.calls->Notify(peer, kLeaderTime, parts_.node->running_clock().WallUs());
  parts_.calls->OnPeerUp(peer);
  AskSynced(peer, 0);  // The answer makes WAIT count the peer as connected.
  // If the peer has been removed, tell it so. It may have been down at the time, and missed the
  // leader's notice.
  if (const raft::Membership now = parts_.node->membership(); WasRemoved(now, peer))
    parts_.calls->Notify(peer, kRemoved, now);
}

void PeerRouter::OnServiceDialFailed(raft::NodeId peer, bool not_running) {
  parts_.calls->SetNotRunning(peer, not_running);
}

void PeerRouter::OnServiceDown(raft::NodeId peer, raft::ServiceEnd end) {
  if (end == raft::ServiceEnd::kOurs) {
    parts_.node->replicas().OnLinkDown(peer);
    parts_.calls->OnPeerDown(peer);
  } else {
    parts_.calls->OnPeerSilent(peer);
  }
  parts_.snapshots->OnServiceDown(peer, end);
}

void PeerRouter::OnToldRemoved(raft::NodeId by) { parts_.removal->OnRefused(by); }

void PeerRouter::OnPeerIdentity(const raft::PeerIdentity& peer) {
  if (peer.knows == options_.self.disk_id) parts_.removal->OnAccepted(peer.id);
  parts_.addresses->AddIfNewer(peer);
}

// --- raft::SnapshotHost ---

void PeerRouter::ReportSnapshot(raft::NodeId peer, bool success) {
  parts_.node->driver().Update([=](raft::Core& core) { core.ReportSnapshot(peer, success); });
}

raft::LogIndex PeerRouter::FirstIndex() { return parts_.log->FirstIndex(); }

Status PeerRouter::ProvideCheckpoint(raft::NodeId peer, raft::LogIndex index) {
  if (snapshot_gate_) {
    KIWI_ASSIGN_OR_RETURN(const raft::LogIndex oldest, snapshot_gate_(peer));
    index = std::max(index, oldest);
  }
  return parts_.node->ProvideCheckpoint(index);
}

bool PeerRouter::QuorumAwaitsSnapshot() {
  size_t voters = 0;
  size_t storing = 0;
  parts_.node->driver().Inspect([&](const raft::Core& core, const raft::Membership&) {
    for (const raft::Core::PeerProgress& peer : core.GetProgress()) {
      voters += !peer.learner;
      storing += !peer.learner && peer.recently_active && peer.pending_snapshot == 0;
    }
  });
  return voters != 0 && storing <= voters / 2;
}

uint64_t PeerRouter::AppendedBytes() { return parts_.node->persister().appended_bytes(); }

Status PeerRouter::SnapshotStaged(raft::Message message,
                                  std::unique_ptr<raft::SnapshotStage> stage) {
  return parts_.node->driver().OfferSnapshot(std::move(message), std::move(stage));
}

// --- raft::ServiceWire ---

Status PeerRouter::Send(raft::NodeId to, raft::ServiceKind kind, std::string payload) {
  if (kind == raft::kSnapshotRequestKind && parts_.addresses->IsNewer(to)) {
    return {StatusCode::kNetwork, Named(to) + " has a newer membership"};
  }
  return parts_.transport->SendService(to, kind, std::move(payload));
}

size_t PeerRouter::Unsent(raft::NodeId to, raft::ServiceKind kind) {
  return parts_.transport->service_unsent(to, kind);
}

}  // namespace kiwi::membership
