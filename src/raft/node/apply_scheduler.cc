#include "raft/node/apply_scheduler.h"

#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/check.h"
#include "base/log.h"
#include "base/ticks.h"
#include "raft/core/confchange.h"
#include "raft/node/entry_codec.h"
#include "raft/node/entry_spans.h"
#include "raft/node/entry_trace.h"

namespace kiwi::raft {
namespace {

// A net loop has sockets to serve, and other callers have deadlines to check.
constexpr int64_t kLoopApplyNs = 1'000'000;
constexpr int64_t kWorkerApplyNs = 20'000'000;
constexpr int64_t kNoBudget = std::numeric_limits<int64_t>::max();

// The budget reads no clock before the second entry, because most callers find only one.
class ApplyBudget {
 public:
  explicit ApplyBudget(int64_t ns) : ns_(static_cast<uint64_t>(ns)) {}
  // Call this before each entry.
  bool Spent() {
    if (!std::exchange(any_, true)) return false;
    const uint64_t now = Ticks::Now();
    if (since_ == 0) since_ = now;
    return Ticks::ToNs(since_, now) > ns_;
  }

 private:
  const uint64_t ns_;
  bool any_ = false;
  uint64_t since_ = 0;
};

}  // namespace

void ApplyScheduler::ApplyCommitted(MayBlock may_block) {
  ApplyFor(may_block == MayBlock::kYes ? kWorkerApplyNs : kLoopApplyNs, may_block);
}

void ApplyScheduler::ApplyAll() {
  for (;;) {
    ApplyFor(kNoBudget, MayBlock::kYes);
    MutexLock lock(mu_);
    if (applying_.empty()) parts_.driver->TakeCommitted(&applying_);
    if (applying_.empty() && !apply_wanted_.load()) return;
  }
}

void ApplyScheduler::ApplyFor(int64_t budget_ns, MayBlock may_block) {
  ApplyBudget budget(budget_ns);
  apply_wanted_.store(true);
  while (apply_wanted_.load()) {
    if (!mu_.TryLock()) return;
    apply_wanted_.store(false);
    bool entries_left = false;
    bool checkpoint_left = false;
    for (;;) {
      checkpoint_left = !MaybeBeginCheckpoint(may_block);
      if (applying_.empty()) parts_.driver->TakeCommitted(&applying_);
      if (applying_.empty()) break;
      entries_left = budget.Spent() || !ApplyOne(applying_.front(), may_block);
      if (entries_left) break;
      applying_.pop_front();
    }
    // The core hands out committed entries in portions, so this thread takes the next one itself.
    PendingActions actions = parts_.driver->OnApplied();
    if (std::exchange(actions.apply, false)) apply_wanted_.store(true);
    mu_.Unlock();
    parts_.driver->Dispatch(actions);
    if (entries_left || checkpoint_left) parts_.schedule_worker();
    if (entries_left) return;
  }
}

bool ApplyScheduler::ApplyOne(const Committed& committed, MayBlock may_block) {
  if (may_block == MayBlock::kNo && !committed.fast()) return false;
  if (committed.stage != nullptr) {
    InstallSnapshot(committed.snapshot, *committed.stage);
    return true;
  }
  const Entry& entry = committed.entry;
  if (entry.index <= parts_.applied->index()) return true;  // A snapshot has covered it.
  KIWI_CHECK(entry.index == parts_.applied->index() + 1,
             "entries must be applied in order, each once");
  if (entry.type == EntryType::kConfChange) {
    parts_.driver->ApplyConfChange(entry);
  } else if (!entry.bytes().empty() && !ApplyCommands(committed, may_block)) {
    return false;
  }
  parts_.applied->SetPosition(entry.term, entry.index);
  parts_.proposer->OnApplied(entry.term);
  ++since_checkpoint_.entries;
  since_checkpoint_.bytes += entry.bytes().size();
  return true;
}

bool ApplyScheduler::ApplyCommands(const Committed& committed, MayBlock may_block) {
  const Entry& entry = committed.entry;
  std::string_view bytes = entry.bytes();
  Envelope envelope;
  Status status = ReadEnvelope(&bytes, &envelope);
  if (status.ok()) status = CheckFeatureLevel(envelope.feature_level, options_.feature_level);
  const uint64_t start = Ticks::Now();
  if (status.ok()) {
    // An entry without a time leaves the clock as it is.
    if (envelope.time != EntryTime()) parts_.entry_clock->Observe(envelope.time);
    if (!envelope.traces.empty() && !mid_entry_) [[unlikely]]
      LogApplying(envelope, entry.index, options_.core.id);
    std::span<Proposal* const> proposals;
    if (committed.own) proposals = committed.own->proposals;
    status = parts_.machine->Apply(entry, proposals, may_block);
    mid_entry_ = status.code() == StatusCode::kBusy;
    if (mid_entry_) return false;
  }
  if (!status.ok()) {
    KIWI_LOG(kError,
             "cannot apply a committed entry, stopping this node before its data diverge "
             "index={} error=\"{}\"",
             entry.index, status.ToString());
    KIWI_CHECK(false, "a committed entry cannot be applied by this build: refusing to diverge");
  }
  apply_times_.Record(Ticks::ToNs(start, Ticks::Now()));
  if (!envelope.traces.empty()) [[unlikely]] {
    LogApplied(envelope, entry.index, options_.core.id);
    LocalEntrySpans().OnApplied(entry.index, entry.term);
  }
  return true;
}

void ApplyScheduler::InstallSnapshot(const SnapshotMeta& meta, SnapshotStage& stage) {
  parts_.entry_clock->Observe(stage.clock());
  if (const Status status = parts_.machine->InstallSnapshot(stage); !status.ok()) {
    KIWI_LOG(kError,
             "cannot install a snapshot that the Raft log has accepted, stopping this node "
             "index={} error=\"{}\"",
             meta.index, status.ToString());
    KIWI_CHECK(false, "the log has taken a snapshot that the state machine cannot");
  }
  since_checkpoint_ = {};
  parts_.applied->SetPosition(meta.term, meta.index);
  KIWI_LOG(kInfo, "snapshot installed index={} term={}", meta.index, meta.term);
  parts_.proposer->OnSnapshotInstalled(meta.term);
  parts_.driver->OnSnapshotInstalled(meta);
}

// --- Checkpoints ---

bool ApplyScheduler::MaybeBeginCheckpoint(MayBlock may_block) {
  if (mid_entry_ || !parts_.checkpoints->Due(since_checkpoint_, parts_.applied->index()))
    return true;
  SnapshotMeta meta{.index = parts_.applied->index(), .term = parts_.applied->term()};
  parts_.driver->Inspect(
      [&meta](const Core&, const Membership& membership) { meta.membership = membership; });
  if (!parts_.checkpoints->Begin(meta, may_block)) return false;
  since_checkpoint_ = {};
  return true;
}

void ApplyScheduler::LookForDueCheckpoint() {
  parts_.checkpoints->RetryFailed();
  if (!mu_.TryLock()) return;  // The holder looks between its entries.
  const bool due = parts_.checkpoints->Due(since_checkpoint_, parts_.applied->index());
  mu_.Unlock();
  if (due || apply_wanted_.load()) parts_.schedule_worker();
}

void ApplyScheduler::RequestCheckpoint(MayBlock may_block) {
  (void)parts_.checkpoints->Request();
  // Another holder of the lock may have looked for the last time already.
  if (may_block == MayBlock::kNo || !mu_.TryLock()) return parts_.schedule_worker();
  MaybeBeginCheckpoint(MayBlock::kYes);
  mu_.Unlock();
  if (apply_wanted_.load()) parts_.schedule_worker();
}

Status ApplyScheduler::WaitCheckpoint(const std::atomic<bool>& given_up) {
  const uint64_t number = parts_.checkpoints->Request();
  for (;;) {
    // This may be the only worker, so it finishes a half-applied entry and begins the checkpoint itself.
    ApplyCommitted(MayBlock::kYes);
    if (const std::optional<Status> result = parts_.checkpoints->Await(number, given_up))
      return *result;
  }
}

}  // namespace kiwi::raft
