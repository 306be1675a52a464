#include "request/admission/dispatcher.h"

#include <algorithm>

#include "request/admission/breaker.h"
#include "request/batch.h"
#include "request/session/loop_state.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using runtime::Affinity;
using runtime::Priority;

SubmitResult Dispatcher::Submit(Batch& batch) {
  // A batch with deferred replies was admitted earlier, and still counts as in flight.
  if (batch.outcome.deferred.pending()) {
    Resume(batch);
    return {};
  }
  if (Holds(batch)) return {.paused = true};
  if (batch.requests.on_keyspace() && !breaker_.all_closed()) [[unlikely]]
    AskBreaker(batch);
  under_way_.fetch_add(1, std::memory_order_relaxed);
  const Affinity affinity = AffinityOf(batch);
  if (batch.submission.refused) {
    PushWithoutWaiting(batch, affinity);
    return {};
  }
  // Fast batches wait for the end of the loop's iteration, so a worker would overtake them.
  if (affinity == Affinity::kWorkerOnly && channel_.TryPushBehindFast(&batch, batch.priority()))
    return {};
  return {.ticket = channel_.Push(&batch, batch.priority(), affinity)};
}

bool Dispatcher::Withdraw(runtime::WaitTicket ticket, Priority priority) {
  if (ticket == runtime::kDidNotWait || !channel_.Withdraw(ticket, priority)) return false;
  OnBatchBack();
  return true;
}

void Dispatcher::PushWithoutWaiting(Batch& batch, Affinity affinity) {
  if (channel_.TryPush(&batch, batch.priority(), affinity)) return;
  channel_.Push(&batch, Priority::kCritical, affinity);
}

// The loop answers refused requests itself, so they wait neither for a worker nor for a full level.
void Dispatcher::AskBreaker(Batch& batch) {
  const auto admission =
      breaker_.Admit(batch.priority(), batch.submission.judged, batch.submission.since_ns);
  batch.submission.refused = admission.verdict == runtime::CircuitBreaker::Verdict::kRefused;
  batch.submission.probe = admission.verdict == runtime::CircuitBreaker::Verdict::kProbe;
  batch.watched.probe = admission.probe;
}

void Dispatcher::Resume(Batch& batch) {
  const Affinity affinity = AffinityOf(batch);
  if (affinity == Affinity::kWorkerOnly) {
    channel_.Push(&batch, batch.priority(), affinity);
    return;
  }
  net::Loop& home = batch.session().loop();
  const net::LoopHold hold(home);
  PushWithoutWaiting(batch, affinity);
  home.Wake();
}

Affinity Dispatcher::AffinityOf(const Batch& batch) const {
  if (batch.submission.refused && !batch.requests.own_pace()) [[unlikely]]
    return Affinity::kAny;
  return inline_execution() && !batch.needs_worker() ? Affinity::kAny : Affinity::kWorkerOnly;
}

void Dispatcher::Pause(commands::PauseMode mode, int64_t until_ms) {
  // As in Redis, another CLIENT PAUSE can only make the pause stricter or longer.
  pause_all_ = pause_all_ || mode == commands::PauseMode::kAll;
  pause_until_ms_ = std::max(pause_until_ms_.load(), until_ms);
}

// A request that has waited may end during a pause. BlockingController keeps it from writing.
bool Dispatcher::Holds(const Batch& batch) const {
  return paused() && !batch.next_has_blocked() && !batch.pass.awaited_replicas &&
         (pause_all_.load(std::memory_order_relaxed) || batch.MayReplicate());
}

void Dispatcher::Unpause() {
  pause_until_ms_ = 0;
  pause_all_ = false;
  loops_.ForEachLoop([](net::Loop& loop) {
    loop.PostFunction([&loop] { LoopState::Of(loop).ResubmitWaiting(); });
  });
}

void Dispatcher::EndPauseInTime(int64_t now_ms) {
  if (const int64_t until = pause_until_ms_.load(); until != 0 && now_ms >= until) Unpause();
}

}  // namespace kiwi::request
