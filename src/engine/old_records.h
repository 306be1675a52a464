// Translates the log records of versions 0.9 and 0.10 into today's encoding, so that no other code
// knows theirs. The log itself is never rewritten. keyspace/old_rules.h lists the changed results.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi::engine {

// Returns an entry's `records` in today's encoding. `level` is from keyspace::LevelOfEntry. The
// result points into `records` or *buffer. Records that do not decode are returned unchanged, so
// that their reader reports the error.
std::string_view TranslateRecords(std::string_view records, uint64_t level, std::string* buffer);

// Works like TranslateRecords, for a reader that only inspects the log, and has no keyspace to tell
// 0.10 from 0.11. `logged_level` is that of the envelope. The two differ only in watched keys, so
// this takes the encoding in which the records decode.
std::string_view TranslateForInspection(std::string_view records, uint64_t logged_level,
                                        std::string* buffer);

}  // namespace kiwi::engine
