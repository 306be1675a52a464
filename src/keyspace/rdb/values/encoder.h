// Encodes values and function libraries. An encoded value is a type code followed by the data;
// SealPayload turns it into a DUMP payload.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "keyspace/keyspace.h"
#include "keyspace/object.h"
#include "keyspace/types/stream.h"
#include "keyspace/types/type.h"

namespace kiwi::rdb {

// The recipient of an encoded value, which limits the RDB types that may be used. A replica may be
// as old as Redis 7.0, so streams for replicas omit the consumers' active times and the state of
// XADD IDMP.
enum class Audience : uint8_t { kClient, kReplica };

// Encodes a value. The caller must hold the key's stripe lock. `access` is used to convert the
// value's timestamps to Unix time.
std::string EncodeValue(const keyspace::Object& object, const keyspace::AccessContext& access,
                        Audience audience = Audience::kClient);

// The functions for single types need no stripe lock if the caller passes a copy of the value, or a
// cursor from HoldElements.
std::string EncodeString(std::string_view bytes);
std::string EncodeDocument(std::string_view text);  // Takes JSON text.
std::string EncodeStream(const keyspace::Stream& stream, const keyspace::AccessContext& access,
                         Audience audience = Audience::kClient);
// Encodes a list, set, sorted set or hash. `cursor` must have been opened with EncodedRange(type).
std::string EncodeCollection(keyspace::Type type, const keyspace::ElementCursor& cursor,
                             const keyspace::AccessContext& access);
// Returns the range of all elements, in the order in which Redis writes them.
keyspace::ElementRange EncodedRange(keyspace::Type type);

// Returns all function libraries, each as an RDB record with Opcode::kFunction.
std::string EncodeFunctions(keyspace::Keyspace& keyspace);

// Returns the key's DUMP payload, or "" if the key does not exist. The caller must hold the key's
// stripe lock.
std::string DumpKey(const keyspace::Db& db, std::string_view key);
// Returns the payload of FUNCTION DUMP.
std::string DumpFunctions(keyspace::Keyspace& keyspace);

}  // namespace kiwi::rdb
