// The table of all rules by which earlier releases applied their log entries. A log holds commands,
// so an entry must have the result that it had when it was written, in every later build. Code that
// has changed such a result asks Follows, and names its row here. Rows are never removed.
//
// A change of a record's encoding needs no row: engine/old_records.h translates it.
#pragma once

#include <cstdint>

#include "keyspace/feature_level.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// These are the values of AccessContext::feature_level for old entries. Version 0.9 logged level 1,
// and both 0.10 and 0.11 logged level 2, so BeginEntryAt (modified_cells.h) numbers them anew.
inline constexpr uint64_t kLevelOfVersion9 = 0;
inline constexpr uint64_t kLevelOfVersion10 = 1;
inline constexpr uint64_t kLevelOfVersion11 = 2;
inline constexpr uint64_t kLevelOfVersion12 = 3;

struct OldRule {
  uint64_t last_level;
};

constexpr bool Follows(uint64_t level, OldRule rule) { return level <= rule.last_level; }
inline bool Follows(const AccessContext& access, OldRule rule) {
  return Follows(access.feature_level, rule);
}
inline bool Follows(const Db& db, OldRule rule) { return Follows(db.access(), rule); }

namespace old {

// Lua charges nothing for collisions, rehashes, garbage collection or loading a program.
inline constexpr OldRule kCheapLua{kLevelOfVersion9};
// A NUL ends neither a pattern nor a reply, numbers are not cut to 32 bits as in Valkey, load
// raises the error of its reader, and string.dump accepts a C function.
inline constexpr OldRule kOwnLuaCorners{kLevelOfVersion9};
// BITFIELD and the stream commands charge nothing for repeated lookups and copies.
inline constexpr OldRule kCheapLookups{kLevelOfVersion9};
// Any number of scripts in one entry may use up their budgets.
inline constexpr OldRule kUncountedRunaways{kLevelOfVersion9};
// SPOP adds one change to the checksum of writes for each member.
inline constexpr OldRule kChangePerPoppedMember{kLevelOfVersion9};
// ENTRIESREAD and the lag of a consumer group may exceed the entries of the stream.
inline constexpr OldRule kUnboundedLag{kLevelOfVersion9};
// The id "+" of XREAD finds nothing if the last entry was deleted.
inline constexpr OldRule kLastIdMayBeDeleted{kLevelOfVersion9};
// Scripts and RESTORE know neither JSON nor search, and scripts do not know IMPORT.
inline constexpr OldRule kNoDocuments{kLevelOfVersion9};

// WATCH, MIGRATE and eviction judge a key by its cell (modified_cells.h).
inline constexpr OldRule kChangesByCell{kLevelOfVersion10};
// HSCAN, SSCAN and ZSCAN run from the last position to the first.
inline constexpr OldRule kScanByPosition{kLevelOfVersion10};
// A cursor of SCAN has 39 bits of the hash.
inline constexpr OldRule kLongCursors{kLevelOfVersion10};
// JSON.MSET skips a path whose parent is missing.
inline constexpr OldRule kPartialJsonMset{kLevelOfVersion10};
// Integers beyond 64 bits and the path $.1 are errors, and FORMAT is no option of JSON.GET.
inline constexpr OldRule kStrictJson{kLevelOfVersion10};
// The member that converts a sorted set to a tree gets the score 0 instead of -0.
inline constexpr OldRule kUnsignedZeroScore{kLevelOfVersion10};
// An idle time of 0 does not match an entry that was delivered in the future.
inline constexpr OldRule kSignedIdleTime{kLevelOfVersion10};
// RESTORE refuses every payload of a newer version than Redis 8.8 or Valkey 9 write.
inline constexpr OldRule kKnownPayloadVersions{kLevelOfVersion10};
// A script that writes may not call INFO, and redis.REDIS_VERSION is 7.2.4.
inline constexpr OldRule kRedisVersion72{kLevelOfVersion10};
// A script that writes may not call MEMORY USAGE.
inline constexpr OldRule kNoMemoryEstimates{kLevelOfVersion10};
// Scripts know neither EVENTS nor HOTKEYS, and only five search commands.
inline constexpr OldRule kFewerCommands{kLevelOfVersion10};
// The libraries of another shard are compiled by the rules of version 0.9.
inline constexpr OldRule kCheapSharedLibraries{kLevelOfVersion10};
// A stored user keeps the names raft.snapshot and raft.void. Guards hold the digest of that text.
inline constexpr OldRule kAliasesInUsers{kLevelOfVersion10};

// Only scripts count as runaways.
inline constexpr OldRule kOnlyScriptsRunAway{kLevelOfVersion11};
// COPY to another database, new consumers and definitions of indexes are charged less.
inline constexpr OldRule kCheapGrowth{kLevelOfVersion11};
// A script is charged only the estimated growth of its writes.
inline constexpr OldRule kUnmeasuredScripts{kLevelOfVersion11};
// The heap of a script does not follow apply-growth-limit.
inline constexpr OldRule kFullLuaHeap{kLevelOfVersion11};
// JSON.NUMINCRBY, JSON.NUMMULTBY, FT.ALIASADD and FT.ALIASUPDATE do not count as adding memory.
inline constexpr OldRule kFewerCommandsGrow{kLevelOfVersion11};
// The ACL categories @admin and @dangerous have no search commands.
inline constexpr OldRule kHarmlessSearch{kLevelOfVersion11};
// tonumber leaves the prefix 0b to the C library, which accepts it from glibc 2.38 on.
inline constexpr OldRule kLibraryParsesBinary{kLevelOfVersion11};
// The error for a regular expression in a JSON path says that they are not supported.
inline constexpr OldRule kNoJsonPatterns{kLevelOfVersion11};
// MAXLEN trims unread events without a record of the loss, and must fit a quarter of maxmemory.
inline constexpr OldRule kCappedEvents{kLevelOfVersion11};

// Users have no priority.
inline constexpr OldRule kNoUserPriorities{kLevelOfVersion12};

// A function may change the state of its library, and the change is discarded.
inline constexpr OldRule kUnguardedLibraries{kLevelOfVersion13};
// DUMP of a stream states an unknown number of elements in each listpack.
inline constexpr OldRule kUncountedListpacks{kLevelOfVersion13};
// Users have no limits on their connections and their work.
inline constexpr OldRule kNoUserLimits{kLevelOfVersion13};

}  // namespace old
}  // namespace kiwi::keyspace
