// Internals of a loop, for this folder only. Loop thread only, unless noted otherwise.
#pragma once

#include <uv.h>

#include <atomic>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <thread>
#include <vector>

#include "net/input_buffer.h"
#include "net/loop.h"
#include "net/output_queue.h"
#include "net/spinning.h"
#include "net/task_stack.h"

namespace kiwi::net {

class Connection;

// A libuv poll handle for one descriptor on one loop. libuv releases a handle only at the end of an
// iteration, so it is a separate object that can outlive its owner.
class Poller {
 public:
  using OnEvent = void (*)(void* owner, int status, int events);

  // Returns null if the descriptor cannot be polled. The caller still owns the descriptor.
  static Poller* Open(Loop::Impl& loop, int fd, void* owner, OnEvent on_event);
  // `events` is a combination of UV_READABLE and UV_WRITABLE, or 0.
  void Watch(int events);
  int watched() const { return watched_; }
  // No event follows. The descriptor may then be closed or moved to another loop.
  void Close();

 private:
  Poller(Loop::Impl& loop, void* owner, OnEvent on_event)
      : loop_(loop), owner_(owner), on_event_(on_event) {}
  static void Dispatch(uv_poll_t* handle, int status, int events);

  Loop::Impl& loop_;
  void* owner_;
  OnEvent on_event_;
  int watched_ = 0;
  uv_poll_t handle_;
};

struct Loop::Impl {
  Impl(Loop* self, const LoopOptions& o);

  // --- the phases of an iteration ---

  // Call before handling any event of a poll. Idempotent within an iteration.
  void OnPollReturned();
  void EndIteration();
  void RunTasks();
  void FlushOutput();
  void Leave();  // finishes closing and moving connections
  bool DecideToBlock(bool work_left);
  void SetPollBlocks(bool blocks);

  void WakeFromOutside();
  void Run();       // the loop's thread
  void Shutdown();  // closes everything and seals the task stack
  void CloseHandles();
  void CloseLingerers();
  bool OpenAlarm();

  Loop* const loop;
  const LoopOptions options;
  Status unusable;  // error from creation (no free descriptors), which Start returns
  uv_loop_t uv;
  uv_async_t async;
  uv_prepare_t prepare;
  uv_check_t check;
  uv_idle_t idle;
  bool poll_blocks = true;
  std::function<bool()> hook;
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
  std::atomic<int64_t> iteration_ns{0};  // smoothed
  std::atomic<int64_t> woke_ns{0};       // monotonic time when the poll returned; 0: polling
  std::atomic<size_t> holds{0};

  // --- the loop's thread ---
  alignas(64) InputBlock slab;  // block for reads; never empty
  size_t slab_used = 0;
  OutputArena arena;
  std::vector<Connection*> connections;
  std::vector<Connection*> dirty;    // have output that no flush has seen
  std::vector<Connection*> leaving;  // close or move at the end of the iteration
  std::vector<std::function<void()>> after_output;
  size_t lingering = 0;  // number of connections that close after writing their backlog
  struct Timer {
    uv_timer_t handle;
    std::function<void()> fn;
  };
  std::list<Timer> timers;
  // libuv's timers count whole milliseconds, so WakeAt has a timerfd. The first call opens it.
  struct Alarm {
    int fd = -1;
    Poller* poller = nullptr;
    int64_t at_ns = 0;  // 0 if not set
  } alarm;
  std::map<void*, std::function<void()>> stop_hooks;  // by owner; Shutdown calls each once
  Spinning spinning;
  bool had_event = false;

  struct Counters {
    std::atomic<uint64_t> iterations{0}, polls_blocking{0}, wake_ups{0}, tasks{0}, reads{0},
        bytes_in{0}, flushes{0}, bytes_out{0};
  } counters;
};

// Increments a counter that has only one writer, without a locked instruction.
inline void Count(std::atomic<uint64_t>& counter, uint64_t n = 1) {
  counter.store(counter.load(std::memory_order_relaxed) + n, std::memory_order_relaxed);
}

}  // namespace kiwi::net
