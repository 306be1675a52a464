// Takes the session's batch to the executor and the applier.
#include "base/ticks.h"
#include "request/apply/applier.h"
#include "request/execute/executor.h"
#include "request/execute/urgent.h"
#include "request/session/session.h"

namespace kiwi::request {

bool Session::OwnBatch::MayReplicate() const {
  for (size_t i = 0; i < requests.size(); ++i) {
    const Request& request = requests[i];
    if (request.command != nullptr &&
        executor_.MayReplicate(*request.command, ArgsOf(request), session().queue())) {
      return true;
    }
  }
  return false;
}

void Session::OwnBatch::Run() {
  const RunningAt level(priority());
  if (outcome.deferred.pending()) [[unlikely]] {
    return executor_.RunDeferredReply(*this);
  }
  if (submission.timed) outcome.times.dequeued = Ticks::Now();
  if (trace_id != nullptr) [[unlikely]] {
    KIWI_TRACE(*trace_id, "executing the request thread={}",
               Executor::CurrentLoop() == nullptr ? "worker" : "net-loop");
  }
  executor_.AskBreaker(*this);
  executor_.RunPass(*this);
  // A loop wakes others at the end of its iteration.
  if (Executor::CurrentLoop() == nullptr) connection::PushQueue::Wake();
}

bool Session::OwnBatch::ApplyLocal(Applier& applier, ApplyPosition& position) {
  const TraceScope scope(trace_id);
  PassTimes& times = outcome.times;
  if (times.sampled && times.log.committed == 0)
    times.log.committed = Ticks::Now();  // the leader's entry
  return applier.ApplyBatch(position, *this);
}

void Session::OwnBatch::ReadReady(raft::ReadProof proof) {
  pass.read_grant = proof == raft::ReadProof::kLease ? ReadGrant::kLease : ReadGrant::kQuorum;
  executor_.Resume(*this);
}

void Session::OwnBatch::ReadRefused() {
  pass.reads_refused = true;
  executor_.Resume(*this);
}

void Session::OwnBatch::Failed(raft::ProposalError error) {
  if (trace_id != nullptr) [[unlikely]]
    KIWI_TRACE(*trace_id, "write failed error=\"{}\"", ProposalErrorText(error));
  executor_.FailPass(*this, error);
}

}  // namespace kiwi::request
