// Checks of acknowledged and lost writes. README.md states the invariants and their limits.
#pragma once

#include "identity_sim/state.h"
#include "raft/identity/recovery.h"

namespace kiwi::identity::sim {

// Returns true if a higher generation of the group has been born.
bool IsSuperseded(const State& state, const raft::Membership& group);
// Notes a bootstrap record for a new cluster, and checks that no old one is in the way.
void NoteBootstrap(State& state, const JoinToken& record);
// Notes what a confirmed plan promises, and checks that it is true to the nodes.
void NotePlan(State& state, const RecoveryRequest& request, const RecoveryPlan& plan);
// Call when a disk takes a join token, with the log that it begins with. The first one of a
// generation must keep the promises of the plan. All other losses are then forgiven.
void NoteToken(State& state, int machine, const JoinToken& token, const Log& log);
// Notes that a copy of a disk has decided something in its generation.
void NoteCopy(State& state, const Drive& copy);
// Notes that a leader deals with another shard.
void NoteDealings(State& state, int leader);
// Notes that a witness has confirmed a shard.
void NoteConfirmed(State& state, int witness, int leader);
// Checks that the leader may serve the slot. Returns false if its writes are outside the limits.
bool CheckService(State& state, int leader, int slot);

Writes WritesIn(const State& state, const shards::SlotSet& slots);

}  // namespace kiwi::identity::sim
