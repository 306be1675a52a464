// Compares keys by their DUMP payloads, whatever encoding and version each server uses.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "ctl/queries.h"

namespace kiwi::ctl {

// Allowance for clock skew when expiry times are compared.
inline constexpr int64_t kExpiryToleranceMs = 2000;

struct KeyState {
  std::string payload;        // As from DUMP; empty if the key does not exist.
  int64_t expires_at_ms = 0;  // Unix time, or 0 for never.
};

// Reads the states of keys. Held times of keys are returned as released. A server before Redis 7.0
// knows only `durations`, which count from now_ms. kInvalidArgument: the server refused.
Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys, bool durations,
                                            int64_t now_ms);

// Describes how the key in Kiwi differs from the one in the source, or returns an empty string. Ignores keys
// and fields that expire within a few seconds, and state that replicas do not get either: a stream's
// counters, idle times and idle consumers, and the cached size of a HyperLogLog.
std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms);

// Applies `convert` to the Unix expiry time of each hash field. Leaves other payloads unchanged.
void ConvertFieldExpiries(int64_t (*convert)(int64_t at_ms), std::string* payload);

}  // namespace kiwi::ctl
