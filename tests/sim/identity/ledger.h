// Checks of acknowledged and lost writes. README.md states the invariants and their limits.
#pragma once

#include <cstddef>
#include <span>

#include "raft/identity/recovery.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Returns true if a higher generation of the shard has begun.
bool IsSuperseded(const State& state, const raft::Membership& group);
// Notes a bootstrap record for a new cluster, and checks that its nodes do not belong to an
// existing cluster.
void NoteBootstrap(State& state, const JoinToken& record);
// Notes in the job which writes the backups `files` must bring back.
void PromiseRestore(const State& state, std::span<const Log> files, JobContext* context);
// Checks a job that is about to be committed.
void NoteJob(State& state, const JobContext& context);
// Checks that a node may store `job` in place of the one that it has.
void NoteStored(State& state, int machine, const Job& job);
// Notes what the final plan of a part promises, and checks it against the agreed plan and the real
// state of the nodes.
void NotePlan(State& state, const JobContext& context, size_t index, const RecoveryPlan& plan);
// Checks that no job has come to rest halfway without saying so.
void CheckJobs(State& state);
// Call when a disk accepts a join token, with the log that it begins with. The first disk of a
// generation must have the writes that the plan promised to keep. Any other write may then be lost.
void NoteToken(State& state, int machine, const JoinToken& token, const Log& log);
// Notes that a copy of a disk has decided something in its generation.
void NoteCopy(State& state, const Drive& copy);
// Notes that a leader deals with another shard.
void NoteDealings(State& state, int leader);
// Notes that a witness has confirmed a shard.
void NoteConfirmed(State& state, int witness, int leader);
// Notes that a shard serves without its witness, and checks that no shard in reach knows better.
void NoteWaiver(State& state, int leader);
// Checks that the leader may serve the slot. Returns false if the limits in README.md exempt its
// writes from the checks.
bool CheckService(State& state, int leader, int slot);

Writes WritesIn(const State& state, const shards::SlotSet& slots);

}  // namespace kiwi::identity::sim
