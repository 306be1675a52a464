// State that the sessions of one net loop share: the list of sessions, the queue of those that wait for room in
// the channel, latencies, and the batches that the circuit breaker watches. It is the loop's context and lives
// as long as the loop.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <list>
#include <string_view>
#include <unordered_map>

#include "net/loop.h"
#include "request/admission/breaker_watch.h"
#include "request/execute/upcoming_keys.h"
#include "request/session/backpressure.h"

namespace kiwi::request {

// Belongs to the loop's thread, except where noted.
class LoopState {
 public:
  // A session, as its loop sees it.
  class Member {
   public:
    virtual ~Member() = default;
    virtual uint64_t id() const = 0;
    // There is room in the channel again, or a pause has ended. The session waits.
    virtual void Resubmit() = 0;
    // Once a second.
    virtual void Tick(int64_t now_ms) = 0;
    // CLIENT KILL and shutdown.
    virtual void CloseSoon(std::string_view reason) = 0;
  };

  struct Waiter {
    Member* session = nullptr;
    size_t requests = 0;
    bool refused = false;  // by a full level; else a pause of the clients holds it up
  };
  using WaitTicket = std::list<Waiter>::iterator;

  // backpressure and breaker outlive it.
  LoopState(net::Loop* loop, Backpressure* backpressure, Breaker* breaker)
      : loop_(loop), backpressure_(backpressure), watch_(breaker) {}
  ~LoopState();
  // Any thread. Of a loop of the server's pool.
  static LoopState& Of(net::Loop& loop) { return *static_cast<LoopState*>(loop.context()); }
  net::Loop& loop() const { return *loop_; }

  void Add(Member* session);
  void Remove(const Member& session);
  // Closes the session if it lives here.
  void CloseSession(uint64_t id, std::string_view reason);
  void Tick(int64_t now_ms);

  // The session waits, in order of arrival, until it is told to submit again (or stops waiting).
  WaitTicket Wait(const Waiter& waiter);
  void StopWaiting(WaitTicket ticket);
  void ResubmitWaiting();

  // A batch took so long from being dequeued until its replies were there.
  void CountResponse(uint64_t ns);
  // And so long from being parsed; delayed: the channel had refused it.
  void CountLatency(int64_t ns, bool delayed) { (delayed ? delayed_ : others_).Add(ns); }
  BreakerWatch& watch() { return watch_; }
  UpcomingKeys& upcoming_keys() { return upcoming_keys_; }

  // Any thread.
  const LatencySum& latency_delayed() const { return delayed_; }
  const LatencySum& latency_of_others() const { return others_; }

  // Any one thread: the mean since it asked last; -1: no batch was done.
  int64_t TakeResponseUs();
  // The same thread: how long the loop keeps clients waiting; 0: it has had nothing to do.
  int64_t TakeDelayUs();

 private:
  net::Loop* const loop_;
  Backpressure* const backpressure_;
  std::unordered_map<uint64_t, Member*> sessions_;
  std::list<Waiter> waiting_;
  BreakerWatch watch_;
  UpcomingKeys upcoming_keys_;
  LatencySum delayed_;
  LatencySum others_;

  std::atomic<uint64_t> response_ns_{0};
  std::atomic<uint64_t> responses_{0};

  // Belong to the thread that collects figures.
  uint64_t seen_response_ns_ = 0;
  uint64_t seen_responses_ = 0;
  uint64_t seen_events_ = 0;
};

}  // namespace kiwi::request
