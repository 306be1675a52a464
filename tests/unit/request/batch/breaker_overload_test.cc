// Simulates clients, a queue with a fixed service time, and the real breaker, in steps of 1 ms.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "base/clock.h"
#include "base/random.h"
#include "request/batch/breaker.h"

namespace kiwi::request {
namespace {

using scheduler::Priority;

constexpr int64_t kPatientMs = 3'600'000;

class QueueSimulation {
 public:
  struct Counts {
    int64_t timely = 0;
    int64_t refused = 0;
  };

  // Workers skip the requests of clients that have left, and the log does not. Each request first
  // waits for `latency_ms`, as for a sync.
  QueueSimulation(Circuit circuit, int64_t service_ms, int64_t latency_ms = 0)
      : circuit_(circuit), service_ms_(service_ms), latency_ms_(latency_ms) {}

  // Offers `load` times the capacity at random times, whatever the replies are.
  Counts Offer(double load, int64_t timeout_ms, int64_t seconds) {
    const auto per_mille = static_cast<uint64_t>(250 * load / static_cast<double>(service_ms_));
    return Run(seconds, [&] {
      for (int i = 0; i < 4; ++i) {
        if (random_.Below(1000) < per_mille) Send(timeout_ms);
      }
    });
  }
  // Each client sends its next request after the reply.
  Counts Saturate(size_t clients, int64_t seconds) {
    return Run(seconds, [&] {
      if (queue_.size() < clients) Send(kPatientMs);
    });
  }
  // Closes all connections at once.
  void Kill() {
    for (const auto& call : queue_) call->timeout_ms = now_ms_ + 1 - call->sent_ms;
  }
  double Goodput(double load, int64_t timeout_ms, int64_t seconds) {
    return static_cast<double>(Offer(load, timeout_ms, seconds).timely * service_ms_) /
           static_cast<double>(1000 * seconds);
  }
  bool closed() const { return breaker_.all_closed(); }
  uint64_t opened() const { return breaker_.Status(Now()).levels.back().opened; }

 private:
  struct Call {
    WatchedBatch batch;
    int64_t sent_ms = 0;
    int64_t timeout_ms = 0;
    bool left = false;
  };

  // Breaker::Admit reads the real clock, so the simulated time starts ahead of it.
  int64_t Now() const { return origin_ns_ + now_ms_ * kNsPerMs; }

  template <typename Arrive>
  Counts Run(int64_t seconds, Arrive arrive) {
    counts_ = {};
    for (const int64_t end_ms = now_ms_ + 1000 * seconds; now_ms_ < end_ms;) {
      if (++now_ms_ % 100 == 0) watch_.Sweep(Now());
      arrive();
      Serve();
      LeaveInTime();
    }
    return counts_;
  }

  void Send(int64_t timeout_ms) {
    auto call = std::make_unique<Call>();
    if (!breaker_.Admit(circuit_, Priority::kNormal, call->batch)) {
      ++counts_.refused;
      return;
    }
    call->sent_ms = now_ms_;
    call->timeout_ms = timeout_ms;
    watch_.Begin(call->batch, Priority::kNormal, Now());
    call->batch.NoteStarted();
    call->batch.BeginWait(circuit_, Now());
    queue_.push_back(std::move(call));
  }

  void Serve() {
    while (!queue_.empty() && now_ms_ >= queue_.front()->sent_ms + latency_ms_) {
      Call& call = *queue_.front();
      if (call.batch.waits(circuit_)) {
        call.batch.EndWait(circuit_, Now());
        done_ms_ = now_ms_ + (call.left && circuit_ == Circuit::kWorkers ? 0 : service_ms_);
      }
      if (now_ms_ < done_ms_) return;
      watch_.End(call.batch, Now());
      counts_.timely += call.left ? 0 : 1;
      queue_.pop_front();
    }
  }

  void LeaveInTime() {
    for (const auto& call : queue_) {
      if (call->left) continue;
      if (now_ms_ < call->sent_ms + call->timeout_ms) return;
      call->left = true;
      watch_.OnClientLeft(call->batch, call->timeout_ms * kNsPerMs, Now());
    }
  }

  const Circuit circuit_;
  const int64_t service_ms_;
  const int64_t latency_ms_;
  const int64_t origin_ns_ =
      (SystemClock().MonotonicNs() / kNsPerMs / 1000 + 3600) * 1000 * kNsPerMs;
  int64_t now_ms_ = 0;
  int64_t done_ms_ = 0;
  Random random_{1};
  Breaker breaker_{{}, {}};
  BreakerWatch watch_{&breaker_};
  std::deque<std::unique_ptr<Call>> queue_;
  Counts counts_;
};

TEST(BreakerUnderOverload, MostOfTheCapacityGoesToTimelyReplies) {
  for (const Circuit circuit : kCircuits) {
    for (const int64_t service_ms : {4, 20}) {
      for (const int64_t timeout_ms : {100, 300, 1000}) {
        for (const double load : {1.2, 2.0}) {
          QueueSimulation queue(circuit, service_ms, circuit == Circuit::kLog ? 10 : 0);
          const double goodput = queue.Goodput(load, timeout_ms, 30);
          EXPECT_GE(goodput, 0.7) << CircuitName(circuit) << " service_ms=" << service_ms
                                  << " timeout_ms=" << timeout_ms << " load=" << load;
        }
      }
    }
  }
}

TEST(BreakerUnderOverload, RefusalsEndSoonAfterTheOverload) {
  for (const Circuit circuit : kCircuits) {
    for (const int64_t service_ms : {5, 200}) {
      QueueSimulation queue(circuit, service_ms);
      queue.Offer(8, 300, 5);
      ASSERT_FALSE(queue.closed());
      queue.Saturate(50, 12);
      EXPECT_EQ(queue.Saturate(50, 5).refused, 0) << CircuitName(circuit) << " " << service_ms;
      EXPECT_TRUE(queue.closed());
    }
  }
}

TEST(BreakerUnderOverload, APatientJobAtFullLoadOpensNothingEvenIfItIsKilled) {
  for (const Circuit circuit : kCircuits) {
    QueueSimulation queue(circuit, 5);
    EXPECT_EQ(queue.Saturate(200, 10).refused, 0);
    queue.Kill();
    queue.Saturate(0, 3);
    EXPECT_EQ(queue.opened(), 0u);
  }
}

TEST(BreakerUnderOverload, TimeoutsBelowTheLatencyOfAHealthyLogRefuseNobody) {
  QueueSimulation queue(Circuit::kLog, 2, 150);
  EXPECT_EQ(queue.Offer(0.5, 100, 5).refused, 0);
  queue.Offer(2, 100, 3);
  ASSERT_GT(queue.opened(), 0u);
  queue.Offer(0.5, 100, 5);
  EXPECT_EQ(queue.Offer(0.5, 100, 5).refused, 0) << "nor after an overload";
}

}  // namespace
}  // namespace kiwi::request
