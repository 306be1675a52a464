// Describes how a command such as BLPOP waits. The handler itself never waits: if it finds nothing,
// it replies with null, as it does inside MULTI. The request path does the waiting
// (request/blocking.h), and uses the callbacks below to decide when to run the handler again.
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

// The largest timeout. Valkey refuses a timeout that overflows when added to the current Unix time.
// Writes must not read the wall clock, so Kiwi assumes a Unix time of 2^41 ms for this check.
inline constexpr int64_t kTimeoutMsMax = INT64_MAX - (int64_t{1} << 41);
inline constexpr std::string_view kTimeoutOutOfRange = "ERR timeout is out of range";

struct Blocking {
  static constexpr size_t kAllClients = SIZE_MAX;
  // Returned by `servable` if the consumer group that clients wait on no longer exists. Requires
  // `needs_key`.
  static constexpr size_t kGone = SIZE_MAX;

  keyspace::Type type;  // Type of the awaited keys.
  // Returns how many of the clients that wait in `queue` can be served from `object` now.
  size_t (*servable)(const keyspace::Object& object, std::string_view queue);
  // Returns a number that changes whenever `object` gains data for waiting clients. If null, any
  // change of the key may serve a client.
  uint64_t (*version)(const keyspace::Object& object) = nullptr;
  // Returns true if the command would reply at once, with data or with an error. The caller holds
  // the stripes of its keys.
  bool (*ready)(Args args, const keyspace::Db& db);
  // Returns the timeout in milliseconds, or 0 for none. Returns nullopt if the call does not wait,
  // or if its arguments are malformed.
  std::optional<int64_t> (*timeout_ms)(Args args);
  // Returns the name of the queue in which the call waits. A key may have several queues, such as
  // one per consumer group. Each is served in order, independently of the others. If null, a key
  // has one queue.
  std::string (*queue)(Args args) = nullptr;
  // Returns the arguments for retrying the call, such as XREAD's with "$" replaced by an id. If
  // null, retries use the original arguments.
  std::vector<std::string> (*resolve)(Args args, const keyspace::Db& db) = nullptr;
  // For a call that can become ready merely because time passes (XREADGROUP CLAIM): returns the
  // milliseconds after which to check it again, or 0 for never. May be null. The caller holds the
  // stripes.
  int64_t (*recheck_ms)(Args args, const keyspace::Db& db) = nullptr;
  bool first_key_only = false;
  bool needs_key = false;  // The waiting call fails if its key is deleted.
};

}  // namespace kiwi::commands
