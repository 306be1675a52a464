// Limits the damage of a faulty script that arrives many times.
//
// A runaway is a call that uses up its budget, which takes seconds. One log entry may hold
// thousands of them, and a node can neither checkpoint nor stop within an entry. So after a few
// runaways, the remaining scripts of their entry are refused. Redis answers BUSY in that situation.
//
// Only the applier may call these functions, with all stripes locked exclusively.
#pragma once

#include <string_view>

#include "keyspace/keyspace.h"

namespace kiwi::commands {

inline constexpr std::string_view kAfterRunaways =
    "BUSY The script was not run, because several scripts just before it exceeded their limit";

// Counts a runaway of the entry that is being applied.
void NoteRunaway(keyspace::Records& records, const keyspace::AccessContext& access);
// Returns true if a script of the entry that is being applied must be refused with kAfterRunaways.
bool FollowsRunaways(const keyspace::Records& records, const keyspace::AccessContext& access);

}  // namespace kiwi::commands
