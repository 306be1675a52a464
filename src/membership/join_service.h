// Speaks the join protocol (join_wire.h) with nodes outside the cluster. The leader admits nodes that
// ask to join, and invites those that an operator has added. Joiner decides whether this node itself
// joins another cluster, and sends its requests through this class.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "membership/admin_thread.h"
#include "membership/cluster_options.h"
#include "membership/join_gate.h"
#include "membership/join_wire.h"
#include "membership/log_verifier.h"
#include "membership/membership_manager.h"
#include "membership/node_set.h"
#include "membership/pending_answers.h"
#include "raft/node/node.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// Thread-safe, unless a method says otherwise. Only AskToJoin waits.
class JoinService {
 public:
  using InvitationHandler = std::function<Status(const Invitation&)>;

  // All of these must outlive the service.
  struct Collaborators {
    raft::Node* node;
    raft::Transport* transport;
    MembershipManager* manager;
    LogVerifier* verifier;
    const NodeSet* set;
    const JoinGate* gate;
    AdminThread* admin;
    Clock* clock;
    const std::atomic<bool>* stopping;  // Call WakeWaiters after setting it.
  };

  JoinService(const ClusterOptions* options, const Collaborators& collaborators);

  // Sets the function that accepts an invitation, or returns why it does not. It runs on the admin
  // thread and may wait. Call this before the transport starts.
  void SetInvitationHandler(InvitationHandler handler) { on_invitation_ = std::move(handler); }
  void SetAcceptInvitations(bool on) { accept_invitations_ = on; }
  bool accept_invitations() const { return accept_invitations_; }

  // Invites new learners that are not connected, because they may not know that they were added. Call
  // this a few times per second on the leader, always on the same thread.
  void InviteLearners(const raft::NodeStatus& status);
  // The transport's thread passes kJoinKind and kInviteKind messages to these two methods.
  void OnJoinRequest(raft::NodeId from, std::string payload);
  void OnInvitation(raft::NodeId from, const std::string& payload);

  // Sends one request to join, and waits for the answer. Returns kAborted if the server stops, or if
  // `cancelled` returns true.
  Result<JoinAnswer> AskToJoin(const std::string& host, int port, const JoinRequest& request,
                               int64_t timeout_ms, const std::function<bool()>& cancelled);
  // Makes all waiting calls of AskToJoin check `cancelled` again.
  void WakeWaiters() { answers_->Wake(); }

 private:
  JoinAnswer AnswerJoinRequest(const std::string& payload);
  JoinAnswer RedirectToLeader() const;
  Result<raft::NodeId> Admit(JoinRequest request);
  const raft::Member* FindByName(const raft::Membership& membership,
                                 const raft::Member& member) const;
  Result<raft::NodeId> Readmit(const raft::Member& known, raft::Member member);
  void OnInvitationAnswered(raft::NodeId id, const Result<std::string>& answer) KIWI_EXCLUDES(mu_);
  void RefuseMalformedInvitation(raft::NodeId from, const Status& why);

  const raft::Member& self_;
  raft::Node* const node_;
  raft::Transport* const transport_;
  MembershipManager* const manager_;
  LogVerifier* const verifier_;
  const NodeSet* const set_;
  const JoinGate* const gate_;
  AdminThread* const admin_;
  Clock* const clock_;
  const std::atomic<bool>& stopping_;
  const std::shared_ptr<PendingAnswers> answers_ = std::make_shared<PendingAnswers>();
  InvitationHandler on_invitation_;
  std::atomic<bool> accept_invitations_;
  std::atomic<bool> handling_invitation_{false};

  int64_t next_invitation_ns_ = 0;   // Only InviteLearners uses it.
  int64_t next_refusal_log_ns_ = 0;  // Only the transport's thread uses it.
  std::string last_logged_answer_;   // Only the admin thread uses it.

  Mutex mu_;
  std::string last_logged_refusal_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
