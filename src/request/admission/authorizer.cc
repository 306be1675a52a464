#include "request/admission/authorizer.h"

#include <string_view>
#include <utility>
#include <vector>

#include "request/admission/command_kind.h"
#include "request/admission/errors.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::Special;

namespace {

// Returns true if the command may reveal data or do harm, and is not needed for recovery.
bool IsSensitive(const Command& command) {
  if (command.Is(Special::kRecovery) || command.Is(Special::kFault)) return false;
  const commands::Group group = command.spec->group;
  return IsOnKeyspace(command) || command.Is(commands::kAdmin | commands::kReadsKeyspace) ||
         group == commands::Group::kPubsub || group == commands::Group::kScripting ||
         command.Is(Special::kTracking);
}

bool MayCarryPassword(const Command& command, Args args) {
  constexpr size_t kHelloAuthArgs = 5;
  return command.Is(Special::kAuth) ||
         (command.Is(Special::kHello) && args.size() >= kHelloAuthArgs);
}

// Returns true if the session's commands need no proof that its user is current. This spares the
// round trip where ACLs are not used, and for the acknowledgements of replicas.
bool IsTrusted(const SessionState& session) {
  if (session.provisional()) return false;
  const acl::AclUser& user = session.user();
  return session.follows() || (user.permissions.unrestricted() && user.name == acl::kDefaultUser);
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
  if (!gate_->checked_in()) return;
  if (batch.pass.read_grant < ReadGrant::kQuorum && !node_->ReadAllowed()) return;
  users_->NoteCaughtUp();
  if (batch.session().FollowUser()) batch.session().ConfirmLogin();
}

Step Authorizer::LogInByCertificate(Batch& batch) {
  if (MayAwaitLeader(batch)) {
    batch.pass.login_wait = LoginWait::kWaiting;
    return Step::kAwaitRead;
  }
  ConfirmLogin(batch);  // A node that has just caught up stops presuming its users.
  SessionState& session = batch.session();
  for (const std::string& name : session.certificate_users()) {
    acl::AclUserRef user = users_->Find(name);
    if (user == nullptr || !user->rules.on) continue;
    session.LogInByCertificate(std::move(user));
    recorder_->NoteCertificateLogin(session, name, /*accepted=*/true);
    ConfirmLogin(batch);
    return Step::kDone;
  }
  recorder_->NoteCertificateLogin(session, session.certificate_users().back(), /*accepted=*/false);
  return Step::kDone;
}

std::optional<Step> Authorizer::AwaitCurrentUsers(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const bool sensitive = IsSensitive(command);
  const bool needs_proof =
      (sensitive || command.Is(Special::kRecovery)) && !IsTrusted(batch.session());
  if (!needs_proof && !MayCarryPassword(command, batch.ArgsOf(request))) return std::nullopt;

  if (sensitive && !CaughtUp()) {
    if (!gate_->open()) return recorder_->Reject(batch, request, gate_->Error());
    if (!batch.pass.reads_refused)
      return batch.has_pending_writes() ? Step::kEndPass : Step::kAwaitRead;
    batch.outcome.end = BatchEnd::kProvedNothing;
    return recorder_->RejectVerbatim(
        batch, request, node_->leader() == raft::kNoNode ? kNoLeaderError : kBehindError);
  }
  if (IsOnKeyspace(command) || command.Is(commands::kScript)) return std::nullopt;
  // The guard of the pending writes covers a message that is attached to them.
  if (command.Is(Special::kPublish) && batch.has_pending_writes()) return std::nullopt;
  if (MayAwaitLeader(batch)) {
    if (batch.has_pending_writes()) return Step::kEndPass;
    batch.pass.login_wait = LoginWait::kWaiting;
    return Step::kAwaitRead;
  }
  if (!sensitive || !batch.session().provisional()) return std::nullopt;
  batch.session().NoteUnconfirmedAccess();
  // A change of users just before the flag was set has not closed this connection, so the next pass
  // checks again.
  if (!batch.session().user_is_current()) return Step::kEndPass;
  return std::nullopt;
}

bool Authorizer::MayAwaitLeader(const Batch& batch) const {
  const Pass& pass = batch.pass;
  return pass.read_grant < ReadGrant::kQuorum && pass.login_wait == LoginWait::kNone &&
         !pass.reads_refused && gate_->open() && node_->leader() != raft::kNoNode &&
         !node_->ReadAllowed();
}

std::string Authorizer::CheckLogin(SessionState& session, const Command& command) {
  if (!session.FollowUser()) {
    session.CloseAfterReply();
    return std::string(kNoAuthError);
  }
  return session.authenticated() || command.Is(commands::kNoAuth) ? "" : std::string(kNoAuthError);
}

std::string Authorizer::CheckPermissions(SessionState& session, const Command& command, Args args,
                                         int db, bool in_multi) {
  const acl::AclPermissions& permissions = session.user().permissions;
  if (const acl::Denied denied = permissions.Check(command, args, db)) {
    // After an elided WATCH, the next pass repeats the refusal.
    if (!session.transaction().elided_watch)
      recorder_->LogDenied(session, command, {command, args, db}, denied, in_multi);
    return "NOPERM " + DeniedText(denied, session.user().name);
  }
  return in_multi ? "" : permissions.CheckOptions(command, args, db);
}

std::string Authorizer::Recheck(SessionState& session, const Command& command, Args args, int db) {
  std::string error = CheckLogin(session, command);
  if (!error.empty()) return error;
  return CheckPermissions(session, command, args, db, command.Is(Special::kExec));
}

void Authorizer::RecheckQueued(const SessionState& session, QueuedCommands& queue, int db) {
  const acl::AclPermissions& permissions = session.user().permissions;
  for (size_t i = 0; i < queue.size(); ++i) {
    const QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.refusal.empty()) continue;  // An earlier attempt of this EXEC has refused it.
    const std::vector<std::string_view> args = queued.Args();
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
