// Decides whether a connection's user may run a command, although this node's users may be stale.
//
// Every login is provisional at first, including the implicit one as the default user, and is
// checked again whenever users change. It is confirmed once this node has seen all changes that
// were acknowledged before it. Until then these rules apply:
//
// - Commands that reveal no data always run.
// - Until the node has caught up after its start and its shard has checked in, only the recovery
//   commands run besides those.
// - After that, reads and writes run. A write is guarded by its user's record (raft::Guard), and a
//   linearizable read confirms the login first. A weak read shows only data from a log position at
//   which the login was valid.
// - Other commands, including the recovery commands, wait for the confirmation. They run without it
//   if the node is cut off or far behind, so that operators can still work on it.
//
// The last rule also holds after the confirmation, because the user may have lost a right since. Only
// the default user is exempt, as long as it has all permissions.
#pragma once

#include <optional>
#include <string>

#include "acl/users.h"
#include "raft/node/node.h"
#include "request/admission/client_gate.h"
#include "request/batch.h"
#include "request/execute/command_recorder.h"

namespace kiwi::request {

// The class is thread-safe. Only the owner of a batch may pass it or its session in.
class Authorizer {
 public:
  // The collaborators must outlive every call.
  Authorizer(raft::Node* node, const keyspace::Keyspace* keyspace, acl::AclUsers* users,
             const ClientGate* gate, CommandRecorder* recorder)
      : node_(node), keyspace_(keyspace), users_(users), gate_(gate), recorder_(recorder) {}

  // Returns true if this node's users include every acknowledged change.
  bool UsersAreCurrent() const { return CaughtUp() && node_->ReadAllowed(); }
  // Logs a new connection in as the first enabled user that its certificate names; without one, it
  // stays the default user. Returns kAwaitRead if the batch must wait for current users, or else kDone.
  Step LogInByCertificate(Batch& batch);
  // Confirms a provisional login if that needs no wait.
  void ConfirmLogin(Batch& batch);
  // Applies the rules above to a request that has passed the checks below. Returns nullopt if the
  // request may go on, or else the pass's next step.
  std::optional<Step> AwaitCurrentUsers(Batch& batch, Request& request);

  // The checks return the text of an error, or an empty string. Call CheckLogin first, because it
  // updates the session's user.
  static std::string CheckLogin(SessionState& session, const commands::Command& command);
  std::string CheckPermissions(SessionState& session, const commands::Command& command,
                               commands::Args args, int db, bool in_multi);
  // Repeats both checks for a command that was admitted before its user changed.
  std::string Recheck(SessionState& session, const commands::Command& command, commands::Args args,
                      int db);

  // Refuses the queued commands that the user may no longer run. As in Redis, the others still run.
  // The transaction begins in database `db`.
  void RecheckQueued(const SessionState& session, QueuedCommands& queue, int db);

 private:
  bool CaughtUp() const { return users_->caught_up() && gate_->checked_in(); }
  bool MayAwaitLeader(const Batch& batch) const;

  raft::Node* const node_;
  const keyspace::Keyspace* const keyspace_;
  acl::AclUsers* const users_;
  const ClientGate* const gate_;
  CommandRecorder* const recorder_;
};

}  // namespace kiwi::request
