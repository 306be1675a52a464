// The result of an operation that another thread completes.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <utility>

#include "base/check.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/status.h"

namespace kiwi::runtime {

// `R` is Status or a Result. Copies share one result, which is taken once, with either Wait or
// OnReady:
//
//   Future<Status> stored;
//   store.Propose(args, stored.Completion());
//   KIWI_RETURN_IF_ERROR(stored.Wait(node.runtime().After(5s)));
//
// The operation may outlive the future, so it must not refer to the frame of a wait that can
// expire.
template <typename R>
class [[nodiscard]] Future {
 public:
  // Returns the callback that delivers the result. Any thread may call it, once.
  std::function<void(R)> Completion() const {
    return [state = state_](R result) { state->Complete(std::move(result)); };
  }

  // Blocks until the result is there. If the deadline expires first, the operation may still take
  // effect: returns kAborted if the deadline's owner has stopped, and otherwise kUnknownOutcome.
  R Wait(const Deadline& deadline) {
    std::optional<R> result;
    deadline.Block([&](Duration limit) { return (result = state_->Take(limit)).has_value(); });
    if (result) return *std::move(result);
    return deadline.stopped() ? Status(StatusCode::kAborted, "this node is shutting down")
                              : Status(StatusCode::kUnknownOutcome, "no result arrived in time");
  }

  bool ready() const {
    MutexLock lock(state_->mu);
    return state_->result.has_value();
  }

  // Tells the operation that nobody wants its result any longer. It may still complete.
  void Cancel() const { state_->cancelled = true; }
  bool cancelled() const { return state_->cancelled; }

  // Passes the result to `callback`, on the completing thread, or on this one if the result is
  // already there. The callback must not block.
  void OnReady(std::function<void(R)> callback) {
    std::optional<R> result;
    {
      MutexLock lock(state_->mu);
      if (!state_->result) {
        state_->callback = std::move(callback);
        return;
      }
      result.swap(state_->result);
    }
    callback(*std::move(result));
  }

 private:
  struct State {
    void Complete(R value) KIWI_EXCLUDES(mu) {
      std::function<void(R)> receiver;
      {
        MutexLock lock(mu);
        KIWI_DCHECK(!result, "a future is completed only once");
        if (!callback) {
          result = std::move(value);
          return completed.NotifyOne();
        }
        receiver.swap(callback);
      }
      receiver(std::move(value));
    }
    std::optional<R> Take(Duration limit) KIWI_EXCLUDES(mu) {
      MutexLock lock(mu);
      if (!result && limit > Duration::zero()) completed.WaitFor(mu, limit);
      return std::exchange(result, std::nullopt);
    }

    std::atomic<bool> cancelled{false};
    Mutex mu;
    CondVar completed;
    std::optional<R> result KIWI_GUARDED_BY(mu);
    std::function<void(R)> callback KIWI_GUARDED_BY(mu);
  };

  std::shared_ptr<State> state_ = std::make_shared<State>();
};

}  // namespace kiwi::runtime
