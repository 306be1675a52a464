// Reports executed and rejected commands to the statistics, the command logs, MONITOR, ACL LOG and
// the audit log.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "clients/pubsub/monitors.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/permissions.h"
#include "commands/scripting/script_host.h"
#include "engine/transaction.h"
#include "request/batch/batch.h"
#include "request/batch/stats.h"

namespace kiwi::request {

// One command as its client sent it, alone or inside a transaction.
struct Call {
  const commands::Command& command;
  commands::Args args;
  int db = 0;
  bool tracked = false;  // True if CLIENT TRACKING must remember the keys that the call reads.
  const keyspace::HashedKey* key = nullptr;  // Null, or the key in args[1].

  static Call Of(const Batch& batch, const Request& request) {
    return {*request.command, batch.ArgsOf(request), request.db, request.tracked,
            request.hashed_key()};
  }
};

// --- the audit log ---
//
// Passes the calls of sessions to the audit log. CommandRecorder tells it how each call has ended.

// Thread-safe, but a session or batch may be passed in only by the thread that currently owns that
// batch. Call the On... methods only if enabled() is true.
class CallAuditor {
 public:
  // `log` must outlive the auditor.
  explicit CallAuditor(acl::AuditLog* log) : log_(log) {}

  bool enabled() const { return log_->enabled(); }

  // Records a call that has run. `error` is empty if the call succeeded. `log_index` is 0 unless
  // the applier ran the call as a write. For a script, `nested` holds the commands that it called.
  void OnFinished(const SessionState& session, const Call& call, std::string_view error,
                  uint64_t log_index, std::vector<acl::AuditCall> nested) const;
  // Appends a command that a script has called to `nested`. Once the list is long, calls with the
  // same command and result are merged.
  void OnNested(const commands::ScriptCommand& command, std::vector<acl::AuditCall>* nested) const;
  // Records a call that was refused instead of run. Ignores NOPERM errors, which OnDenied records.
  void OnRefused(const SessionState& session, const Call& call, std::string_view error) const;
  void OnDenied(const SessionState& session, const Call& call, const acl::Denied& denied,
                bool in_multi) const;
  // Records a request that never reached the applier, because its Raft proposal failed with
  // `error`. If `unknown` is set, the outcome is unknown and the request's writes may still take
  // effect.
  void OnFailed(const Batch& batch, const Request& request, std::string_view error,
                bool unknown) const;
  void OnCertificateLogin(const SessionState& session, std::string_view user, bool accepted) const;

 private:
  void Add(const SessionState& session, std::optional<acl::AuditCall> described, int db,
           bool in_multi) const;

  acl::AuditLog* const log_;
};

// --- the recorder ---

// The duration and the sizes of a call, which the command logs compare with their thresholds.
struct CallSize {
  int64_t elapsed_ns = 0;
  int64_t request_bytes = 0;
  int64_t reply_bytes = 0;  // Includes the estimated size of deferred parts of the reply.
};

// Sees each call of this node's clients once it has run, on the thread that has run it. That may
// be the applier, so OnCall must be quick.
class CallObserver {
 public:
  virtual ~CallObserver() = default;
  virtual void OnCall(const SessionState& session, const Call& call, const CallSize& size) = 0;
};

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class CommandRecorder {
 public:
  class Scope;
  // `session` is null for the write of another node's client.
  using OnSlow =
      std::function<void(const commands::Command& command, const SessionState* session,
                         std::string_view user, commands::Args args, const CallSize& size)>;

  // The collaborators must outlive the recorder. `on_slow` is called for each command whose
  // duration or size reaches a command log threshold.
  CommandRecorder(Stats* stats, pubsub::Monitors* monitors, acl::AclLog* acl_log,
                  acl::AuditLog* audit, Clock* clock, OnSlow on_slow);
  ~CommandRecorder();
  CommandRecorder(const CommandRecorder&) = delete;
  CommandRecorder& operator=(const CommandRecorder&) = delete;

  // Reports a write that this node has applied from its log record, if it was slow. `args` are in
  // their logged form.
  void NoteReplayed(commands::Args args, std::string_view user, int64_t elapsed_ns) const;

  // These answer a request with an error, and report it. See the methods of Batch with these names.
  void Reject(Batch& batch, Request& request, std::string_view error);
  void RejectVerbatim(Batch& batch, Request& request, std::string_view error);
  // Reports the error like RejectVerbatim, but closes the connection instead of sending it.
  void RejectByClosing(Batch& batch, Request& request, std::string_view error);
  // Reports an ACL denial; the caller must then reject the call. `sent` is the command that the
  // client has just sent: either the denied command itself, or the EXEC of its transaction.
  void LogDenied(const SessionState& session, const commands::Command& sent, const Call& call,
                 const acl::Denied& denied, bool in_multi);
  // Reports a login attempt by client certificate. If `accepted` is false, the certificate names no
  // enabled ACL user.
  void NoteCertificateLogin(const SessionState& session, const std::string& user, bool accepted);
  // Reports a queued call that EXEC answers with `error` instead of running it.
  void NoteSkipped(const SessionState& session, const Call& call, std::string_view error);
  // Reports the requests of a pass whose proposal has failed, or has an unknown outcome.
  void NoteFailedPass(const Batch& batch, std::string_view error, bool unknown) const;

  // Shows a call in MONITOR although it does not run now, because it blocks or is rejected. A
  // blocked call is not shown again when it finally runs.
  void Show(const Batch& batch, const Call& call);
  bool monitored() const { return monitors_->any(); }

  void SetThresholds(const CallSize& least);
  // An observer may still be called just after it is replaced, so it must outlive all calls.
  void SetObserver(CallObserver* observer) { observer_.store(observer); }
  // Returns the counters of the calling thread.
  StatsBlock& counters() { return stats_->Local(); }

 private:
  static void OnScriptCommand(const commands::ScriptCommand& nested);
  void AnswerRejected(Batch& batch, Request& request, std::string_view error);
  void AuditRejected(const Batch& batch, const Request& request, std::string_view error) const;
  void AddToAclLog(const SessionState& session, const commands::Command& command,
                   const acl::Denied& denied, acl::AclContext context);
  bool ReachesThreshold(const CallSize& size) const;

  Stats* const stats_;
  pubsub::Monitors* const monitors_;
  acl::AclLog* const acl_log_;
  const CallAuditor auditor_;
  Clock* const clock_;
  const OnSlow on_slow_;
  std::atomic<CallObserver*> observer_{nullptr};
  std::atomic<int64_t> slow_ns_{std::numeric_limits<int64_t>::max()};
  std::atomic<int64_t> large_request_bytes_{std::numeric_limits<int64_t>::max()};
  std::atomic<int64_t> large_reply_bytes_{std::numeric_limits<int64_t>::max()};
};

// Reports one call to the CommandRecorder. Create a Scope before running the call, and call Finish
// afterwards. If Finish is not called, nothing is reported, so an attempt can be discarded and
// retried without being counted twice.
class CommandRecorder::Scope {
 public:
  // The call will append its reply to `replies`.
  Scope(CommandRecorder* recorder, Batch& batch, const Call& call, const std::string& replies)
      : recorder_(recorder),
        batch_(batch),
        call_(call),
        replies_(replies),
        begin_(replies.size()),
        deferred_before_(batch.outcome.deferred.bytes()) {
    if (call.command.Is(commands::kScript) || call.command.Is(commands::Special::kOnce))
      BeginScript();
  }
  ~Scope() {
    if (script_ != nullptr) EndScript();
  }
  Scope(const Scope&) = delete;
  Scope& operator=(const Scope&) = delete;

  // Records the size of reply data that is in neither `replies` nor the batch's deferred reply.
  void NoteUnwritten(size_t bytes) { unwritten_bytes_ = bytes; }
  // For an EXEC call, records the queued commands that it runs. `queue` must outlive the scope.
  void NoteQueue(const engine::QueuedCommands* queue) { queue_ = queue; }

  // Reports the call. Its duration is measured from the end of the batch's previous call.
  // `log_index` is the index of the log entry that holds the call, or 0 if it was not logged.
  void Finish(uint64_t log_index = 0);

 private:
  friend class CommandRecorder;

  struct SlowCall {
    const commands::Command* command;
    std::vector<std::string> args;
    CallSize size;
  };
  // Collects the commands that a script calls. Reporting them is delayed until Finish, because this
  // run of the script may be discarded and repeated.
  struct NestedCommands {
    Scope* outer = nullptr;
    std::vector<connection::PushMessage> monitor_lines;
    std::vector<acl::Denied> denials;
    std::vector<SlowCall> slow_calls;
    std::vector<acl::AuditCall> audited;
    // The last error of a nested command. It is not counted a second time if the script returns it.
    std::string last_error;
    uint64_t commands = 0;
  };

  void BeginScript();
  void EndScript();
  void AddNested(const commands::ScriptCommand& nested);
  void ReportSize(int64_t elapsed_ns);
  void CountForSlot(const CallSize& size) const;

  CommandRecorder* const recorder_;
  Batch& batch_;
  Call call_;
  const std::string& replies_;
  const size_t begin_;
  const size_t deferred_before_;
  size_t unwritten_bytes_ = 0;
  const engine::QueuedCommands* queue_ = nullptr;
  std::unique_ptr<NestedCommands> script_;  // Null unless the call may run a script.
};

}  // namespace kiwi::request
