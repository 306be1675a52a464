// Reads keys as DUMP payloads, and compares them regardless of the encoding and version of each
// server.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// Allowance for clock skew when expiry times are compared.
inline constexpr int64_t kExpiryToleranceMs = 2000;

struct KeyState {
  std::string payload;          // As from DUMP; empty if the key does not exist.
  int64_t expires_at_ms = 0;    // Unix time, or 0 for never.
  std::string unreadable = {};  // If set, the reason why the value cannot be read or restored.
};

struct KeyReadOptions {
  bool durations = false;  // The server lacks PEXPIRETIME, as Redis does before 7.0.
  bool dump = true;
  // Allows building the payload from ordinary read commands instead of DUMP. This happens if `dump`
  // is false, or if DUMP fails or returns an unknown format.
  bool plain_reads = false;
  Clock* clock = nullptr;  // Required for `durations`, and for reads without DUMP.
};

// Returns the state of each key, with held expiry times converted back to real ones
// (held_expiry.h). An expiry time computed from a TTL may be late, but is never early. The reads
// are not atomic. Returns kInvalidArgument if the server refuses the read commands.
Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys,
                                            const KeyReadOptions& options = {});

// Returns true for the RDB encoding of a hash without fields, which a failed HINCRBYFLOAT leaves in
// Redis 6.2. Such a key counts as missing, as it does when a later version of Redis loads it.
bool IsEmptyHash(std::string_view body);

// Describes how the key in Kiwi differs from the one in the source, or returns an empty string.
// Ignores keys and fields that expire within a few seconds, and state that replicas do not get
// either: a stream's counters, idle times and idle consumers, and the cached size of a HyperLogLog.
//
// `old_source` also ignores pending stream entries whose message is deleted. XCLAIM keeps these
// before Redis 7.0, and drops them in later versions and in Kiwi.
std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms,
                       bool old_source = false);

// Hashes that do not depend on the encoding of a value. Both are 0 for a missing key.
struct KeyDigest {
  uint64_t value = 0;           // Equal on all servers.
  uint64_t field_expiries = 0;  // Comparable only within one server, because clocks differ.

  bool operator==(const KeyDigest&) const = default;
};
KeyDigest DigestOf(const KeyState& key);

// Applies `convert` to the Unix expiry time of each hash field. Leaves other payloads unchanged.
void ConvertFieldExpiries(int64_t (*convert)(int64_t at_ms), std::string* payload);

// Returns true if the DUMP payload is a hash whose fields may have expiry times.
bool HasExpiringFields(std::string_view payload);

}  // namespace kiwi::ctl
