// Holds the requests of a batch as views into the input buffer of their connection.
//
// The session parses the requests. Once it has submitted the batch, no request is added or removed.
// The owner of the batch only records how each request was executed, and may replace arguments.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "net/connection.h"
#include "request/session/transaction.h"
#include "runtime/priority.h"

namespace kiwi::request {

// Where the reply to a request comes from.
enum class RequestState : uint8_t {
  kWaiting,   // The request has not been executed yet.
  kAnswered,  // The reply is in Pass::side at [side_begin, side_end), or already in the replies.
  kWrite,     // The applier replies when it applies the request's record.
  kRead,      // The applier runs the read at the pass's log position.
  kExec,      // The applier runs the transaction at the pass's log position.
};

struct Request {
  // --- as parsed ---
  const commands::Command* const command;  // Null for an unknown command.
  const uint32_t first_arg;
  const uint32_t arg_count;
  // If set, the only argument is the error text, and the connection will close.
  const bool protocol_error = false;

  // --- as executed ---
  RequestState state = RequestState::kWaiting;
  uint8_t resp_version = 2;      // The session's protocol version at execution.
  bool suppressed = false;       // CLIENT REPLY OFF or SKIP drops the reply.
  bool expiry_proposed = false;  // The read now judges expiry by the replicated clock alone.
  uint8_t expiry_failures = 0;   // Deletions of expired keys that a leader change has lost.
  bool suppression_decided = false;
  bool tracking_decided = false;
  bool reported = false;       // The statistics already count this WATCH or MULTI.
  bool tracked = false;        // CLIENT TRACKING reports changes of the keys that it reads.
  bool out_of_memory = false;  // MemoryLimiter::Reserve has failed.
  bool on_replica = false;     // See Placement::on_replica.
  int db = 0;                  // The session's database at execution.
  uint32_t side_begin = 0;
  uint32_t side_end = 0;
  // EXEC keeps its transaction until the batch ends, because deferred replies may use the
  // arguments.
  std::unique_ptr<Transaction> transaction;
  // The logged form of a script, a ONCE or a write with uploads. Empty for other commands.
  std::vector<std::string_view> logged_args;

  bool is_exec() const { return command != nullptr && command->Is(commands::Special::kExec); }
};

// Empties a string or a vector, and frees its memory if a large batch has made it grow.
template <typename Buffer>
void ClearBounded(Buffer* buffer) {
  constexpr size_t kMaxKeptBytes = 64 << 10;
  if (buffer->capacity() * sizeof(typename Buffer::value_type) > kMaxKeptBytes) {
    *buffer = Buffer();  // Assigning {} would keep the memory.
  } else {
    buffer->clear();
  }
}

class Requests {
 public:
  // --- for the session, before it submits the batch ---
  void Clear();
  // The parser appends the arguments of the next request to this vector. Add then makes a request
  // of the arguments from `first_arg` on.
  std::vector<std::string_view>& parsed_args() { return args_; }
  void Add(const commands::Command* command, size_t first_arg, runtime::Priority priority);
  // Adds a final request that reports a parse error. `text` must outlive the request.
  void AddProtocolError(std::string_view text);
  // Consumes the first `size` bytes of the connection's input, and keeps them alive because the
  // arguments point into them.
  void TakeInput(net::Connection& connection, size_t size);

  // --- for the owner of the batch ---
  // Replaces an argument without copying `text`, which must live as long as the requests (see
  // Keep).
  void ReplaceArg(const Request& request, size_t index, std::string_view text) {
    args_[request.first_arg + index] = text;
  }
  std::string_view Keep(std::string text) { return kept_.emplace_back(std::move(text)); }
  Request& operator[](size_t index) { return items_[index]; }

  // --- accessors ---
  const Request& operator[](size_t index) const { return items_[index]; }
  size_t size() const { return items_.size(); }
  bool empty() const { return items_.empty(); }
  commands::Args ArgsOf(const Request& request) const {
    return {args_.data() + request.first_arg, request.arg_count};
  }
  size_t bytes_held() const { return input_bytes_; }
  runtime::Priority priority() const { return priority_; }  // All requests have the same priority.
  // Returns true if the requests must not run on a net loop.
  bool slow() const { return slow_; }
  // Returns true if a request uses the keyspace, so that the circuit breaker applies to the batch.
  bool on_keyspace() const { return on_keyspace_; }
  // Returns true if a request may be slow by design (BLPOP, WAIT, DEBUG, RAFT …). The duration of
  // the batch then says nothing about the health of the storage.
  bool own_pace() const { return own_pace_; }

 private:
  // The arguments of all requests are views into block_, kept_ or constants.
  std::vector<std::string_view> args_;
  std::vector<Request> items_;
  net::InputBlock block_;
  std::deque<std::string> kept_;  // Strings that replace arguments.
  size_t input_bytes_ = 0;
  runtime::Priority priority_ = runtime::Priority::kNormal;
  bool slow_ = false;
  bool on_keyspace_ = false;
  bool own_pace_ = false;
};

}  // namespace kiwi::request
