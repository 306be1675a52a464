// Describes how a command such as BLPOP waits. The handler itself never waits: if it finds nothing,
// it replies with null, as it does inside MULTI. The request path does the waiting
// (request/stages/blocking.h), and uses the callbacks below to decide when to run the handler
// again.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::commands {

// The maximum timeout. Valkey rejects a timeout that overflows when added to the current Unix time.
// Write handlers must not read the wall clock, so Kiwi assumes a fixed Unix time of 2^41 ms for
// this check.
inline constexpr int64_t kTimeoutMsMax = INT64_MAX - (int64_t{1} << 41);
inline constexpr std::string_view kTimeoutOutOfRange = "ERR timeout is out of range";

// Returns the bytes with which the names of a consumer group's queues begin.
inline std::string GroupQueuePrefix(std::string_view group) { return std::string(group) + '\0'; }

struct Blocking {
  static constexpr size_t kAllClients = SIZE_MAX;
  // `servable` returns this value if the clients are waiting on a consumer group that no longer
  // exists. Allowed only if `needs_key` is set.
  static constexpr size_t kGone = SIZE_MAX;

  keyspace::Type type;  // Type of the awaited keys.
  // Returns how many elements `object` has for the clients waiting in `queue`. May be too low, but
  // is 0 only if there are none.
  size_t (*servable)(const keyspace::Object& object, std::string_view queue);
  // Returns a number that changes whenever `object` gains data for waiting clients. If this
  // callback is null, any change to the key is assumed to be able to unblock a client.
  uint64_t (*version)(const keyspace::Object& object) = nullptr;
  // Returns true if the command would reply at once, with data or with an error. The caller must
  // hold the stripe locks for the command's keys.
  bool (*ready)(Args args, const keyspace::Db& db);
  // Returns the timeout in milliseconds, or 0 for none. Returns nullopt if the call does not wait,
  // or if its arguments are malformed.
  std::optional<int64_t> (*timeout_ms)(Args args);
  // Returns how many elements the call takes at most. Returns 0 if it may be answered without one,
  // for example with an error, so that it must not wait for its turn. If null, a call takes one.
  size_t (*demand)(Args args) = nullptr;
  // Returns the name of the queue in which the call waits. A key may have several queues, such as
  // one per consumer group. Each queue is served in order, independently of the others. A name
  // begins with GroupQueuePrefix. If this callback is null, each key has a single queue.
  std::string (*queue)(Args args) = nullptr;
  // Returns the arguments to use when the call is retried. For example, XREAD replaces "$" with an
  // actual id. If this callback is null, retries use the original arguments.
  std::vector<std::string> (*resolve)(Args args, const keyspace::Db& db) = nullptr;
  // Returns the number of milliseconds after which to check the call again, or 0 for never. Needed
  // only for calls that can become ready merely because time passes (XREADGROUP CLAIM); otherwise
  // null. The caller must hold the stripe locks for the command's keys.
  int64_t (*recheck_ms)(Args args, const keyspace::Db& db) = nullptr;
  bool first_key_only = false;
  bool needs_key = false;  // The waiting call fails if its key is deleted.
};

}  // namespace kiwi::commands
