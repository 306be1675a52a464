// Turns the input of one connection into the requests of its next batch.
#pragma once

#include <string>

#include "base/memory_account.h"
#include "keyspace/keyspace.h"
#include "net/connection.h"
#include "net/resp/request_parser.h"
#include "request/batch/batch.h"
#include "request/batch/session_state.h"
#include "request/batch/stats.h"

namespace kiwi::request {

// Only the connection's loop may use a parser, and only while no batch is in flight.
class BatchParser {
 public:
  // The arguments must outlive the parser.
  BatchParser(const keyspace::Keyspace* keyspace, SessionState* state, Stats* stats)
      : keyspace_(*keyspace), state_(*state), stats_(*stats) {}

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

 private:
  bool ParseInput(net::Connection& connection, Requests& requests, const Slices& slices);
  bool ReservePartial(net::Connection& connection);
  bool SkipInput(net::Connection& connection, Requests& requests);
  void Finish(net::Connection& connection, Requests& requests, size_t used);
  void CloseHttpClient(net::Connection& connection);

  const keyspace::Keyspace& keyspace_;
  SessionState& state_;
  Stats& stats_;
  resp::RequestParser parser_;
  std::string protocol_error_;
  int waits_ = 0;  // How often the partial request has waited for memory.
  bool failed_ = false;
  bool skipping_ = false;                            // The partial request did not fit into memory.
  memory::Reservation memory_{memory::Use::kInput};  // For the last batch and the input after it.
  size_t parsed_bytes_ = 0;                          // The last batch's part of memory_.
};

}  // namespace kiwi::request
