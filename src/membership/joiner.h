// Makes this node a member of another cluster: because an operator requests it (RAFT.CLUSTER JOIN),
// because a leader that added it invites it, or at start (raft.join).
//
// The other cluster first accepts the node. Then request_restart asks main to stop the server
// cleanly, call Commit, and restart the process as the new member. From the decision to join until
// the node has the cluster's data, it refuses clients (client_gate.h).
#pragma once

#include <atomic>
#include <functional>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/random.h"
#include "commands/views/membership_view.h"
#include "datadir/identity.h"
#include "membership/local_node.h"

namespace kiwi::membership {

// Thread-safe.
class Joiner {
 public:
  // Joining deletes this node's data. The precondition says which data forbid that.
  enum class Precondition : uint8_t {
    kNoKeys,     // The node holds no keys now. An operator's request needs this.
    kNeverUsed,  // No client has ever written to the node.
    kNone,       // The node may lose all its data.
  };

  // Create the object before the node starts.
  Joiner(const LocalNode& local, std::function<void()> request_restart);
  ~Joiner();  // Ends the thread that joins in the background.

  // Asks the contacts (raft addresses) for up to 20 s. Returns ok once one of them has accepted
  // this node, its new identity is durable and the restart is requested.
  Status Join(const std::vector<commands::HostPort>& contacts) KIWI_EXCLUDES(mu_);
  // Returns at once. Then asks the contacts in the background until one accepts this node as
  // `self`; the cluster may choose another id. Clients are refused until then. Call it after the
  // server has started; a second call has no effect.
  void JoinInBackground(const raft::Member& self, std::vector<commands::HostPort> contacts,
                        Precondition precondition) KIWI_EXCLUDES(mu_);

  // Stores the node's new identity. Call it after the server has stopped. Returns kAborted, and keeps or
  // restores the previous identity, if the node has received data since it was accepted.
  Status Commit() KIWI_EXCLUDES(mu_);

 private:
  using Cancelled = std::function<bool()>;
  struct Accepted {
    datadir::Identity identity;
    std::optional<datadir::Identity> previous;
    Precondition precondition;
  };

  Status CheckPrecondition(Precondition precondition);
  // Invitations and the background thread let an operator's request go first.
  bool OperatorJoins() const { return operator_joins_.load(); }
  Status UnlessOperatorJoins(FunctionRef<Status()> ask) KIWI_EXCLUDES(mu_);
  Status AcceptInvitation(const Invitation& invitation) KIWI_EXCLUDES(mu_);
  Result<JoinAnswer> AskInviter(const Invitation& invitation);
  void RunInBackground(const raft::Member& self, const std::vector<commands::HostPort>& contacts,
                       Precondition precondition) KIWI_EXCLUDES(mu_);
  void ReportWaiting(std::string what) KIWI_EXCLUDES(mu_);
  Status AskUntil(int64_t deadline_ns, const raft::Member& self,
                  const std::vector<commands::HostPort>& contacts);
  Status AskEach(const raft::Member& self, const std::vector<commands::HostPort>& contacts,
                 int64_t deadline_ns, Precondition precondition, const Cancelled& cancelled);
  // Joins the cluster that `find` returns, unless this node has data that it must not have, or is
  // adding other nodes.
  Status TryJoin(Precondition precondition, FunctionRef<Result<JoinAnswer>()> find)
      KIWI_EXCLUDES(mu_);
  Result<JoinAnswer> AskLeader(const raft::Member& self, commands::HostPort contact,
                               int64_t deadline_ns, const Cancelled& cancelled);

  const LocalNode local_;
  const std::function<void()> request_restart_;
  // The log that this node creates as a member gets this incarnation.
  const uint64_t next_incarnation_ = EntropySeed() | 1;
  std::atomic<bool> operator_joins_{false};
  std::atomic<bool> stopping_{false};
  Mutex mu_;
  CondVar changed_;
  // An operator's request waits until these attempts have ended.
  int automatic_attempts_ KIWI_GUARDED_BY(mu_) = 0;
  std::optional<Accepted> accepted_ KIWI_GUARDED_BY(mu_);
  std::string waits_for_ KIWI_GUARDED_BY(mu_);
  int64_t waiting_logged_ms_ KIWI_GUARDED_BY(mu_) = 0;
  std::thread background_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
