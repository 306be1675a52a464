// Scripts and functions: first as a read, on this node; as a write, on all nodes, if they turn out to be one.
#include <atomic>
#include <optional>
#include <string>
#include <unordered_map>
#include <utility>

#include "commands/scripting/script_host.h"
#include "pubsub/monitors.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"
#include "script/interpreter.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::ScriptRun;
using commands::ScriptTarget;
using keyspace::LockMode;
using keyspace::StripeLock;
using keyspace::StripeSet;
using protocol::ReplyWriter;

namespace {

std::atomic<Stats*> g_stats{nullptr};
thread_local std::string t_last_error;  // of a command that a script called
thread_local Executor::ScriptCalls* t_calls = nullptr;

void CountScriptCall(const commands::ScriptCommand& call) {
  const auto& [command, args, db, elapsed_ns, reply, refused] = call;
  if (t_calls != nullptr && !refused) [[unlikely]]
    t_calls->Note(call);
  Stats* const stats = g_stats.load();
  if (stats == nullptr) return;
  StatsBlock& block = stats->Local();
  if (refused) {
    block.RecordRejected(command.id);
  } else {
    block.Record(command.id, static_cast<uint64_t>(elapsed_ns));
  }
  if (!reply.starts_with('-')) [[likely]]
    return;
  if (!refused) block.RecordFailed(command.id);
  t_last_error = reply.substr(1, reply.find('\r') - 1);
  block.RecordError(t_last_error);
}

}  // namespace

Executor::ScriptCalls::ScriptCalls(pubsub::Monitors* monitors) : monitors_(monitors) {
  if (monitors->any()) [[unlikely]]
    t_calls = this;
}
Executor::ScriptCalls::~ScriptCalls() {
  if (t_calls == this) [[unlikely]]
    t_calls = nullptr;
}
void Executor::ScriptCalls::Note(const commands::ScriptCommand& call) {
  const connection::PushMessage line = monitors_->Describe(call.command, call.args, call.db, "lua");
  if (line != nullptr) lines_.push_back(line);
}
void Executor::ScriptCalls::Tell() {
  for (const connection::PushMessage& line : lines_) monitors_->Send(line);
}

void Executor::BeginCountingScriptCalls() {
  g_stats.store(stats_);
  commands::ScriptHost::SetObserver(CountScriptCall);
}

void Executor::EndCountingScriptCalls() {
  Stats* mine = stats_;
  g_stats.compare_exchange_strong(mine, nullptr);
}

bool Executor::PassesErrorOn(const Command& command, std::string_view error) {
  return command.Is(commands::kScript) && !t_last_error.empty() && error.starts_with(t_last_error);
}

Executor::Step Executor::ExecuteScript(Batch& batch, Request& request) {
  const ScriptTarget target = commands::FindScript(batch.ArgsOf(request), keyspace_->scripts());
  const bool writes = request.command->Is(commands::kWrite) && target.program != nullptr &&
                      (target.flags & script::kNoWrites) == 0 &&
                      target.program->habits.writes.load(std::memory_order_relaxed);
  // All nodes store a script whose text comes twice. Wait for that instead of logging it again.
  if (writes && !target.replicated && batch.has_pending_writes() &&
      batch.ArgsOf(request)[1].size() < target.program->text.size()) {
    return Step::kEndPass;
  }
  if (!writes) {
    // It must see the writes before it, which may store the very script.
    if (batch.has_pending_writes()) return Step::kEndPass;
    if (!ReadsMayRun(batch)) {
      return batch.pass.reads_refused ? RefuseReads(batch, request) : Step::kAwaitRead;
    }
  }
  if (redirect_ != nullptr && (target.flags & script::kNoCluster) != 0) {
    return Refuse(batch, request, "ERR Can not run script on cluster, 'no-cluster' flag is set.");
  }
  // A script that says what it does is refused before it runs, others when they write.
  const bool may_write = (target.flags & (script::kNoWrites | script::kUndeclared)) == 0;
  if (writes_refused() && may_write && target.program != nullptr) {
    return Refuse(batch, request, WriteRefusal());
  }
  if (OutOfMemory()) {
    if (const std::optional<Step> step = EvictFirst(batch, request, 0)) return *step;
  }
  const bool out_of_memory = OutOfMemory();
  if (const auto refusal = commands::MemoryRefusal(target, out_of_memory); !refusal.empty()) {
    return Refuse(batch, request, refusal);
  }
  if (!writes) {
    if (const auto step = AnswerScript(batch, request, target, out_of_memory)) return *step;
    target.program->habits.writes.store(true, std::memory_order_relaxed);
  }
  return LogScript(batch, request, target, out_of_memory);
}

std::optional<Executor::Step> Executor::AnswerScript(Batch& batch, Request& request,
                                                     const ScriptTarget& target,
                                                     bool out_of_memory) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  SessionState& session = batch.session();
  const MayBlock may_block = ThreadMayBlock();
  keyspace::ProgramHabits* const habits =
      target.program == nullptr ? nullptr : &target.program->habits;
  if (may_block == MayBlock::kNo && habits != nullptr &&
      habits->slow.load(std::memory_order_relaxed)) {
    return HandOver(batch, request);
  }
  StripeSet stripes = commands::NamedStripes(args);
  if (habits != nullptr && habits->other_keys.load(std::memory_order_relaxed)) stripes.AddAll();
  const size_t begin = batch.outcome.replies.size();
  for (;;) {
    keyspace::DueKeys due(clock_);
    ScriptRun run{.target = target,
                  .held = stripes,
                  .budget = may_block == MayBlock::kNo ? commands::kQuickScriptWork
                                                       : script::Interpreter::kBudget,
                  .out_of_memory = out_of_memory};
    ScriptCalls calls(monitors_);
    {
      const StripeLock lock(*keyspace_, stripes, LockMode::kShared, may_block);
      if (!lock.held()) return HandOver(batch, request);
      const HoldingStripes holding;
      keyspace::LookupCounts lookups;
      keyspace::AccessContext access = session.AccessFor(command, ReadAccess(&due));
      access.lookups = &lookups;
      ReplyWriter reply(&batch.outcome.replies, request.resp_version);
      CallRead(command, session, /*tracked=*/false,
               {.args = args, .db = request.db, .access = access, .script = &run}, reply);
      if (run.end == ScriptRun::End::kAnswered) batch.pass.lap.Add(lookups);
      if (request.tracked && run.reads_keys) session.tracking().NoteRead(command, args);
    }
    if (run.end == ScriptRun::End::kAnswered) {
      if (MustExpireFirst(batch, request, due)) {
        batch.outcome.replies.resize(begin);
        return ExpireFirst(batch, request, due);
      }
      Record(command, batch, args, std::string_view(batch.outcome.replies).substr(begin));
      TellMonitors(command, session, args);
      calls.Tell();
      break;
    }
    batch.outcome.replies.resize(begin);
    if (run.end == ScriptRun::End::kWrites) return std::nullopt;
    if (run.end == ScriptRun::End::kSlow) return HandOver(batch, request);
    habits->other_keys.store(true, std::memory_order_relaxed);
    stripes.AddAll();
  }
  MarkAnswered(batch, request, &batch.outcome.replies, begin);
  return Step::kDone;
}

Executor::Step Executor::LogScript(Batch& batch, Request& request, const ScriptTarget& target,
                                   bool out_of_memory) {
  if (node_->storage_failed()) {
    batch.outcome.end = BatchEnd::kProvedNothing;
    return Refuse(batch, request, kStorageFailedError);
  }
  if (writes_refused()) return Refuse(batch, request, WriteRefusal());
  const Args args = batch.ArgsOf(request);
  if (max_memory() != 0) {
    out_of_memory = out_of_memory || !ReserveMemory(batch, commands::GrowthOfArgs(args));
  }
  TellMonitors(*request.command, batch.session(), args);
  // Applied here from the same arguments as on the other nodes.
  batch.requests.ReplaceArg(request, 1,
                            batch.requests.Keep(commands::LoggedScriptName(
                                args, target, batch.session().user(), out_of_memory)));
  batch.requests.ReplaceArg(request, 0, commands::kLoggedScript);
  batch.pass.slow = batch.pass.slow || target.program->habits.slow.load(std::memory_order_relaxed);
  return ExecuteWrite(batch, request);
}

void Executor::LogQueuedScripts(Transaction& transaction, const acl::AclUser& user) {
  // Scripts that not all nodes have, by their SHA-1. An EVAL may bring one for a later EVALSHA.
  struct Brought {
    ScriptTarget target;
    int texts = 0;
  };
  std::unordered_map<std::string, Brought> brought;
  // All nodes store a script whose text comes twice, unless hundreds of others come in between.
  constexpr int kTextsNeeded = 2;
  constexpr size_t kBroughtMax = 200;

  QueuedCommands& queue = transaction.queue;
  for (size_t i = 0; i < queue.size(); ++i) {
    const QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.command->Is(commands::kScript) || !queued.command->Is(commands::kWrite)) continue;
    const std::vector<std::string_view> args(queued.args.begin(), queued.args.end());
    ScriptTarget target = commands::FindScript(args, keyspace_->scripts());
    if (target.program == nullptr) {
      const auto found = brought.find(queued.args[1]);
      if (found != brought.end()) target = found->second.target;
    }
    if (target.script != nullptr && !target.replicated) {
      Brought& script = brought[target.script->sha];
      script.target = target;
      target.replicated = ++script.texts > kTextsNeeded && brought.size() < kBroughtMax;
    }
    queue.Rename(i, commands::kLoggedScript,
                 commands::LoggedScriptName(args, target, user, OutOfMemory()));
  }
}

}  // namespace kiwi::request
