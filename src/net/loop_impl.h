// Internals of Loop, private to this directory. Use them only on the loop's thread, unless noted
// otherwise.
#pragma once

#include <uv.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <span>
#include <thread>
#include <vector>

#include "base/check.h"
#include "net/buffers.h"
#include "net/input_room.h"
#include "net/loop.h"
#include "net/poller.h"
#include "net/socket_batch.h"

namespace kiwi::net {

// An intrusive lock-free stack of the tasks that other threads pass to a loop. The loop takes all
// tasks at once and reverses them, so they run in FIFO order. A post costs one compare-and-swap and
// no allocation.
class TaskStack {
 public:
  // Returns false if the stack is sealed.
  bool Push(LoopTask* task) {
    KIWI_CHECK(!task->posted_.exchange(true, std::memory_order_relaxed),
               "a task is posted again before it ran");
    LoopTask* head = head_.load(std::memory_order_relaxed);
    do {
      if (head == Seal()) {
        task->posted_.store(false, std::memory_order_relaxed);
        return false;
      }
      task->next_ = head;
    } while (!head_.compare_exchange_weak(head, task, std::memory_order_seq_cst,
                                          std::memory_order_relaxed));
    return true;
  }

  bool empty() const { return head_.load(std::memory_order_seq_cst) == nullptr; }

  // Runs the tasks that are on the stack now, and returns how many ran. Tasks pushed in the
  // meantime wait for the next call.
  size_t RunAll() {
    if (head_.load(std::memory_order_relaxed) == nullptr) return 0;
    LoopTask* newest = head_.exchange(nullptr, std::memory_order_acquire);
    LoopTask* oldest = nullptr;
    while (newest != nullptr) {
      LoopTask* next = newest->next_;
      newest->next_ = oldest;
      oldest = newest;
      newest = next;
    }
    size_t n = 0;
    while (oldest != nullptr) {
      LoopTask* task = oldest;
      oldest = task->next_;
      task->posted_.store(false, std::memory_order_relaxed);
      task->RunOnLoop();  // may destroy the task
      ++n;
    }
    return n;
  }

  // Seals an empty stack, so that every later Push fails. Returns false if it is not empty.
  bool SealIfEmpty() {
    LoopTask* expected = nullptr;
    return head_.compare_exchange_strong(expected, Seal(), std::memory_order_acq_rel);
  }

 private:
  // Returns the sentinel that marks a sealed stack: an address that no task can have.
  LoopTask* Seal() const { return reinterpret_cast<LoopTask*>(const_cast<TaskStack*>(this)); }

  std::atomic<LoopTask*> head_{nullptr};
};

// Decides whether a loop busy-polls briefly before it sleeps, since a wake-up costs more than a
// short spin. Backs off exponentially if spins keep ending without an event. Loop thread only.
class Spinning {
 public:
  // Spins for up to `ns` after an event. 0 disables spinning.
  explicit Spinning(int64_t ns) : ns_(ns) {}

  // Call after each iteration. Returns true if the loop should poll again without sleeping.
  bool KeepPolling(bool had_event, int64_t now_ns) {
    if (had_event) {
      if (spinning_) misses_ = std::max(0, misses_ - 1);
      if (events_to_skip_ > 0) --events_to_skip_;
      since_ns_ = now_ns;
      spinning_ = ns_ > 0 && events_to_skip_ == 0;
    } else if (spinning_ && now_ns - since_ns_ >= ns_) {
      spinning_ = false;
      misses_ = std::min(misses_ + 1, kMissesMax);
      events_to_skip_ = 1 << misses_;
    }
    return spinning_;
  }

 private:
  static constexpr int kMissesMax = 8;

  const int64_t ns_;
  int64_t since_ns_ = 0;  // time of the last event
  bool spinning_ = false;
  int misses_ = 0;          // failed spins minus successful ones
  int events_to_skip_ = 0;  // events left until the next spin
};

class Connection;

struct Loop::Impl {
  Impl(Loop* self, const LoopOptions& o);

  // --- the phases of an iteration ---

  // Call before handling any event of a poll. Idempotent within an iteration.
  void OnPollReturned();
  void ReadReadable();
  void ReadTogether(std::span<Connection* const> group);
  void EndIteration();
  void RunTasks();
  void ReadQueued();  // Reads from the connections for which `room` has room again.
  void FlushOutput();
  void WriteTogether(std::span<Connection* const> group);
  void Leave();  // Destroys or hands over the connections in `leaving`.
  bool DecideToBlock(bool work_left);
  void SetPollBlocks(bool blocks);

  void WakeFromOutside();
  void Run();       // Body of the loop's thread.
  void Shutdown();  // closes everything and seals the task stack
  void CloseHandles();
  void CloseLingerers();
  bool OpenAlarm();

  Loop* const loop;
  const LoopOptions options;
  Status unusable;  // Set if the constructor ran out of descriptors. Start returns this error.
  uv_loop_t uv;
  uv_async_t async;
  uv_prepare_t prepare;
  uv_check_t check;
  uv_idle_t idle;
  bool poll_blocks = true;
  std::function<bool()> hook;
  std::function<bool()> before_poll;
  std::shared_ptr<void> context;
  std::thread thread;
  std::atomic<bool> running{false};
  bool stopped = false;  // used only by the thread that starts and stops the loop

  // --- any thread ---
  TaskStack tasks;
  alignas(64) std::atomic<bool> sleeping{false};  // in a poll that blocks, or about to enter it
  std::atomic<bool> wake_requested{false};
  std::atomic<bool> stop_requested{false};
  std::atomic<size_t> connection_count{0};
  std::atomic<size_t> waiting{0};    // See Loop::waiting. Set by ReadQueued.
  std::atomic<uint64_t> busy_ns{0};  // The total time of the finished iterations that had work.
  std::atomic<int64_t> woke_ns{0};   // monotonic time when the poll returned; 0: polling
  std::atomic<size_t> holds{0};

  // --- the loop's thread ---
  alignas(64) InputBlock slab;  // Read buffer shared by this loop's connections. Never null.
  size_t slab_used = 0;
  OutputArena arena;
  SocketBatch batch;
  std::vector<char> batch_input;  // For each read of a batch, kBatchedReadBytes.
  std::vector<Connection*> connections;
  std::vector<Connection*> readable;  // In the order in which the last poll reported them.
  std::vector<Connection*> dirty;     // Connections with output to flush.
  std::vector<Connection*> leaving;   // Connections to close or move after this iteration.
  InputRoom room{options.held_input_bytes_max};
  // Readable connections that wait for Loop::ReadNext, by priority.
  std::array<std::deque<Connection*>, scheduler::kPriorityCount> turns;
  EdgeSet edges;
  scheduler::Priority sliced_from = scheduler::Priority::kHeavy;
  std::vector<std::function<void()>> after_output;
  size_t lingering = 0;  // Number of connections that will close once their pending output is sent.
  struct Timer {
    uv_timer_t handle;
    std::function<void()> fn;
  };
  std::list<Timer> timers;
  // The timerfd that implements WakeAt, opened on first use. libuv's own timers are too coarse,
  // with a resolution of one millisecond.
  struct Alarm {
    int fd = -1;
    Poller* poller = nullptr;
    int64_t at_ns = 0;  // 0 if not set
  } alarm;
  // Callbacks that Shutdown calls once each, keyed by their owner.
  std::map<void*, std::function<void()>> stop_hooks;
  Spinning spinning;
  bool had_event = false;

  struct Counters {
    std::atomic<uint64_t> iterations{0}, tasks{0}, reads{0}, bytes_in{0}, flushes{0}, bytes_out{0};
    std::atomic<uint64_t> batched{0};
  } counters;
};

// Increments a counter that has only one writer, without a locked instruction.
inline void Count(std::atomic<uint64_t>& counter, uint64_t n = 1) {
  counter.store(counter.load(std::memory_order_relaxed) + n, std::memory_order_relaxed);
}

}  // namespace kiwi::net
