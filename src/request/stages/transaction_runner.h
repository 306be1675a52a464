// Implements MULTI, EXEC, DISCARD, WATCH and UNWATCH. A transaction that writes becomes one log
// record.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "engine/transaction_steps.h"
#include "keyspace/keyspace.h"
#include "request/batch/batch.h"
#include "request/memory/maxmemory.h"
#include "request/stages/command_recorder.h"
#include "request/stages/read_path.h"
#include "request/stages/script_runner.h"

namespace kiwi::request {

class Admission;

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class TransactionRunner {
 public:
  // For a command that changes replicated settings, returns the internal write to log in its place.
  // For any other command, returns an empty vector.
  using SettingsWriteOf = std::vector<std::string> (*)(const commands::Command&, commands::Args);

  // The collaborators must outlive every call.
  TransactionRunner(keyspace::Keyspace* keyspace, const raft::Node* node, Admission* admission,
                    MemoryLimiter* memory, ReadPath* reads, ScriptRunner* scripts,
                    CommandRecorder* recorder, SettingsWriteOf settings_write_of)
      : keyspace_(keyspace),
        node_(node),
        admission_(admission),
        memory_(memory),
        reads_(reads),
        scripts_(scripts),
        recorder_(recorder),
        settings_write_of_(settings_write_of) {}

  // Runs an admitted transaction command.
  Step Execute(Batch& batch, Request& request);
  // Adds an admitted request to the session's open transaction.
  Step Enqueue(Batch& batch, Request& request);
  // Runs the transaction of `exec`. The caller must hold its stripe locks. `seed` is the random
  // seed of its log record. If `refusal` is not empty, replies with that error and runs nothing.
  void Run(Batch& batch, const Request& exec, const keyspace::AccessContext& access, uint64_t seed,
           resp::ReplyWriter& reply, std::string_view refusal = {});
  // Rebuilds and appends the log record of an already logged EXEC, after the client's ACL user has
  // changed.
  void LogAgain(Batch& batch, Request& exec);

 private:
  Step ExecuteWatch(Batch& batch, Request& request);
  Step ExecuteExec(Batch& batch, Request& request);
  Step RunReadOnly(Batch& batch, Request& request);
  std::optional<Step> AttemptReadOnly(Batch& batch, Request& request, int conflicts);
  Step Log(Batch& batch, Request& request, bool slow);
  void RunAndReply(Batch& batch, const Request& exec,
                   std::span<const engine::TransactionStep> steps,
                   const keyspace::AccessContext& access, uint64_t seed, resp::ReplyWriter& reply);
  Step AnswerStatus(Batch& batch, Request& request, std::string_view error = {});

  keyspace::Keyspace* const keyspace_;
  const raft::Node* const node_;
  Admission* const admission_;
  MemoryLimiter* const memory_;
  ReadPath* const reads_;
  ScriptRunner* const scripts_;
  CommandRecorder* const recorder_;
  const SettingsWriteOf settings_write_of_;
};

}  // namespace kiwi::request
