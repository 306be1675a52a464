#include "shard/node/waiter.h"

#include <algorithm>
#include <chrono>
#include <memory>
#include <thread>

#include "runtime/worker_pool.h"

namespace kiwi::shard {
namespace {

constexpr std::chrono::milliseconds kInterruptCheckPeriod(20);
// Clients of frozen slots wait for syncs, so the first pauses are short.
constexpr int64_t kPauseStepUs = 500;

Status Interrupted() { return {StatusCode::kUnavailable, "this node is shutting down"}; }

// Deletes itself when it is answered.
class AppliedWaiter final : public raft::ReadWaiter {
 public:
  explicit AppliedWaiter(Bus::Reply done) : done_(std::move(done)) {}

 private:
  void ReadReady(raft::ReadProof /*proof*/) override { Finish(std::string()); }
  void ReadRefused() override { Finish(Status(StatusCode::kBusy, "the shard has no majority")); }
  void Finish(Result<std::string> result) {
    const std::unique_ptr<AppliedWaiter> self(this);
    done_(std::move(result));
  }

  const Bus::Reply done_;
};

}  // namespace

Result<std::string> Waiter::CallLeader(ShardId shard, Method method, std::string request,
                                       int64_t timeout_ms) {
  Pending pending = SendToLeader(shard, method, std::move(request), timeout_ms);
  return Await(pending);
}

Status Waiter::Log(const std::vector<std::string>& args, const Actor& actor) {
  Pending pending = Begin([&](Bus::Reply done) {
    store_.ProposeFor(actor, args, [done = std::move(done)](const Status& status) {
      status.ok() ? done(std::string()) : done(status);
    });
  });
  return Await(pending).status();
}

Waiter::Pending Waiter::SendToLeader(ShardId shard, Method method, std::string request,
                                     int64_t timeout_ms) {
  return Begin([&](Bus::Reply done) {
    router_.CallLeader(shard, method, std::move(request), timeout_ms, std::move(done));
  });
}

Result<std::string> Waiter::Await(Pending& pending) {
  const auto ready = [&] {
    return pending.wait_for(kInterruptCheckPeriod) == std::future_status::ready;
  };
  if (!Repeat(ready)) return Interrupted();
  return pending.get();
}

Status Waiter::AwaitApplied() {
  Pending pending = Begin([&](Bus::Reply done) {
    node_.AwaitRead(std::make_unique<AppliedWaiter>(std::move(done)).release());
  });
  return Await(pending).status();
}

// The commit index covers the entry that this node is still applying.
Status Waiter::AwaitSynced(int64_t timeout_ms) {
  const raft::LogIndex index = node_.GetStatus().commit_index;
  if (Poll(timeout_ms, /*pause_ms_max=*/1, [&] { return node_.replicas().MajoritySynced(index); }))
    return {};
  if (interrupted_) return Interrupted();
  return {StatusCode::kUnavailable, "no majority of the shard has synced its log"};
}

bool Waiter::Poll(int64_t timeout_ms, int64_t pause_ms_max, FunctionRef<bool()> done) {
  const int64_t deadline_ns = clock_.MonotonicNs() + timeout_ms * 1'000'000;
  int64_t pause_us = 0;
  bool succeeded = false;
  Repeat([&] {
    std::this_thread::sleep_for(std::chrono::microseconds(pause_us));
    pause_us = std::min(pause_us + kPauseStepUs, pause_ms_max * 1000);
    succeeded = done();
    return succeeded || clock_.MonotonicNs() > deadline_ns;
  });
  return succeeded;
}

Waiter::Pending Waiter::Begin(FunctionRef<void(Bus::Reply)> begin) {
  const auto promise = std::make_shared<std::promise<Result<std::string>>>();
  Pending pending = promise->get_future();
  if (interrupted_) {
    promise->set_value(Interrupted());
  } else {
    begin([promise](Result<std::string> reply) { promise->set_value(std::move(reply)); });
  }
  return pending;
}

bool Waiter::Repeat(FunctionRef<bool()> step) {
  const runtime::WorkerPool::LongWait wait;
  while (!step()) {
    if (interrupted_) return false;
    // All workers may be waiting here for entries that only a worker applies.
    if (wait.lacks_substitute()) node_.ApplyCommitted(MayBlock::kYes);
  }
  return true;
}

}  // namespace kiwi::shard
