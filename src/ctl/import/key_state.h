// Compares keys by their DUMP payloads, whatever encoding and version each server uses.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "ctl/queries.h"

namespace kiwi::ctl {

// Times that differ by no more than this are equal, because clocks differ.
inline constexpr int64_t kExpiryToleranceMs = 2000;

struct KeyState {
  std::string payload;        // The payload is empty if the key does not exist.
  int64_t expires_at_ms = 0;  // The key expires at this Unix time, or never if it is 0.
};

// Reads the states of keys. Held times of keys are returned as released. A server before Redis 7.0
// knows only `durations`, which count from now_ms. kInvalidArgument: the server refused.
Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys, bool durations,
                                            int64_t now_ms);

// Says how the key in Kiwi differs from the one in the source, or returns an empty string. Keys and
// fields that expire within a few seconds do not count. Neither does what no replica gets: a
// stream's counters, idle times and idle consumers, and the cached size of a HyperLogLog.
std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms);

// Replaces the Unix time of each hash field that expires. Other payloads stay as they are.
void ConvertFieldExpiries(int64_t (*convert)(int64_t at_ms), std::string* payload);

}  // namespace kiwi::ctl
