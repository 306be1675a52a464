// Reads keys as DUMP payloads, splits them into pieces, and compares them regardless of the
// encoding and version of each server. This is the only part of the import that knows the data
// types.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

// --- listing keys; a refusal of INFO, SCAN or EXISTS is kInvalidArgument ---

using Keys = std::vector<std::string>;
using DbKey = std::pair<uint64_t, std::string>;
using PageVisitor = FunctionRef<Status(uint64_t db, const Keys& keys)>;

// Returns database 0, because some services do not count their keys, and all others that hold keys.
Result<std::set<uint64_t>> ListDatabases(Queryable* server);
Result<uint64_t> CountKeys(Queryable* cluster);
// Visits the keys of all parts and databases, a page at a time. A key may appear twice.
Status ScanAllKeys(Queryable* cluster, PageVisitor visit);
// Sends `command` once for each key, with the key as its last argument.
Result<Replies> AskForEachKey(Queryable* server, uint64_t db, const Command& command,
                              const Keys& keys);
// Returns those of `keys` that the server lacks, except those that it redirects to another shard.
Result<Keys> MissingKeys(Queryable* server, uint64_t db, const Keys& keys);
// Visits `keys` in pages, each of one database.
Status ForEachPage(const std::set<DbKey>& keys, PageVisitor visit);

// --- reading and comparing values ---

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

// Returns the state of each key. An expiry time computed from a TTL may be late, but is never
// early. The reads are not atomic. Returns kInvalidArgument if the server refuses the read
// commands.
Result<std::vector<KeyState>> ReadKeyStates(Queryable* server, uint64_t db,
                                            const std::vector<std::string>& keys,
                                            const KeyReadOptions& options = {});

// Like ReadKeyStates, but takes constant time: the payload holds only the key's type and length.
Result<KeyState> ReadOutline(Queryable* server, uint64_t db, const std::string& key, Clock* clock);

// Returns true if Kiwi can import keys for which TYPE gives this name.
bool IsKnownType(std::string_view type);
// Returns true for a stream, whose consumer groups change without an invalidation message.
bool ChangesSilently(std::string_view payload);

struct DifferenceOptions {
  // Ignores pending stream entries whose message is deleted. XCLAIM keeps these before Redis 7.0,
  // and drops them in later versions and in Kiwi.
  bool old_source = false;
  // Compares a HyperLogLog like any string, which suits a key that was copied and not replayed.
  bool exact_strings = false;
};

// Describes how the key in Kiwi differs from the one in the source, or returns an empty string.
// Ignores keys and fields that expire within a few seconds, and state that replicas do not get
// either: a stream's counters, idle times and idle consumers, and the cached size of a HyperLogLog.
std::string Difference(const KeyState& source, const KeyState& kiwi, int64_t now_ms,
                       DifferenceOptions options = {});

// Splits an encoded value as a slot migration does. Returns a DUMP payload for RESTORE, followed by
// those for IMPORT APPEND, or nothing if the value is malformed. Needs about three times the
// value's size in memory.
std::vector<std::string> SplitIntoPieces(std::string body);

}  // namespace kiwi::ctl
