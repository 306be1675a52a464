// Limits the damage of a faulty command, transaction or script that arrives many times.
//
// A runaway is a call that uses up its budget, which takes seconds. One log entry may hold
// thousands of them, and a node can neither checkpoint nor stop within an entry. So after a few
// runaways, the rest of their entry gets a reduced budget (Budget::ForEntry). Cheap writes still
// fit, and the others get BUSY, as they would in Redis. A script cannot be stopped without leaving
// partial writes, so it does not start at all, and a transaction is judged before it starts. Writes
// that may add much memory get an entry each, so the client's node also refuses the rest of a batch
// after a few entries with runaways. Only the applier may call these functions.
#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/keyspace.h"

namespace kiwi::commands {

inline constexpr uint64_t kRunawaysMax = 3;
inline constexpr std::string_view kAfterRunaways =
    "BUSY The command was not run, because several commands just before it exceeded their limit";

// Returns false for entry 1, at whose index an adoption replays a whole AOF. The rule then covers
// only scripts.
bool CountsAllRunaways(const keyspace::AccessContext& access);
// Returns the runaways so far of the entry that is being applied.
uint64_t CountRunaways(const keyspace::Metadata& metadata, uint64_t log_index);
// Counts a runaway of the entry that is being applied.
void NoteRunaway(keyspace::Metadata& metadata, const keyspace::AccessContext& access);
// Returns true if the entry that is being applied has had too many runaways, `times` over.
bool FollowsRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access,
                     unsigned times = 1);

}  // namespace kiwi::commands
