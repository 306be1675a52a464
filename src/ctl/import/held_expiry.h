// Keeps keys and hash fields from expiring in Kiwi while an import replays commands.
//
// Commands arrive late, the first ones by as long as the import of the data took. If Kiwi expired a key by itself,
// a command that extended its life in the source would come too late: a session that somebody uses would be gone, or
// left with only the field that was written last. So the times arrive about 5500 years late, and the source's
// DEL removes what expires, as in a replica. ReleaseExpiries sets the right times at the end.
//
// A held time can be recognised by its size. So releasing needs no other state, and can be repeated.
#pragma once

#include <cstdint>
#include <string>

#include "ctl/queries.h"

namespace kiwi::ctl {

// Convert Unix times in milliseconds. Times after the year 2286 need no holding, and stay as they are.
int64_t HeldTime(int64_t at_ms);
int64_t ReleasedTime(int64_t at_ms);

// Holds the times in a command of a replication stream or an AOF.
void HoldExpiry(int64_t now_ms, Command* command);
// Holds the times of the hash fields in a DUMP payload. Other payloads stay as they are.
void HoldFieldExpiries(std::string* payload);

// Releases all held times in Kiwi. Clients may use the keys meanwhile. Returns how many times were held.
Result<uint64_t> ReleaseExpiries(Queryable* kiwi);

}  // namespace kiwi::ctl
