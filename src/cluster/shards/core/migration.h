// The rules by which slots move from a source shard to a target shard, without I/O, threads or a
// clock.
//
//   source                                  target
//   kQueued
//   kCopying     -- kBegin -------------->  kCopying    stores the keys, hidden from clients
//                -- kChunk, kChunk, ... ->
//   kFrozen      -- kChunk, ..., kReady ->  kReady      can no longer abort by itself
//   kCommitted   -- kWitness --> the source's witness (check_in.h)
//                -- kActivate ----------->  kSucceeded  serves the slots
//   kSucceeded
//
// The outcome is decided in one place, the source's log. The witness records the commit, so that it
// notices if the source ever loses that entry. Until the commit the source can abort instead, and
// whichever of the two comes first in its log wins:
//
//   kAborting    -- kDrop --------------->  kFailed     deletes its copy
//   kFailed
//
// Every step is a log command that checks the current phase, so repeated and late steps do nothing.
// A shard acts on a step of the other shard only after a majority has synced that step.
// migration/README.md follows one migration through a failure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "cluster/shards/core/state.h"

namespace kiwi::shards {

// The numbers are part of the log's format.
enum class StepKind : uint8_t {
  // These steps go into the source's log.
  kEnqueue = 1,
  kStart = 2,
  kFreeze = 3,
  kCommit = 4,
  kAbort = 5,
  kFinish = 6,  // The target has learned the outcome.
  kCancel = 7,  // Aborts all undecided migrations.
  // A target in kReady asks for the outcome, in case either shard has lost log entries.
  kInquire = 8,
  // These steps go into the target's log.
  kBegin = 16,
  kChunk = 17,
  kReady = 18,
  kActivate = 19,
  kDrop = 20,
  kGiveUp = 21,  // The target abandons the import on its own initiative.
  // This step goes into the log of the source's witness.
  kWitness = 32,
};

struct Step {
  StepKind kind = StepKind::kEnqueue;
  // Names the migration. Some steps read further fields:
  // - `chunks` is the number of chunks that precede a kChunk or a kReady;
  // - `epoch` and `updated_unix_ms` tell kActivate about the commit;
  // - `error` gives the reason of kAbort, kDrop and kGiveUp, or says at kFinish that the target has
  // refused.
  Migration migration;
  // For kChunk and kReady: how many chunks the target had acknowledged when this step was sent.
  uint64_t acknowledged = 0;

  static auto Fields(auto& s) { return std::tie(s.kind, s.migration, s.acknowledged); }
};

// The log index and the time at which a migration step is applied.
struct Moment {
  uint64_t index = 0;
  int64_t unix_ms = 0;
  uint64_t last_flush = 0;  // The log index of the most recent flush of all keys.
};

// Applies a step. Returns kBusy if it may succeed later, and kInvalidArgument if it never will.
// After an error the caller must discard `state`. The caller stores the keys of a kChunk only if
// IsNextChunk was true before this call.
Status ApplyStep(ShardState& state, const Step& step, const Moment& moment);
bool IsNextChunk(const ShardState& state, const Step& step);

// Reconstructs an export's outcome after the source has lost it. Sets the phase to kCommitted if
// `slots` shows the target as the owner of the migrated slots, and to kAborting otherwise.
void InferOutcome(const SlotMap& slots, Migration& migration);

// Returns the record in `list` that describes the same migration as `wanted`, or null.
const Migration* FindMigration(const std::vector<Migration>& list, const Migration& wanted);
// Returns the export that is in progress or, failing that, the next one to start, or null.
const Migration* CurrentExport(const ShardState& state);
// Returns the import that is in progress, or null.
const Migration* CurrentImport(const ShardState& state);

// Tells the source's leader what to do next for one migration. The driver exists only in that
// leader's memory. If an earlier leader started the migration and left it undecided, the driver
// aborts it, because only the earlier leader knew which keys had changed during the copy.
class ExportDriver {
 public:
  enum class Verb : uint8_t {
    kLog,       // Apply the step through the source's log.
    kSend,      // Have the target or the witness apply the step and sync it.
    kCopy,      // Send all keys, and then the changed ones until few are left.
    kCopyRest,  // Send the keys that have changed since kCopy ended.
    // Wait until a majority of the source shard has synced every entry that this node has applied.
    kSync,
  };
  struct Action {
    Verb verb = Verb::kSync;
    Step step = {};
  };

  // Returns the next action, or nullopt once the migration has ended. `migration` is the
  // migration's record in this node's applied state.
  std::optional<Action> Next(const Migration& migration) const;
  // Records the result of the last action. kInvalidArgument means a refusal; after other errors the
  // action may have taken effect. `chunks` is the number of chunks that the target has acknowledged
  // so far.
  void OnDone(const Action& action, const Status& status, uint64_t chunks);

 private:
  Action NextUndecided(const Migration& migration) const;
  Action NextDecided(const Migration& migration) const;

  size_t done_ = 0;  // The number of actions that have succeeded, from kStart through kCommit.
  uint64_t chunks_ = 0;
  std::string error_;
  bool synced_ = false;
  bool witnessed_ = false;
  // The target's answer to kActivate or kDrop, once it has arrived: empty, or the reason for a
  // refusal.
  std::optional<std::string> answer_;
};

}  // namespace kiwi::shards
