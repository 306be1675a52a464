// Runs scripts and functions. A call first runs as a read on this node alone. If it tries to write,
// that attempt is discarded, and the call goes through the log and runs on every node. A script
// that is known to write skips the attempt.
#pragma once

#include <optional>
#include <string_view>
#include <vector>

#include "commands/core/pubsub_view.h"
#include "commands/scripting/script_call.h"
#include "keyspace/keyspace.h"
#include "request/batch.h"
#include "request/command_recorder.h"
#include "request/maxmemory.h"
#include "request/read_path.h"

namespace kiwi::request {

class Admission;

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class ScriptRunner {
 public:
  // The collaborators must outlive every call.
  ScriptRunner(keyspace::Keyspace* keyspace, commands::PubsubView* pubsub, Admission* admission,
               MemoryLimiter* memory, ReadPath* reads, CommandRecorder* recorder)
      : keyspace_(keyspace),
        pubsub_(pubsub),
        admission_(admission),
        memory_(memory),
        reads_(reads),
        recorder_(recorder) {}

  // Runs an admitted EVAL, EVALSHA or FCALL, or a read-only variant.
  Step Execute(Batch& batch, Request& request);
  // Runs and reports a read-only script, which is not logged. Used inside a transaction, and by the
  // applier for a script that follows a write in the same pass. The caller must hold every stripe's
  // lock.
  void RunInPlace(Batch& batch, const Request& request, const Call& call,
                  const keyspace::AccessContext& access, resp::ReplyWriter& reply);
  // Rejects a script call inside MULTI if the script declares that it writes and this node is
  // refusing writes. Otherwise returns nullopt.
  std::optional<Step> AdmitQueued(Batch& batch, Request& request);
  // Computes the logged form of the scripts that `exec` will run. The caller
  // must first reserve the transaction's memory. Returns a step if EXEC must wait or has been
  // rejected.
  std::optional<Step> PrepareQueued(Batch& batch, Request& exec);
  // For a request that wraps the script call `args`, sets `request.logged_args` to the logged form
  // of that call. The caller must first reserve the request's memory. Returns a step if the request
  // must wait or has been rejected.
  std::optional<Step> PrepareInner(Batch& batch, Request& request, commands::Args args);
  // Returns false if the command or the flags of its script forbid writing.
  bool MayWrite(const commands::Command& command, commands::Args args) const;

 private:
  Step Attach(Batch& batch, Request& request, const commands::ScriptTarget& target);
  std::optional<Step> AdmitFlags(Batch& batch, Request& request,
                                 const commands::ScriptTarget& target);
  std::optional<Step> AttemptAsRead(Batch& batch, Request& request,
                                    const commands::ScriptTarget& target);
  Step Log(Batch& batch, Request& request, const commands::ScriptTarget& target);
  std::optional<Step> Prepare(Batch& batch, Request& request, commands::Args args,
                              const commands::ScriptTarget& target);
  commands::ScriptAdmission AdmissionOf(const Batch& batch, const Request& request) const;
  std::vector<std::string_view> LoggedArgs(Batch& batch, const Request& request,
                                           commands::Args args,
                                           const commands::ScriptTarget& target) const;

  keyspace::Keyspace* const keyspace_;
  commands::PubsubView* const pubsub_;
  Admission* const admission_;
  MemoryLimiter* const memory_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
};

}  // namespace kiwi::request
