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
#include "membership/own_node.h"

namespace kiwi::membership {

// Thread-safe. The cluster that it joins is always another one than own.cluster's.
class Joining {
 public:
  // Data that this node must not have, because joining would delete them.
  enum class Demand : uint8_t {
    kNoKeys,     // earlier data do not matter; an operator may request this
    kNeverUsed,  // no client has ever written to it
    kNothing,    // all of its data may be deleted
  };

  // Before the node starts.
  Joining(const OwnNode& own, std::function<void()> request_restart);
  ~Joining();  // ends the thread that joins in the background

  // Asks the contacts (raft addresses) for up to 20 s. Ok: one of them has accepted this node, and
  // the restart was requested.
  Status Join(const std::vector<commands::HostPort>& contacts) KIWI_EXCLUDES(mu_);
  // Returns at once. Then asks the contacts in the background until one accepts this node as
  // `self`; the cluster may choose another id. Clients are refused until then. Call it after the
  // server has started; a second call has no effect.
  void JoinInBackground(const raft::Member& self, std::vector<commands::HostPort> contacts,
                        Demand demand) KIWI_EXCLUDES(mu_);

  // Call after the server has stopped and acknowledges nothing more: stores the node's new
  // identity. kAborted: the node has data that it did not have when it was accepted, so it does not
  // join.
  Status Commit() KIWI_EXCLUDES(mu_);

 private:
  using GivenUp = std::function<bool()>;
  struct Accepted {
    datadir::Identity identity;
    Demand demand;
  };

  Status CheckDemand(Demand demand);
  // Invitations and the background thread let an operator's request go first.
  bool OperatorJoins() const { return operator_joins_.load(); }
  Status GivingWay(FunctionRef<Status()> ask) KIWI_EXCLUDES(mu_);
  Status Follow(const Invitation& invitation) KIWI_EXCLUDES(mu_);
  Result<JoinAnswer> AskInviter(const Invitation& invitation);
  void RunInBackground(const raft::Member& self, const std::vector<commands::HostPort>& contacts,
                       Demand demand) KIWI_EXCLUDES(mu_);
  void NoteWaiting(std::string what) KIWI_EXCLUDES(mu_);
  Status AskUntil(int64_t deadline_ns, const raft::Member& self,
                  const std::vector<commands::HostPort>& contacts);
  Status AskEach(const raft::Member& self, const std::vector<commands::HostPort>& contacts,
                 int64_t deadline_ns, Demand demand, const GivenUp& given_up);
  // Joins the cluster that `find` returns, unless this node has data that it must not have, or is
  // adding other nodes.
  Status JoinBy(Demand demand, FunctionRef<Result<JoinAnswer>()> find) KIWI_EXCLUDES(mu_);
  Result<JoinAnswer> AskLeader(const raft::Member& self, commands::HostPort contact,
                               int64_t deadline_ns, const GivenUp& given_up);

  const OwnNode own_;
  const std::function<void()> request_restart_;
  const uint64_t next_log_ =
      EntropySeed() | 1;  // incarnation of the log that it begins as a member
  std::atomic<bool> operator_joins_{false};
  std::atomic<bool> stopping_{false};
  Mutex mu_;
  CondVar changed_;
  // number of requests that an operator's request must wait for
  int giving_way_ KIWI_GUARDED_BY(mu_) = 0;
  std::optional<Accepted> accepted_ KIWI_GUARDED_BY(mu_);
  std::string waits_for_ KIWI_GUARDED_BY(mu_);
  int64_t waiting_said_ms_ KIWI_GUARDED_BY(mu_) = 0;
  std::thread background_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
