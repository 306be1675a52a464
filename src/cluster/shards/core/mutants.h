// Deliberate bugs in slot migration, which the simulator (tests/sim/shards) must detect. They exist
// only in the simulator; elsewhere KIWI_SHARD_MUTANT(x) is the constant false.
#pragma once

// X(name, description of the bug)
#define KIWI_SHARD_MUTANTS(X)                                                               \
  X(kStartNotSynced, "the copy begins before its start is durable")                         \
  X(kOutcomeNotSynced, "the target learns the outcome before it is durable")                \
  X(kChangesNotSent, "keys that change during the copy are not sent again")                 \
  X(kCommitAfterAbort, "a late commit overrides an abort")                                  \
  X(kAbortAfterCommit, "a late abort overrides a commit")                                   \
  X(kReadyTargetGivesUp, "a ready target gives up by itself")                               \
  X(kChunksInAnyOrder, "the target stores a chunk before an earlier one")                   \
  X(kLateBeginAccepted, "the target forgets an abort of a migration that it has not begun") \
  X(kOldKeysKept, "the target keeps the keys of an aborted copy")                           \
  X(kFlushIgnored, "the target does not notice that its copy was flushed")                  \
  X(kWitnessSkipped, "the target activates before the witness has logged the commit")       \
  X(kEpochNotRaised, "the commit keeps the epoch of the slots")

#ifdef KIWI_MUTANTS
#include <cstdint>

namespace kiwi::shards {

enum class Mutant : uint8_t {
  kNone,
#define KIWI_SHARD_MUTANT_NAME(name, what) name,
  KIWI_SHARD_MUTANTS(KIWI_SHARD_MUTANT_NAME)
#undef KIWI_SHARD_MUTANT_NAME
};

// Not atomic, because the simulator has one thread.
inline Mutant active_mutant = Mutant::kNone;

}  // namespace kiwi::shards

#define KIWI_SHARD_MUTANT(name) (::kiwi::shards::active_mutant == ::kiwi::shards::Mutant::name)
#else
#define KIWI_SHARD_MUTANT(name) false
#endif
