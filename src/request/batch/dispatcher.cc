#include "request/batch/dispatcher.h"

#include <algorithm>
#include <span>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/scheduler/worker_pool.h"
#include "engine/command_kind.h"
#include "request/batch/batch.h"
#include "request/batch/breaker.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

using scheduler::Priority;

// --- backpressure ---

void Pauses::End(int64_t since_ns, int64_t now_ns) {
  const int64_t us = std::max<int64_t>(0, now_ns - since_ns) / 1000;
  began_us_.fetch_sub(since_ns / 1000, kRelaxed);
  now_.fetch_sub(1, kRelaxed);
  ended_us_.fetch_add(us, kRelaxed);
  const auto bound = std::lower_bound(kPauseBoundsMs.begin(), kPauseBoundsMs.end(), us,
                                      [](int64_t ms, int64_t v) { return ms * 1000 < v; });
  buckets_[static_cast<size_t>(bound - kPauseBoundsMs.begin())].fetch_add(1, kRelaxed);
  int64_t longest = longest_us_.load(kRelaxed);
  while (us > longest && !longest_us_.compare_exchange_weak(longest, us, kRelaxed)) {
  }
}

// The pause count (now_) and began_us_ are separate atomics and may briefly disagree, so clamp the
// result at 0.
int64_t Pauses::current_us(int64_t now_ns) const {
  const auto count = static_cast<int64_t>(now_.load(kRelaxed));
  return std::max<int64_t>(0, count * (now_ns / 1000) - began_us_.load(kRelaxed));
}

std::array<uint64_t, kPauseBuckets> Pauses::histogram() const {
  std::array<uint64_t, kPauseBuckets> counts = {};
  for (size_t i = 0; i < kPauseBuckets; ++i) counts[i] = buckets_[i].load(kRelaxed);
  return counts;
}

// --- prefetching ---

bool UpcomingKeys::Add(const keyspace::Keyspace& keyspace, int db, const Request& request,
                       commands::Args args) {
  const keyspace::HashedKey* const key = request.hashed_key();
  if (count_ == keys_.size() || key == nullptr) return false;
  const uint64_t element =
      keyspace::Prefetch::HashOfElement(keyspace, engine::ElementHint(*request.command, args));
  keys_[count_++] = {.hashes = {.key = key->hash, .element = element}, .slot = key->slot, .db = db};
  return true;
}

void UpcomingKeys::AddElement(const keyspace::Keyspace& keyspace, std::string_view element) {
  if (count_ == keys_.size()) return;
  keys_[count_] = keys_[count_ - 1];
  keys_[count_++].hashes.element = keyspace::Prefetch::HashOfElement(keyspace, element);
}

void UpcomingKeys::Prefetch(keyspace::Keyspace& keyspace) {
  const size_t count = std::exchange(count_, 0);
  if (count < 2) return;
  constexpr size_t kTogether = keyspace::Prefetch::kKeysMax;
  for (size_t begin = 0; begin < count; begin += kTogether) {
    const std::span group = std::span(keys_).subspan(begin, std::min(kTogether, count - begin));
    keyspace::StripeSet stripes;
    for (const Key& key : group) stripes.AddSlot(key.slot);
    const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kSharedBriefly,
                                    MayBlock::kNo);
    if (!lock.held()) continue;
    keyspace::Prefetch prefetch(keyspace);
    for (const Key& key : group) prefetch.Add(key.db, key.slot, key.hashes);
    prefetch.Run();
  }
}

// --- the state of a net loop ---

LoopState::~LoopState() {
  backpressure_->delayed.Add(delayed_);
  backpressure_->others.Add(others_);
  for (size_t level = 0; level < scheduler::kPriorityCount; ++level)
    backpressure_->taken[level] += channel_->taken(static_cast<Priority>(level));
}

void LoopState::Add(Member* session) { sessions_[session->id()] = session; }

void LoopState::Remove(const Member& session) { sessions_.erase(session.id()); }

void LoopState::CloseSession(uint64_t id, std::string_view reason) {
  const auto found = sessions_.find(id);
  if (found != sessions_.end()) found->second->CloseSoon(reason);
}

void LoopState::OnMemoryTurn(uint64_t id) {
  const auto found = sessions_.find(id);
  if (found != sessions_.end()) found->second->OnMemoryTurn();
}

void LoopState::Tick(int64_t now_ms) {
  std::vector<Member*> sessions;  // Iterate over a copy, because a tick may close sessions.
  sessions.reserve(sessions_.size());
  for (const auto& [id, session] : sessions_) sessions.push_back(session);
  for (Member* session : sessions) session->Tick(now_ms);
}

void LoopState::ResubmitWaiting() {
  // Bound the loop: if another CLIENT PAUSE has begun, Resubmit puts the session back on the queue.
  for (size_t n = waiting_.size(); n > 0 && !waiting_.empty(); --n) {
    waiting_.front()->Resubmit();
  }
}

void LoopState::DeferReturnsDuring(FunctionRef<void()> apply) {
  defers_returns_ = true;
  apply();
  defers_returns_ = false;
  for (net::LoopTask* const on_return : returned_) on_return->RunOnLoop();
  returned_.clear();
}

void LoopState::CountResponse(uint64_t ns) {
  response_ns_.store(response_ns_.load(std::memory_order_relaxed) + ns, std::memory_order_relaxed);
  responses_.store(responses_.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
}

int64_t LoopState::TakeResponseUs() {
  const uint64_t responses = responses_.load(std::memory_order_relaxed);
  const uint64_t ns = response_ns_.load(std::memory_order_relaxed);
  const uint64_t count = responses - seen_responses_;
  const uint64_t spent = ns - seen_response_ns_;
  seen_responses_ = responses;
  seen_response_ns_ = ns;
  return count == 0 ? -1 : static_cast<int64_t>(spent / count / 1000);
}

// --- the dispatcher ---

bool Dispatcher::Submit(Batch& batch) {
  // If the batch only has deferred replies left to write, skip the admission checks. It is still
  // counted in under_way_.
  if (batch.outcome.deferred.pending()) {
    Resume(batch);
    return true;
  }
  if (Holds(batch)) return false;
  under_way_.fetch_add(1, std::memory_order_relaxed);
  on_submit_();
  const Priority priority = batch.priority();
  if (priority == Priority::kHigh) [[unlikely]] {
    // Threads rarely write the shared time.
    const int64_t until_ns = batch.submission.since_ns + scheduler::kHighMemoryNs;
    if (until_ns - slices_normal_until_ns_.load(std::memory_order_relaxed) > 1000 * kNsPerMs)
      slices_normal_until_ns_.store(until_ns, std::memory_order_relaxed);
  }
  scheduler::PriorityChannel& own = LoopState::Of(batch.session().loop()).channel();
  if (GoesToWorkers(batch)) {
    batch.submission.refused =
        batch.requests.on_keyspace() && !breaker_.Admit(Circuit::kWorkers, priority, batch.watched);
    // The loop runs its batches only at the end of its iteration. An idle worker must not overtake
    // them, so this batch then follows them through the loop's channel.
    if (GoesToWorkers(batch) && own.depth(priority) == 0) {
      PushToWorkers(batch);
      return true;
    }
  }
  own.Push(&batch, priority);
  return true;
}

void Dispatcher::Resume(Batch& batch) {
  if (GoesToWorkers(batch)) return PushToWorkers(batch);
  net::Loop& home = batch.session().loop();
  const net::LoopHold hold(home);
  LoopState::Of(home).channel().Push(&batch, batch.priority());
  home.Wake();
}

// A loop refuses requests on the keyspace itself, unless their batch has other slow commands.
bool Dispatcher::GoesToWorkers(const Batch& batch) const {
  if (batch.submission.refused && !batch.requests.own_pace() && !batch.pass.needs_worker)
      [[unlikely]]
    return false;
  return batch.needs_worker() || !inline_execution_.load(std::memory_order_relaxed);
}

void Dispatcher::PushToWorkers(Batch& batch) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (channel_.full(batch.priority())) [[unlikely]] {
    batch.submission.delayed = true;
    batch.paused_since_ns = now_ns;
    backpressure_.full.Begin(now_ns);
    ++backpressure_.full_by_priority[static_cast<size_t>(batch.priority())];
    backpressure_.waiting_requests += batch.requests.size();
  }
  batch.watched.BeginWait(Circuit::kWorkers, now_ns);
  channel_.Push(&batch, batch.priority());
}

bool Dispatcher::OnDequeued(Batch& batch) {
  if (!batch.watched.waits(Circuit::kWorkers)) [[likely]] {
    if (!GoesToWorkers(batch)) return true;
    PushToWorkers(batch);
    return false;
  }
  const int64_t now_ns = SystemClock().MonotonicNs();
  batch.watched.EndWait(Circuit::kWorkers, now_ns);
  if (batch.paused_since_ns != 0) [[unlikely]] {
    backpressure_.waiting_requests -= batch.requests.size();
    backpressure_.full.End(batch.paused_since_ns.exchange(0), now_ns);
  }
  return true;
}

void Dispatcher::Pause(PauseMode mode, int64_t until_ms) {
  // As in Redis, another CLIENT PAUSE can only make the pause stricter or longer.
  pause_all_ = pause_all_ || mode == PauseMode::kAll;
  pause_until_ms_ = std::max(pause_until_ms_.load(), until_ms);
}

// CLIENT PAUSE does not hold a command that is already blocked, so that the command can still time
// out. BlockingController::AwaitKeys keeps such a command from writing during the pause.
bool Dispatcher::Holds(const Batch& batch) const {
  return paused() && !batch.next_has_blocked() && !batch.wait.awaited_replicas &&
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

config::Rows DispatchRows(DispatchOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  constexpr auto kHigh = static_cast<size_t>(scheduler::Priority::kHigh);
  constexpr auto kNormal = static_cast<size_t>(scheduler::Priority::kNormal);
  constexpr auto kLow = static_cast<size_t>(scheduler::Priority::kLow);
  constexpr int64_t kQueueMax = 1 << 24;
  return {
      Bool("runtime.storage-reserve", &o.reserve_worker, "yes", kMutable | kTestOnly,
           "Keep one extra worker for critical and high-priority requests, "
           "so that they need not wait for a free worker."),
      Int("runtime.storage-substitutes-max", &o.substitutes_max, "64", 0,
          scheduler::WorkerPool::LongWait::kSubstitutesMax, kMutable | kTestOnly,
          "Number of extra workers that may stand in for waiting ones."),
      Bool("runtime.inline-execution", &o.inline_execution, kFromField, kMutable,
           "Let event loops run short commands themselves. With no, every command goes through the "
           "queues to a worker, which costs throughput and latency."),
      Bool("network.read-only", &o.read_only, "no", kMutable,
           "Refuse writes from clients of this node (-READONLY). Writes through other nodes are "
           "still replicated to it."),
      Enum("runtime.priority.scheduling", &o.channel.scheduling.weighted, kFromField,
           "strict|weighted", kMutable,
           "strict: serve higher priorities first, except for floor-percent. weighted: share the "
           "time by the weights below."),
      Int("runtime.priority.floor-percent", &o.channel.scheduling.floor_percent, kFromField, 0, 30,
          kMutable,
          "Share of the time that a priority gets under strict scheduling once higher ones have "
          "passed it over for 50 ms. With 0, it can starve."),
      Int("runtime.priority.weight-high", &o.channel.scheduling.weights[kHigh], kFromField, 1, 1000,
          kMutable, "Share of high-priority requests under weighted scheduling.",
          "runtime.priority.high_priority_weight"),
      Int("runtime.priority.weight-normal", &o.channel.scheduling.weights[kNormal], kFromField, 1,
          1000, kMutable, "Share of normal-priority requests under weighted scheduling.",
          "runtime.priority.normal_priority_weight"),
      Int("runtime.priority.weight-low", &o.channel.scheduling.weights[kLow], kFromField, 1, 1000,
          kMutable, "Share of low-priority requests under weighted scheduling.",
          "runtime.priority.low_priority_weight"),
      Int("runtime.priority.queue-high", &o.channel.capacity[kHigh], kFromField, 16, kQueueMax,
          kMutable,
          "Number of high-priority batches that wait for a worker when their queue is full. The "
          "server does not read from the clients whose batches are queued beyond it."),
      Int("runtime.priority.queue-normal", &o.channel.capacity[kNormal], kFromField, 16, kQueueMax,
          kMutable, "Like queue-high, for normal priority."),
      Int("runtime.priority.queue-low", &o.channel.capacity[kLow], kFromField, 16, kQueueMax,
          kMutable, "Like queue-high, for low priority."),
  };
}

}  // namespace kiwi::request
