#include "membership/join_service.h"

#include <algorithm>

#include "base/log.h"
#include "membership/impl.h"
#include "membership/service_kinds.h"
#include "net/resolver.h"

namespace kiwi::membership {
namespace {

constexpr int64_t kInviteIntervalNs = 1000 * kNsPerMs;
constexpr int64_t kInviteTimeoutMs = 3000;
constexpr int64_t kRefusalLogIntervalNs = 10'000 * kNsPerMs;

}  // namespace

JoinService::JoinService(const ClusterOptions* options, const Collaborators& collaborators)
    : self_(options->self),
      node_(collaborators.node),
      transport_(collaborators.transport),
      manager_(collaborators.manager),
      verifier_(collaborators.verifier),
      set_(collaborators.set),
      gate_(collaborators.gate),
      admin_(collaborators.admin),
      clock_(collaborators.clock),
      stopping_(*collaborators.stopping),
      accept_invitations_(options->accept_invitations) {}

// --- requests to join ---

Result<JoinAnswer> JoinService::AskToJoin(const std::string& host, int port,
                                          const JoinRequest& request, int64_t timeout_ms,
                                          const std::function<bool()>& cancelled) {
  const auto send = [&](PendingAnswers::Answer done) {
    transport_->AskToJoin(host, port, kJoinKind, EncodeJoinRequest(request), timeout_ms,
                          std::move(done));
  };
  KIWI_ASSIGN_OR_RETURN(const std::string answer,
                        answers_->Wait(send, [&] { return stopping_ || cancelled(); }));
  return DecodeJoinAnswer(answer);
}

void JoinService::OnJoinRequest(raft::NodeId from, std::string payload) {
  const bool posted = admin_->Post([this, from, request = std::move(payload)] {
    // If the answer is lost, the node asks again.
    (void)transport_->SendService(from, kJoinKind | raft::kServiceReply,
                                  EncodeJoinAnswer(AnswerJoinRequest(request)));
  });
  if (!posted) KIWI_LOG(kWarn, "dropped a node's request to join: too many requests are waiting");
}

JoinAnswer JoinService::AnswerJoinRequest(const std::string& payload) {
  Result<JoinRequest> request = DecodeJoinRequest(payload);
  if (!request.ok()) {
    return {.verdict = JoinVerdict::kRefused, .reason = std::string(request.status().message())};
  }
  if (!request->rejoins) verifier_->OnJoinRequest(request->member.raft_host);
  if (!node_->is_leader()) return RedirectToLeader();
  const Result<raft::NodeId> id = Admit(*std::move(request));
  if (id.ok()) {
    return {.verdict = JoinVerdict::kAccepted, .id = *id, .membership = node_->membership()};
  }
  const bool permanent = id.status().code() == StatusCode::kInvalidArgument;
  return {.verdict = permanent ? JoinVerdict::kRefused : JoinVerdict::kLater,
          .reason = std::string(id.status().message())};
}

JoinAnswer JoinService::RedirectToLeader() const {
  JoinAnswer answer{.verdict = JoinVerdict::kLater};
  answer.reason = gate_->must_join() ? "it is waiting to join a cluster itself; start one node "
                                       "without raft.join to create the cluster"
                                     : "no leader is known at the moment";
  const raft::Membership membership = node_->membership();
  const raft::Member* const leader = membership.Find(node_->leader());
  if (leader != nullptr && leader->id != self_.id) {
    answer.verdict = JoinVerdict::kRedirect;
    answer.host = leader->raft_host;
    answer.port = leader->raft_port;
  }
  return answer;
}

Result<raft::NodeId> JoinService::Admit(JoinRequest request) {
  const raft::Membership membership = node_->GetStatus().membership;
  raft::Member& member = request.member;
  for (const raft::Member& known : membership.members) {
    // The node repeats its request if the answer was lost.
    if (member.incarnation != 0 && known.incarnation == member.incarnation) return known.id;
  }
  for (const raft::Member& known : membership.members) {
    // A node of a set may bring its id from an earlier cluster, but it never changes its host.
    const bool same_id = request.rejoins && known.id == member.id &&
                         (!set_->enabled() || known.raft_host == member.raft_host);
    if (same_id || SameRaftAddress(known, member)) return Readmit(known, member);
  }
  if (request.rejoins && !set_->enabled()) {
    return Invalid(Named(member.id) + " was removed from this cluster");
  }
  if (set_->IsSurplus(member.raft_host)) {
    return Status(StatusCode::kBusy, "the leader's raft.size-file allows only " +
                                         std::to_string(set_->size()) + " nodes");
  }
  if (const raft::Member* const known = FindByName(membership, member); known != nullptr) {
    member.raft_host = known->raft_host;
    return Readmit(*known, member);
  }
  const raft::NodeId next = membership.last_id + 1;
  if (member.id < next || member.id - next > kIdStrideMax) member.id = next;
  KIWI_LOG(kInfo, "adding a node to the cluster id={} address={}:{}", member.id, member.raft_host,
           member.raft_port);
  KIWI_RETURN_IF_ERROR(manager_->AddNode(member, kAdmitMemberMs));
  return member.id;
}

// A node that has lost its data has also forgotten its name, and asks with its numeric address. This
// function returns the unreachable member whose name resolves to that address. The lookups block.
const raft::Member* JoinService::FindByName(const raft::Membership& membership,
                                            const raft::Member& member) const {
  for (const raft::Member& known : membership.members) {
    if (known.raft_port != member.raft_port || known.id == self_.id ||
        IsConnected(*transport_, known.id))
      continue;
    const Result<net::HostAddresses> found = net::LookUpHost(known.raft_host);
    if (found.ok() && std::ranges::count(*found, member.raft_host) != 0) return &known;
  }
  return nullptr;
}

Result<raft::NodeId> JoinService::Readmit(const raft::Member& known, raft::Member member) {
  if (known.id == self_.id || IsConnected(*transport_, known.id)) {
    return Status(StatusCode::kBusy, Named(known.id) + " is running at " + known.raft_host + ":" +
                                         std::to_string(known.raft_port) +
                                         ": do two nodes have the same raft.node-id or address?");
  }
  member.id = known.id;
  KIWI_RETURN_IF_ERROR(manager_->ReplaceLog(member, kAdmitMemberMs));
  return member.id;
}

// --- invitations ---

void JoinService::InviteLearners(const raft::NodeStatus& status) {
  const int64_t now_ns = clock_->MonotonicNs();
  if (now_ns < next_invitation_ns_) return;
  for (const auto& peer : status.peers) {
    if (!peer.learner || peer.match != 0 || IsConnected(*transport_, peer.id)) continue;
    const raft::Member* const member = status.membership.Find(peer.id);
    if (member == nullptr) continue;
    next_invitation_ns_ = now_ns + kInviteIntervalNs;
    const Invitation invitation{.host = self_.raft_host, .port = self_.raft_port, .as = *member};
    transport_->AskToJoin(member->raft_host, member->raft_port, kInviteKind,
                          EncodeInvitation(invitation), kInviteTimeoutMs,
                          [this, id = member->id](const Result<std::string>& answer) {
                            OnInvitationAnswered(id, answer);
                          });
  }
}

void JoinService::OnInvitationAnswered(raft::NodeId id, const Result<std::string>& answer) {
  // An error means that the node is not running yet, and an empty answer that it has accepted.
  if (!answer.ok() || answer->empty()) return;
  const std::string refusal = Named(id) + ": " + *answer;
  MutexLock lock(mu_);
  if (std::exchange(last_logged_refusal_, refusal) == refusal) return;
  KIWI_LOG(kWarn, "an added node refuses to join id={} reason=\"{}\"", id, *answer);
}

void JoinService::OnInvitation(raft::NodeId from, const std::string& payload) {
  if (!on_invitation_) return;
  Result<Invitation> decoded = DecodeInvitation(payload);
  if (!decoded.ok()) return RefuseMalformedInvitation(from, decoded.status());
  // The leader repeats its invitation, so there is no need to queue a second one.
  if (handling_invitation_.exchange(true)) return;
  const bool posted = admin_->Post([this, from, invitation = *std::move(decoded)] {
    const Status accepted = on_invitation_(invitation);
    handling_invitation_ = false;
    if (std::exchange(last_logged_answer_, accepted.ToString()) != accepted.ToString()) {
      KIWI_LOG(kInfo, "answered an invitation to a cluster leader={}:{} as={} answer=\"{}\"",
               invitation.host, invitation.port, invitation.as.id, accepted.ToString());
    }
    (void)transport_->SendService(from, kInviteKind | raft::kServiceReply,
                                  std::string(accepted.message()));
  });
  if (posted) return;
  handling_invitation_ = false;
  KIWI_LOG(kWarn, "dropped an invitation to a cluster: too many tasks are waiting");
}

void JoinService::RefuseMalformedInvitation(raft::NodeId from, const Status& why) {
  (void)transport_->SendService(from, kInviteKind | raft::kServiceReply,
                                std::string(why.message()));
  // Any node can send invitations, so the warning is rate-limited.
  const int64_t now_ns = clock_->MonotonicNs();
  if (now_ns < next_refusal_log_ns_) return;
  next_refusal_log_ns_ = now_ns + kRefusalLogIntervalNs;
  KIWI_LOG(kWarn, "refused a malformed invitation to a cluster reason=\"{}\"", why.message());
}

}  // namespace kiwi::membership
