// Planted bugs, at least one for each rule. The simulator must find each. They distort what the
// real rules are told, or how their decisions are carried out, so src/raft/identity has no code for
// them.
#pragma once

#include <cstdint>

// X(name, layout to search, description of the bug)
#define KIWI_IDENTITY_MUTANTS(X)                                                                   \
  X(kSilentPeerIgnored, "files",                                                                   \
    "an uninitialized node bootstraps although a peer does not answer")                            \
  X(kListIgnored, "five", "create leaves out a listed peer")                                       \
  X(kCallerIgnored, "grown", "an uninitialized node bootstraps although a cluster calls it")       \
  X(kWipeKeepsDiskId, "chart", "a wiped disk keeps its id, so a record works twice")               \
  X(kRecordNotStored, "chart", "the job forgets its bootstrap record")                             \
  X(kAnyDiskVotes, "files", "a disk votes although the membership names another")                  \
  X(kClusterIdIgnored, "files", "a disk of another cluster takes a join token")                    \
  X(kAnyNodeAppointed, "files", "replace wipes another member")                                    \
  X(kFenceIgnored, "files", "a fenced node keeps serving")                                         \
  X(kFenceNotDurable, "files", "a restart lifts the fence")                                        \
  X(kNoGreeting, "files", "old disks are not fenced when they meet a later generation")            \
  X(kDonorByLength, "files", "the longest log is the donor, whatever its term")                    \
  X(kShortLogTrusted, "files", "a plan relies on a log that may be short")                         \
  X(kAbsentNotNamed, "files", "a plan does not name the machines that must be stopped")            \
  X(kNoSecondPlan, "files", "a recovery chooses its donor before the logs stand still")            \
  X(kDonorLast, "files", "disks give up their data before the donor has the record")               \
  X(kRecoverAlways, "files", "recover ends a generation that can continue")                        \
  X(kEmptyCanLead, "files", "voters without data pass for a group that can continue")              \
  X(kEarlierRecoveryWins, "files", "of two unrelated recoveries, the earlier one may prevail")     \
  X(kSoleVoterLeadsAtOnce, "grown", "a sole voter leads without listening first")                  \
  X(kForkKeepsLeading, "grown", "an outgrown sole voter leads although it is called")              \
  X(kNoCheckIn, "shards", "a shard that starts cold serves at once")                               \
  X(kCommitNotWitnessed, "shards", "a target activates slots before the witness knows")            \
  X(kUsersNotJudged, "shards", "the witness ignores the version of the users")                     \
  X(kCopiesIgnored, "shards", "the witness does not look for another copy")                        \
  X(kBackupOwnsSlots, "shards", "a recovery takes the owners of slots from the backup")            \
  X(kOldUsersRestored, "shards", "a recovery takes the users from the backup")                     \
  X(kShardIdNotReserved, "adding", "shard add bootstraps a shard before it has reserved the id")   \
  X(kAddNotResumed, "adding", "a repeated shard add does not list the shard that it has begun")    \
  X(kWaiverOverrules, "shards", "a waiver does not ask the other shards")                          \
  X(kWaiverBesideOwner, "shards", "a waiver does not look for the original of a copy")             \
  X(kOwnBackupOnly, "shards", "a restore takes no slot from the backup of another shard")          \
  X(kEpochsOfBackupsIgnored, "shards", "a restore takes a slot from the first backup that has it") \
  X(kUnsavedSlotsEmptied, "shards", "a restore empties the slots that no backup has")              \
  X(kMergedTooEarly, "shards", "a restore reads the slots that it keeps before the fence")         \
  X(kSlotsNotRechecked, "shards", "a job does not notice that slots have moved since its plan")    \
  X(kJobNotDurable, "shards", "a restart drops the job")                                           \
  X(kJobNotSpread, "shards", "the first runner keeps the job to itself")                           \
  X(kPartsIndependent, "shards", "the first shard is recovered before the others are fenced")      \
  X(kRestoreOverlooked, "shards", "a plain recover replaces an unfinished restore")                \
  X(kRunnerForgetsRecord, "files", "a runner does not store its bootstrap record")                 \
  X(kEarlierJobWins, "files", "a late job replaces a newer one")                                   \
  X(kJobLosesMore, "files", "a job goes on although it would lose more than was agreed")           \
  X(kSilentVoterIgnored, "files", "the nodes recover by themselves although a voter is silent")    \
  X(kDamagePassesForCrash, "files",                                                                \
    "the nodes recover by themselves from the loss of synced writes")                              \
  X(kCopyRecoversItself, "shards", "a copy of a disk at another address recovers by itself")       \
  X(kOldCopyRecoversItself, "shards", "disks of an ended generation recover by themselves")        \
  X(kAutomaticByClock, "files", "an automatic recovery outranks a later one of the operator")      \
  X(kShardsRecoverAlone, "shards", "after a power cut, the shards wait for each other")            \
  X(kFencedShardAwaited, "shards", "after a second power cut, shard 1 waits for a fenced shard")   \
  X(kCacheIgnoresSilentVoter, "cache", "a cache starts again although a voter is silent")          \
  X(kRestartEmptiesCache, "cache", "a cache is emptied although it has a leader")                  \
  X(kSurvivorKeepsKeys, "cache", "a cache starts again with the keys of a survivor")               \
  X(kStuckJobKept, "cache-shards", "a cache keeps a job that cannot continue")                     \
  X(kFencedCacheWaits, "cache", "a cache that has missed a generation waits for an operator")      \
  X(kWipedShardOverlooked, "cache-shards", "nobody looks after a shard that has lost every node")

namespace kiwi::identity::sim {

enum class Mutant : uint8_t {
  kNone,
#define KIWI_ROW(name, layout, what) name,
  KIWI_IDENTITY_MUTANTS(KIWI_ROW)
#undef KIWI_ROW
};

// The simulator has one thread.
inline Mutant active_mutant = Mutant::kNone;
inline bool Planted(Mutant mutant) { return active_mutant == mutant; }

}  // namespace kiwi::identity::sim
