#include "cluster/membership/peer_router.h"

#include <utility>

#include "base/fields.h"
#include "base/log.h"
#include "clients/peers/peer_calls.h"
#include "clients/pubsub/invalidations.h"
#include "clients/pubsub/pubsub.h"
#include "cluster/membership/health_check.h"
#include "cluster/membership/impl.h"
#include "datadir/log_summary.h"
#include "raft/node/node.h"

namespace kiwi::membership {
namespace {

// Returns true for messages that only a leader or a candidate sends.
bool IsLeaderOrCandidateMessage(raft::MessageType type) {
  using Type = raft::MessageType;
  return type == Type::kAppend || type == Type::kHeartbeat || type == Type::kVote ||
         type == Type::kPreVote || type == Type::kTimeoutNow;
}

}  // namespace

// --- raft::Peers ---

void PeerRouter::Send(raft::Message message) {
  // Send only responses to a peer that has a newer membership, so that this node never counts the
  // peer's votes or acknowledgements. The peer's log may differ from that of the member that this
  // node knows under the same id.
  if (IsLeaderOrCandidateMessage(message.type) && parts_.addresses->IsNewer(message.to)) return;
  parts_.transport->Send(std::move(message));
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
  parts_.clients.calls->SetMembers(membership);
  parts_.addresses->SetMembership(membership, parts_.removal->removed());
}

void PeerRouter::BroadcastTime(int64_t leader_us) {
  // Get the peer list from the transport, not from the Raft node, whose lock the caller holds.
  // Ignore send errors: a member that misses this message gets the next one.
  for (const raft::PeerLinkStats& link : parts_.transport->stats()) {
    (void)parts_.transport->SendService(link.id, kTimeKind, Encode(leader_us));
  }
}

void PeerRouter::AskSynced(raft::NodeId peer, raft::LogIndex wanted) {
  // The caller asks again if no answer arrives.
  (void)parts_.transport->SendService(peer, kSyncedKind, Encode(wanted));
}

void PeerRouter::SendPoisonReport(raft::NodeId peer, const std::string& report) {
  (void)parts_.transport->SendService(peer, kPoisonKind, report);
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
}

void PeerRouter::OnUnreachable(raft::NodeId peer) {
  parts_.node->driver().Update([peer](raft::Core& core) { core.ReportUnreachable(peer); });
}

void PeerRouter::OnService(raft::NodeId from, raft::ServiceKind kind, std::string&& payload) {
  switch (kind) {
    case kForwardKind:
      return parts_.node->proposer().OnForward(from, std::move(payload));
    case kForwardAnswerKind:
      return parts_.node->proposer().OnForwardAnswer(payload);
    case kTimeKind:
      return OnTime(from, payload);
    case kRemovedKind:
      return parts_.removal->OnRemovalNotice(from, payload);
    case kMemberKind:
      return parts_.addresses->OnRecord(from, payload);
    case kHealthKind:
      (void)parts_.transport->SendService(from, kHealthKind | raft::kServiceReply,
                                          parts_.health->Answer(from, payload));
      return;
    case kHealthKind | raft::kServiceReply:
      return parts_.health->OnAnswer(from, payload);
    case pubsub::kPublishKind:
    case pubsub::kSubscribersKind:
    case pubsub::kBarrierKind:
      return parts_.clients.pubsub->OnMessage(from, kind, payload);
    case pubsub::kInvalidationKind:
    case pubsub::kTargetGoneKind:
      return parts_.clients.invalidations->OnMessage(from, kind, payload);
    case peers::kGreetingKind:
    case peers::kCallKind:
    case peers::kAnswerKind:
    case peers::kLongAnswerKind:
      return parts_.clients.calls->OnMessage(from, kind, payload);
    case kChecksumKind:
      return parts_.checksums->OnMessage(from, payload);
    case kSettingsKind:
      return parts_.settings->OnMessage(from, std::move(payload));
    case kPoisonKind:
      return parts_.node->poison().OnReport(from, payload);
    case kSyncedKind:
      return OnSyncedRequest(from, payload);
    case kSyncedKind | raft::kServiceReply:
      return OnSyncedReply(from, payload);
    case raft::kSnapshotRequestKind:
    case raft::kSnapshotReplyKind:
      return parts_.snapshots->OnService(from, kind, std::move(payload));
    default:
      KIWI_LOG(kWarn,
               "ignored a message of an unknown kind, perhaps from a newer version from={} kind={}",
               from, int{kind});
  }
}

void PeerRouter::OnTime(raft::NodeId from, std::string_view payload) {
  int64_t leader_us = 0;
  if (!Get(&payload, &leader_us)) return;
  // After a start, the time may arrive before the Raft message that names its sender as the leader.
  // Even a deposed leader knows the replicated clock better than this node's wall clock does.
  raft::EntryClock& clock = parts_.node->running_clock();
  if (from == parts_.node->leader() || !clock.synchronized()) clock.Heard(leader_us);
}

void PeerRouter::OnSyncedRequest(raft::NodeId from, std::string_view payload) {
  raft::LogIndex wanted = 0;
  if (!Get(&payload, &wanted)) return;
  raft::ReplicaProgress& own = parts_.node->replicas();
  std::string reply = Encode(own.OwnSyncedIndex(wanted));
  Put(&reply, own.OwnWrittenIndex());
  (void)parts_.transport->SendService(from, kSyncedKind | raft::kServiceReply, std::move(reply));
}

void PeerRouter::OnSyncedReply(raft::NodeId from, std::string_view payload) {
  raft::LogProgress progress;
  if (!Get(&payload, &progress.synced)) return;
  // Version 0.9 sends only the first index.
  if (!Get(&payload, &progress.written)) progress.written = progress.synced;
  parts_.node->replicas().OnSyncedReply(from, progress);
}

void PeerRouter::OnServiceUp(raft::NodeId peer) {
  // A node that has just started may lead before the next broadcast. It would then continue the
  // replicated clock from its own wall clock, and keys could expire early.
  if (parts_.node->is_leader()) {
    (void)parts_.transport->SendService(peer, kTimeKind,
                                        Encode(parts_.node->running_clock().WallUs()));
  }
  parts_.clients.calls->OnPeerUp(peer);
  parts_.node->proposer().Unblock();
  parts_.clients.pubsub->OnPeerUp(peer);
  parts_.addresses->SendRecords(peer);
  parts_.settings->OnPeerUp(peer);
  AskSynced(peer, 0);  // The answer makes WAIT count the peer as connected.
  // If the peer has been removed, tell it so. It may have been down at the time, and missed the
  // leader's notice.
  if (const raft::Membership now = parts_.node->membership(); WasRemoved(now, peer))
    (void)parts_.transport->SendService(peer, kRemovedKind, Encode(now));
}

void PeerRouter::OnServiceDialFailed(raft::NodeId peer, bool not_running) {
  parts_.clients.calls->SetNotRunning(peer, not_running);
}

void PeerRouter::OnServiceDown(raft::NodeId peer, raft::ServiceEnd end) {
  if (end == raft::ServiceEnd::kOurs) {
    parts_.node->proposer().OnLinkDown(peer);
    parts_.node->replicas().OnLinkDown(peer);
    parts_.clients.pubsub->OnPeerDown(peer);
    parts_.clients.invalidations->OnPeerDown(peer);
    parts_.clients.calls->OnPeerDown(peer);
  } else {
    parts_.addresses->OnPeerDisconnected(peer);
    parts_.settings->OnPeerSilent(peer);
    parts_.clients.pubsub->OnPeerSilent(peer);
    parts_.clients.invalidations->OnPeerSilent(peer);
    parts_.clients.calls->OnPeerSilent(peer);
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

Status PeerRouter::ProvideCheckpoint(raft::LogIndex index) {
  return parts_.node->ProvideCheckpoint(index);
}

uint64_t PeerRouter::AppendedBytes() { return parts_.node->persister().appended_bytes(); }

Status PeerRouter::SnapshotStaged(raft::Message message,
                                  std::unique_ptr<raft::SnapshotStage> stage) {
  return parts_.node->driver().OfferSnapshot(std::move(message), std::move(stage));
}

// --- raft::SnapshotWire ---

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
