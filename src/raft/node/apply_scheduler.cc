#include "raft/node/apply_scheduler.h"

#include <algorithm>
#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "raft/core/confchange.h"
#include "raft/node/entry_codec.h"
#include "raft/node/entry_trace.h"
#include "raft/node/replay_cost.h"

namespace kiwi::raft {
namespace {

// Time limits for one call of ApplyCommitted. A net loop has sockets to serve, and a worker has
// other deadlines.
constexpr int64_t kLoopApplyNs = 1'000'000;
constexpr int64_t kWorkerApplyNs = 20'000'000;
constexpr uint64_t kRereadBytes = 4 << 20;
// A log in memory drops its applied entries in portions of this size, because a compaction costs
// about as much as a small write.
constexpr CheckpointScheduler::Growth kReleasedAtOnce = {.entries = 256, .bytes = 256 << 10};
constexpr int64_t kNoBudget = std::numeric_limits<int64_t>::max();

// Time limit for a run of entries. Reads no clock before the second entry, because most callers
// apply only one.
class ApplyBudget {
 public:
  explicit ApplyBudget(int64_t ns) : ns_(static_cast<uint64_t>(ns)) {}
  // Returns true once the time is up. Call before each entry.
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

// Fails this node's own proposals in a skipped entry with kUnknown. Proposals that were forwarded
// from other nodes are only released, because those nodes answer their own clients.
void AbandonProposals(const Committed& committed) {
  if (!committed.own) return;
  for (Proposal* const proposal : committed.own->proposals)
    proposal->remote() ? proposal->Release() : proposal->Failed(ProposalError::kUnknown);
}

}  // namespace

Status ApplyScheduler::Open() {
  MutexLock lock(mu_);
  tracker_ = PoisonTracker(options_.last_run, parts_.applied->index());
  return StoreMark();
}

void ApplyScheduler::ApplyCommitted(MayBlock may_block) {
  ApplyFor(may_block == MayBlock::kYes ? kWorkerApplyNs : kLoopApplyNs, may_block);
}

void ApplyScheduler::StopAfter(LogIndex last) {
  stop_after_.store(last);
  for (;;) {
    ApplyFor(kNoBudget, MayBlock::kYes);
    MutexLock lock(mu_);
    if (applying_.empty()) parts_.driver->TakeCommitted(&applying_);
    if (Stopped() || (applying_.empty() && !apply_wanted_.load())) return;
  }
}

bool ApplyScheduler::Stopped() const {
  const LogIndex last = stop_after_.load();
  if (last == kNoLimit || applying_.empty() || mid_entry_) return false;
  // The log already names a staged snapshot, so the next start loads it.
  return applying_.front().stage != nullptr || applying_.front().entry.index > last;
}

void ApplyScheduler::TryBetweenEntries(FunctionRef<void()> run) {
  if (!mu_.TryLock()) return;
  if (!mid_entry_) run();
  mu_.Unlock();
  if (apply_wanted_.load()) ApplyCommitted(MayBlock::kYes);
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
      entries_left = !Prepare(may_block);
      if (entries_left) break;
      checkpoint_left = !MaybeBeginCheckpoint(may_block);
      if (applying_.empty()) parts_.driver->TakeCommitted(&applying_);
      if (applying_.empty() || Stopped()) break;
      parts_.driver->NoteApplierBacklog(applying_.size() > 1 ? applying_[1].queued_at : 0);
      entries_left = budget.Spent() || !ApplyOne(applying_.front(), may_block);
      if (entries_left) break;
      applying_.pop_front();
    }
    if (entries_left && !applying_.empty())
      parts_.driver->NoteApplierBacklog(applying_.front().queued_at);
    // Reporting progress may make the core hand out more committed entries. Apply those on this
    // thread too.
    PendingActions actions = parts_.driver->OnApplied(tracker_.seen());
    if (std::exchange(actions.apply, false) && !Stopped()) apply_wanted_.store(true);
    mu_.Unlock();
    parts_.driver->Dispatch(actions);
    if (entries_left || checkpoint_left) parts_.schedule_worker();
    if (entries_left) return;
  }
}

bool ApplyScheduler::ApplyOne(const Committed& committed, MayBlock may_block) {
  if (may_block == MayBlock::kNo && !committed.fast) return false;
  if (committed.stage != nullptr) {
    InstallSnapshot(*committed.snapshot, *committed.stage);
    return true;
  }
  const Entry& entry = committed.entry;
  const LogIndex next = parts_.applied->index() + 1;
  if (entry.index < next) return true;  // Covered by a snapshot.
  const bool was_allowed = may_apply();
  if (entry.index > tracker_.seen()) Track(entry);
  // For a membership change, use the value that may_apply() had before Track. Otherwise a change
  // that removes this node would not count as applied.
  const bool allowed = entry.type == EntryType::kConfChange ? was_allowed : may_apply();
  if (!allowed || entry.index != next) [[unlikely]] {
    AbandonProposals(committed);
    return true;
  }
  if (entry.type == EntryType::kNormal && !entry.bytes().empty() &&
      !ApplyCommands(committed, may_block)) {
    return false;
  }
  // If this entry tells the nodes to skip a poison record, request a checkpoint. Without one, every
  // restart would have to scan ahead in the log to find this entry.
  if (entry.index == tracker_.poison_skip_index() && options_.log_on_disk)
    (void)parts_.checkpoints->Request();
  parts_.applied->SetPosition(entry.term, entry.index);
  parts_.proposer->OnApplied(entry.term);
  ++since_checkpoint_.entries;
  since_checkpoint_.bytes += entry.bytes().size();
  parts_.checkpoints->AddReplayNs(LogReadNs(entry.bytes().size()));
  return true;
}

bool ApplyScheduler::ApplyCommands(const Committed& committed, MayBlock may_block) {
  const Entry& entry = committed.entry;
  std::string_view bytes = entry.bytes();
  Envelope envelope;
  Status status = ReadEnvelope(&bytes, &envelope);
  if (status.ok()) status = CheckFeatureLevel(envelope.feature_level, options_.feature_level);
  const uint64_t start = Ticks::Now();
  const ReplayTimer timer(start);
  if (status.ok()) {
    if (may_block == MayBlock::kYes) FetchAhead();
    // An entry without a timestamp leaves the clock unchanged.
    if (envelope.time != EntryTime()) parts_.entry_clock->Observe(envelope.time);
    if (!envelope.traces.empty() && !mid_entry_) [[unlikely]]
      LogApplying(envelope, entry.index, options_.core.id);
    std::span<Proposal* const> proposals;
    if (committed.own) proposals = committed.own->proposals;
    status = parts_.machine->Apply(entry, proposals, may_block);
    mid_entry_ = status.code() == StatusCode::kBusy;
  }
  const uint64_t end = Ticks::Now();
  parts_.checkpoints->AddReplayNs(timer.Stop(end));
  if (mid_entry_) return false;
  if (!status.ok()) {
    KIWI_LOG(kError,
             "cannot apply a committed entry, stopping this node before its data diverge "
             "index={} error=\"{}\"",
             entry.index, status.ToString());
    KIWI_CHECK(false, "a committed entry cannot be applied by this build: refusing to diverge");
  }
  apply_times_.Record(Ticks::ToNs(start, end));
  if (!envelope.traces.empty()) [[unlikely]] {
    LogApplied(envelope, entry.index, options_.core.id);
    LocalEntrySpans().OnApplied(entry.index, entry.term);
  }
  return true;
}

// The queue grows while a fetch waits for the disk, so the further a node is behind, the more
// values it reads in parallel.
void ApplyScheduler::FetchAhead() {
  if (applying_.size() < 2 || applying_.front().entry.index <= fetched_index_) return;
  auto next = applying_.cbegin();
  const auto end = applying_.cend();
  LogIndex fetched_index = fetched_index_;
  parts_.machine->FetchAhead([&]() -> const Entry* {
    if (next == end || next->stage != nullptr) return nullptr;
    fetched_index = next->entry.index;
    return &(next++)->entry;
  });
  fetched_index_ = fetched_index;
}

void ApplyScheduler::InstallSnapshot(const SnapshotMeta& meta, SnapshotStage& stage) {
  KIWI_DCHECK(meta.index >= parts_.applied->index(), "a snapshot never rolls the state back");
  parts_.proposer->OnInstallingSnapshot(meta);
  parts_.entry_clock->Observe(stage.clock());
  if (const Status status = parts_.machine->InstallSnapshot(stage); !status.ok()) {
    KIWI_LOG(kError,
             "cannot install a snapshot that the Raft log has accepted, stopping this node "
             "index={} error=\"{}\"",
             meta.index, status.ToString());
    KIWI_CHECK(false, "the log has taken a snapshot that the state machine cannot");
  }
  since_checkpoint_ = {};
  parts_.checkpoints->OnSnapshotInstalled();
  tracker_.OnSnapshot(meta);
  mark_stored_ = false;
  parts_.applied->SetPosition(meta.term, meta.index);
  KIWI_LOG(kInfo, "snapshot installed index={} term={}", meta.index, meta.term);
  parts_.driver->OnSnapshotInstalled(meta);
}

// --- Poison records ---

void ApplyScheduler::Track(const Entry& entry) {
  KIWI_CHECK(entry.index == tracker_.seen() + 1, "entries must be committed in order, each once");
  if (entry.type == EntryType::kConfChange && parts_.driver->ApplyConfChange(entry))
    tracker_.OnRemoved();
  if (!tracker_.OnCommitted(entry, parts_.applied->index())) [[likely]]
    return;
  mark_stored_ = false;
  if (const std::optional<PoisonSkip> skip = ReadPoisonSkip(entry))
    parts_.machine->SkipPoison(*skip);
  if (const RecordPosition stuck = tracker_.report().stuck; stuck.index == entry.index)
    tracker_.SetRecord(parts_.machine->Summarize(entry, stuck.record));
}

bool ApplyScheduler::Prepare(MayBlock may_block) {
  if (mid_entry_ || (!MarkDue() && !MustReread())) [[likely]]
    return true;
  if (may_block == MayBlock::kNo) return false;
  static LogLimiter limiter(10'000);
  if (const Status status = MarkDue() ? StoreMark() : Status(); !status.ok() && limiter.Due())
    KIWI_LOG(kError, "cannot store the apply mark, applying nothing error=\"{}\"",
             status.ToString());
  if (MustReread()) Reread();
  return true;
}

bool ApplyScheduler::MarkDue() const {
  return !mark_stored_ || (tracker_.mark_gives_bound() && parts_.driver->log_maybe_truncated()) ||
         tracker_.committed_before_start() != parts_.driver->committed_before_start();
}

Status ApplyScheduler::StoreMark() {
  if (parts_.driver->log_maybe_truncated()) tracker_.DistrustMark();
  tracker_.OnCommittedBeforeStart(parts_.driver->committed_before_start());
  Status status = parts_.machine->StoreMark(tracker_.rule(parts_.applied->index()));
  mark_stored_ = status.ok();
  parts_.poison->Publish(tracker_, mark_stored_);
  return status;
}

bool ApplyScheduler::MustReread() const {
  const LogIndex next = parts_.applied->index() + 1;
  return next <= tracker_.seen() && may_apply() && next <= parts_.driver->stored_index() &&
         (applying_.empty() || applying_.front().entry.index != next);
}

void ApplyScheduler::Reread() {
  const LogIndex last = std::min(tracker_.seen(), parts_.driver->stored_index());
  Result<std::vector<Entry>> entries =
      parts_.log->Entries(parts_.applied->index() + 1, last + 1, kRereadBytes);
  if (!entries.ok()) {
    // kCompacted is not a failure: a snapshot has replaced the entries, and is about to be
    // installed.
    if (entries.status().code() != StatusCode::kCompacted)
      parts_.driver->SetStorageStatus(entries.status());
    return;
  }
  for (auto entry = entries->rbegin(); entry != entries->rend(); ++entry)
    applying_.emplace_front().entry = std::move(*entry);
}

// --- Checkpoints ---

bool ApplyScheduler::CheckpointDue() const {
  const LogIndex applied = parts_.applied->index();
  return !mid_entry_ && tracker_.MayCheckpoint(applied) &&
         parts_.checkpoints->Due(since_checkpoint_, applied);
}

SnapshotMeta ApplyScheduler::AppliedPosition() const {
  SnapshotMeta meta{.index = parts_.applied->index(), .term = parts_.applied->term()};
  parts_.driver->Inspect(
      [&meta](const Core&, const Membership& membership) { meta.membership = membership; });
  return meta;
}

// In the cache mode the state serves as its own checkpoint, because one can be written on request.
void ApplyScheduler::ReleaseLog() {
  if (options_.log_on_disk || mid_entry_ || !tracker_.MayCheckpoint(parts_.applied->index()))
    return;
  parts_.release_log(AppliedPosition());
  since_checkpoint_ = {};
}

bool ApplyScheduler::MaybeBeginCheckpoint(MayBlock may_block) {
  if (since_checkpoint_.bytes >= kReleasedAtOnce.bytes ||
      since_checkpoint_.entries >= kReleasedAtOnce.entries) {
    ReleaseLog();
  }
  if (!CheckpointDue()) return true;
  if (!parts_.checkpoints->Begin(AppliedPosition(), may_block)) return false;
  if (!parts_.checkpoints->keeps_log()) since_checkpoint_ = {};
  return true;
}

void ApplyScheduler::BeginDueCheckpoint() {
  MutexLock lock(mu_);
  MaybeBeginCheckpoint(MayBlock::kYes);
}

void ApplyScheduler::LookForDueWork() {
  parts_.checkpoints->Tick();
  if (!mu_.TryLock()) return;  // The holder of mu_ checks for due work between entries.
  ReleaseLog();
  const bool due = CheckpointDue() || MarkDue() || MustReread();
  mu_.Unlock();
  if (due || apply_wanted_.load()) parts_.schedule_worker();
}

void ApplyScheduler::RequestCheckpoint(MayBlock may_block) {
  (void)parts_.checkpoints->Request();
  // If this thread cannot begin the checkpoint, ask a worker to. The current lock holder cannot be
  // relied on, because it may already have made its last CheckpointDue call.
  if (may_block == MayBlock::kNo || !mu_.TryLock()) return parts_.schedule_worker();
  MaybeBeginCheckpoint(MayBlock::kYes);
  mu_.Unlock();
  if (apply_wanted_.load()) parts_.schedule_worker();
}

Status ApplyScheduler::WaitCheckpoint(const std::atomic<bool>& given_up) {
  const uint64_t number = parts_.checkpoints->Request();
  ApplyCommitted(MayBlock::kYes);  // Begins the checkpoint, unless another thread is applying.
  std::optional<Status> result;
  parts_.runtime->Never(&given_up).Block([&](runtime::Duration limit) {
    return (result = parts_.checkpoints->Await(number, limit)).has_value();
  });
  return result.value_or(Status(StatusCode::kAborted, "the server is shutting down"));
}

}  // namespace kiwi::raft
