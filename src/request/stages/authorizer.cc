#include "request/stages/authorizer.h"

#include <string_view>
#include <utility>

#include "engine/command_kind.h"
#include "engine/errors.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::Special;

namespace {

// Returns true if the command may reveal data or do harm, and is not needed for recovery.
bool IsSensitive(const Command& command) {
  if (command.spec->for_recovery || command.Is(Special::kFault)) return false;
  const commands::Group group = command.spec->group;
  return engine::IsOnKeyspace(command) || command.Is(commands::kAdmin | commands::kReadsKeyspace) ||
         group == commands::Group::kPubsub || group == commands::Group::kScripting ||
         command.Is(Special::kTracking);
}

// Connection pools test a new connection with PING, so PING counts as work.
Login::Purpose PurposeOf(const Command& command) {
  if (command.Is(commands::kAdmin)) return Login::Purpose::kAdministration;
  return IsSensitive(command) || command.Is(Special::kPing) || command.Is(Special::kMulti)
             ? Login::Purpose::kWork
             : Login::Purpose::kHandshake;
}

bool MayCarryPassword(const Command& command, Args args) {
  constexpr size_t kHelloAuthArgs = 5;
  return command.Is(Special::kAuth) ||
         (command.Is(Special::kHello) && args.size() >= kHelloAuthArgs);
}

// Returns true if the session's commands may run without asking the leader whether the session's
// ACL user has changed. This saves a round trip on servers that use no ACLs, and for replica
// acknowledgements.
bool IsTrusted(const SessionState& session) {
  if (session.login.provisional()) return false;
  const acl::AclUser& user = session.user();
  return session.follows() || (user.permissions.unrestricted() && user.name == acl::kDefaultUser);
}

std::string DeniedOptionError(const acl::AclPermissions& permissions, const Command& command,
                              Args args, int db, bool in_multi) {
  // The handler of a detached call checks the keys itself.
  return in_multi || command.spec->detached ? "" : permissions.CheckOptions(command, args, db);
}

std::string DeniedInExecError(const acl::Denied& denied) {
  const std::string text =
      "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC "
      "call. This command is no longer allowed for the following reason: ";
  switch (denied.kind) {
    case acl::DeniedKind::kDatabase:
      return text + "no permission to access database";
    case acl::DeniedKind::kKey:
      return text + "no permission to touch the specified keys";
    case acl::DeniedKind::kChannel:
      return text + "no permission to access one of the channels used as arguments";
    default:
      return text + "no permission to execute the command or subcommand";
  }
}

}  // namespace

void Authorizer::ConfirmLogin(Batch& batch) {
  if (!gate_->checked_in() || gate_->loading()) return;
  if (!batch.pass.freshness.proven() && !node_->ReadAllowed()) return;
  users_->NoteCaughtUp();
  if (batch.session().login.Refresh()) batch.session().login.Confirm();
}

Step Authorizer::LogInByCertificate(Batch& batch) {
  if (MayAwaitLeader(batch)) return Step::kAwaitUsers;
  ConfirmLogin(batch);  // Called for its side effect, AclUsers::NoteCaughtUp.
  SessionState& session = batch.session();
  for (const std::string& name : session.record->endpoint.certificate_users) {
    acl::AclUserRef user = users_->Find(name);
    if (user == nullptr || !user->rules.on) continue;
    session.login.ByCertificate(std::move(user));
    recorder_->NoteCertificateLogin(session, name, /*accepted=*/true);
    ConfirmLogin(batch);
    return Step::kDone;
  }
  recorder_->NoteCertificateLogin(session, session.record->endpoint.certificate_users.back(),
                                  /*accepted=*/false);
  return Step::kDone;
}

std::optional<Step> Authorizer::AwaitCurrentUsers(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const bool sensitive = IsSensitive(command);
  const bool needs_proof = (sensitive || command.spec->for_recovery) && !IsTrusted(batch.session());
  if (!needs_proof && !MayCarryPassword(command, batch.ArgsOf(request)))
    return command.Is(Special::kConfigGet) ? TryToCatchUp(batch) : std::nullopt;

  // A sole voter starts most of its components only after its replay.
  if (needs_proof && gate_->loading() && !command.Is(Special::kShutdown) &&
      node_->membership().voters.size() == 1)
    return batch.Reject(gate_->Error());
  if (sensitive && !CaughtUp()) {
    if (!gate_->open()) return batch.Reject(gate_->Error());
    if (!batch.pass.freshness.refused()) return Step::kAwaitRead;
    return batch.RejectVerbatim(node_->leader() == raft::kNoNode ? engine::kNoLeaderError
                                                                 : engine::kBehindError);
  }
  if (engine::IsOnKeyspace(command) || command.Is(commands::kScript)) return std::nullopt;
  // A message is logged under a raft::Guard, unless this node is alone and so has the current
  // users.
  if (command.Is(Special::kPublish)) return std::nullopt;
  if (const std::optional<Step> step = TryToCatchUp(batch)) return step;
  if (!sensitive || !batch.session().login.provisional()) return std::nullopt;
  // The command is about to run with an unconfirmed login. Set kUnconfirmedAccess, so that a change
  // to the ACL user can close the connection. The flag is cleared when the login is confirmed.
  batch.session().record->SetFlag(connection::ClientRecord::kUnconfirmedAccess, true);
  // An ACL change that was applied just before the flag was set would not have closed this
  // connection. If there was one, end the pass, so that the next pass checks the login again.
  if (!batch.session().login.is_current()) return Step::kEndPass;
  return std::nullopt;
}

std::optional<Step> Authorizer::TryToCatchUp(const Batch& batch) const {
  return MayAwaitLeader(batch) ? std::optional(Step::kAwaitUsers) : std::nullopt;
}

bool Authorizer::MayAwaitLeader(const Batch& batch) const {
  return batch.pass.freshness.may_await_users() && gate_->open() &&
         node_->leader() != raft::kNoNode && !node_->ReadAllowed();
}

bool Authorizer::Permits(const SessionState& session, const Command& command, Args args,
                         int db) const {
  const acl::AclPermissions& permissions = session.user().permissions;
  if (permissions.Check(command, args, db) ||
      !DeniedOptionError(permissions, command, args, db, session.in_transaction()).empty())
    return false;
  if (!command.Is(Special::kExec) || !session.multi.can_exec()) return true;
  db = session.db();
  for (const engine::QueuedCommands::Queued& queued : session.multi.queue.commands()) {
    const Args words = queued.args;
    if (permissions.Check(*queued.command, words, db) ||
        !permissions.CheckOptions(*queued.command, words, db).empty())
      return false;
    db = queued.Selects(keyspace_->databases()).value_or(db);
  }
  return true;
}

std::string Authorizer::CheckLogin(SessionState& session, const Command& command) {
  if (!session.login.Refresh()) {
    session.CloseAfterReply();
    return std::string(engine::kNoAuthError);
  }
  if (command.Is(commands::kNoAuth)) return "";
  if (!session.authenticated()) return std::string(engine::kNoAuthError);
  const bool admitted = session.login.place() == Login::Place::kOrdinary ||
                        session.AdmitOrClose(session.user(), PurposeOf(command));
  return admitted ? "" : std::string(connection::kTooManyClientsError);
}

std::string Authorizer::CheckPermissions(SessionState& session, const Command& command, Args args,
                                         int db, bool in_multi) {
  const acl::AclPermissions& permissions = session.user().permissions;
  if (const acl::Denied denied = permissions.Check(command, args, db)) {
    // After an elided WATCH (batch.h), the request will run again in the next pass. Log the denial
    // only on that second run, so that it is not logged twice.
    if (!session.multi.elided_watch)
      recorder_->LogDenied(session, command, {command, args, db}, denied, in_multi);
    return "NOPERM " + DeniedText(denied, session.user().name);
  }
  return DeniedOptionError(permissions, command, args, db, in_multi);
}

std::string Authorizer::Recheck(SessionState& session, const Command& command, Args args, int db) {
  std::string error = CheckLogin(session, command);
  if (!error.empty()) return error;
  return CheckPermissions(session, command, args, db, command.Is(Special::kExec));
}

void Authorizer::RecheckQueued(const SessionState& session, engine::QueuedCommands& queue, int db) {
  const acl::AclPermissions& permissions = session.user().permissions;
  for (size_t i = 0; i < queue.size(); ++i) {
    const engine::QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.refusal.empty()) continue;  // Already refused by an earlier attempt of this EXEC.
    const Args args = queued.args;
    if (const acl::Denied denied = permissions.Check(*queued.command, args, db)) {
      recorder_->LogDenied(session, *commands::CommandTable::Get().FindByName("exec"),
                           {*queued.command, args, db}, denied,
                           /*in_multi=*/true);
      queue.Refuse(i, DeniedInExecError(denied));
    } else if (std::string error = permissions.CheckOptions(*queued.command, args, db);
               !error.empty()) {
      queue.Refuse(i, std::move(error));
    }
    db = queued.Selects(keyspace_->databases()).value_or(db);
  }
}

}  // namespace kiwi::request
