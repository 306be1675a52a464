// Takes whole values out of the keyspace and puts them in, for DUMP, RESTORE and the migration of slots.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <string_view>

#include "keyspace/keyspace.h"
#include "rdb/values/decoder.h"

namespace kiwi::commands {

// Returns true if encoding the value would hold its stripe for too long.
bool IsSlowToDump(const keyspace::Object& object);
// Returns a function that encodes the value as it is now. The function needs no lock and runs once.
std::function<std::string()> HoldForDump(const keyspace::Db& db, const keyspace::Object& object);
// Is like HoldForDump, but splits a collection into small ones, which ExtendValue joins again. There is at least
// one piece.
std::function<std::deque<std::string>()> HoldForDumpInPieces(const keyspace::Db& db,
                                                             const keyspace::Object& object);

// Tells eviction how a key has been used. Negative numbers are unknown.
struct KeyUsage {
  int64_t idle_s = -1;
  int64_t frequency = -1;  // It is at most 255.
};

// Replaces the key by `value`, which it may move from. `at_ms` is a time of the replicated clock, or kNoExpiry. A
// value that has expired only deletes the key. The caller holds the key's stripe exclusively.
void RestoreValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                  const KeyUsage& use);
// Is like RestoreValue, but keeps the elements that the key has. Returns false if they are of another type.
bool ExtendValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                 const KeyUsage& use);

}  // namespace kiwi::commands
