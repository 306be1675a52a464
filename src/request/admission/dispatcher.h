// Brings batches to the threads that run them, through the priority channel: admits them, holds them up
// while clients are paused, and lets the sessions know when there is room again.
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

enum class SubmitResult : uint8_t {
  kTaken,
  kFull,    // the level has no room
  kPaused,  // CLIENT PAUSE holds it up
};

// Thread-safe.
class Dispatcher {
 public:
  // All outlive what is submitted.
  Dispatcher(runtime::PriorityChannel* channel, Breaker* breaker, net::LoopPool* loops)
      : channel_(*channel), breaker_(*breaker), loops_(*loops) {}

  // --- sessions ---
  // If the result is not kTaken, the session waits until ResubmitWaiting calls it.
  SubmitResult Submit(Batch& batch);
  // Queues a batch that continues. It is never refused: if its level is full, it goes into Critical.
  void Resume(Batch& batch);
  // All of its replies are written.
  void OnBatchBack() { under_way_.fetch_sub(1, std::memory_order_relaxed); }
  // Asks all that wait to submit again.
  void ResubmitWaiting();
  size_t under_way() const { return under_way_.load(); }  // batches submitted and not yet back

  // --- CLIENT PAUSE ---
  // Batches (or those that write) wait until then (by the monotonic clock), or until Unpause.
  void Pause(commands::PauseMode mode, int64_t until_ms);
  void Unpause();
  // Ends a pause whose time is over. Call this several times a second.
  void EndPauseInTime(int64_t now_ms);
  // Meanwhile this node deletes no expired keys, and evicts none.
  bool paused() const { return pause_until_ms_.load(std::memory_order_relaxed) != 0; }

  // More waits for the workers than they have begun.
  bool workers_have_more() const { return channel_.worker_only_depth() > 0; }

  // Inline execution: net loops run batches of fast commands themselves.
  void SetInlineExecution(bool on) { inline_execution_ = on; }
  bool inline_execution() const { return inline_execution_.load(std::memory_order_relaxed); }
  // The server shuts down: sessions begin nothing new.
  void Drain() { draining_ = true; }
  bool draining() const { return draining_.load(std::memory_order_relaxed); }

 private:
  void AskBreaker(Batch& batch);
  runtime::Affinity AffinityOf(const Batch& batch) const;

  runtime::PriorityChannel& channel_;
  Breaker& breaker_;
  net::LoopPool& loops_;
  std::atomic<size_t> under_way_{0};
  std::atomic<bool> inline_execution_{true};
  std::atomic<bool> draining_{false};
  std::atomic<int64_t> pause_until_ms_{0};  // 0: no pause
  std::atomic<bool> pause_all_{false};
};

}  // namespace kiwi::request
