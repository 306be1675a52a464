// Describes a connection for CLIENT LIST, and filters connections for CLIENT LIST and CLIENT KILL.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/scheduler/priority.h"

namespace kiwi::commands {

// The types that CLIENT LIST and CLIENT KILL accept. Traffic between nodes does not use client
// connections, so only CLIENT LIST's line for the link to the leader is a kMaster.
enum class ClientType : uint8_t { kNormal, kPubsub, kMaster, kReplica };

// Selects which acknowledged writes a read is guaranteed to see (docs/decisions/017): all of them
// (kLinearizable), those older than max_staleness_ms (kBounded), or no guarantee (kAny).
enum class ReadLevel : uint8_t { kLinearizable, kBounded, kAny };

struct ReadConsistency {
  ReadLevel level = ReadLevel::kLinearizable;
  uint32_t max_staleness_ms = 0;  // Only for kBounded.
};
inline constexpr uint32_t kMaxStalenessMs = 86'400'000;

// Returns the arguments of CLIENT CONSISTENCY, such as "linearizable", "bounded 500" or "any".
std::string ReadConsistencyText(const ReadConsistency& consistency);

inline constexpr std::string_view kInvalidClientName =
    "ERR Client names cannot contain spaces, newlines or special characters.";
// Returns true if `name` is printable ASCII without spaces, and so cannot corrupt a CLIENT LIST
// line. An empty name is valid.
bool ValidClientName(std::string_view name);

// A snapshot of one connection. See https://redis.io/commands/client-list
struct ClientInfo {
  uint64_t id = 0;
  uint64_t node = 0;    // The id of the node to which the client is connected.
  std::string address;  // "127.0.0.1:50312", or "/path:0" for a Unix socket.
  std::string local_address;
  int fd = -1;
  std::string name = {};
  std::string library_name = {};
  std::string library_version = {};
  std::string user = "default";
  int64_t age_s = 0;
  int64_t idle_s = 0;
  ClientType type = ClientType::kNormal;
  scheduler::Priority priority = scheduler::Priority::kNormal;
  int db = 0;
  int resp_version = 2;
  int subscriptions = 0;
  int pattern_subscriptions = 0;
  int shard_subscriptions = 0;
  int queued_commands = -1;  // -1 outside MULTI.
  size_t watched_keys = 0;
  size_t query_bytes = 0;  // Received bytes that are not yet being executed.
  size_t query_free_bytes = 0;
  size_t argument_bytes = 0;  // Input of the executing command.
  size_t queued_bytes = 0;    // Commands queued by MULTI.
  size_t reply_buffer_bytes = 0;
  size_t reply_buffer_peak = 0;
  size_t unsent_replies = 0;  // Reported as oll: 1 if any output is unsent, otherwise 0.
  size_t unsent_bytes = 0;
  size_t memory_bytes = 0;  // All buffers, and the connection itself.
  uint64_t input_bytes = 0;
  uint64_t output_bytes = 0;
  uint64_t commands_run = 0;
  std::string last_command =
      {};  // A full name such as "client|list". Empty before the first command.
  bool close_after_reply = false;
  bool close_soon = false;
  bool transaction_dirty = false;  // A watched key has changed, so EXEC will fail.
  bool unix_socket = false;
  bool read_only = false;  // Set by READONLY.
  bool no_evict = false;
  bool no_touch = false;
  bool follows_redirects = false;  // Set by CLIENT CAPA REDIRECT.
  bool blocked = false;
  bool monitor = false;
  bool synchronized = false;  // The replica has finished its initial sync.
  uint64_t acknowledged = 0;  // The stream offset that a replica has acknowledged.
  // The address that a replica has announced with REPLCONF. Empty and 0 if it has announced none.
  std::string announced_host = {};
  int announced_port = 0;
  bool tracking = false;  // Set by CLIENT TRACKING ON.
  bool tracks_prefixes = false;
  bool redirect_broken = false;
  int64_t tracking_redirect = -1;  // -1 if tracking is off.

  // Returns `address` without its port and brackets, or an empty string for a Unix socket.
  std::string_view ip() const;
};

// Returns the letters of the field `flags` in CLIENT LIST.
std::string ClientFlags(const ClientInfo& client);
// Returns one line of CLIENT LIST, without the line break.
std::string FormatClientInfo(const ClientInfo& client);

// A filter that matches a connection only if all of the conditions that are set hold.
struct ClientFilter {
  std::vector<uint64_t> ids;  // Sorted. Empty matches all.
  std::optional<ClientType> type;
  std::string address;  // Empty matches all.
  std::optional<std::string> user;
  uint64_t except_id = 0;                            // Client id to leave out, or 0.
  std::function<bool(const ClientInfo&)> condition;  // May be empty.

  bool Matches(const ClientInfo& client) const;
};

}  // namespace kiwi::commands
