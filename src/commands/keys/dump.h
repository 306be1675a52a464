// Serializes and restores whole values, for DUMP, RESTORE, slot migration and imports.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "keyspace/rdb/values/decoder.h"

namespace kiwi::commands {

// Returns true if encoding the value would hold the stripe lock for too long.
bool IsSlowToDump(const keyspace::Object& object);
// Estimates the peak memory of encoding the value, including the result.
uint64_t BytesToDump(const keyspace::Object& object);
// Returns a function that encodes the value as it is now. The function needs no lock, and may be
// called only once.
std::function<std::string()> HoldForDump(const keyspace::Db& db, const keyspace::Object& object);

// Receives an encoded piece of a value and an estimate of its memory. Returns false to stop.
using PieceSink = FunctionRef<bool(std::string piece, size_t memory_bytes)>;
// A function that encodes a value and passes it to the sink in one or more pieces. It may be called
// only once, and must be called and destroyed without holding any stripe lock.
using HeldPieces = std::function<void(PieceSink)>;
// Works like HoldForDump, but encodes the value as a series of small pieces, which ExtendValue can
// reassemble.
HeldPieces HoldForDumpInPieces(const keyspace::Db& db, const keyspace::Object& object);

// How recently or how often a key was used, for LRU and LFU eviction. Negative numbers mean
// unknown.
struct KeyUsage {
  int64_t idle_s = -1;
  int64_t frequency = -1;  // At most 255.
};

// Stores `value` under `key`, replacing any old value. May move from `value`. `at_ms` is the expiry
// time on the replicated clock, or kNoExpiry; if that time has passed, the key is deleted instead.
// The caller must hold the key's stripe lock in exclusive mode.
void RestoreValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                  const KeyUsage& use);
// Works like RestoreValue, but appends to the key's value. Returns false if `value` has another
// type, or is a piece that cannot continue the stored value.
bool ExtendValue(keyspace::Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                 const KeyUsage& use);

// Decodes a DUMP payload and charges its cost. Returns false after replying with an error if the
// payload is malformed or expands beyond the budget. An uncompressed payload always fits.
bool PayloadArg(Context& ctx, std::string_view payload, rdb::DecodedValue* value);
// Returns an upper bound on the memory that storing `payload` adds. `head` are the command's
// arguments up to its key.
uint64_t GrowthOfPayload(Args head, std::string_view payload);

}  // namespace kiwi::commands
