#include "cluster/shards/core/migration.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/check.h"

namespace kiwi::shards {
namespace {

constexpr size_t kEndedKept = 16;
constexpr ptrdiff_t kOpenExportsMax = 1024;

Status Refuse(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }
Status Later(std::string why) { return {StatusCode::kBusy, std::move(why)}; }

Migration* FindRecord(std::vector<Migration>& list, const Migration& wanted) {
  return const_cast<Migration*>(FindMigration(list, wanted));
}

uint64_t HighestNumber(const std::vector<Migration>& list, ShardId source) {
  uint64_t highest = 0;
  for (const Migration& migration : list) {
    if (migration.source == source) highest = std::max(highest, migration.number);
  }
  return highest;
}

// Drops old, ended migrations from `list`. Keeps the newest migration from each source, because its
// number is needed to recognise delayed steps.
void Trim(std::vector<Migration>& list) {
  for (size_t i = list.size() - std::min(list.size(), kEndedKept); i-- > 0;) {
    if (list[i].ended() && list[i].number < HighestNumber(list, list[i].source))
      list.erase(list.begin() + static_cast<ptrdiff_t>(i));
  }
}

Migration& AddRecord(std::vector<Migration>& list, const Migration& named, const Moment& moment) {
  Trim(list);
  list.push_back({.source = named.source,
                  .number = named.number,
                  .target = named.target,
                  .slots = named.slots,
                  .begun_index = moment.index,
                  .created_unix_ms = moment.unix_ms,
                  .updated_unix_ms = moment.unix_ms});
  return list.back();
}

void Enter(Migration& migration, Phase phase, const Moment& moment) {
  migration.phase = phase;
  migration.updated_unix_ms = moment.unix_ms;
}

bool IsUndecided(const Migration& migration) { return migration.phase <= Phase::kFrozen; }

// --- The source ---

Status Enqueue(ShardState& state, Migration wanted, const Moment& moment) {
  if (wanted.target == state.id) return Refuse("Target node can not be in this shard.");
  if (state.directory.Find(wanted.target) == nullptr)
    return Refuse("The target is not a known shard.");
  if (wanted.slots.empty() || !state.owned.Contains(wanted.slots))
    return Refuse("Slots are not served by this node.");
  for (const Migration& other : state.exports) {
    if (IsUndecided(other) && other.slots.Overlaps(wanted.slots))
      return Refuse("I am already migrating slots " + other.slots.ToString() + ".");
  }
  if (std::ranges::count(state.exports, false, &Migration::ended) >= kOpenExportsMax)
    return Refuse("Too many migrations are waiting.");
  wanted.source = state.id;
  wanted.number = NextNumber(HighestNumber(state.exports, state.id), state.generation());
  AddRecord(state.exports, wanted, moment);
  return {};
}

void Abort(Migration& migration, const std::string& error, const Moment& moment) {
  migration.error = error;
  // A queued migration fails at once: its target has not heard of it, and needs no kDrop.
  Enter(migration, migration.phase == Phase::kQueued ? Phase::kFailed : Phase::kAborting, moment);
}

Status Cancel(ShardState& state, const Moment& moment) {
  if (CurrentExport(state) == nullptr) return Refuse("No migrations ongoing");
  for (Migration& migration : state.exports) {
    if (!IsUndecided(migration)) continue;
    migration.cancelled = true;
    Abort(migration, "the migration was cancelled", moment);
  }
  return {};
}

Status Commit(ShardState& state, Migration& migration, const Moment& moment) {
  if (!state.owned.Contains(migration.slots)) return Refuse("the source no longer owns the slots");
  migration.epoch = NextNumber(state.directory.slots.HighestEpoch(), state.generation());
  state.directory.slots.Assign(migration.slots, migration.target, migration.epoch);
  state.owned = state.owned - migration.slots;
  state.garbage = state.garbage | migration.slots;
  Enter(migration, Phase::kCommitted, moment);
  return {};
}

Status ApplyToExport(ShardState& state, const Step& step, const Moment& moment) {
  if (step.migration.source != state.id) return Refuse("the step is meant for another shard");
  Migration* const migration = FindRecord(state.exports, step.migration);
  if (step.kind == StepKind::kInquire) {
    if (migration == nullptr) {
      InferOutcome(state.directory.slots, AddRecord(state.exports, step.migration, moment));
    } else if (migration->ended() && step.migration.phase == Phase::kReady) {
      // The target has forgotten the outcome. Reopen the migration, so that the outcome is sent
      // again.
      migration->phase = migration->epoch != 0 ? Phase::kCommitted : Phase::kAborting;
    }
    return {};
  }
  if (migration == nullptr) return Refuse("the migration has ended");
  const Phase phase = migration->phase;
  if (step.kind == StepKind::kStart && phase == Phase::kQueued &&
      migration == CurrentExport(state)) {
    Enter(*migration, Phase::kCopying, moment);
  } else if (step.kind == StepKind::kFreeze && phase == Phase::kCopying) {
    Enter(*migration, Phase::kFrozen, moment);
  } else if (step.kind == StepKind::kCommit && phase == Phase::kFrozen) {
    return Commit(state, *migration, moment);
  } else if (step.kind == StepKind::kAbort && IsUndecided(*migration)) {
    Abort(*migration, step.migration.error, moment);
  } else if (step.kind == StepKind::kFinish &&
             (phase == Phase::kCommitted || phase == Phase::kAborting)) {
    if (migration->error.empty()) migration->error = step.migration.error;
    const bool succeeded = phase == Phase::kCommitted && migration->error.empty();
    Enter(*migration, succeeded ? Phase::kSucceeded : Phase::kFailed, moment);
  } else {
    return Refuse("the migration is in another phase");
  }
  return {};
}

// --- The target ---

Status Begin(ShardState& state, const Migration& offered, const Moment& moment) {
  if (state.directory.Find(state.id) == nullptr) return Refuse("the target has been removed");
  if (state.owned.Overlaps(offered.slots))
    return Refuse("the target serves some of the slots already");
  if (CurrentImport(state) != nullptr) return Later("the target is importing other slots");
  AddRecord(state.imports, offered, moment).phase = Phase::kCopying;
  // Mark the slots as garbage, to purge any keys left from an earlier ownership or a failed import.
  state.garbage = state.garbage | offered.slots;
  return {};
}

Status Receive(ShardState& state, Migration& migration, const Step& step, const Moment& moment) {
  const uint64_t before = step.migration.chunks;
  if (migration.phase == Phase::kFailed) return Refuse(migration.error);
  if (migration.phase != Phase::kCopying) return {};
  if (moment.last_flush >= migration.begun_index) return Refuse("the target was flushed");
  if (migration.chunks < step.acknowledged) return Refuse("the target has lost a part of its copy");
  if (step.kind == StepKind::kChunk && before < migration.chunks) return {};
  if (before != migration.chunks) return Later("an earlier chunk is missing");
  if (state.garbage.Overlaps(migration.slots)) return Later("the target is deleting old keys");
  if (step.kind == StepKind::kChunk) ++migration.chunks;
  Enter(migration, step.kind == StepKind::kChunk ? Phase::kCopying : Phase::kReady, moment);
  return {};
}

Status Activate(ShardState& state, Migration& migration, const Migration& committed,
                const Moment& moment) {
  if (migration.phase == Phase::kSucceeded) return {};
  if (migration.phase != Phase::kReady) return Refuse("the target has lost its copy of the slots");
  // Wait until this shard's clock reaches the time of the commit, so that a key that expired on the
  // source does not reappear here. Do not wait if the clock lags by kWaitMsMax or more: in that
  // case someone has changed a clock, and the slots would stay unavailable for too long.
  constexpr int64_t kWaitMsMax = 1000;
  if (moment.unix_ms < committed.updated_unix_ms &&
      moment.unix_ms + kWaitMsMax > committed.updated_unix_ms)
    return Later("the target's clock has not reached the time of the commit");
  migration.epoch = committed.epoch;
  state.directory.slots.Assign(migration.slots, state.id, migration.epoch);
  state.owned = (state.owned | migration.slots) & state.directory.slots.SlotsOf(state.id);
  state.garbage = state.garbage | (migration.slots - state.owned);
  Enter(migration, Phase::kSucceeded, moment);
  return {};
}

void Drop(ShardState& state, Migration& migration, const std::string& error, const Moment& moment) {
  state.garbage = state.garbage | migration.slots;
  migration.error = error;
  Enter(migration, Phase::kFailed, moment);
}

// Applies a step for a migration that the target has no record of.
Status ApplyToUnknownImport(ShardState& state, const Step& step, const Moment& moment) {
  const bool is_new = step.migration.number > HighestNumber(state.imports, step.migration.source);
  if (step.kind == StepKind::kBegin && is_new) return Begin(state, step.migration, moment);
  // Record the failure, so that a delayed kBegin is refused.
  if (step.kind == StepKind::kDrop && is_new) {
    Migration& migration = AddRecord(state.imports, step.migration, moment);
    migration.phase = Phase::kFailed;
    migration.error = step.migration.error;
    return {};
  }
  if (step.kind == StepKind::kDrop || (step.kind == StepKind::kActivate && !is_new)) return {};
  return Refuse("the target has no record of the migration");
}

Status ApplyToImport(ShardState& state, const Step& step, const Moment& moment) {
  if (step.migration.target != state.id) return Refuse("the step is meant for another shard");
  Migration* const migration = FindRecord(state.imports, step.migration);
  if (migration == nullptr) return ApplyToUnknownImport(state, step, moment);
  switch (step.kind) {
    case StepKind::kBegin:
      if (migration->phase == Phase::kFailed) return Refuse(migration->error);
      // A new migration has no chunks yet. If this one has some, the source was rolled back and has
      // reused the migration number.
      if (migration->chunks != 0)
        return Refuse("the target knows another migration by this number");
      return {};
    case StepKind::kChunk:
    case StepKind::kReady:
      return Receive(state, *migration, step, moment);
    case StepKind::kActivate:
      return Activate(state, *migration, step.migration, moment);
    case StepKind::kDrop:
      if (!migration->ended()) Drop(state, *migration, step.migration.error, moment);
      return {};
    case StepKind::kGiveUp:
      if (migration->phase == Phase::kCopying)
        Drop(state, *migration, step.migration.error, moment);
      return {};
    default:
      return Refuse("the step is unknown");
  }
}

// --- The witness ---

Status Witness(ShardState& state, const Migration& committed) {
  SlotMap slots = state.directory.slots;
  slots.Assign(committed.slots, committed.target, committed.epoch);
  if (state.HasForgotten(slots)) return Later("the witness needs recovery");
  state.directory.slots = std::move(slots);
  return {};
}

// --- All steps ---

Status DispatchStep(ShardState& state, const Step& step, const Moment& moment) {
  if (!state.sharded()) return Refuse("This cluster has no shards.");
  if (step.kind == StepKind::kEnqueue) return Enqueue(state, step.migration, moment);
  if (step.kind == StepKind::kCancel) return Cancel(state, moment);
  if (step.kind == StepKind::kWitness) return Witness(state, step.migration);
  return step.kind < StepKind::kBegin ? ApplyToExport(state, step, moment)
                                      : ApplyToImport(state, step, moment);
}

// Returns true if the shard runs at most one import, does not import slots that it already owns,
// and does not purge slots that it owns or is ready to take over.
bool SlotInvariantsHold(const ShardState& state) {
  if (!state.garbage.empty() && state.garbage.Overlaps(state.owned)) return false;
  const Migration* const current = CurrentImport(state);
  if (current == nullptr) return true;
  return std::ranges::count(state.imports, false, &Migration::ended) == 1 &&
         !state.owned.Overlaps(current->slots) &&
         (current->phase != Phase::kReady || !state.garbage.Overlaps(current->slots));
}

}  // namespace

void InferOutcome(const SlotMap& slots, Migration& migration) {
  if (!migration.slots.empty() && slots.SlotsOf(migration.target).Contains(migration.slots)) {
    migration.epoch = slots.At(migration.slots.ranges().front().first).epoch;
    migration.phase = Phase::kCommitted;
  } else if (migration.phase != Phase::kCommitted) {
    migration.error = "the source has lost its record of the migration";
    migration.phase = Phase::kAborting;
  }
}

Status ApplyStep(ShardState& state, const Step& step, const Moment& moment) {
  // The state may have been loaded from a file and already violate the invariants, so assert only
  // that this step does not break them.
  const bool held_before = SlotInvariantsHold(state);
  KIWI_RETURN_IF_ERROR(DispatchStep(state, step, moment));
  KIWI_DCHECK(!held_before || SlotInvariantsHold(state), "a step has broken the slot invariants");
  return {};
}

bool IsNextChunk(const ShardState& state, const Step& step) {
  const Migration* const migration = FindMigration(state.imports, step.migration);
  return step.kind == StepKind::kChunk && migration != nullptr &&
         migration->phase == Phase::kCopying && migration->chunks == step.migration.chunks;
}

const Migration* FindMigration(const std::vector<Migration>& list, const Migration& wanted) {
  const auto found = std::ranges::find_if(list, [&](const Migration& migration) {
    // Compare target and slots too, because a rolled-back source may reuse a number. A kChunk step
    // has no slots.
    return migration.source == wanted.source && migration.number == wanted.number &&
           migration.target == wanted.target &&
           (wanted.slots.empty() || migration.slots == wanted.slots);
  });
  return found == list.end() ? nullptr : &*found;
}

const Migration* CurrentExport(const ShardState& state) {
  const auto found = std::ranges::find_if(state.exports, IsUndecided);
  return found == state.exports.end() ? nullptr : &*found;
}

const Migration* CurrentImport(const ShardState& state) {
  const auto found = std::ranges::find_if_not(state.imports, &Migration::ended);
  return found == state.imports.end() ? nullptr : &*found;
}

std::optional<ExportDriver::Action> ExportDriver::Next(const Migration& migration) const {
  if (migration.ended()) return std::nullopt;
  return IsUndecided(migration) ? NextUndecided(migration) : NextDecided(migration);
}

ExportDriver::Action ExportDriver::NextUndecided(const Migration& migration) const {
  constexpr std::pair<Verb, StepKind> kPlan[] = {
      {Verb::kLog, StepKind::kStart},
      // Sync kStart before copying. If a power failure undid kStart, the copy would start again,
      // and its chunks would mix with those of the first attempt.
      {Verb::kSync, StepKind::kStart},
      {Verb::kSend, StepKind::kBegin},
      {Verb::kCopy, StepKind::kChunk},
      {Verb::kLog, StepKind::kFreeze},
      {Verb::kCopyRest, StepKind::kChunk},
      {Verb::kSend, StepKind::kReady},
      {Verb::kLog, StepKind::kCommit},
  };
  KIWI_DCHECK(done_ <= std::size(kPlan), "the driver has run past the commit");
  Step step{.kind = StepKind::kAbort, .migration = migration};
  step.migration.chunks = chunks_;
  if (!error_.empty()) {
    step.migration.error = error_;
  } else if ((done_ == 0 && migration.phase != Phase::kQueued) || done_ == std::size(kPlan)) {
    step.migration.error = "the leader of the source has changed";
  } else {
    step.kind = kPlan[done_].second;
    return {kPlan[done_].first, std::move(step)};
  }
  return {Verb::kLog, std::move(step)};
}

ExportDriver::Action ExportDriver::NextDecided(const Migration& migration) const {
  Step step{.kind = StepKind::kFinish, .migration = migration};
  if (!synced_) return {Verb::kSync, std::move(step)};
  if (answer_) {
    step.migration.error = *answer_;
    return {Verb::kLog, std::move(step)};
  }
  step.kind = witnessed_ ? StepKind::kActivate : StepKind::kWitness;
  if (migration.phase != Phase::kCommitted) step.kind = StepKind::kDrop;
  return {Verb::kSend, std::move(step)};
}

void ExportDriver::OnDone(const Action& action, const Status& status, uint64_t chunks) {
  chunks_ = chunks;
  const StepKind kind = action.step.kind;
  if (action.verb == Verb::kSync && kind == StepKind::kFinish) {
    synced_ = status.ok();
  } else if (kind == StepKind::kWitness) {
    witnessed_ = status.ok();
  } else if (kind == StepKind::kActivate || kind == StepKind::kDrop) {
    if (status.ok() || status.code() == StatusCode::kInvalidArgument) answer_ = status.message();
  } else if (kind != StepKind::kAbort && kind != StepKind::kFinish) {
    if (status.ok()) {
      ++done_;
    } else {
      error_ = status.message().empty() ? status.ToString() : status.message();
    }
  }
}

}  // namespace kiwi::shards
