// Runs the passes of a batch (batch.h). Each request goes through the stages in Execute, and is
// then answered or added to the pass's records. A stage only says what the request needs (Step),
// and the runner waits for it. At the end of the pass, the runner proposes the records or returns
// the replies to the session.
#pragma once

#include <cstdint>
#include <optional>

#include "request/batch/batch.h"

namespace kiwi::request {

struct RequestPath;

// The runner has no state of its own, so any thread may use it. Every public method that takes a
// non-const Batch takes ownership of that batch.
class BatchRunner {
 public:
  // `path` must outlive every call.
  explicit BatchRunner(RequestPath* path) : path_(*path) {}

  // Runs the next pass of a batch that was taken from a priority channel.
  void RunPass(Batch& batch);
  // Writes the next portion of the last pass's deferred replies.
  void RunDeferredReply(Batch& batch);
  // Admits and proposes the command of a blocked client that the applier has woken. `cause` is the
  // batch whose write woke the client, or null. The caller keeps ownership of `cause`, but the
  // reply to `cause` is delayed until the woken command has finished.
  void RunWoken(Batch& batch, Batch* cause);
  // Continues after the writes of a pass have been applied, or have failed as a whole.
  void OnApplied(Batch& batch);
  void OnFailed(Batch& batch, raft::ProposalError error);
  // Continues after all nodes have skipped the pass's records, because the session's ACL user or
  // the slot states have changed. Rejects the requests that may no longer run, and proposes the
  // others again. `user_digest` is the user's current digest.
  void OnSkipped(Batch& batch, uint64_t user_digest);

  // Returns true if the batch's next request may write or publish, so that CLIENT PAUSE WRITE must
  // pause it.
  bool MayReplicate(const Batch& batch) const;

 private:
  Step Execute(Batch& batch, Request& request);
  Step AskForWorker(Batch& batch, const Request& request);
  bool Reject(Batch& batch, Request& request, Step step);
  void Wait(Batch& batch, Step step);
  std::optional<Step> ContinueAdmitted(Batch& batch, Request& request);
  Step RunCommand(Batch& batch, Request& request);
  Step ExecuteDetached(Batch& batch, Request& request);
  Step ExecuteWrite(Batch& batch, Request& request);
  std::optional<Step> BeginUpload(Batch& batch, const Request& request);
  Step FinishUpload(Batch& batch, Request& request);
  Step ExecuteOnce(Batch& batch, Request& request);
  Step ExecuteLocally(Batch& batch, Request& request);
  void ProposeAgain(Batch& batch);
  bool MustAwaitSlots(const Batch& batch) const;
  bool RejectIfRevoked(Batch& batch, Request& request);
  void RunAgain(Batch& batch);
  bool IsSharded() const;
  void LogAgain(Batch& batch, Request& request);
  void Propose(Batch& batch);
  bool FailsFast(const Batch& batch, size_t index) const;
  void ProposeFromApplier(Batch& batch);
  void Advance(Batch& batch);
  bool AwaitPeers(Batch& batch);
  void Complete(Batch& batch);
  void CompleteUnlessHeld(Batch& batch);
  bool MayReplicate(const commands::Command& command, commands::Args args,
                    const engine::QueuedCommands& queue) const;

  RequestPath& path_;
};

// The Batch of a session. It forwards the callbacks of the priority channels and the Raft node to
// the batch runner and the dispatcher.
class ClientBatch final : public Batch {
 public:
  // The arguments must outlive the batch.
  ClientBatch(RequestPath* path, SessionState* state, net::LoopTask* return_task)
      : Batch(state, return_task), path_(*path), runner_(path) {}

  bool MayReplicate() const override { return runner_.MayReplicate(*this); }

  // --- scheduler::Task ---
  void Run() override;

  // --- raft::Proposal and raft::ReadWaiter ---
  bool sheddable() const override;
  void Failed(raft::ProposalError error) override;
  void ReadReady(raft::ReadProof proof) override;
  void ReadRefused() override;

 private:
  RequestPath& path_;
  BatchRunner runner_;
};

}  // namespace kiwi::request
