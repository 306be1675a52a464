// Runs scripts and functions. A call first runs as a read on this node alone. If it tries to write,
// that attempt is discarded, and the call goes through the log and runs on every node. A script
// that is known to write skips the attempt.
#pragma once

#include <atomic>
#include <cstddef>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/scripting/script_call.h"
#include "keyspace/keyspace.h"
#include "request/batch/batch.h"
#include "request/memory/maxmemory.h"
#include "request/stages/command_recorder.h"
#include "request/stages/read_path.h"

namespace kiwi::pubsub {
class Pubsub;
}
namespace kiwi::raft {
class Node;
}

namespace kiwi::request {

class Admission;

// Thread-safe, but a batch may be passed in only by the thread that currently owns it.
class ScriptRunner {
 public:
  // The collaborators must outlive every call.
  ScriptRunner(keyspace::Keyspace* keyspace, raft::Node* node, pubsub::Pubsub* pubsub,
               Admission* admission, MemoryLimiter* memory, ReadPath* reads,
               CommandRecorder* recorder)
      : keyspace_(keyspace),
        node_(node),
        pubsub_(pubsub),
        admission_(admission),
        memory_(memory),
        reads_(reads),
        recorder_(recorder) {}

  // Runs an admitted EVAL, EVALSHA or FCALL, or a read-only variant.
  Step Execute(Batch& batch, Request& request);
  // Runs and reports a read-only script, which is not logged. Used inside a transaction, and by the
  // applier for a script that follows a write in the same pass. The caller must hold every stripe's
  // lock, or have a GrowingLock or a YieldingRead.
  void RunInPlace(Batch& batch, const Request& request, const Call& call,
                  const keyspace::AccessContext& access, resp::ReplyWriter& reply);
  // Rejects a script call inside MULTI if the script declares that it writes, and this node is
  // refusing writes or is out of memory. Otherwise returns nullopt.
  std::optional<Step> AdmitQueued(Batch& batch, Request& request);
  // Computes the logged form of the scripts that `exec` will run. The caller
  // must first try to reserve the transaction's memory, and passes the result. Returns
  // a step if EXEC must wait or be rejected.
  std::optional<Step> PrepareQueued(Batch& batch, Request& exec, const MemoryVerdict& memory);
  // For a request that wraps the script call `args`, sets `request.logged_args` to the logged form
  // of that call. The caller must first reserve the request's memory. Returns a step if the request
  // must wait or has been rejected.
  std::optional<Step> PrepareInner(Batch& batch, Request& request, commands::Args args);
  // Returns false if the command or the flags of its script forbid writing.
  bool MayWrite(const commands::Command& command, commands::Args args) const;

 private:
  Step Attach(Batch& batch, Request& request, const commands::ScriptTarget& target);
  std::optional<Step> AdmitFlags(Batch& batch, Request& request,
                                 const commands::ScriptTarget& target, const MemoryVerdict& memory);
  std::optional<Step> AttemptAsRead(Batch& batch, Request& request,
                                    const commands::ScriptTarget& target, bool out_of_memory);
  Step Log(Batch& batch, Request& request, const commands::ScriptTarget& target);
  std::optional<Step> Prepare(Batch& batch, Request& request, commands::Args args,
                              const commands::ScriptTarget& target, const MemoryVerdict& memory);
  commands::ScriptAdmission AdmissionOf(const Batch& batch, const Request& request,
                                        bool out_of_memory) const;
  std::optional<Step> CountReceivers(Batch& batch, const Request& request, commands::Args args,
                                     const commands::ScriptTarget& target, size_t calls,
                                     std::string* receivers);
  void RefreshSubscribers();
  std::vector<std::string_view> LoggedArgs(Batch& batch, const Request& request,
                                           commands::Args args,
                                           const commands::ScriptTarget& target,
                                           std::string_view receivers, const MemoryVerdict& memory,
                                           bool follows_write) const;

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  pubsub::Pubsub* const pubsub_;
  Admission* const admission_;
  MemoryLimiter* const memory_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
  std::atomic<size_t> delta_bytes_{0};  // Logged since the last call of RefreshSubscribers.
  // Shared with the write in flight, which may outlive this object.
  const std::shared_ptr<std::atomic<bool>> refreshing_ = std::make_shared<std::atomic<bool>>(false);
};

}  // namespace kiwi::request
