// Decides whether a connection's user may run a command. This is harder than in Redis, because ACL
// users are replicated through the log, so this node's copy of them may be stale.
//
// Every login is provisional at first, including the implicit one as the default user, and is
// checked again whenever users change. It is confirmed once this node has seen all changes that
// were acknowledged before it. Until then these rules apply:
//
// - Commands that reveal no data always run.
// - Until the node has caught up after its start and its shard has checked in, the only other
//   commands that run are those needed for recovery. A sole voter that is loading refuses even
//   those.
// - After that, reads and writes run. A write is logged with a raft::Guard, so it is skipped if its
//   user has changed. A linearizable read confirms the login first. A read that accepts stale data
//   shows only data from a log position at which the login was valid.
// - Other commands, including the recovery commands, wait for the confirmation. They run without it
//   if the node is cut off or far behind, so that operators can still work on it.
//
// The last rule also applies to confirmed logins, because the user may have lost a permission since
// the login. Only the default user is exempt, as long as it has all permissions.
//
// A denial needs users that are as current as those of a grant, because the user may just have
// gained the permission. So a request waits before it is denied, and is then checked again.
#pragma once

#include <optional>
#include <string>

#include "commands/acl/users.h"
#include "commands/core/command.h"
#include "engine/gate.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"
#include "request/stages/command_recorder.h"

namespace kiwi::request {

// The class is thread-safe, but a batch or its session may be passed in only by the thread that
// owns the batch.
class Authorizer {
 public:
  // The collaborators must outlive every call.
  Authorizer(raft::Node* node, const keyspace::Keyspace* keyspace, acl::AclUsers* users,
             const engine::ClientGate* gate, CommandRecorder* recorder)
      : node_(node), keyspace_(keyspace), users_(users), gate_(gate), recorder_(recorder) {}

  // Returns true if this node has applied every acknowledged change to the ACL users.
  bool UsersAreCurrent() const { return CaughtUp() && node_->ReadAllowed(); }
  // Logs a new connection in as the first enabled ACL user named in its TLS certificate. If there
  // is no such user, the connection keeps the default user. Returns kAwaitUsers if the batch must
  // first wait for this node's ACL users to be up to date, or else kDone.
  Step LogInByCertificate(Batch& batch);
  // Confirms a provisional login if that is possible without waiting.
  void ConfirmLogin(Batch& batch);
  // Delays a request, or rejects it, if it must not run while this node's ACL users may be stale
  // (see the rules at the top). Call this after CheckLogin and CheckPermissions. Returns nullopt if
  // the request may run.
  std::optional<Step> AwaitCurrentUsers(Batch& batch, Request& request);

  // Makes the batch wait briefly for the changes that the leader has acknowledged. It continues
  // even if that fails. Returns nullopt if there is nothing to wait for.
  std::optional<Step> TryToCatchUp(const Batch& batch) const;

  // Returns true if CheckPermissions would pass, and for EXEC also RecheckQueued. Records nothing.
  bool Permits(const SessionState& session, const commands::Command& command, commands::Args args,
               int db) const;
  // CheckLogin and CheckPermissions return an error message, or an empty string on success. Call
  // CheckLogin first, because it updates the session's ACL user. It also enforces the limits on
  // connections (connection_limits.h).
  static std::string CheckLogin(SessionState& session, const commands::Command& command);
  std::string CheckPermissions(SessionState& session, const commands::Command& command,
                               commands::Args args, int db, bool in_multi);
  // Repeats CheckLogin and CheckPermissions for a command whose ACL user has changed since the
  // command was admitted.
  std::string Recheck(SessionState& session, const commands::Command& command, commands::Args args,
                      int db);

  // Marks as refused the queued commands that the ACL user may no longer run. As in Redis, the rest
  // of the transaction still runs. `db` is the database in which the transaction begins.
  void RecheckQueued(const SessionState& session, engine::QueuedCommands& queue, int db);

 private:
  bool CaughtUp() const { return users_->caught_up() && gate_->checked_in() && !gate_->loading(); }
  bool MayAwaitLeader(const Batch& batch) const;

  raft::Node* const node_;
  const keyspace::Keyspace* const keyspace_;
  acl::AclUsers* const users_;
  const engine::ClientGate* const gate_;
  CommandRecorder* const recorder_;
};

}  // namespace kiwi::request
