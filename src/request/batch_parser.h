// Turns the input of one connection into the requests of its next batch.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "base/memory_account.h"
#include "keyspace/keyspace.h"
#include "net/connection.h"
#include "net/resp/request_parser.h"
#include "request/batch/batch.h"
#include "request/batch/memory_queue.h"
#include "request/batch/session_state.h"
#include "request/batch/stats.h"

namespace kiwi::request {

// Only the connection's loop may use a parser, and only while no batch is in flight.
class BatchParser {
 public:
  // The arguments must outlive the parser.
  BatchParser(const keyspace::Keyspace* keyspace, SessionState* state, Stats* stats)
      : keyspace_(*keyspace), state_(*state), stats_(*stats) {}
  ~BatchParser() { EndWait(); }

  // A batch of the priority `first` or below ends after one slice of estimated cost. One that
  // writes may take `write_ns`, so that a single connection can fill the log's window.
  struct Slices {
    scheduler::Priority first;
    int64_t write_ns;
  };
  // Fills the empty `requests`, and consumes their input. Returns false if there is none to run.
  bool Parse(net::Connection& connection, Requests& requests, const Slices& slices);
  // Returns true once the input has been malformed. Nothing more can be parsed then.
  bool failed() const { return failed_; }
  // Returns true if `bytes` of unparsed input fit into memory. May be called at any time.
  bool ReserveAhead(size_t bytes) { return memory_.TryResize(parsed_bytes_ + bytes); }

  // --- the queue of large requests; these may be called at any time ---
  // Returns true if the partial request waits for its turn. The session must then read no further,
  // and call Parse again at LoopState::Member::OnMemoryTurn.
  bool waits() const { return waits_since_ns_ != 0; }
  // Returns how long the last request has waited, once.
  int64_t TakeWaitedNs() { return std::exchange(waited_ns_, 0); }
  // Call this when a batch returns, and before the connection leaves its loop.
  void LeaveQueue() { place_.reset(); }
  // Call this once a second. Later requests wait only briefly for one that is slow to arrive or
  // run.
  void Tick(int64_t now_ns);

 private:
  bool ParseInput(net::Connection& connection, Requests& requests, const Slices& slices);
  bool ReservePartial(net::Connection& connection);
  bool AwaitsTurn(net::Connection& connection, uint64_t bytes);
  bool BeginWait(size_t held_bytes);
  void EndWait();
  bool SkipInput(net::Connection& connection, Requests& requests);
  void Finish(net::Connection& connection, Requests& requests, size_t used);
  void CloseHttpClient(net::Connection& connection);

  const keyspace::Keyspace& keyspace_;
  SessionState& state_;
  Stats& stats_;
  resp::RequestParser parser_;
  std::string protocol_error_;
  std::unique_ptr<MemoryQueue::Place> place_;  // Of the partial request, and later of its batch.
  int64_t waits_since_ns_ = 0;
  size_t waiting_bytes_ = 0;  // The input that the waiting request holds without a reservation.
  int64_t waited_ns_ = 0;
  bool overdue_ = false;  // The partial request has had its turn, and Tick has ended it.
  bool failed_ = false;
  bool skipping_ = false;                            // The partial request did not fit into memory.
  memory::Reservation memory_{memory::Use::kInput};  // For the last batch and the input after it.
  size_t parsed_bytes_ = 0;                          // The last batch's part of memory_.
};

}  // namespace kiwi::request
