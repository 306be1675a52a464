// The requests of a batch, as views into the input of their connection.
//
// The session parses them. Once it has submitted the batch, none is added or removed: who runs the batch only
// notes in each Request how it was executed, and may replace arguments.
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

// The source of a request's reply.
enum class RequestState : uint8_t {
  kWaiting,   // not executed yet
  kAnswered,  // at [side_begin, side_end) of Pass::side, or already in the replies
  kWrite,     // from applying its record
  kRead,      // read at the pass's log position
  kExec,      // a transaction, at the pass's log position
};

struct Request {
  // --- as parsed ---
  const commands::Command* const command;  // null: unknown
  const uint32_t first_arg;
  const uint32_t arg_count;
  const bool protocol_error = false;  // the argument is its text; the connection closes

  // --- as executed ---
  RequestState state = RequestState::kWaiting;
  uint8_t resp_version = 2;      // when it was executed
  bool suppressed = false;       // CLIENT REPLY OFF or SKIP
  bool expiry_proposed = false;  // for a read: it decides by the replicated clock alone
  uint8_t expiry_failures = 0;   // deletions of expired keys that were lost with a leader
  bool suppression_decided = false;
  bool tracking_decided = false;
  bool tracked = false;        // CLIENT TRACKING: the client is told when keys that it reads change
  bool out_of_memory = false;  // MemoryLimiter::Reserve has failed.
  int db = 0;                  // when it was executed
  uint32_t side_begin = 0;
  uint32_t side_end = 0;
  // EXEC keeps its transaction until the batch ends, because deferred replies may use the arguments.
  std::unique_ptr<Transaction> transaction;
  // Scripts and writes with uploads have another form in the log. For other requests this is empty.
  std::vector<std::string_view> logged_args;

  bool is_exec() const { return command != nullptr && command->Is(commands::Special::kExec); }
};

// Empties a buffer. One that a large batch has grown is not kept.
template <typename Buffer>  // a string, a vector
void ClearBounded(Buffer* buffer) {
  constexpr size_t kMaxKeptBytes = 64 << 10;
  if (buffer->capacity() * sizeof(typename Buffer::value_type) > kMaxKeptBytes) {
    *buffer = Buffer();  // "= {}" would keep the memory
  } else {
    buffer->clear();
  }
}

class Requests {
 public:
  // --- the session, before it submits the batch ---
  void Clear();
  // The parser appends the arguments of the next request. Add makes a request of those from first_arg on.
  std::vector<std::string_view>& parsed_args() { return args_; }
  void Add(const commands::Command* command, size_t first_arg, runtime::Priority priority);
  // The last request: the parser gave up. The text outlives it.
  void AddProtocolError(std::string_view text);
  // Takes a share in the bytes that the arguments point to: the first `size` of the connection's input, which
  // are consumed.
  void TakeInput(net::Connection& connection, size_t size);

  // --- who runs the batch ---
  // The text is not copied, and must live as long as the requests: see Keep.
  void ReplaceArg(const Request& request, size_t index, std::string_view text) {
    args_[request.first_arg + index] = text;
  }
  std::string_view Keep(std::string text) { return kept_.emplace_back(std::move(text)); }
  Request& operator[](size_t index) { return items_[index]; }

  // --- everybody ---
  const Request& operator[](size_t index) const { return items_[index]; }
  size_t size() const { return items_.size(); }
  bool empty() const { return items_.empty(); }
  commands::Args ArgsOf(const Request& request) const {
    return {args_.data() + request.first_arg, request.arg_count};
  }
  size_t bytes_held() const { return input_bytes_; }
  runtime::Priority priority() const { return priority_; }  // of all of them
  bool slow() const { return slow_; }                       // no net loop may run them
  // One of them is on the keyspace: the circuit breaker decides about it.
  bool on_keyspace() const { return on_keyspace_; }
  // A request not on the keyspace may take its time (WAIT, DEBUG, RAFT …): how long the batch takes says
  // nothing of the storage.
  bool own_pace() const { return own_pace_; }

 private:
  std::vector<std::string_view> args_;  // of all requests; views into block_, kept_ and constants
  std::vector<Request> items_;
  net::InputBlock block_;
  std::deque<std::string> kept_;  // texts that replace arguments
  size_t input_bytes_ = 0;
  runtime::Priority priority_ = runtime::Priority::kNormal;
  bool slow_ = false;
  bool on_keyspace_ = false;
  bool own_pace_ = false;
};

}  // namespace kiwi::request
