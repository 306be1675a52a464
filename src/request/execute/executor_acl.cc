// Refuses what the ACL does not allow. Unrestricted users never come here (SessionState::unrestricted).
#include <string>
#include <vector>

#include "commands/views/client_info.h"
#include "commands/views/server_view.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using acl::AclContext;
using acl::Denied;
using acl::DeniedKind;
using commands::Args;
using commands::Command;

namespace {

std::string RefusalInExec(const Denied& denied) {
  std::string text =
      "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC "
      "call. This command is no longer allowed for the following reason: ";
  switch (denied.kind) {
    case DeniedKind::kKey:
      return text + "no permission to touch the specified keys";
    case DeniedKind::kChannel:
      return text + "no permission to access one of the channels used as arguments";
    default:
      return text + "no permission to execute the command or subcommand";
  }
}

}  // namespace

std::string Executor::RefusalByAcl(SessionState& session, const Command& command, Args args) {
  const acl::AclPermissions& permissions = session.user().permissions;
  const bool exec = command.Is(commands::Special::kExec);
  if (const Denied denied = permissions.Check(command, args)) {
    LogDenied(session, command, denied,
              session.in_transaction() ? AclContext::kMulti : AclContext::kTopLevel);
    if (!exec) return DeniedText(denied);
    session.EndTransaction();
    return "EXECABORT Transaction discarded because of: " + DeniedText(denied);
  }
  if (exec && session.in_transaction() && !session.transaction_refused()) RefuseQueued(session);
  return session.in_transaction() ? "" : permissions.CheckOptions(command, args);
}

// The user may have lost permissions since the commands were queued. Each of those that are refused now
// answers an error, and the others run.
void Executor::RefuseQueued(SessionState& session) {
  const acl::AclPermissions& permissions = session.user().permissions;
  for (size_t i = 0; i < session.queue().size(); ++i) {
    const QueuedCommands::Queued& queued = session.queue().commands()[i];
    if (!queued.refusal.empty()) continue;  // EXEC has waited, and comes again
    const std::vector<std::string_view> args(queued.args.begin(), queued.args.end());
    std::string refusal;
    if (const Denied denied = permissions.Check(*queued.command, args)) {
      LogDenied(session, *queued.command, denied, AclContext::kMulti);
      refusal = RefusalInExec(denied);
    } else {
      refusal = permissions.CheckOptions(*queued.command, args);
    }
    if (!refusal.empty()) session.queue().Refuse(i, std::move(refusal));
  }
}

void Executor::LogDenied(const SessionState& session, const Command& command, const Denied& denied,
                         AclContext context) {
  commands::ClientInfo client = session.Describe();
  client.db = session.db();
  client.last_command = command.full_name;
  server_->users->log().Add({.denied = denied,
                             .context = context,
                             .user = session.user().name,
                             .unix_ms = server_->clock->WallMs(),
                             .client_info = FormatClientInfo(client)});
}

}  // namespace kiwi::request
