#include "request/stages/command_recorder.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/numbers.h"
#include "commands/core/cluster_mode.h"
#include "commands/scripting/script_call.h"
#include "commands/shared_state.h"
#include "engine/bans.h"
#include "engine/internal_write.h"
#include "net/resp/reply_check.h"
#include "request/stages/upload.h"

namespace kiwi::request {

using acl::AuditCall;
using acl::AuditResult;

namespace {

void CountIfRefusal(const SessionState& session, std::string_view error) {
  const std::string_view code = resp::ErrorCode(error);
  if (code == "OOM" || code == "NOPERM") session.login.CountRefusal();
}

}  // namespace

// --- the audit log ---

void CallAuditor::Add(const SessionState& session, std::optional<AuditCall> described, int db,
                      bool in_multi) const {
  if (!described) return;
  described->db = db;
  if (in_multi && !described->command->Is(commands::Special::kExec)) described->context = "multi";
  log_->AddCall(session.login.Audited(), *described);
}

void CallAuditor::OnFinished(const SessionState& session, const Call& call, std::string_view error,
                             uint64_t log_index, std::vector<AuditCall> nested) const {
  // Do not audit REPLCONF from replicas, which acknowledge the stream every second.
  if (session.follows() && call.command.Is(commands::Special::kReplconf)) return;
  for (AuditCall& inner : nested) {
    const bool ran = inner.result == AuditResult::kOk || inner.result == AuditResult::kError;
    if (ran && inner.command->Is(commands::kWrite)) inner.log_index = log_index;
    log_->AddCall(session.login.Audited(), inner);
  }
  AuditResult result = error.empty() ? AuditResult::kOk : AuditResult::kError;
  // If the command made internal writes, audit it with their log index. Check that the current
  // ClientWriteScope belongs to this session: while a thread waits for an internal write, it also
  // applies the writes of other clients.
  if (const auto* const own = engine::ClientWriteScope::Current();
      own != nullptr && own->IsFor(session)) {
    log_index = std::max(log_index, own->log_index());
    if (own->outcome_unknown()) result = AuditResult::kUnknown;
  }
  std::optional<AuditCall> described = log_->Describe(call.command, call.args, result, error);
  if (described) described->log_index = log_index;
  Add(session, std::move(described), call.db, session.multi.executing);
}

void CallAuditor::OnNested(const commands::ScriptCommand& command,
                           std::vector<AuditCall>* nested) const {
  constexpr size_t kSingleCallsMax = 128;
  const std::string_view error = resp::ErrorOf(command.reply);
  const AuditResult ran = error.empty() ? AuditResult::kOk : AuditResult::kError;
  std::optional<AuditCall> call =
      log_->Describe(command.command, command.args, command.refused ? AuditResult::kRefused : ran,
                     error, command.denied);
  if (!call) return;
  call->db = command.db;
  call->context = "script";
  // Beyond kSingleCallsMax, merge calls with the same command and result. Dropping them instead
  // would let a script hide one call behind many others.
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
  if (resp::ErrorCode(error) == "NOPERM") return;
  Add(session, log_->Describe(call.command, call.args, AuditResult::kRefused, error), call.db,
      session.multi.executing);
}

void CallAuditor::OnDenied(const SessionState& session, const Call& call, const acl::Denied& denied,
                           bool in_multi) const {
  Add(session, log_->Describe(call.command, call.args, AuditResult::kDenied, {}, denied), call.db,
      in_multi);
}

void CallAuditor::OnCertificateLogin(const SessionState& session, std::string_view user,
                                     bool accepted) const {
  log_->AddLogin({.id = session.id(), .address = session.record->endpoint.address, .user = user},
                 accepted, acl::LoginMethod::kCertificate);
}

void CallAuditor::OnFailed(const Batch& batch, const Request& request, std::string_view error,
                           bool unknown) const {
  const auto add = [&](const Call& call, bool writes, bool in_multi) {
    const AuditResult result = unknown && writes ? AuditResult::kUnknown : AuditResult::kRefused;
    Add(batch.session(), log_->Describe(call.command, call.args, result, error), call.db, in_multi);
  };
  if (request.state == RequestState::kExec) {
    for (const engine::QueuedCommands::Queued& queued : request.transaction->queue.commands()) {
      if (queued.refusal.empty())
        add({*queued.command, queued.args, queued.db}, queued.is_write(), /*in_multi=*/true);
    }
  }
  add(Call::Of(batch, request), request.state != RequestState::kRead, /*in_multi=*/false);
}

// --- the recorder ---

namespace {

// The Stats of the most recently created CommandRecorder, used to count the commands that scripts
// call. It is global because scripts also run without a client, on followers and during log replay.
std::atomic<Stats*> g_script_stats{nullptr};
thread_local CommandRecorder::Scope* t_script_scope = nullptr;

// Returns true if `call` is the request that blocked the batch's client.
bool HasWaited(const Batch& batch, const Call& call) {
  return batch.wait.waited() && batch.wait.request < batch.requests.size() &&
         batch.ArgsOf(batch.requests[batch.wait.request]).data() == call.args.data();
}

// Returns the length of a RESP header, such as "$12\r\n".
size_t HeaderBytes(size_t number) {
  size_t bytes = 4;
  for (; number >= 10; number /= 10) ++bytes;
  return bytes;
}

// Returns the length of the call as a RESP array.
int64_t RequestBytes(commands::Args args) {
  size_t bytes = HeaderBytes(args.size());
  for (const std::string_view arg : args) bytes += HeaderBytes(arg.size()) + arg.size() + 2;
  return static_cast<int64_t>(bytes);
}

// Returns an upper bound for RequestBytes, which is cheaper to compute.
int64_t RequestBytesMax(commands::Args args) {
  constexpr size_t kFramingBytesMax = 1 + kMaxInt64Chars + 4;
  size_t bytes = (args.size() + 1) * kFramingBytesMax;
  for (const std::string_view arg : args) bytes += arg.size();
  return static_cast<int64_t>(bytes);
}

// Returns true if the call's large arguments have been freed, so MONITOR cannot show them. An
// Upload frees them unless a monitor was attached when the upload began.
bool HasLostInput(const Batch& batch, const Call& call) {
  return batch.large_args != nullptr && !batch.large_args->keeps_input &&
         batch.ArgsOf(batch.requests[batch.large_request]).data() == call.args.data();
}

// Returns the total request size, in bytes, of MULTI and the queued commands that have keys. Sets
// `*slot` to the hash slot of those keys.
uint64_t QueuedBytes(const engine::QueuedCommands& queue, int* slot) {
  constexpr std::string_view kMulti[] = {"MULTI"};
  int64_t bytes = RequestBytes(kMulti);
  for (const engine::QueuedCommands::Queued& queued : queue.commands()) {
    const commands::Args args = queued.args;
    int own = commands::kNoSlot;
    if (!MergeSlots(*queued.command, args, &own) || own == commands::kNoSlot) continue;
    *slot = own;
    bytes += RequestBytes(args);
  }
  return static_cast<uint64_t>(bytes);
}

// The keys of a search index are not among a call's arguments, so its handler denies them itself.
bool IsDeniedByHandler(const commands::Command& command, std::string_view error) {
  // The code alone would not do, because another error begins with a name that the client chooses.
  return error == commands::kIndexDeniedError && command.spec->group == commands::Group::kSearch;
}

acl::Denied DeniedIndex(commands::Args args) {
  return {.kind = acl::DeniedKind::kKey, .object = std::string(args[1])};
}

// Returns the number in an integer reply, or else 0.
uint64_t CountInReply(std::string_view reply) {
  uint64_t count = 0;
  return reply.starts_with(':') && ParseUint64(reply.substr(1, reply.size() - 3), &count) ? count
                                                                                          : 0;
}

}  // namespace

CommandRecorder::CommandRecorder(Stats* stats, pubsub::Monitors* monitors, acl::AclLog* acl_log,
                                 acl::AuditLog* audit, Clock* clock, OnSlow on_slow)
    : stats_(stats),
      monitors_(monitors),
      acl_log_(acl_log),
      auditor_(audit),
      clock_(clock),
      on_slow_(std::move(on_slow)) {
  g_script_stats.store(stats);
  commands::ScriptHost::SetObserver(OnScriptCommand);
}

CommandRecorder::~CommandRecorder() {
  Stats* expected = stats_;
  g_script_stats.compare_exchange_strong(expected, nullptr);
}

void CommandRecorder::Reject(Batch& batch, Request& request, std::string_view error) {
  if (!request.is_exec()) return RejectVerbatim(batch, request, error);
  CountIfRefusal(batch.session(), error);
  Show(batch, Call::Of(batch, request));  // MONITOR has shown the MULTI, so show the EXEC too.
  AuditRejected(batch, request, error);
  error = resp::WithoutErrPrefix(error);
  AnswerRejected(batch, request,
                 "EXECABORT Transaction discarded because of: " + std::string(error));
}

void CommandRecorder::RejectVerbatim(Batch& batch, Request& request, std::string_view error) {
  CountIfRefusal(batch.session(), error);
  AuditRejected(batch, request, error);
  AnswerRejected(batch, request, error);
}

void CommandRecorder::RejectByClosing(Batch& batch, Request& request, std::string_view error) {
  request.suppression_decided = request.suppressed = true;
  RejectVerbatim(batch, request, error);
  batch.session().CloseAfterReply();
}

// Unknown commands are not audited, because the name may be anything, even a password.
void CommandRecorder::AuditRejected(const Batch& batch, const Request& request,
                                    std::string_view error) const {
  if (auditor_.enabled() && request.command != nullptr)
    auditor_.OnRefused(batch.session(), Call::Of(batch, request), error);
}

void CommandRecorder::AnswerRejected(Batch& batch, Request& request, std::string_view error) {
  // Abort the open transaction only if the request is running for the first time. Otherwise its
  // pass is being proposed again, and the request was sent before the MULTI that is now open.
  if (request.state == RequestState::kWaiting) {
    engine::MultiState& multi = batch.session().multi;
    if (request.is_exec()) multi.End();
    multi.refused = multi.open;
  }
  if (request.command != nullptr) counters().RecordRejected(request.command->id);
  counters().RecordError(error);
  batch.NoteError(error);
  batch.Answer(request, [&](resp::ReplyWriter& reply) { reply.Error(error); });
}

void CommandRecorder::NoteSkipped(const SessionState& session, const Call& call,
                                  std::string_view error) {
  counters().RecordError(error);
  CountIfRefusal(session, error);
  if (auditor_.enabled()) auditor_.OnRefused(session, call, error);
}

void CommandRecorder::NoteFailedPass(const Batch& batch, std::string_view error,
                                     bool unknown) const {
  batch.NoteError(error);
  if (!auditor_.enabled()) return;
  for (size_t i = batch.pass.begin; i < batch.pass.next; ++i) {
    if (batch.requests[i].state != RequestState::kAnswered)
      auditor_.OnFailed(batch, batch.requests[i], error, unknown);
  }
}

void CommandRecorder::LogDenied(const SessionState& session, const commands::Command& sent,
                                const Call& call, const acl::Denied& denied, bool in_multi) {
  AddToAclLog(session, sent, denied,
              in_multi ? acl::AclContext::kMulti : acl::AclContext::kTopLevel);
  if (auditor_.enabled()) auditor_.OnDenied(session, call, denied, in_multi);
}

void CommandRecorder::NoteCertificateLogin(const SessionState& session, const std::string& user,
                                           bool accepted) {
  auditor_.OnCertificateLogin(session, user, accepted);
  if (accepted) return;
  acl_log_->Add({.denied = {.kind = acl::DeniedKind::kCertificate, .object = {}},
                 .user = user,
                 .unix_ms = clock_->WallMs(),
                 .client_info = FormatClientInfo(session.Describe())});
}

void CommandRecorder::AddToAclLog(const SessionState& session, const commands::Command& command,
                                  const acl::Denied& denied, acl::AclContext context) {
  commands::ClientInfo client = session.Describe();
  client.db = session.db();
  client.last_command = command.full_name;
  acl_log_->Add({.denied = denied,
                 .context = context,
                 .user = session.user().name,
                 .unix_ms = clock_->WallMs(),
                 .client_info = FormatClientInfo(client)});
}

void CommandRecorder::Show(const Batch& batch, const Call& call) {
  if (monitored())
    monitors_->Tell(call.command, call.args, call.db, batch.session().record->endpoint.address);
}

void CommandRecorder::SetThresholds(const CallSize& least) {
  slow_ns_.store(least.elapsed_ns, std::memory_order_relaxed);
  large_request_bytes_.store(least.request_bytes, std::memory_order_relaxed);
  large_reply_bytes_.store(least.reply_bytes, std::memory_order_relaxed);
}

bool CommandRecorder::ReachesThreshold(const CallSize& size) const {
  return size.elapsed_ns >= slow_ns_.load(std::memory_order_relaxed) ||
         size.request_bytes >= large_request_bytes_.load(std::memory_order_relaxed) ||
         size.reply_bytes >= large_reply_bytes_.load(std::memory_order_relaxed);
}

void CommandRecorder::OnScriptCommand(const commands::ScriptCommand& nested) {
  const std::string_view error = resp::ErrorOf(nested.reply);
  if (t_script_scope != nullptr) {
    commands::ScriptCommand checked = nested;
    if (IsDeniedByHandler(nested.command, error)) checked.denied = DeniedIndex(nested.args);
    t_script_scope->AddNested(checked);
  }
  Stats* const stats = g_script_stats.load();
  if (stats == nullptr) return;
  StatsBlock& block = stats->Local();
  if (!error.empty()) block.RecordError(error);
  if (nested.refused) return block.RecordRejected(nested.command.id);
  block.Record(nested.command.id, static_cast<uint64_t>(nested.elapsed_ns));
  if (!error.empty()) block.RecordFailed(nested.command.id);
}

void CommandRecorder::Scope::BeginScript() {
  script_ = std::make_unique<NestedCommands>();
  script_->outer = std::exchange(t_script_scope, this);
}

void CommandRecorder::Scope::EndScript() { t_script_scope = script_->outer; }

void CommandRecorder::Scope::AddNested(const commands::ScriptCommand& nested) {
  // Caps the entries collected for each log, because a script can call any number of commands.
  constexpr size_t kEntriesMax = 128;
  if (const std::string_view error = resp::ErrorOf(nested.reply); !error.empty())
    script_->last_error = error;
  if (nested.denied && script_->denials.size() < kEntriesMax)
    script_->denials.push_back(nested.denied);
  if (recorder_->auditor_.enabled()) recorder_->auditor_.OnNested(nested, &script_->audited);
  if (nested.refused) return;
  // A command inside a script has no request or reply on the network, so only its duration counts.
  const CallSize size{.elapsed_ns = nested.elapsed_ns};
  if (recorder_->ReachesThreshold(size) && script_->slow_calls.size() < kEntriesMax) {
    script_->slow_calls.push_back({.command = &nested.command,
                                   .args = {nested.args.begin(), nested.args.end()},
                                   .size = size});
  }
  ++script_->commands;
  if (call_.tracked && nested.command.Is(commands::kReadOnly))
    batch_.session().tracking().NoteRead(nested.command, nested.args);
  if (!recorder_->monitored()) return;
  if (auto line = recorder_->monitors_->Describe(nested.command, nested.args, nested.db, "lua")) {
    script_->monitor_lines.push_back(std::move(line));
  }
}

void CommandRecorder::NoteReplayed(commands::Args args, std::string_view user,
                                   int64_t elapsed_ns) const {
  // A threshold of 0 serves to trace this node's clients, not to find slow writes.
  const int64_t slow_ns = slow_ns_.load(std::memory_order_relaxed);
  if (slow_ns == 0 || elapsed_ns < slow_ns) return;
  const commands::Args inner = commands::InnerArgs(args);
  std::vector<std::string_view> shown(inner.begin(), inner.end());
  std::string program;
  if (shown.size() > 1 && shown[0] == commands::kLoggedScript) {
    shown[0] = commands::NamesFunction(shown[1]) ? "FCALL" : "EVALSHA";
    shown[1] = program = commands::LoggedProgramName(shown[1]);
  }
  const commands::Command* const command = commands::CommandTable::Get().Find(shown);
  if (command != nullptr && !command->Is(commands::kInternal))
    on_slow_(*command, nullptr, user, shown, {.elapsed_ns = elapsed_ns});
}

// Passes slow or large calls to on_slow_. The commands that a script called are reported before the
// script itself, because they finished first.
void CommandRecorder::Scope::ReportSize(int64_t elapsed_ns) {
  if (script_ != nullptr) {
    for (const SlowCall& slow : script_->slow_calls) {
      const std::vector<std::string_view> args(slow.args.begin(), slow.args.end());
      recorder_->on_slow_(*slow.command, &batch_.session(), batch_.session().user().name, args,
                          slow.size);
    }
  }
  const size_t written = replies_.size() + batch_.outcome.deferred.bytes() + unwritten_bytes_;
  CallSize size{
      .elapsed_ns = elapsed_ns,
      .request_bytes = RequestBytesMax(call_.args),
      .reply_bytes = static_cast<int64_t>(written - std::min(written, begin_ + deferred_before_))};
  const bool counts_slots = recorder_->stats_->slots().enabled();
  CallObserver* const observer = recorder_->observer_.load(std::memory_order_acquire);
  if (!counts_slots && observer == nullptr && !recorder_->ReachesThreshold(size)) [[likely]]
    return;
  size.request_bytes = RequestBytes(call_.args);
  if (observer != nullptr) observer->OnCall(batch_.session(), call_, size);
  if (recorder_->ReachesThreshold(size)) {
    recorder_->on_slow_(call_.command, &batch_.session(), batch_.session().user().name, call_.args,
                        size);
  }
  if (counts_slots) CountForSlot(size);
}

void CommandRecorder::Scope::CountForSlot(const CallSize& size) const {
  SlotTraffic traffic{.cpu_ns = static_cast<uint64_t>(size.elapsed_ns)};
  // For a command inside a transaction, count only the time, because EXEC counts its bytes.
  if (queue_ != nullptr || !batch_.session().multi.executing) {
    traffic.bytes_in = static_cast<uint64_t>(size.request_bytes);
    traffic.bytes_out = static_cast<uint64_t>(size.reply_bytes);
  }
  int slot = commands::kNoSlot;
  if (queue_ != nullptr) traffic.bytes_in += QueuedBytes(*queue_, &slot);
  if (!MergeSlots(call_.command, call_.args, &slot) || slot == commands::kNoSlot) return;
  // Count the "smessage" that each subscriber gets, which is as long as the SPUBLISH request.
  if (call_.command.Is(commands::Special::kPublish)) {
    traffic.bytes_out += static_cast<uint64_t>(size.request_bytes) *
                         CountInReply(std::string_view(replies_).substr(begin_));
  }
  recorder_->stats_->slots().Add(static_cast<uint16_t>(slot), traffic);
}

void CommandRecorder::Scope::Finish(uint64_t log_index) {
  const commands::Command& command = call_.command;
  const SessionState& session = batch_.session();
  const uint64_t elapsed_ns = batch_.pass.timer.LapNs();
  KIWI_LOG(kTrace, "command executed command={} us={} client={}", command.full_name,
           elapsed_ns / 1000, session.record->endpoint.address);

  StatsBlock& block = recorder_->counters();
  recorder_->stats_->costs().Learn(command, call_.args, elapsed_ns, block.calls(command.id));
  block.Record(command.id, elapsed_ns);
  batch_.outcome.processor_ns += elapsed_ns;
  block.Add(Counter::kCommandsProcessed);
  connection::ClientRecord::Count(session.record->commands_run,
                                  1 + (script_ != nullptr ? script_->commands : 0));
  const std::string_view error = resp::ErrorOf(std::string_view(replies_).substr(begin_));
  if (!error.empty()) {
    block.RecordFailed(command.id);
    CountIfRefusal(session, error);
    const bool counted = script_ != nullptr && !script_->last_error.empty() &&
                         error.starts_with(script_->last_error);
    if (!counted) block.RecordError(error);
    // Keep a script's error text out of the tracing span, because it may contain user data.
    batch_.NoteError(script_ != nullptr ? "_OTHER" : error);
  }

  if (IsDeniedByHandler(command, error)) [[unlikely]] {
    recorder_->LogDenied(session, command, call_, DeniedIndex(call_.args), session.multi.executing);
  } else if (recorder_->auditor_.enabled()) [[unlikely]] {
    recorder_->auditor_.OnFinished(
        session, call_, error, log_index,
        script_ != nullptr ? std::move(script_->audited) : std::vector<acl::AuditCall>());
  }
  ReportSize(static_cast<int64_t>(elapsed_ns));
  if (recorder_->monitored() && !HasWaited(batch_, call_) && !HasLostInput(batch_, call_)) {
    // MONITOR shows the database that is selected after the call. Only keyless commands, such as
    // SELECT, can change it.
    const int db = command.Is(commands::kWrite | commands::kReadOnly) ? call_.db : session.db();
    recorder_->monitors_->Tell(command, call_.args, db, session.record->endpoint.address);
  }

  if (script_ == nullptr) return;
  for (const connection::PushMessage& line : script_->monitor_lines)
    recorder_->monitors_->Send(line);
  for (const acl::Denied& denied : script_->denials) {
    recorder_->AddToAclLog(session, command, denied, acl::AclContext::kScript);
  }
}

}  // namespace kiwi::request
