// The payload of DUMP and RESTORE: a value in the layout of Redis's RDB files, version 10, with a
// version and a checksum behind it, so that values travel between Redis and Kiwi.
//
// Written: strings (type 0), sets as members (2), hashes as field-value pairs (4), sorted sets (5), lists as
// listpacks (18) and streams (19). Read besides, so that the values of Redis 2.6 to 7.2 can move here: lists as
// elements (1) and as one or several ziplists (10, 14), sets as integers (11) and listpacks (20), hashes and
// sorted sets as listpacks (16, 17) and ziplists (13, 12), hashes as zipmaps (9), sorted sets with scores as text
// (3), the streams of before Redis 7.0 (15) and of 7.2 (21), and strings packed as integers or by LZF.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/object.h"
#include "keyspace/types/element_cursor.h"
#include "keyspace/types/stream.h"

namespace kiwi::commands {

struct DumpedValue {
  keyspace::Type type = keyspace::Type::kString;
  std::string string;
  // The fields of a hash, or the members of a set (without values) or sorted set (with the 8 bytes of its score). There is
  // at least one, and none twice.
  std::vector<std::pair<std::string, std::string>> fields;
  std::vector<std::string> elements;  // of a list, at least one
  keyspace::Stream stream;            // with Unix times
};

// The payload of a key, whose stripe the caller holds. Empty: there is no such key.
std::string DumpKey(const keyspace::Db& db, std::string_view key);
// The payload of all functions.
std::string DumpFunctions(keyspace::Keyspace& keyspace);

std::string EncodeStringDump(std::string_view bytes);
// The walks visit all elements.
std::string EncodeListDump(const keyspace::ElementCursor& cursor);
std::string EncodeSetDump(const keyspace::ElementCursor& cursor);
std::string EncodeZsetDump(const keyspace::ElementCursor& cursor);
std::string EncodeHashDump(const keyspace::ElementCursor& cursor);

// Whether the payload ends in a version that we read and in its checksum.
bool VerifyDump(std::string_view payload);
// How much memory the value may take at most, whatever the payload: packed strings grow.
uint64_t DumpedBytesMax(std::string_view payload);
// Decodes a verified payload, which may still be anything. False: not a value.
bool DecodeDump(std::string_view payload, DumpedValue* value);
double ScoreOf(std::string_view bytes);  // as the value of a member in DumpedValue

}  // namespace kiwi::commands
