// Runs the passes of a batch (batch.h). Each request goes through admission and then to the class
// for its kind. At the end of the pass, the runner proposes the writes or returns the replies.
#pragma once

#include <functional>
#include <memory>

#include "commands/views/server_view.h"
#include "raft/node/node.h"
#include "request/admission/admission.h"
#include "request/admission/client_gate.h"
#include "request/admission/dispatcher.h"
#include "request/admission/memory_limiter.h"
#include "request/batch.h"
#include "request/blocking/blocking_controller.h"
#include "request/blocking/slot_waits.h"
#include "request/execute/command_recorder.h"
#include "request/execute/once_runner.h"
#include "request/execute/read_path.h"
#include "request/execute/script_runner.h"
#include "request/execute/transaction_runner.h"
#include "request/execute/write_path.h"

namespace kiwi::request {

// The class is thread-safe. Each method with a mutable batch takes ownership of it.
class BatchRunner {
 public:
  // The collaborators must outlive every call.
  struct Collaborators {
    raft::Node* node;
    const commands::ServerView* server;
    Dispatcher* dispatcher;
    const ClientGate* gate;
    Admission* admission;
    Authorizer* authorizer;
    MemoryLimiter* memory;
    CommandRecorder* recorder;
    ReadPath* reads;
    WritePath* writes;
    ScriptRunner* scripts;
    OnceRunner* once;
    TransactionRunner* transactions;
    BlockingController* blocking;
    SlotWaits* slot_waits;
    std::function<void(Batch&)> upload;  // It logs the large arguments and resumes the batch.
    // It drops the uploads of a command that will not run.
    std::function<void(const LargeArgs&)> drop_uploads;
  };

  explicit BatchRunner(Collaborators collaborators) : parts_(std::move(collaborators)) {}

  // Runs the next pass of a batch that was taken from the priority channel.
  void RunPass(Batch& batch);
  // Writes the next portion of the last pass's deferred replies.
  void RunDeferredReply(Batch& batch);
  // Admits and proposes the command of a client that the applier has woken. The reply to `cause`,
  // which may be null and stays with the caller, waits for that command.
  void RunWoken(Batch& batch, Batch* cause);
  // Continues after the writes of a pass have been applied, or have failed as a whole.
  void OnApplied(Batch& batch);
  void OnFailed(Batch& batch, raft::ProposalError error);
  // Continues after all nodes have skipped the pass's records, because its user or the slot states
  // have changed. It rejects the requests that may no longer run, and proposes the others again.
  // `user_digest` belongs to the user's present record.
  void OnSkipped(Batch& batch, uint64_t user_digest);

  // Returns true if CLIENT PAUSE WRITE holds the batch's next request.
  bool MayReplicate(const Batch& batch) const;

 private:
  Step Execute(Batch& batch, Request& request);
  Step ExecuteLocally(Batch& batch, Request& request);
  void ProposeAgain(Batch& batch);
  bool MustAwaitSlots(const Batch& batch) const;
  bool RejectIfRevoked(Batch& batch, Request& request);
  void RunAgain(Batch& batch);
  bool IsSharded() const;
  void LogAgain(Batch& batch, Request& request);
  void Propose(Batch& batch);
  void ProposeFromApplier(Batch& batch);
  void Advance(Batch& batch);
  void Complete(Batch& batch);
  void CompleteUnlessHeld(Batch& batch);
  bool MayReplicate(const commands::Command& command, commands::Args args,
                    const QueuedCommands& queue) const;

  const Collaborators parts_;
};

}  // namespace kiwi::request
