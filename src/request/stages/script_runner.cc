#include "request/stages/script_runner.h"

#include <algorithm>
#include <chrono>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/check.h"
#include "clients/pubsub/pubsub.h"
#include "commands/core/renames.h"
#include "commands/core/subscriber_table.h"
#include "commands/scripting/lua/function.h"
#include "commands/scripting/script_host.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "keyspace/feature_level.h"
#include "raft/node/node.h"
#include "request/stages/admission.h"

namespace kiwi::request {

using commands::Args;
using commands::ScriptAdmission;
using commands::ScriptRun;
using commands::ScriptTarget;

namespace {

bool AllowsWrites(const commands::Command& command, const ScriptTarget& target) {
  return command.Is(commands::kWrite) && (target.flags & lua::kNoWrites) == 0;
}

uint64_t ExtraBytes(const ScriptTarget& target) {
  return target.program == nullptr
             ? commands::kUnknownGrowth
             : target.program->habits->extra_bytes.load(std::memory_order_relaxed);
}

// Returns true if the target declares flags and no-writes is not among them. Only functions and
// scripts with a shebang line declare flags.
bool DeclaresWrites(const ScriptTarget& target) {
  return target.program != nullptr && (target.flags & (lua::kUndeclared | lua::kNoWrites)) == 0;
}

// Returns true if the call names a script that the pass's pending writes may store or flush.
bool DependsOnPendingWrites(const Batch& batch, Args args, const ScriptTarget& target) {
  if (!batch.has_pending_writes() || target.replicated) return false;
  const bool brings_text = target.program != nullptr && args[1] == target.program->text;
  return !brings_text;
}

// Returns true if the script should go to the log without a first attempt as a read. After pending
// writes, that attempt would cost a commit, which is worth more than logging a short script.
bool IsLoggedAtOnce(const Batch& batch, const keyspace::ProgramHabits& habits) {
  return habits.writes.load(std::memory_order_relaxed) ||
         (batch.has_pending_writes() && !habits.slow.load(std::memory_order_relaxed) &&
          habits.deterministic.load(std::memory_order_relaxed));
}

// Returns true if the text of a script shows all commands that it calls. A function never counts,
// because it may be replaced before the call is applied.
bool ShowsItsCommands(const ScriptTarget& target) {
  return target.script != nullptr && target.script->spells_out_commands &&
         commands::Renames::Local().empty();
}

// Returns true if the call names a function that has been loaded, replaced or deleted since
// `target` was looked up.
bool WasReplaced(Args args, const ScriptTarget& target, keyspace::ScriptStore& scripts) {
  return target.script == nullptr && commands::FindScript(args, scripts).program != target.program;
}

}  // namespace

Step ScriptRunner::Execute(Batch& batch, Request& request) {
  const Args args = batch.ArgsOf(request);
  const ScriptTarget target = commands::FindScript(args, keyspace_->scripts());
  const bool may_write = target.program != nullptr && AllowsWrites(*request.command, target);
  if (!may_write && batch.has_pending_writes()) return Attach(batch, request, target);
  if (DependsOnPendingWrites(batch, args, target)) return Step::kEndPass;
  if (may_write && IsLoggedAtOnce(batch, *target.program->habits) &&
      admission_->WriteError(batch.session(), request).empty()) {
    return Log(batch, request, target);
  }

  if (batch.has_pending_writes()) return Step::kEndPass;
  if (const std::optional<Step> step = admission_->AdmitRead(batch, request)) return *step;
  // The proof of freshness does not cover the lookup above, and a function can be replaced.
  if (WasReplaced(args, target, keyspace_->scripts())) return Step::kEndPass;
  // With eviction on, do not treat the script as out of memory yet. Keys are evicted later if it
  // turns out to write.
  const bool full = may_write && memory_->RefusesGrowth();
  const MemoryVerdict memory = full ? memory_->Refuse(batch, request) : MemoryVerdict();
  if (const std::optional<Step> step = AdmitFlags(batch, request, target, memory)) return *step;
  if (const std::optional<Step> step = AttemptAsRead(batch, request, target, full)) return *step;
  target.program->habits->writes.store(true, std::memory_order_relaxed);
  return Log(batch, request, target);
}

// Lets the applier run a read-only script after the pass's pending writes. Ends the pass instead if
// the script's last call was slow, or this one may be.
Step ScriptRunner::Attach(Batch& batch, Request& request, const ScriptTarget& target) {
  if (target.program == nullptr || target.program->habits->slow.load(std::memory_order_relaxed) ||
      !reads_->WritesStaySmall(batch)) {
    return Step::kEndPass;
  }
  if (const std::optional<Step> step = AdmitFlags(batch, request, target, MemoryVerdict()))
    return *step;
  const Step step = ReadPath::Attach(batch, request);
  batch.MarkSlow(step == Step::kDone);  // The call may be slow, and the applier cannot abandon it.
  return step;
}

void ScriptRunner::RunInPlace(Batch& batch, const Request& request, const Call& call,
                              const keyspace::AccessContext& access, resp::ReplyWriter& reply) {
  const ScriptTarget target = commands::FindScript(call.args, keyspace_->scripts());
  ScriptRun run{.target = target,
                .held = keyspace::StripeSet::All(),
                .budget = keyspace::kApplyLimitMax,
                .admission = AdmissionOf(batch, request, /*out_of_memory=*/false)};
  const size_t begin = reply.buffer().size();
  CommandRecorder::Scope scope(recorder_, batch, call, reply.buffer());
  ReadPath::Lookups lookups;
  reads_->Attempt(batch.session(), call, access, &lookups, nullptr, reply, &run);
  if (run.end == ScriptRun::End::kConflict) return;  // The transaction starts over.
  if (run.end != ScriptRun::End::kAnswered) {
    // Another client replaced the function with one that writes while this call was waiting to run.
    reply.buffer().resize(begin);
    reply.Error("TRYAGAIN The function has just been replaced by one that writes");
  }
  reads_->Report(lookups);
  scope.Finish();
}

// Rejects a script whose declared flags forbid it to run now, and otherwise returns nullopt.
// Scripts without a shebang line declare nothing, so they fail only when they write.
std::optional<Step> ScriptRunner::AdmitFlags(Batch& batch, Request& request,
                                             const ScriptTarget& target,
                                             const MemoryVerdict& memory) {
  if (admission_->cluster_enabled() && (target.flags & lua::kNoCluster) != 0) {
    return batch.Reject("ERR Can not run script on cluster, 'no-cluster' flag is set.");
  }
  if (!DeclaresWrites(target)) return std::nullopt;
  if (const std::optional<Step> step = admission_->AdmitWrite(batch, request)) return step;
  if (memory.refused() && (target.flags & lua::kAllowOom) == 0) return batch.Reject(memory.error());
  return std::nullopt;
}

std::optional<Step> ScriptRunner::AdmitQueued(Batch& batch, Request& request) {
  const bool full = memory_->RefusesGrowth();
  if (!full && admission_->WriteError(batch.session(), request).empty()) return std::nullopt;
  const ScriptTarget target = commands::FindScript(batch.ArgsOf(request), keyspace_->scripts());
  if (!DeclaresWrites(target)) return std::nullopt;
  if (full && batch.has_pending_writes()) return Step::kEndPass;  // They may free memory.
  if (full && memory_->MustCatchUp(batch)) return Step::kAwaitRead;
  const bool refused = full && memory_->RefusesGrowth();
  return AdmitFlags(batch, request, target,
                    refused ? memory_->Refuse(batch, request) : MemoryVerdict());
}

// Runs the script on this node as a read. Returns nullopt if it tries to write, and so must go
// through the log.
std::optional<Step> ScriptRunner::AttemptAsRead(Batch& batch, Request& request,
                                                const ScriptTarget& target, bool out_of_memory) {
  const Call call = Call::Of(batch, request);
  KIWI_DCHECK(!batch.has_pending_writes(), "the reply would overtake those of earlier writes");
  const MayBlock may_block = engine::ThreadMayBlock();
  keyspace::StripeSet stripes = commands::NamedStripes(call.args);
  if (target.program != nullptr) {
    const keyspace::ProgramHabits& habits = *target.program->habits;
    if (may_block == MayBlock::kNo && habits.slow.load(std::memory_order_relaxed))
      return Step::kMoveToWorker;
    if (habits.other_keys.load(std::memory_order_relaxed)) stripes.AddAll();
  }
  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();

  for (int conflicts = 0;;) {
    CommandRecorder::Scope scope(recorder_, batch, call, replies);
    keyspace::DueKeys due = reads_->NewDueKeys();
    ScriptRun run{.target = target,
                  .held = stripes,
                  .budget = may_block == MayBlock::kNo ? commands::kQuickScriptWork
                                                       : keyspace::kApplyLimitMax,
                  .admission = AdmissionOf(batch, request, out_of_memory)};
    ReadPath::Lookups lookups;
    {
      keyspace::YieldingRead lock(*keyspace_, stripes, keyspace::LockMode::kShared, may_block);
      if (!lock.held()) return Step::kMoveToWorker;
      // The lock fixes the moment of the keys, and a function must be of that moment too.
      if (WasReplaced(call.args, target, keyspace_->scripts())) return Step::kEndPass;
      const engine::HoldingStripes holding;
      resp::ReplyWriter reply = batch.outcome.WriterFor(request);
      keyspace::AccessContext access = reads_->Now(&due);
      if (MayYield(may_block, call.tracked, conflicts)) lock.Allow(&access);
      reads_->Attempt(batch.session(), call, access, &lookups, nullptr, reply, &run);
    }
    if (!run.deterministic)
      target.program->habits->deterministic.store(false, std::memory_order_relaxed);
    // Check for moved hash slots only after the script has run. A script without keys holds no
    // stripe lock, so slots can move while it runs.
    if (reads_->SlotsChanged(batch)) {
      replies.resize(begin);
      return Step::kEndPass;
    }
    if (run.end == ScriptRun::End::kAnswered && !reads_->MustExpireFirst(batch, request, due)) {
      reads_->Report(lookups);
      scope.Finish();
      batch.MarkAnswered(request, begin);
      return Step::kDone;
    }
    replies.resize(begin);
    switch (run.end) {
      case ScriptRun::End::kAnswered:
        return reads_->ExpireFirst(batch, request, due);
      case ScriptRun::End::kWrites:
        batch.pass.timer.Restart();  // Or the next command of the pass would get this time.
        return std::nullopt;
      case ScriptRun::End::kConflict:
        ++conflicts;
        break;
      case ScriptRun::End::kSlow:
        return Step::kMoveToWorker;
      case ScriptRun::End::kOtherKeys:
        target.program->habits->other_keys.store(true, std::memory_order_relaxed);
        stripes.AddAll();
    }
  }
}

ScriptAdmission ScriptRunner::AdmissionOf(const Batch& batch, const Request& request,
                                          bool out_of_memory) const {
  // A script can store the error's text, so all members must know the limit.
  const bool names_limit = out_of_memory && node_->feature_level() >= keyspace::kLevelOfVersion13;
  return {.out_of_memory = out_of_memory,
          .limit = names_limit ? memory_->LimitReached(batch, request)
                               : commands::MemoryLimit::kMaxmemory,
          .cluster_mode = admission_->cluster_enabled(),
          .allow_all = commands::ScriptHost::AllowsAll(),
          .write_error = admission_->WriteError(batch.session(), request),
          .renames = commands::Renames::Local().encoded()};
}

// Sets *receivers for ScriptAdmission, unless nobody subscribes. The request has `calls` scripts.
// Returns a step if the request must wait or has been rejected.
std::optional<Step> ScriptRunner::CountReceivers(Batch& batch, const Request& request, Args args,
                                                 const ScriptTarget& target, size_t calls,
                                                 std::string* receivers) {
  constexpr size_t kDeltaBytes = 16 << 10;
  constexpr size_t kBytesPerRefresh = 32 << 10;
  if (!pubsub_->AnySubscribers()) return std::nullopt;
  const bool names_publish = MayPublish(args, target);
  std::optional<std::string> delta(std::in_place);
  if (names_publish || !ShowsItsCommands(target)) {
    // After a burst of subscriptions, calls wait for one refresh instead of each logging the burst.
    // The limit rises with each wait, so that lasting changes cannot starve a call.
    const size_t waits = request.retries;
    delta = pubsub_->channels().subscriber_table().EncodeDelta(
        keyspace_->metadata(), node_->id(),
        waits >= UINT8_MAX ? SIZE_MAX : kDeltaBytes * (1 + waits) / calls);
    if (delta) delta_bytes_ += delta->size();
    if (!delta || delta_bytes_ > kBytesPerRefresh) RefreshSubscribers();
    if (!delta) return batch.RetryAfter(5ms);
    if (delta->empty()) return std::nullopt;
    if (const std::optional<Step> step = MemoryLimiter::ReserveLogged(batch, delta->size()))
      return step;
  }
  *receivers = commands::ReceiverCounts::Encode(
      *pubsub_, names_publish ? commands::ScriptInputs(args) : Args(), *delta);
  return std::nullopt;
}

// Starts to refresh the replicated copy of this node's subscriber counts, unless that is under way.
// After a failure the deltas stay long, which causes another attempt.
void ScriptRunner::RefreshSubscribers() {
  if (refreshing_->exchange(true)) return;
  delta_bytes_ = 0;
  const std::vector<std::string> command =
      pubsub_->channels().subscriber_table().MakeRefreshCommand(
          keyspace_->metadata(), node_->id(),
          [this](uint64_t id) { return node_->membership().HasRole(id); });
  if (command.empty()) return refreshing_->store(false);
  engine::InternalWrite::Propose(
      *node_, scheduler::Priority::kHigh, 0, command,
      [refreshing = refreshing_](const engine::WriteResult&) { *refreshing = false; });
  node_->WakeLog();
}

// Returns the logged form of the call `args`, which belongs to `request`. The views live as long as
// the batch. A script that `follows_write` in its transaction must not fail for a full database.
std::vector<std::string_view> ScriptRunner::LoggedArgs(Batch& batch, const Request& request,
                                                       Args args, const ScriptTarget& target,
                                                       std::string_view receivers,
                                                       const MemoryVerdict& memory,
                                                       bool follows_write) const {
  const bool out_of_memory = memory.refused() && (!memory.db || memory_->RefusesGrowth());
  ScriptAdmission admission = AdmissionOf(batch, request, out_of_memory);
  if (!follows_write) admission.full_databases = memory_->FullDatabases(memory);
  admission.receivers = receivers;
  if (memory_->LogsHeadroom()) {
    admission.headroom = commands::Headroom::Measure(keyspace_->metadata(), target.program.get());
    // The scripts of a transaction share one reservation, so none can claim it.
    if (request.is_exec()) admission.headroom->reserved = 0;
  }
  return commands::LoggedScriptArgs(
      args, batch.requests.Keep(LoggedScriptName(args, target, batch.session().user(), admission)));
}

Step ScriptRunner::Log(Batch& batch, Request& request, const ScriptTarget& target) {
  if (const std::optional<Step> step = admission_->AdmitToLog(batch)) return *step;
  const MemoryVerdict memory = memory_->Reserve(batch, request);
  if (const std::optional<Step> step = memory.StepFor(batch, /*deny_oom=*/false)) return *step;
  if (const auto step = Prepare(batch, request, batch.ArgsOf(request), target, memory))
    return *step;
  return batch.LogWrite(request);
}

std::optional<Step> ScriptRunner::PrepareInner(Batch& batch, Request& request, Args args) {
  const ScriptTarget target = commands::FindScript(args, keyspace_->scripts());
  if (DependsOnPendingWrites(batch, args, target)) return Step::kEndPass;
  return Prepare(batch, request, args, target, MemoryVerdict());
}

// Sets `request.logged_args` to the logged form of `args` and returns nullopt. Returns a step
// instead if the request must wait or has been rejected.
std::optional<Step> ScriptRunner::Prepare(Batch& batch, Request& request, Args args,
                                          const ScriptTarget& target, const MemoryVerdict& memory) {
  if (std::optional<Step> step = AdmitFlags(batch, request, target, memory)) return step;
  std::string receivers;
  if (std::optional<Step> step =
          CountReceivers(batch, request, args, target, /*calls=*/1, &receivers))
    return step;
  std::vector<std::string_view> logged =
      LoggedArgs(batch, request, args, target, receivers, memory, /*follows_write=*/false);
  if (std::optional<Step> step = admission_->AdmitSize(batch, request, logged[1].size()))
    return step;
  request.logged_args = std::move(logged);
  memory_->Expect(batch, request.db, ExtraBytes(target));
  if (target.program != nullptr)
    batch.MarkSlow(target.program->habits->slow.load(std::memory_order_relaxed));
  return std::nullopt;
}

std::optional<Step> ScriptRunner::PrepareQueued(Batch& batch, Request& exec,
                                                const MemoryVerdict& memory) {
  // An EVAL may define a new script that a later EVALSHA of the same transaction calls.
  std::unordered_map<std::string_view, ScriptTarget> new_scripts;
  engine::QueuedCommands& queue = batch.session().multi.queue;
  const auto calls =
      static_cast<size_t>(std::ranges::count_if(queue.commands(), [](const auto& item) {
        return item.is_write() && item.command->Is(commands::kScript);
      }));
  size_t writes = 0;
  size_t logged_bytes = batch.session().multi.bytes();
  for (size_t i = 0; i < queue.size(); ++i) {
    const engine::QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.is_write()) continue;
    ++writes;
    if (!queued.command->Is(commands::kScript)) continue;
    const Args args = queued.args;
    ScriptTarget target = commands::FindScript(args, keyspace_->scripts());
    if (DependsOnPendingWrites(batch, args, target)) return Step::kEndPass;
    const auto brought = target.replicated ? new_scripts.end() : new_scripts.find(args[1]);
    if (brought != new_scripts.end()) {
      target = brought->second;
      brought->second.replicated = true;  // The first EVALSHA stores the script on all nodes.
    } else if (target.script != nullptr && !target.replicated) {
      new_scripts.try_emplace(target.name, target);
    }
    if (const std::optional<Step> step = AdmitFlags(batch, exec, target, memory)) return step;
    // Reject the whole transaction now. If this script ran out of memory after an earlier write,
    // the transaction would be left half done.
    if (memory.refused() && writes > 1 && (target.flags & lua::kUndeclared) != 0)
      return batch.Reject(memory.error());
    std::string receivers;
    if (const auto step = CountReceivers(batch, exec, args, target, calls, &receivers)) return step;
    memory_->Expect(batch, queued.db, ExtraBytes(target));
    queue.SetLoggedArgs(i, LoggedArgs(batch, exec, args, target, receivers, memory, writes > 1));
    logged_bytes += queued.logged_args[1].size();
    if (const std::optional<Step> step = admission_->AdmitSize(batch, exec, logged_bytes))
      return step;
  }
  return std::nullopt;
}

bool ScriptRunner::MayWrite(const commands::Command& command, Args args) const {
  return AllowsWrites(command, commands::FindScript(args, keyspace_->scripts()));
}

}  // namespace kiwi::request
