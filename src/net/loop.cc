#include "net/loop.h"

#include <sys/timerfd.h>
#include <unistd.h>
#include <uv.h>

#include <algorithm>
#include <array>
#include <csignal>
#include <span>
#include <tuple>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/log.h"
#include "base/thread.h"
#include "net/connection.h"
#include "net/loop_impl.h"

namespace kiwi::net {
namespace {

thread_local const Loop::Impl* current_loop = nullptr;

// Tasks that the loop posts to itself run in the same iteration, so that their replies are sent
// along with the others. The number of rounds is limited, so that tasks that keep posting each
// other cannot starve the sockets.
constexpr int kTaskRounds = 4;
constexpr int kFlushRounds = 4;
constexpr int64_t kLingerCheckMs = 1000;
// Longer input takes a second read, by a call of its own. This fits a SET of 8 KB. It is no power
// of two, because the buffers of a batch would then share a few sets of the processor's cache.
constexpr size_t kBatchedReadBytes = (8 << 10) + 192;
static_assert(kBatchedReadBytes <= 4 * kSlabCarryMax, "Connection::PrepareRead makes this room");

// Splits `all` into groups that fit into a SocketBatch.
void ForEachGroup(std::span<Connection* const> all,
                  FunctionRef<void(std::span<Connection* const>)> visit) {
  for (size_t i = 0; i < all.size(); i += SocketBatch::kOperationsMax)
    visit(all.subspan(i, std::min(all.size() - i, SocketBatch::kOperationsMax)));
}

class FunctionTask final : public LoopTask {
 public:
  explicit FunctionTask(std::function<void()> fn) : fn_(std::move(fn)) {}
  void RunOnLoop() override {
    const std::unique_ptr<FunctionTask> self(this);
    fn_();
  }

 private:
  std::function<void()> fn_;
};

}  // namespace

// --- Loop::Impl ---

Loop::Impl::Impl(Loop* self, const LoopOptions& o)
    : loop(self), options(o), spinning(o.spin_us * 1000) {
  slab = InputBlock::Allocate(2 * std::max<size_t>(options.read_chunk_bytes, 4 * kSlabCarryMax));
  if (const int error = uv_loop_init(&uv); error != 0) {
    unusable = {StatusCode::kUnavailable,
                "cannot create the event loop of " + options.name + ": " + uv_strerror(error)};
    return;
  }
  uv.data = this;
  const auto init = [this](auto& handle) { handle.data = this; };
  KIWI_CHECK(uv_async_init(&uv, &async,
                           [](uv_async_t* h) {
                             static_cast<Impl*>(h->data)->OnPollReturned();
                             static_cast<Impl*>(h->data)->had_event = true;
                           }) == 0,
             "a loop has its wake-up descriptor from its start");
  uv_prepare_init(&uv, &prepare);
  uv_check_init(&uv, &check);
  uv_idle_init(&uv, &idle);
  init(async);
  init(prepare);
  init(check);
  init(idle);
  uv_prepare_start(&prepare, [](uv_prepare_t* h) { static_cast<Impl*>(h->data)->EndIteration(); });
  uv_check_start(&check, [](uv_check_t* h) {
    static_cast<Impl*>(h->data)->OnPollReturned();
    static_cast<Impl*>(h->data)->ReadReadable();
  });
}

void Loop::Impl::OnPollReturned() {
  if (woke_ns.load(std::memory_order_relaxed) != 0) return;
  sleeping.store(false, std::memory_order_relaxed);
  woke_ns.store(SystemClock().MonotonicNs(), std::memory_order_relaxed);
}

void Loop::Impl::ReadReadable() {
  ForEachGroup(readable, [this](std::span<Connection* const> group) { ReadTogether(group); });
  readable.clear();
}

// The handlers get their input in the order of `group`, whichever way it is read.
void Loop::Impl::ReadTogether(std::span<Connection* const> group) {
  if (!batch.Pays(group.size()) || room.crowded()) {
    for (Connection* const connection : group) connection->ReadReported(nullptr);
    return;
  }
  batch_input.resize(SocketBatch::kOperationsMax * kBatchedReadBytes);
  std::array<Connection::BatchedRead, SocketBatch::kOperationsMax> reads;
  for (size_t i = 0; i < group.size(); ++i) {
    reads[i].buffer = std::span(batch_input).subspan(i * kBatchedReadBytes, kBatchedReadBytes);
    if (group[i]->MayBatchRead()) batch.Read(group[i]->fd(), reads[i].buffer, &reads[i].result);
  }
  Count(counters.batched, batch.Run());
  for (size_t i = 0; i < group.size(); ++i)
    group[i]->ReadReported(reads[i].result ? &reads[i] : nullptr);
}

// Runs right before libuv computes the timeout of its next poll.
void Loop::Impl::EndIteration() {
  wake_requested.exchange(false, std::memory_order_seq_cst);
  Count(counters.iterations);
  RunTasks();
  ReadQueued();
  bool work_left = hook && hook();
  for (int round = 1; round < kTaskRounds && !work_left && !tasks.empty(); ++round) {
    RunTasks();
    work_left = hook && hook();  // Run the hook again, for any work that these tasks have queued.
  }
  FlushOutput();
  for (const auto& fn : std::exchange(after_output, {})) fn();
  Leave();
  if (before_poll && before_poll()) work_left = true;
  if (stop_requested.load(std::memory_order_acquire)) {
    uv_stop(&uv);
    return;
  }
  const int64_t now = SystemClock().MonotonicNs();
  if (const int64_t woke = woke_ns.load(std::memory_order_relaxed); woke != 0) {
    woke_ns.store(0, std::memory_order_relaxed);
    if (had_event || work_left) Count(busy_ns, static_cast<uint64_t>(now - woke));
  }
  SetPollBlocks(
      DecideToBlock(work_left || spinning.KeepPolling(std::exchange(had_event, false), now)));
}

void Loop::Impl::ReadQueued() {
  while (Connection* const connection = room.Next()) connection->EndQueueing();
  waiting.store(room.waiting() + turns[static_cast<size_t>(scheduler::Priority::kNormal)].size(),
                std::memory_order_relaxed);
}

bool Loop::Impl::DecideToBlock(bool work_left) {
  if (room.Next() != nullptr) return false;
  if (work_left || !dirty.empty() || !leaving.empty() || !after_output.empty()) return false;
  sleeping.store(true, std::memory_order_seq_cst);
  // Check again after setting `sleeping`: a concurrent Post or Wake either sees that flag or is
  // seen here.
  if (!tasks.empty() || wake_requested.load(std::memory_order_seq_cst)) {
    sleeping.store(false, std::memory_order_relaxed);
    return false;
  }
  return true;
}

void Loop::Impl::SetPollBlocks(bool blocks) {
  if (blocks == poll_blocks) return;
  poll_blocks = blocks;
  // A started idle handle makes libuv poll without blocking.
  if (blocks) {
    uv_idle_stop(&idle);
  } else {
    uv_idle_start(&idle, [](uv_idle_t*) {});
  }
}

void Loop::Impl::RunTasks() {
  const size_t n = tasks.RunAll();
  if (n == 0) return;
  had_event = true;
  Count(counters.tasks, n);
}

void Loop::Impl::FlushOutput() {
  for (int round = 0; round < kFlushRounds && !dirty.empty(); ++round) {
    std::vector<Connection*> flushing;
    flushing.swap(dirty);
    ForEachGroup(flushing, [this](std::span<Connection* const> group) { WriteTogether(group); });
    if (dirty.empty()) {  // The usual case. Reuse the vector's memory.
      flushing.clear();
      dirty.swap(flushing);
    }
  }
  if (dirty.empty()) arena.Reset();
}

// FlushDirty sends whatever the batch has not, and so also finds any error.
void Loop::Impl::WriteTogether(std::span<Connection* const> group) {
  if (batch.Pays(group.size())) {
    std::array<SocketBatch::Result, SocketBatch::kOperationsMax> sent;
    for (size_t i = 0; i < group.size(); ++i) {
      if (const std::string_view bytes = group[i]->BatchableOutput(); !bytes.empty())
        batch.Write(group[i]->fd(), bytes, &sent[i]);
    }
    Count(counters.batched, batch.Run());
    for (size_t i = 0; i < group.size(); ++i) {
      if (const ssize_t bytes = sent[i].value_or(0); bytes > 0)
        group[i]->OnBatchSent(static_cast<size_t>(bytes));
    }
  }
  for (Connection* const connection : group) connection->FlushDirty();
}

void Loop::Impl::Leave() {
  // OnClosed may close other connections, which appends to the list.
  for (size_t i = 0; i < leaving.size(); ++i) leaving[i]->LeaveLoop();
  leaving.clear();
}

void Loop::Impl::WakeFromOutside() {
  if (!sleeping.load(std::memory_order_seq_cst)) return;
  if (!sleeping.exchange(false, std::memory_order_seq_cst)) return;
  uv_async_send(&async);
}

void Loop::Impl::CloseLingerers() {
  if (lingering == 0) return;
  const int64_t now = SystemClock().MonotonicNs();
  for (Connection* connection : connections) connection->CloseIfLingering(now);
}

bool Loop::Impl::OpenAlarm() {
  alarm.fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
  if (alarm.fd < 0) return false;
  alarm.poller = Poller::Open(*this, alarm.fd, &alarm, [](void* owner, int, int) {
    auto* const rung = static_cast<Alarm*>(owner);
    uint64_t expirations = 0;
    if (read(rung->fd, &expirations, sizeof(expirations)) > 0) rung->at_ns = 0;
  });
  if (alarm.poller == nullptr) {
    close(alarm.fd);
    return false;
  }
  alarm.poller->Watch(UV_READABLE);
  return true;
}

void Loop::Impl::Run() {
  current_loop = this;
  sigset_t pipe;  // See SocketBatch.
  sigemptyset(&pipe);
  sigaddset(&pipe, SIGPIPE);
  pthread_sigmask(SIG_BLOCK, &pipe, nullptr);
  uv_run(&uv, UV_RUN_DEFAULT);
  Shutdown();
}

void Loop::Impl::Shutdown() {
  current_loop = this;
  for (auto& [owner, fn] : std::exchange(stop_hooks, {})) fn();
  do {
    RunTasks();
    FlushOutput();
    for (const auto& fn : std::exchange(after_output, {})) fn();
    for (Connection* connection : connections) {
      connection->Close(Status(StatusCode::kAborted, "the server is stopping"));
    }
    Leave();
  } while (!connections.empty() || !dirty.empty() || !tasks.SealIfEmpty());
  if (unusable.ok()) CloseHandles();
  current_loop = nullptr;
}

void Loop::Impl::CloseHandles() {
  for (auto* handle :
       {reinterpret_cast<uv_handle_t*>(&async), reinterpret_cast<uv_handle_t*>(&prepare),
        reinterpret_cast<uv_handle_t*>(&check), reinterpret_cast<uv_handle_t*>(&idle)}) {
    uv_close(handle, nullptr);
  }
  if (alarm.poller != nullptr) {
    std::exchange(alarm.poller, nullptr)->Close();
    close(alarm.fd);
  }
  edges.Close();
  for (Timer& timer : timers) uv_close(reinterpret_cast<uv_handle_t*>(&timer.handle), nullptr);
  uv_run(&uv, UV_RUN_DEFAULT);
}

// --- Loop ---

Loop::Loop(const LoopOptions& options) : impl_(std::make_unique<Impl>(this, options)) {
  AddTimer(kLingerCheckMs, [impl = impl_.get()] { impl->CloseLingerers(); });
}

// Close libuv's descriptors here rather than in Stop. Another thread may still try to wake a
// stopped loop, and libuv aborts if its wake-up write fails.
Loop::~Loop() {
  Stop();
  if (impl_->unusable.ok())
    KIWI_CHECK(uv_loop_close(&impl_->uv) == 0, "a handle was left open on a loop that stops");
}

void Loop::SetEndOfIteration(std::function<bool()> hook) { impl_->hook = std::move(hook); }
void Loop::SetBeforePoll(std::function<bool()> hook) { impl_->before_poll = std::move(hook); }
void Loop::SetContext(std::shared_ptr<void> context) { impl_->context = std::move(context); }
void* Loop::context() const { return impl_->context.get(); }

Status Loop::Start() {
  KIWI_CHECK(!impl_->running && !impl_->stopped, "a loop is started once");
  KIWI_RETURN_IF_ERROR(impl_->unusable);
  impl_->running = true;
  Status started =
      StartThread(impl_->options.name, &impl_->thread, [impl = impl_.get()] { impl->Run(); });
  impl_->running = started.ok();
  return started;
}

void Loop::Stop() {
  if (impl_->stopped) return;
  KIWI_CHECK(!InLoopThread(), "a loop cannot stop itself");
  impl_->stopped = true;
  if (!impl_->running) {
    impl_->Shutdown();
    return;
  }
  impl_->stop_requested.store(true, std::memory_order_release);
  Wake();
  impl_->thread.join();
  impl_->running = false;
}

bool Loop::running() const { return impl_->running; }

bool Loop::Post(LoopTask* task) {
  const LoopHold hold(*this);  // The pool must not remove the loop during this call.
  if (!impl_->tasks.Push(task)) return false;
  impl_->WakeFromOutside();
  return true;
}

bool Loop::PostFunction(std::function<void()> function) {
  auto task = std::make_unique<FunctionTask>(std::move(function));
  if (!Post(task.get())) return false;
  std::ignore = task.release();  // it deletes itself when run
  return true;
}

void Loop::Wake() {
  impl_->wake_requested.exchange(true, std::memory_order_seq_cst);
  impl_->WakeFromOutside();
}

bool Loop::InLoopThread() const { return current_loop == impl_.get(); }

size_t Loop::connection_count() const {
  return impl_->connection_count.load(std::memory_order_acquire);
}

int64_t Loop::woke_ns() const { return impl_->woke_ns.load(std::memory_order_relaxed); }

void Loop::Hold() { impl_->holds.fetch_add(1, std::memory_order_relaxed); }
void Loop::Release() { impl_->holds.fetch_sub(1, std::memory_order_release); }
size_t Loop::holds() const { return impl_->holds.load(std::memory_order_acquire); }

size_t Loop::waiting() const { return impl_->waiting.load(std::memory_order_relaxed); }

int64_t Loop::total_busy_ns() const {
  const auto finished = static_cast<int64_t>(impl_->busy_ns.load(std::memory_order_relaxed));
  return finished + busy_us() * 1000;
}

int64_t Loop::busy_us() const {
  const int64_t woke = impl_->woke_ns.load(std::memory_order_relaxed);
  return woke == 0 ? 0 : (SystemClock().MonotonicNs() - woke) / 1000;
}

const std::string& Loop::name() const { return impl_->options.name; }

LoopStats Loop::stats() const {
  const Impl::Counters& c = impl_->counters;
  LoopStats s;
  s.iterations = c.iterations.load(std::memory_order_relaxed);
  s.tasks = c.tasks.load(std::memory_order_relaxed);
  s.reads = c.reads.load(std::memory_order_relaxed);
  s.bytes_in = c.bytes_in.load(std::memory_order_relaxed);
  s.flushes = c.flushes.load(std::memory_order_relaxed);
  s.bytes_out = c.bytes_out.load(std::memory_order_relaxed);
  s.batched = c.batched.load(std::memory_order_relaxed);
  return s;
}

void Loop::SliceFrom(scheduler::Priority first) { impl_->sliced_from = first; }

void Loop::SetRefused(scheduler::PrioritySet refused) { impl_->room.SetRefused(refused); }

scheduler::PrioritySet Loop::waiting_priorities() const {
  scheduler::PrioritySet set = 0;
  for (size_t level = 0; level < scheduler::kPriorityCount; ++level)
    set |= impl_->turns[level].empty() ? 0 : 1U << level;
  return set;
}

bool Loop::ReadNext(scheduler::Priority priority) {
  std::deque<Connection*>& waiting = impl_->turns[static_cast<size_t>(priority)];
  if (waiting.empty()) return false;
  Connection* const connection = waiting.front();
  waiting.pop_front();
  connection->TakeTurn();
  return true;
}

void Loop::FlushOutput() { impl_->FlushOutput(); }

void Loop::AddTimer(int64_t period_ms, std::function<void()> fn) {
  if (!impl_->unusable.ok()) return;
  Impl::Timer& timer = impl_->timers.emplace_back();
  timer.fn = std::move(fn);
  uv_timer_init(&impl_->uv, &timer.handle);
  timer.handle.data = &timer;
  const auto period = static_cast<uint64_t>(std::max<int64_t>(1, period_ms));
  uv_timer_start(
      &timer.handle, [](uv_timer_t* h) { static_cast<Impl::Timer*>(h->data)->fn(); }, period,
      period);
}

void Loop::WakeAt(int64_t at_ns) {
  Impl::Alarm& alarm = impl_->alarm;
  if (alarm.at_ns != 0 && alarm.at_ns <= at_ns) return;
  if (alarm.poller == nullptr && !impl_->OpenAlarm()) return;
  const int64_t wait_ns = std::max<int64_t>(at_ns - SystemClock().MonotonicNs(), 1);
  const itimerspec once{
      .it_interval = {},
      .it_value = {.tv_sec = wait_ns / 1'000'000'000, .tv_nsec = wait_ns % 1'000'000'000}};
  if (timerfd_settime(alarm.fd, 0, &once, nullptr) == 0) alarm.at_ns = at_ns;
}

void Loop::AfterOutput(std::function<void()> fn) { impl_->after_output.push_back(std::move(fn)); }

void Loop::ForEachConnection(const std::function<void(Connection&)>& fn) {
  // The list cannot change during this loop: connections are removed only at the end of an
  // iteration, and added only by tasks.
  for (Connection* connection : impl_->connections) {
    if (connection->open() && !connection->pinned_) fn(*connection);
  }
}

}  // namespace kiwi::net
