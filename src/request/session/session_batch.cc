// Implements Session::OwnBatch, which connects the batch to the batch runner and the applier.
#include "base/clock.h"
#include "request/admission/errors.h"
#include "request/apply/applier.h"
#include "request/execute/batch_runner.h"
#include "request/execute/urgent.h"
#include "request/session/backpressure.h"
#include "request/session/session.h"
#include "request/thread_state.h"

namespace kiwi::request {

bool Session::OwnBatch::MayReplicate() const { return runner_.MayReplicate(*this); }

void Session::OwnBatch::Run() {
  const RunningAt level(priority());
  if (outcome.deferred.pending()) [[unlikely]] {
    return runner_.RunDeferredReply(*this);
  }
  if (submission.timed) outcome.times.dequeued = Ticks::Now();
  if (trace_id != nullptr) [[unlikely]] {
    outcome.times.dequeued = Ticks::Now();
    KIWI_TRACE(*trace_id, "executing the request thread={}",
               CurrentLoop() == nullptr ? "worker" : "net-loop");
  }
  runner_.RunPass(*this);
  // A net loop wakes the receivers of push messages at the end of its iteration.
  if (CurrentLoop() == nullptr) connection::PushQueue::Wake();
}

void Session::OwnBatch::OnWaitBegins() {
  Backpressure& backpressure = *session_.services_.backpressure;
  delayed = true;
  waits_since_ns_ = SystemClock().MonotonicNs();
  backpressure.full.Begin(waits_since_ns_);
  backpressure.waiting_requests.fetch_add(requests.size() - pass.next, std::memory_order_relaxed);
}

void Session::OwnBatch::OnWaitEnds() {
  Backpressure& backpressure = *session_.services_.backpressure;
  backpressure.waiting_requests.fetch_sub(requests.size() - pass.next, std::memory_order_relaxed);
  backpressure.full.End(waits_since_ns_, SystemClock().MonotonicNs());
}

bool Session::OwnBatch::ApplyLocal(Applier& applier, ApplyPosition& position) {
  const TraceScope scope(trace_id);
  PassTimes& times = outcome.times;
  if (times.sampled && times.log.committed == 0)
    times.log.committed = Ticks::Now();  // A forwarded write has no local commit time.
  return applier.ApplyBatch(position, *this);
}

void Session::OwnBatch::ReadReady(raft::ReadProof proof) {
  pass.login_wait = LoginWait::kNone;
  pass.read_grant = proof == raft::ReadProof::kLease ? ReadGrant::kLease : ReadGrant::kQuorum;
  session_.services_.dispatcher->Resume(*this);
}

void Session::OwnBatch::ReadRefused() {
  if (pass.login_wait == LoginWait::kWaiting) {
    pass.login_wait = LoginWait::kGivenUp;
  } else {
    pass.reads_refused = true;
  }
  session_.services_.dispatcher->Resume(*this);
}

void Session::OwnBatch::Failed(raft::ProposalError error) {
  if (trace_id != nullptr) [[unlikely]]
    KIWI_TRACE(*trace_id, "write failed error=\"{}\"", ProposalErrorText(error));
  runner_.OnFailed(*this, error);
}

}  // namespace kiwi::request
