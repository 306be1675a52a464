// LoopState holds the state that the sessions of one net loop share: the list of sessions, the
// queue of sessions that CLIENT PAUSE holds back, latencies, and the batches that the circuit
// breaker watches. It is the loop's context and lives as long as the loop.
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

// Only the loop's thread may call the methods, except where noted.
class LoopState {
 public:
  // The loop calls its sessions through this interface.
  class Member {
   public:
    virtual ~Member() = default;
    virtual uint64_t id() const = 0;
    // Tells a waiting session that the pause has ended.
    virtual void Resubmit() = 0;
    // Called once a second.
    virtual void Tick(int64_t now_ms) = 0;
    // Closes the connection, for CLIENT KILL or shutdown.
    virtual void CloseSoon(std::string_view reason) = 0;
  };

  using WaitTicket = std::list<Member*>::iterator;

  // The arguments must outlive this object.
  LoopState(net::Loop* loop, Backpressure* backpressure, Breaker* breaker)
      : loop_(loop), backpressure_(backpressure), watch_(breaker) {}
  ~LoopState();
  // Returns the state of a loop of the server's pool. Any thread may call this.
  static LoopState& Of(net::Loop& loop) { return *static_cast<LoopState*>(loop.context()); }
  net::Loop& loop() const { return *loop_; }

  void Add(Member* session);
  void Remove(const Member& session);
  // Closes the session if it belongs to this loop.
  void CloseSession(uint64_t id, std::string_view reason);
  void Tick(int64_t now_ms);

  // Queues a session, in order of arrival, until ResubmitWaiting calls it or StopWaiting removes
  // it.
  WaitTicket Wait(Member* session) { return waiting_.insert(waiting_.end(), session); }
  void StopWaiting(WaitTicket ticket) { waiting_.erase(ticket); }
  void ResubmitWaiting();

  // Records the time from dequeuing a batch until its replies were ready.
  void CountResponse(uint64_t ns);
  // Records the time from submitting a batch until its replies were ready. `delayed` is true if it
  // waited for room in the channel.
  void CountLatency(int64_t ns, bool delayed) { (delayed ? delayed_ : others_).Add(ns); }
  BreakerWatch& watch() { return watch_; }
  UpcomingKeys& upcoming_keys() { return upcoming_keys_; }

  // Any thread may read these sums.
  const LatencySum& latency_delayed() const { return delayed_; }
  const LatencySum& latency_of_others() const { return others_; }

  // Returns the mean response time since the last call, or -1 if no timed batch has finished. Only
  // one thread may call this and TakeDelayUs, but it need not be the loop's.
  int64_t TakeResponseUs();
  // Returns how long the loop keeps clients waiting, or 0 if it has been idle since the last call.
  int64_t TakeDelayUs();

 private:
  net::Loop* const loop_;
  Backpressure* const backpressure_;
  std::unordered_map<uint64_t, Member*> sessions_;
  std::list<Member*> waiting_;
  BreakerWatch watch_;
  UpcomingKeys upcoming_keys_;
  LatencySum delayed_;
  LatencySum others_;

  std::atomic<uint64_t> response_ns_{0};
  std::atomic<uint64_t> responses_{0};

  // Used only by the thread that calls TakeResponseUs and TakeDelayUs.
  uint64_t seen_response_ns_ = 0;
  uint64_t seen_responses_ = 0;
  uint64_t seen_events_ = 0;
};

}  // namespace kiwi::request
