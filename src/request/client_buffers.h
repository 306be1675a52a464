// Judges the input and output buffers of one connection against its limits, and against the free
// memory of the node. The session acts on the verdicts.
#pragma once

#include <cstddef>
#include <cstdint>

#include "base/memory_account.h"
#include "clients/connection/client_settings.h"
#include "net/connection.h"
#include "request/batch/dispatcher.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

// While a batch is in flight, the session reads ahead up to this many bytes.
inline constexpr size_t kMaxInputAhead = 64 << 10;

// Only the connection's loop may use it. Times are monotonic. `in_flight` is true while another
// thread may own the SessionState.
class ClientBuffers {
 public:
  // The arguments must outlive the object.
  ClientBuffers(const connection::ClientSettings* settings, Backpressure* backpressure,
                const SessionState* state)
      : settings_(*settings),
        backpressure_(*backpressure),
        state_(*state),
        record_(*state->record),
        progress_ms_(record_.endpoint.created_ms) {}
  ~ClientBuffers() { CountHolding(0); }
  ClientBuffers(const ClientBuffers&) = delete;
  ClientBuffers& operator=(const ClientBuffers&) = delete;

  // Returns the limit on buffered input, which is lower for unauthenticated clients, as in Redis.
  // Call this only while the batch is idle or paused.
  size_t InputLimit() const;
  // Returns true if `unsent` bytes exceed the hard limit, or have exceeded the soft one for too
  // long.
  bool OverOutputLimit(size_t unsent, bool in_flight, int64_t now_ms);
  // Charges the unsent output to the memory account of the node.
  void ReserveUnsent(const net::Connection& connection);
  void OnDrained(const net::Connection& connection);

  // Returns true if the client must read replies before more of its requests may run.
  bool MustAwaitReader(const net::Connection& connection) const;
  // Begins or continues that wait with `input` bytes buffered. Returns true if more may be read.
  bool AwaitReader(size_t input, int64_t now_ns);
  bool EndAwaitingReader(int64_t now_ns);  // Returns false if there was no wait.
  bool awaits_reader() const { return unread_since_ns_ != 0; }

  // Returns the limit for which a client that neither sends nor reads must be closed, if any. Call
  // this once a second. `has_request` is true if a request runs, or waits for the server.
  ClientLimit CheckProgress(net::Connection& connection, bool has_request, int64_t now_ms);

 private:
  connection::OutputLimit OutputLimitOfClass(bool in_flight) const;
  void CountHolding(size_t bytes);
  bool IsLargeHolder() const;

  const connection::ClientSettings& settings_;
  Backpressure& backpressure_;
  const SessionState& state_;
  const connection::ClientRecord& record_;
  int64_t over_soft_since_ms_ = 0;
  int64_t unread_since_ns_ = 0;
  size_t held_bytes_ = 0;        // This connection's share of Backpressure::held_bytes.
  int64_t progress_ms_;          // When CheckProgress last saw progress.
  uint64_t progress_bytes_ = 0;  // The bytes received and sent until then.
  memory::Reservation unsent_memory_{memory::Use::kReplies};
};

}  // namespace kiwi::request
