// Bounds the time to apply a log entry that holds many calls of a faulty command, transaction or
// script.
//
// A runaway is a call that exhausts its work budget, which takes seconds. One entry may hold
// thousands of runaways, and a node can neither checkpoint nor shut down in the middle of an entry.
// So after kRunawaysMax of them, the rest of the entry gets a reduced budget (Budget::ForEntry):
//
// - A cheap write fits into that budget and succeeds. An expensive write fails with BUSY.
// - A script fails with BUSY before it starts, because stopping it would leave partial writes.
// - A transaction is checked against the budget before its first command runs.
//
// Each user with an ACL rule apply-work-limit has a count of its own, so that its runaways refuse
// nobody else. All other users share one count.
//
// A write that may add much memory gets an entry of its own, so a count per entry does not limit a
// series of such writes. The client's node therefore also refuses the rest of a batch after a few
// entries with runaways. Only the applier may call these functions.
#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/keyspace.h"

namespace kiwi::commands {

inline constexpr uint64_t kRunawaysMax = 3;
inline constexpr std::string_view kAfterRunaways =
    "BUSY The command was not run, because several commands just before it exceeded their limit";

// Returns false for entry 1, at whose index an adoption replays a whole AOF, and for entries of
// 0.11 or older. The rule then covers only scripts.
bool CountsAllRunaways(const keyspace::AccessContext& access);
// Returns the runaways so far of the entry that is being applied, as they count for its current
// user.
uint64_t CountRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access);
// Counts a runaway of the entry that is being applied.
void NoteRunaway(keyspace::Metadata& metadata, const keyspace::AccessContext& access);
// Returns true if the entry that is being applied has had too many runaways, `times` over.
bool FollowsRunaways(const keyspace::Metadata& metadata, const keyspace::AccessContext& access,
                     unsigned times = 1);

}  // namespace kiwi::commands
