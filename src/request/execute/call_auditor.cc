#include "request/execute/call_auditor.h"

#include <algorithm>
#include <utility>

#include "protocol/reply_check.h"
#include "request/execute/client_write_scope.h"

namespace kiwi::request {

using acl::AuditCall;
using acl::AuditResult;

void CallAuditor::Add(const SessionState& session, std::optional<AuditCall> described, int db,
                      bool in_multi) const {
  if (!described) return;
  described->db = db;
  if (in_multi && !described->command->Is(commands::Special::kExec)) described->context = "multi";
  log_->AddCall(session.Audited(), *described);
}

void CallAuditor::OnFinished(const SessionState& session, const Call& call, std::string_view error,
                             uint64_t log_index, std::vector<AuditCall> nested) const {
  // A replica acknowledges its stream every second.
  if (session.follows() && call.command.full_name == "replconf") return;
  for (AuditCall& inner : nested) {
    const bool ran = inner.result == AuditResult::kOk || inner.result == AuditResult::kError;
    if (ran && inner.command->Is(commands::kWrite)) inner.log_index = log_index;
    log_->AddCall(session.Audited(), inner);
  }
  AuditResult result = error.empty() ? AuditResult::kOk : AuditResult::kError;
  // A thread that waits for a client's internal write also applies the writes of other clients.
  if (const auto* const own = ClientWriteScope::Current(); own != nullptr && own->IsFor(session)) {
    log_index = std::max(log_index, own->log_index());
    if (own->outcome_unknown()) result = AuditResult::kUnknown;
  }
  std::optional<AuditCall> described = log_->Describe(call.command, call.args, result, error);
  if (described) described->log_index = log_index;
  Add(session, std::move(described), call.db, session.in_exec());
}

void CallAuditor::OnNested(const commands::ScriptCommand& command,
                           std::vector<AuditCall>* nested) const {
  constexpr size_t kSingleCallsMax = 128;
  const std::string_view error = protocol::ErrorOf(command.reply);
  const AuditResult ran = error.empty() ? AuditResult::kOk : AuditResult::kError;
  std::optional<AuditCall> call =
      log_->Describe(command.command, command.args, command.refused ? AuditResult::kRefused : ran,
                     error, command.denied);
  if (!call) return;
  call->db = command.db;
  call->context = "script";
  // Further calls are counted per command and result, so that a script cannot hide one call among
  // many others.
  if (nested->size() >= kSingleCallsMax) {
    const auto same =
        std::find_if(nested->begin() + kSingleCallsMax, nested->end(), [&](const AuditCall& other) {
          return other.command == call->command && other.result == call->result;
        });
    if (same != nested->end()) {
      ++same->count;
      same->key_count += call->key_count;
      same->name_count += call->name_count;
      return;
    }
  }
  nested->push_back(std::move(*call));
}

void CallAuditor::OnRefused(const SessionState& session, const Call& call,
                            std::string_view error) const {
  if (error.starts_with("NOPERM ")) return;
  Add(session, log_->Describe(call.command, call.args, AuditResult::kRefused, error), call.db,
      session.in_exec());
}

void CallAuditor::OnDenied(const SessionState& session, const Call& call, const acl::Denied& denied,
                           bool in_multi) const {
  Add(session, log_->Describe(call.command, call.args, AuditResult::kDenied, {}, denied), call.db,
      in_multi);
}

void CallAuditor::OnCertificateLogin(const SessionState& session, std::string_view user,
                                     bool accepted) const {
  log_->AddLogin({.id = session.id(), .address = session.address(), .user = user}, accepted,
                 acl::LoginMethod::kCertificate);
}

void CallAuditor::OnFailed(const Batch& batch, const Request& request, std::string_view error,
                           bool unknown) const {
  const auto add = [&](const Call& call, bool writes, bool in_multi) {
    const AuditResult result = unknown && writes ? AuditResult::kUnknown : AuditResult::kRefused;
    Add(batch.session(), log_->Describe(call.command, call.args, result, error), call.db, in_multi);
  };
  if (request.state == RequestState::kExec) {
    for (const QueuedCommands::Queued& queued : request.transaction->queue.commands()) {
      if (queued.refusal.empty())
        add({*queued.command, queued.Args(), queued.db}, queued.is_write(), /*in_multi=*/true);
    }
  }
  add(Call::Of(batch, request), request.state != RequestState::kRead, /*in_multi=*/false);
}

}  // namespace kiwi::request
