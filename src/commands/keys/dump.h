// Serializes and restores whole values, for DUMP, RESTORE and slot migration.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"
#include "keyspace/rdb/values/decoder.h"

namespace kiwi::commands {

// Returns true if encoding the value would hold its stripe for too long.
bool IsSlowToDump(const keyspace::Object& object);
// Returns a function that encodes the value as it is now. The function needs no lock, and may be
// called only once.
std::function<std::string()> HoldForDump(const keyspace::Db& db, const keyspace::Object& object);

// Receives an encoded piece of a value and an estimate of its memory. Returns false to stop.
using PieceSink = FunctionRef<bool(std::string piece, size_t memory_bytes)>;
// Encodes a value and passes it to a sink in one or more pieces. May be called only once. No stripe
// may be held when it runs or is destroyed.
using HeldPieces = std::function<void(PieceSink)>;
// Works like HoldForDump, but encodes the value as a series of small pieces. ExtendValue joins them
// again.
HeldPieces HoldForDumpInPieces(const keyspace::Db& db, const keyspace::Object& object);

// How recently or how often a key was used, for LRU and LFU eviction. Negative numbers mean
// unknown.
struct KeyUsage {
  int64_t idle_s = -1;
  int64_t frequency = -1;  // At most 255.
};

// Stores `value` under `key` in place of any old value, and may move from `value`. `at_ms` is the
// expiry on the replicated clock, or kNoExpiry. If it has passed, the key is only deleted. The
// caller holds the stripe exclusively.
void RestoreValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                  const KeyUsage& use);
// Works like RestoreValue, but appends to the key's value. Returns false if `value` has another
// type, or is a stream piece that does not continue the stored stream.
bool ExtendValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                 const KeyUsage& use);

}  // namespace kiwi::commands
