// How a command waits that finds nothing to take: BLPOP and its kin. The handler itself never waits: it
// answers null, as inside MULTI. Waiting is the server's part (blocked_clients.h).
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

// Valkey refuses a timeout that overflows when the Unix time is added. This limit needs no clock.
inline constexpr int64_t kTimeoutMsMax = INT64_MAX - (int64_t{1} << 41);
inline constexpr std::string_view kTimeoutOutOfRange = "ERR timeout is out of range";

struct Blocking {
  static constexpr size_t kAllClients = SIZE_MAX;
  // With needs_key: all clients are told that the group they wait for is gone.
  static constexpr size_t kGone = SIZE_MAX;

  keyspace::Type type;  // of the keys that it waits for
  // Returns how many clients of a queue (see below) a key of that type can serve at once.
  size_t (*servable)(const keyspace::Object& object, std::string_view queue);
  // Changes when something comes to the key; else its changes serve nobody. Null: every change may.
  uint64_t (*version)(const keyspace::Object& object) = nullptr;
  // Returns true if the command would answer at once, by what it waits for or by an error. The stripes of its
  // keys are held.
  bool (*ready)(Args args, const keyspace::Db& db);
  // Returns how long to wait in milliseconds, 0 for ever. Empty: not at all, or the arguments are wrong;
  // the handler answers.
  std::optional<int64_t> (*timeout_ms)(Args args);
  // Returns the queue within a key: its clients are served one after the other, apart from the clients of other
  // queues. Null: the key has one queue.
  std::string (*queue)(Args args) = nullptr;
  // Returns the arguments with which the command goes on waiting. Null: they stay.
  std::vector<std::string> (*resolve)(Args args, const keyspace::Db& db) = nullptr;
  bool first_key_only = false;  // it does not wait for the keys behind
  bool needs_key = false;       // it ends with an error when the key goes
};

}  // namespace kiwi::commands
