// The dispatcher passes batches through the priority channel to the threads that run them. It asks
// the circuit breaker, holds batches back during CLIENT PAUSE, and tells paused sessions when to
// submit again.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>

#include "commands/views/clients_view.h"
#include "net/loop_pool.h"
#include "runtime/priority_channel.h"

namespace kiwi::request {

class Batch;
class Breaker;

struct SubmitResult {
  bool paused = false;                                // CLIENT PAUSE holds the batch back.
  runtime::WaitTicket ticket = runtime::kDidNotWait;  // Set if the batch's level was full.
};

// The class is thread-safe.
class Dispatcher {
 public:
  // The arguments must outlive all submitted batches.
  Dispatcher(runtime::PriorityChannel* channel, Breaker* breaker, net::LoopPool* loops)
      : channel_(*channel), breaker_(*breaker), loops_(*loops) {}

  // --- sessions ---
  // Takes ownership of the batch and queues it, or lets it wait for room. If the result is `paused`,
  // the session keeps the batch and submits it again when its loop says so.
  SubmitResult Submit(Batch& batch);
  // Gives a batch that still waits for room back to its session. Returns false if it is too late.
  bool Withdraw(runtime::WaitTicket ticket, runtime::Priority priority);
  // Queues a batch that continues. If its level is full, a fast batch goes into Critical, and a slow
  // one waits for room.
  void Resume(Batch& batch);
  // Notes that a submitted batch is back in its session with all replies written.
  void OnBatchBack() { under_way_.fetch_sub(1, std::memory_order_relaxed); }
  // Returns the number of batches that were submitted and are not back yet.
  size_t under_way() const { return under_way_.load(); }

  // --- CLIENT PAUSE ---
  // Holds back all requests, or only those that write, until Unpause or the monotonic time
  // `until_ms`.
  void Pause(commands::PauseMode mode, int64_t until_ms);
  void Unpause();
  // Ends a pause whose time is over. Call this several times a second.
  void EndPauseInTime(int64_t now_ms);
  // Returns true during a pause. This node then neither deletes expired keys nor evicts keys.
  bool paused() const { return pause_until_ms_.load(std::memory_order_relaxed) != 0; }
  // The end and the mode of the current pause, if there is one.
  int64_t pause_until_ms() const { return pause_until_ms_; }
  commands::PauseMode pause_mode() const {
    return pause_all_ ? commands::PauseMode::kAll : commands::PauseMode::kWrites;
  }
  // Returns true if the batch's next request must wait for the end of a pause. The caller owns the
  // batch.
  bool Holds(const Batch& batch) const;

  // Returns true if tasks that only workers may run are queued.
  bool workers_have_more() const { return channel_.worker_only_depth() > 0; }

  // With inline execution, net loops run batches of fast commands themselves.
  void SetInlineExecution(bool on) { inline_execution_ = on; }
  bool inline_execution() const { return inline_execution_.load(std::memory_order_relaxed); }
  // Stops sessions from starting new batches, for shutdown.
  void Drain() { draining_ = true; }
  bool draining() const { return draining_.load(std::memory_order_relaxed); }

 private:
  void AskBreaker(Batch& batch);
  void PushWithoutWaiting(Batch& batch, runtime::Affinity affinity);
  runtime::Affinity AffinityOf(const Batch& batch) const;

  runtime::PriorityChannel& channel_;
  Breaker& breaker_;
  net::LoopPool& loops_;
  std::atomic<size_t> under_way_{0};
  std::atomic<bool> inline_execution_{true};
  std::atomic<bool> draining_{false};
  std::atomic<int64_t> pause_until_ms_{0};  // 0 while there is no pause.
  std::atomic<bool> pause_all_{false};
};

}  // namespace kiwi::request
