// Passes the calls of sessions to the audit log. CommandRecorder tells it how each call has ended.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "acl/audit_log.h"
#include "commands/scripting/script_host.h"
#include "request/batch.h"

namespace kiwi::request {

// One command as its client sent it, alone or inside a transaction.
struct Call {
  const commands::Command& command;
  commands::Args args;
  int db = 0;
  bool tracked = false;  // CLIENT TRACKING remembers the keys that the call reads.

  static Call Of(const Batch& batch, const Request& request) {
    return {*request.command, batch.ArgsOf(request), request.db, request.tracked};
  }
};

// The class is thread-safe. Only the thread that owns a session's batch may pass in that session or
// batch. Call the On... methods only if enabled() is true.
class CallAuditor {
 public:
  // `log` must outlive the auditor.
  explicit CallAuditor(acl::AuditLog* log) : log_(log) {}

  bool enabled() const { return log_->enabled(); }

  // Records a call that has run. `error` is empty if it has succeeded, and `log_index` is 0 unless the
  // applier has run it as a write. `nested` holds the commands that its script has called.
  void OnFinished(const SessionState& session, const Call& call, std::string_view error,
                  uint64_t log_index, std::vector<acl::AuditCall> nested) const;
  // Adds a script's command to `nested`, whose size stays bounded.
  void OnNested(const commands::ScriptCommand& command, std::vector<acl::AuditCall>* nested) const;
  // Records a call that does not run. Ignores NOPERM, which OnDenied records.
  void OnRefused(const SessionState& session, const Call& call, std::string_view error) const;
  void OnDenied(const SessionState& session, const Call& call, const acl::Denied& denied,
                bool in_multi) const;
  // Records a request that the applier should have run, but whose proposal has failed with `error`.
  // If `unknown` is set, its writes may still take effect.
  void OnFailed(const Batch& batch, const Request& request, std::string_view error,
                bool unknown) const;
  void OnCertificateLogin(const SessionState& session, std::string_view user, bool accepted) const;

 private:
  void Add(const SessionState& session, std::optional<acl::AuditCall> described, int db,
           bool in_multi) const;

  acl::AuditLog* const log_;
};

}  // namespace kiwi::request
