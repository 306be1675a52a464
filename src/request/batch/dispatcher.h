// The dispatcher passes batches through the priority channels to the threads that run them. It
// consults the circuit breaker, and pauses batches during CLIENT PAUSE.
// LoopState is its counterpart on each net loop.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/scheduler/priority_channel.h"
#include "base/scheduler/recent_min.h"
#include "commands/core/command.h"
#include "config/option.h"
#include "keyspace/keyspace.h"
#include "keyspace/prefetch.h"
#include "net/loop.h"
#include "net/loop_pool.h"
#include "request/batch/breaker.h"

namespace kiwi::request {

// The commands that CLIENT PAUSE affects.
enum class PauseMode : uint8_t { kWrites, kAll };

class Batch;
struct Request;

// --- backpressure ---
//
// Counts how often and how long the server stopped reading sockets, and the added latency. There
// are two causes: a full priority in the workers' channel, and a client that does not read its
// replies.

// Upper bounds of the histogram of pause durations. An extra bucket holds longer pauses.
inline constexpr std::array<int64_t, 5> kPauseBoundsMs = {1, 10, 100, 1'000, 10'000};
inline constexpr size_t kPauseBuckets = kPauseBoundsMs.size() + 1;

// Counts the backpressure pauses that have one particular cause, across all net loops. Thread-safe.
// All times come from the monotonic clock.
class Pauses {
 public:
  void Begin(int64_t now_ns) {
    events_.fetch_add(1, kRelaxed);
    now_.fetch_add(1, kRelaxed);
    began_us_.fetch_add(now_ns / 1000, kRelaxed);
  }
  void End(int64_t since_ns, int64_t now_ns);

  uint64_t events() const { return events_.load(kRelaxed); }
  size_t now() const { return now_.load(kRelaxed); }
  // The total duration of finished pauses (ended_us) and of ongoing pauses (current_us).
  int64_t ended_us() const { return ended_us_.load(kRelaxed); }
  int64_t current_us(int64_t now_ns) const;
  // The maximum and the histogram cover only pauses that have ended.
  int64_t longest_us() const { return longest_us_.load(kRelaxed); }
  std::array<uint64_t, kPauseBuckets> histogram() const;

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;

  std::atomic<uint64_t> events_{0};
  std::atomic<size_t> now_{0};
  std::atomic<int64_t> began_us_{0};  // The sum of the start times of the ongoing pauses.
  std::atomic<int64_t> ended_us_{0};
  std::atomic<int64_t> longest_us_{0};
  std::array<std::atomic<uint64_t>, kPauseBuckets> buckets_{};
};

// Sums batch latencies, measured from submission until the replies are ready. Only one thread may
// call Add(ns), but any thread may read.
class LatencySum {
 public:
  void Add(int64_t ns) {
    ns_.store(ns_.load(kRelaxed) + static_cast<uint64_t>(ns), kRelaxed);
    count_.store(count_.load(kRelaxed) + 1, kRelaxed);
  }
  void Add(const LatencySum& other) {
    ns_.fetch_add(other.ns(), kRelaxed);
    count_.fetch_add(other.count(), kRelaxed);
  }
  uint64_t ns() const { return ns_.load(kRelaxed); }
  uint64_t count() const { return count_.load(kRelaxed); }
  int64_t mean_us() const { return count() == 0 ? 0 : static_cast<int64_t>(ns() / count() / 1000); }

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;
  std::atomic<uint64_t> ns_{0};
  std::atomic<uint64_t> count_{0};
};

struct Backpressure {
  Pauses full;    // A priority level of the channel was full.
  Pauses unread;  // A client left too many replies unread.
  std::array<std::atomic<uint64_t>, scheduler::kPriorityCount> full_by_priority{};
  std::atomic<size_t> waiting_requests{0};  // Requests that were queued beyond the capacity.
  // The clients that hold more than kUnreservedClientBytes, and the sum of what they hold.
  std::atomic<size_t> holders{0};
  std::atomic<size_t> held_bytes{0};
  // Latency sums from net loops that have exited. A running loop keeps its sums in its LoopState.
  LatencySum delayed;  // Batches that were queued beyond the capacity.
  LatencySum others;
  std::array<std::atomic<uint64_t>, scheduler::kPriorityCount>
      taken{};  // From those loops' channels.
};

// --- prefetching ---
//
// Collects keys that are about to be looked up, and prefetches them together (keyspace/prefetch.h).
// Separate lookups would each stall on four or more cache misses.

// The class is not thread-safe.
class UpcomingKeys {
 public:
  // Adds the request's first key. Returns false if it has none or the collection is full.
  bool Add(const keyspace::Keyspace& keyspace, int db, const Request& request, commands::Args args);
  // Adds another element (a field or member) to prefetch for the most recently added key.
  void AddElement(const keyspace::Keyspace& keyspace, std::string_view element);
  // Prefetches the keys whose stripes are not locked, and empties the collection.
  void Prefetch(keyspace::Keyspace& keyspace);

 private:
  struct Key {
    keyspace::Prefetch::Hashes hashes;
    uint16_t slot;
    int db;
  };

  size_t count_ = 0;
  std::array<Key, 128> keys_;
};

// --- the state of a net loop ---
//
// The sessions of one net loop share a LoopState, which the loop holds as its context. It has the
// loop's channel, lists the sessions, queues those that CLIENT PAUSE has paused, sums their
// latencies, and watches their batches for the circuit breaker.

// Only the loop's thread may call the methods, except where noted.
class LoopState {
 public:
  // The loop calls its sessions through this interface.
  class Member {
   public:
    virtual ~Member() = default;
    virtual uint64_t id() const = 0;
    // Called on a paused session when CLIENT PAUSE ends, so that it submits its batch again.
    virtual void Resubmit() = 0;
    // Called when the session's large request may be read (memory_queue.h).
    virtual void OnMemoryTurn() = 0;
    // Called once a second.
    virtual void Tick(int64_t now_ms) = 0;
    // Closes the connection, for CLIENT KILL or shutdown.
    virtual void CloseSoon(std::string_view reason) = 0;
  };

  using WaitPosition = std::list<Member*>::iterator;

  // The arguments must outlive this object.
  LoopState(net::Loop* loop, std::shared_ptr<scheduler::PriorityChannel> channel,
            Backpressure* backpressure, Breaker* breaker)
      : loop_(loop), channel_(std::move(channel)), backpressure_(backpressure), watch_(breaker) {}
  ~LoopState();
  // Returns the state of a loop of the server's pool. Any thread may call this.
  static LoopState& Of(net::Loop& loop) { return *static_cast<LoopState*>(loop.context()); }
  net::Loop& loop() const { return *loop_; }
  scheduler::PriorityChannel& channel() const { return *channel_; }  // For any thread.
  scheduler::Picker& picker() { return picker_; }
  // The waits for the log of this loop's batches.
  scheduler::RecentMin& log_wait() { return log_wait_; }

  void Add(Member* session);
  void Remove(const Member& session);
  // Closes the session if it belongs to this loop.
  void CloseSession(uint64_t id, std::string_view reason);
  void OnMemoryTurn(uint64_t id);  // Does nothing if the session has left this loop.
  void Tick(int64_t now_ms);

  // Queues a session that CLIENT PAUSE has paused. It stays queued until ResubmitWaiting or
  // StopWaiting removes it.
  WaitPosition Wait(Member* session) { return waiting_.insert(waiting_.end(), session); }
  void StopWaiting(WaitPosition position) { waiting_.erase(position); }
  void ResubmitWaiting();

  // Hands a batch back to its session, by running Batch::on_return.
  void Return(net::LoopTask& on_return) {
    defers_returns_ ? returned_.push_back(&on_return) : on_return.RunOnLoop();
  }
  // Runs `apply`, and only then hands back the batches that it has finished. Their sessions would
  // otherwise send replies and parse requests under the apply lock.
  void DeferReturnsDuring(FunctionRef<void()> apply);

  // Records the time from dequeuing a batch until its replies were ready.
  void CountResponse(uint64_t ns);
  // Records the time from submitting a batch until its replies were ready. `delayed` is true if it
  // found the workers' channel full.
  void CountLatency(int64_t ns, bool delayed) { (delayed ? delayed_ : others_).Add(ns); }
  BreakerWatch& watch() { return watch_; }
  UpcomingKeys& upcoming_keys() { return upcoming_keys_; }

  // Any thread may read these sums.
  const LatencySum& latency_delayed() const { return delayed_; }
  const LatencySum& latency_of_others() const { return others_; }

  // Returns the mean response time since the last call, or -1 if no timed batch has finished. This
  // method must always be called from the same thread, which need not be the loop's.
  int64_t TakeResponseUs();

 private:
  net::Loop* const loop_;
  const std::shared_ptr<scheduler::PriorityChannel> channel_;
  scheduler::Picker picker_;
  scheduler::RecentMin log_wait_;
  Backpressure* const backpressure_;
  std::unordered_map<uint64_t, Member*> sessions_;
  std::list<Member*> waiting_;
  bool defers_returns_ = false;
  std::vector<net::LoopTask*> returned_;
  BreakerWatch watch_;
  UpcomingKeys upcoming_keys_;
  LatencySum delayed_;
  LatencySum others_;

  std::atomic<uint64_t> response_ns_{0};
  std::atomic<uint64_t> responses_{0};

  // Used only by the thread that calls TakeResponseUs.
  uint64_t seen_response_ns_ = 0;
  uint64_t seen_responses_ = 0;
};

// --- the dispatcher ---

// The class is thread-safe.
class Dispatcher {
 public:
  // `channel` is that of the workers. The arguments must outlive all submitted batches.
  Dispatcher(scheduler::PriorityChannel* channel, Breaker* breaker, Backpressure* backpressure,
             net::LoopPool* loops)
      : channel_(*channel), breaker_(*breaker), backpressure_(*backpressure), loops_(*loops) {}

  // --- sessions ---
  // Takes ownership of the batch and queues it. Call this on the session's loop. Returns false if
  // CLIENT PAUSE holds the batch, which the session then keeps until Member::Resubmit.
  bool Submit(Batch& batch);
  // Requeues a batch that needs another pass or has finished waiting.
  void Resume(Batch& batch);
  // Call this on the thread that has taken the batch from a channel. Returns false if the batch has
  // been passed on to the workers.
  bool OnDequeued(Batch& batch);
  // Returns the highest priority whose work is cut into slices. That is Normal only after a
  // client's High request, so that users who set no priorities are not affected.
  scheduler::Priority sliced_from(int64_t now_ns) const {
    return now_ns < slices_normal_until_ns_.load(std::memory_order_relaxed)
               ? scheduler::Priority::kNormal
               : scheduler::Priority::kHeavy;
  }
  // Sets a cheap callback for each submitted batch. Call before the loops start.
  void SetOnSubmit(std::function<void()> on_submit) { on_submit_ = std::move(on_submit); }
  void SetInlineExecution(bool on) { inline_execution_ = on; }
  // Notes that a submitted batch is back in its session with all replies written.
  void OnBatchBack() { under_way_.fetch_sub(1, std::memory_order_relaxed); }
  // Returns the number of batches that were submitted and are not back yet.
  size_t under_way() const { return under_way_.load(); }

  // --- CLIENT PAUSE ---
  // Pauses all requests, or only writes, until Unpause or the monotonic time `until_ms`.
  void Pause(PauseMode mode, int64_t until_ms);
  void Unpause();
  // Ends CLIENT PAUSE if its timeout has passed. Call this several times a second.
  void EndPauseInTime(int64_t now_ms);
  // Returns true during CLIENT PAUSE, when this node neither deletes expired keys nor evicts keys.
  bool paused() const { return pause_until_ms_.load(std::memory_order_relaxed) != 0; }
  // The end and the mode of the current pause, if there is one.
  int64_t pause_until_ms() const { return pause_until_ms_; }
  PauseMode pause_mode() const { return pause_all_ ? PauseMode::kAll : PauseMode::kWrites; }
  // Returns true if CLIENT PAUSE blocks the batch's next request. The caller must own the batch.
  bool Holds(const Batch& batch) const;

  // Returns true if any tasks wait for a worker.
  bool workers_have_more() const { return channel_.waiting() != 0; }

  // Stops sessions from starting new batches, for shutdown.
  void Drain() { draining_ = true; }
  bool draining() const { return draining_.load(std::memory_order_relaxed); }

 private:
  bool GoesToWorkers(const Batch& batch) const;
  void PushToWorkers(Batch& batch);

  scheduler::PriorityChannel& channel_;
  Breaker& breaker_;
  Backpressure& backpressure_;
  net::LoopPool& loops_;
  std::function<void()> on_submit_ = [] {};
  std::atomic<size_t> under_way_{0};
  std::atomic<bool> draining_{false};
  std::atomic<bool> inline_execution_{true};
  std::atomic<int64_t> slices_normal_until_ns_{0};
  std::atomic<int64_t> pause_until_ms_{0};  // 0 while there is no pause.
  std::atomic<bool> pause_all_{false};
};

struct DispatchOptions {
  scheduler::ChannelOptions channel;
  bool inline_execution = true;
  bool reserve_worker = false;
  int substitutes_max = 0;
  bool read_only = false;
};

config::Rows DispatchRows(DispatchOptions& o);

}  // namespace kiwi::request
