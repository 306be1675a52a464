#include "raft/node/checkpoint_scheduler.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/process.h"
#include "base/thread.h"

namespace kiwi::raft {

// --- CheckpointPacer ---

void CheckpointPacer::Update(uint64_t saved_bytes, uint64_t log_bytes) {
  saved_bytes_ = saved_bytes;
  log_bytes_ = log_bytes;
  // If the previous checkpoint's compaction has shrunk the log meanwhile, measure growth from the
  // smaller size.
  log_bytes_begin_ = std::min(log_bytes_begin_, log_bytes);
}

int64_t CheckpointPacer::PauseNs(uint64_t bytes_per_second, int64_t now_ns) const {
  const auto growth = static_cast<double>(log_bytes_ - log_bytes_begin_);
  if (bytes_per_second == 0 || growth >= progress() * headroom() / 4) return 0;
  const double due_s = static_cast<double>(saved_bytes_) / static_cast<double>(bytes_per_second);
  const double pause_ns = due_s * 1e9 - static_cast<double>(now_ns - begin_ns_);
  return static_cast<int64_t>(std::clamp(pause_ns, 0.0, 1e18));
}

uint64_t CheckpointPacer::LogBytesAllowed() const {
  return log_bytes_begin_ + static_cast<uint64_t>(headroom() * (1 + progress()) / 2);
}

double CheckpointPacer::progress() const {
  if (saved_bytes_ >= state_bytes_) return 1;
  return static_cast<double>(saved_bytes_) / static_cast<double>(state_bytes_);
}

// Returns how much the log may grow during this checkpoint. The new entries stay in the log after
// the checkpoint, so their size is limited to half of the capacity, which leaves room for the next
// checkpoint.
double CheckpointPacer::headroom() const {
  const uint64_t free_bytes = log_bytes_max_ - std::min(log_bytes_begin_, log_bytes_max_);
  return static_cast<double>(std::min(free_bytes, log_bytes_max_ / 2));
}

// --- CheckpointScheduler ---

namespace {

// After a failed checkpoint, back off for this many times as long as the attempt took.
constexpr int64_t kBackoffFactor = 10;
// The log's size limit is at least this multiple of the log growth that triggers a checkpoint, even
// if log_max_bytes is lower.
constexpr uint64_t kLogPerCheckpoint = 4;
constexpr auto kAwaitTimeout = std::chrono::milliseconds(100);
constexpr int64_t kCheckpointLogIntervalMs = 60'000;
// Those who have asked for a scratch checkpoint have this long to open it.
constexpr int64_t kScratchKeptNs = 3000 * kNsPerMs;

// Returns by how many sixteenths a node raises its thresholds, so that members checkpoint at
// different times.
uint64_t StaggerOf(NodeId id) { return id % 4; }

// A checkpoint aborted by a shutdown or an incoming snapshot does not indicate a disk failure.
bool IsFailure(const Status& status) {
  return !status.ok() && status.code() != StatusCode::kAborted;
}

}  // namespace

Status CheckpointScheduler::Start(Callbacks callbacks) {
  callbacks_ = std::move(callbacks);
  {
    MutexLock lock(mu_);
    ended_ns_ = clock_->MonotonicNs();
    if (!options_.log_on_disk) drop_ns_ = 0;
  }
  return thread_.StartLoop([this] { Thread(); });
}

void CheckpointScheduler::Close() {
  MutexLock lock(mu_);
  closed_ = true;
  replay_too_long_ = false;
  changed_.NotifyAll();
}

void CheckpointScheduler::Finish(int64_t patience_ms, FunctionRef<bool()> hurried,
                                 FunctionRef<void()> begin) {
  const int64_t deadline_ns = SystemClock().MonotonicNs() + patience_ms * kNsPerMs;
  {
    MutexLock lock(mu_);
    if (!PaysAtShutdown(deadline_ns) || hurried()) return;
    KIWI_LOG(
        kInfo,
        "writing a checkpoint to shorten the next start, a second signal skips it replay_ms={}",
        replay_ns() / kNsPerMs);
    if (!AwaitAtShutdown(deadline_ns, hurried) || !PaysAtShutdown(deadline_ns)) return;
    replay_too_long_ = true;
  }
  begin();
  MutexLock lock(mu_);
  AwaitAtShutdown(deadline_ns, hurried);
}

bool CheckpointScheduler::PaysAtShutdown(int64_t deadline_ns) const {
  return !failed() && !disk_full() &&
         LimitFor(machine_->StateBytes())
             .PaysAtShutdown(replay_ns(), begun_ != done_ ? run_.progress : 0,
                             deadline_ns - SystemClock().MonotonicNs());
}

bool CheckpointScheduler::AwaitAtShutdown(int64_t deadline_ns, FunctionRef<bool()> hurried) {
  while (begun_ != done_) {
    if (SystemClock().MonotonicNs() >= deadline_ns || hurried()) {
      KIWI_LOG(kInfo, "giving up the checkpoint, the next start replays the log instead");
      return false;
    }
    changed_.WaitFor(mu_, kAwaitTimeout);
  }
  return true;
}

void CheckpointScheduler::Stop() {
  Close();
  if (stopping_.exchange(true) || !thread_.started()) return;
  // Cancelling loses nothing, because the log still holds every entry since the last checkpoint.
  machine_->CancelCheckpoint();
  {
    MutexLock lock(mu_);
    changed_.NotifyAll();
  }
  thread_.Stop();
}

void CheckpointScheduler::SetPolicy(const CheckpointPolicy& policy) {
  MutexLock lock(mu_);
  policy_ = policy;
  due_bytes_ = 0;
  UpdateThresholds();
  // If the new limit is lower, the log may now be nearly full of entries that were retained for a
  // lagging peer. Only a checkpoint removes them.
  if (options_.log_on_disk && log_crowded()) requested_ = true;
}

// Computes the log growth that makes a checkpoint due, and the log's size limit. A checkpoint
// writes the whole state, so the threshold grows with the state.
void CheckpointScheduler::UpdateThresholds() {
  if (!options_.log_on_disk) return log_bytes_max_.store(policy_.log_max_bytes);
  uint64_t due =
      std::max(policy_.growth_bytes, machine_->StateBytes() / 100 * policy_.growth_percent);
  due = std::min(due, kUnlimited / (2 * kLogPerCheckpoint));
  due += due / 16 * StaggerOf(options_.core.id);
  // Take the previous threshold into account too, so that the limit drops only one checkpoint
  // later. Otherwise, when the state shrinks, the log could suddenly be over its limit.
  log_bytes_max_.store(
      std::max(policy_.log_max_bytes, kLogPerCheckpoint * std::max(due, due_bytes_)));
  due_bytes_ = due;
}

bool CheckpointScheduler::LogHasGrown(const Growth& growth) {
  if (policy_.entries != 0 && growth.entries >= policy_.entries) return true;
  if (growth.bytes >= due_bytes_) UpdateThresholds();
  return growth.bytes >= due_bytes_;
}

ReplayLimit CheckpointScheduler::LimitFor(uint64_t state_bytes) const {
  return {policy_, cost_.EstimateNs(state_bytes),
          1 + static_cast<double>(StaggerOf(options_.core.id)) / 16};
}

int64_t CheckpointScheduler::replay_ns() const {
  return options_.log_on_disk ? applied_ns_.load(std::memory_order_relaxed) - durable_ns_ : 0;
}

bool CheckpointScheduler::Due(const Growth& growth, LogIndex applied) {
  MutexLock lock(mu_);
  if (begun_ != done_) return false;
  const std::optional<Reason> reason = FindReason(growth, applied);
  if (reason) run_.reason = *reason;
  return reason.has_value();
}

std::optional<CheckpointScheduler::Reason> CheckpointScheduler::FindReason(const Growth& growth,
                                                                           LogIndex applied) {
  if (closed_) return replay_too_long_ ? std::optional(Reason::kShutdown) : std::nullopt;
  if (!options_.log_on_disk) return requested_ ? std::optional(Reason::kRequest) : std::nullopt;
  const bool grown = LogHasGrown(growth);
  if (requested_) return Reason::kRequest;
  if (retry_ns_ != 0) return std::nullopt;  // After a failure, only Tick triggers the next attempt.
  // A nearly full log or disk needs a checkpoint regardless of growth, if entries were applied
  // since the last one.
  const bool crowded = (log_crowded() || disk_full()) && applied > index_;
  // If a large value is still arriving in chunks, postpone the checkpoint unless the log is more
  // than half full. Otherwise two checkpoints would both have to write the first chunks.
  const bool worth_it = log_bytes_.load() > log_bytes_max() / 2 || !machine_->Receiving();
  if (crowded || (grown && worth_it)) return Reason::kLogSize;
  return replay_too_long_ ? std::optional(Reason::kReplayTime) : std::nullopt;
}

bool CheckpointScheduler::Begin(const SnapshotMeta& meta, MayBlock may_block) {
  if (may_block == MayBlock::kNo) {
    // Hold mu_ across BeginCheckpoint, so that a concurrent Request returns the right sequence
    // number whether or not BeginCheckpoint declines.
    MutexLock lock(mu_);
    if (!machine_->BeginCheckpoint(meta, may_block)) return false;
    Count(meta);
  } else {
    {
      MutexLock lock(mu_);
      Count(meta);
    }
    machine_->BeginCheckpoint(meta, may_block);
  }
  MutexLock lock(mu_);
  frozen_ = meta;
  changed_.NotifyAll();
  return true;
}

void CheckpointScheduler::Count(const SnapshotMeta& meta) {
  KIWI_DCHECK(begun_ == done_, "only one checkpoint runs at a time");
  // A request may have arrived since Due, and its caller may rely on the compaction.
  const Reason reason = requested_ && !closed_ ? Reason::kRequest : run_.reason;
  const bool for_replay = reason == Reason::kReplayTime || reason == Reason::kShutdown;
  run_ = {.reason = reason,
          .keeps_log = for_replay && callbacks_.log_has_readers(meta),
          .applied_ns = applied_ns_.load(std::memory_order_relaxed)};
  requested_ = false;
  replay_too_long_ = false;
  ++begun_;
}

bool CheckpointScheduler::keeps_log() const {
  MutexLock lock(mu_);
  return run_.keeps_log;
}

void CheckpointScheduler::OnSnapshotInstalled() {
  MutexLock lock(mu_);
  durable_ns_ = applied_ns_.load(std::memory_order_relaxed);
  replay_too_long_ = false;
  if (options_.log_on_disk) return;
  scratch_index_.reset();
  drop_ns_ = 0;
  changed_.NotifyAll();
}

uint64_t CheckpointScheduler::Request() {
  MutexLock lock(mu_);
  requested_ = true;
  return begun_ + 1;
}

Status CheckpointScheduler::Provide(LogIndex index) {
  MutexLock lock(mu_);
  if (scratch_index_ && *scratch_index_ >= index) {
    drop_ns_ = SystemClock().MonotonicNs() + kScratchKeptNs;
    return {};
  }
  if (begun_ == done_) {
    if (retry_ns_ != 0 && clock_->MonotonicNs() < retry_ns_) return status_;
    requested_ = true;
  }
  return {StatusCode::kBusy, "the checkpoint is being written"};
}

void CheckpointScheduler::Tick() {
  MutexLock lock(mu_);
  if (closed_ || begun_ != done_ || !options_.log_on_disk) return;
  const int64_t now_ns = clock_->MonotonicNs();
  replay_too_long_ = LimitFor(machine_->StateBytes()).Due(replay_ns(), now_ns - ended_ns_);
  if (retry_ns_ == 0 || now_ns < retry_ns_) return;
  retry_ns_ = 0;
  requested_ = true;
}

std::optional<Status> CheckpointScheduler::Await(uint64_t number, runtime::Duration limit) {
  MutexLock lock(mu_);
  if (done_ < number && !closed_) changed_.WaitFor(mu_, limit);
  if (done_ >= number) return status_;
  if (closed_) return Status(StatusCode::kAborted, "the server is shutting down");
  return std::nullopt;
}

CheckpointScheduler::Stats CheckpointScheduler::stats() const {
  MutexLock lock(mu_);
  return {.done = done_,
          .succeeded = succeeded_,
          .running = begun_ != done_,
          .ok = !IsFailure(status_),
          .last_unix_ms = unix_ms_,
          .replay_ns = replay_ns()};
}

std::optional<SnapshotMeta> CheckpointScheduler::AwaitFrozen() {
  while (!frozen_ && !stopping_) {
    if (!drop_ns_) {
      changed_.Wait(mu_);
    } else if (SystemClock().MonotonicNs() < *drop_ns_) {
      changed_.WaitFor(mu_, kAwaitTimeout);
    } else {
      scratch_index_.reset();
      drop_ns_.reset();
      mu_.Unlock();
      machine_->DropCheckpoint();
      mu_.Lock();
    }
  }
  return std::exchange(frozen_, std::nullopt);
}

void CheckpointScheduler::Thread() {
  for (;;) {
    SnapshotMeta meta;
    {
      MutexLock lock(mu_);
      std::optional<SnapshotMeta> frozen = AwaitFrozen();
      if (!frozen) return;
      meta = *std::move(frozen);
    }
    Status status = callbacks_.sync_log(meta.index);
    const int64_t start_ns = clock_->MonotonicNs();
    if (status.ok()) {
      // A scratch checkpoint never pauses, because the log grows in memory while a member waits.
      status = options_.log_on_disk ? RunPaced(meta.index) : machine_->RunCheckpoint({});
    } else {
      machine_->AbandonCheckpoint();
    }
    if (status.ok()) status = callbacks_.written(meta, keeps_log());
    if (IsFailure(status) && !stopping_) {
      KIWI_LOG(kError, "cannot write a checkpoint, {} until one succeeds index={} error=\"{}\"",
               options_.log_on_disk ? "the Raft log keeps growing" : "no member can join",
               meta.index, status.ToString());
    }
    failed_.store(options_.log_on_disk && IsFailure(status));
    const int64_t duration_ns = clock_->MonotonicNs() - start_ns;
    if (status.ok()) LogWritten(meta.index, duration_ns);
    Done(meta.index, status, duration_ns);
    // If the log is still full, run the applier so that it calls Due again. Nothing else would,
    // because a full log accepts no writes.
    if (status.ok() && log_full() && !closed_) callbacks_.schedule_apply();
    ReleaseThreadCache();
  }
}

std::string_view CheckpointScheduler::NameOf(Reason reason) {
  if (reason == Reason::kRequest) return "request";
  if (reason == Reason::kLogSize) return "log-size";
  return reason == Reason::kReplayTime ? "replay-time" : "shutdown";
}

// A busy node writes a checkpoint every few seconds, so most of them appear only in the debug log.
void CheckpointScheduler::LogWritten(LogIndex index, int64_t duration_ns) const {
  static LogLimiter limiter(kCheckpointLogIntervalMs);
  std::string details;
  {
    MutexLock lock(mu_);
    details = fmt::format("index={} reason={} ms={} saved_replay_ms={}", index, NameOf(run_.reason),
                          duration_ns / kNsPerMs,
                          std::max<int64_t>(0, run_.applied_ns - durable_ns_) / kNsPerMs);
  }
  if (closed_ || limiter.Due()) {
    KIWI_LOG(kInfo, "checkpoint written {:s}", details);
  } else {
    KIWI_LOG(kDebug, "checkpoint written {:s}", details);
  }
}

Status CheckpointScheduler::RunPaced(LogIndex index) {
  const uint64_t state_bytes = machine_->StateBytes();
  const int64_t processor_ns = ThreadProcessorNs();
  CheckpointPacer pacer(state_bytes, log_bytes_.load(), log_bytes_max(), clock_->MonotonicNs());
  bool slowed_writes = false;
  uint64_t total_bytes = 0;
  const Status status = machine_->RunCheckpoint([&](uint64_t saved_bytes) {
    total_bytes = saved_bytes;
    pacer.Update(saved_bytes, log_bytes_.load());
    if (AllowLogBytes(pacer.LogBytesAllowed())) slowed_writes = true;
    return PauseNs(pacer, state_bytes);
  });
  AllowLogBytes(kUnlimited);
  if (slowed_writes) {
    KIWI_LOG(kWarn, "writes were slowed down because the checkpoint could not keep up index={}",
             index);
  }
  MutexLock lock(mu_);
  if (status.ok()) cost_.Record(state_bytes, total_bytes, ThreadProcessorNs() - processor_ns);
  return status;
}

int64_t CheckpointScheduler::PauseNs(const CheckpointPacer& pacer, uint64_t state_bytes) {
  MutexLock lock(mu_);
  run_.progress = pacer.progress();
  // Never pause while the log is crowded or the disk is full, because writes are then waiting for
  // this checkpoint.
  if (closed_ || hurries_ > 0 || log_crowded() || disk_full()) return 0;
  const int64_t growth_ns = applied_ns_.load(std::memory_order_relaxed) - run_.applied_ns;
  if (LimitFor(state_bytes).Urgent(replay_ns(), growth_ns, run_.progress)) return 0;
  return pacer.PauseNs(policy_.bytes_per_second, clock_->MonotonicNs());
}

// Sets the size up to which writers may fill the log. If the log had reached the old limit, wakes
// the writers and returns true.
bool CheckpointScheduler::AllowLogBytes(uint64_t bytes) {
  const uint64_t previous = log_bytes_allowed_.exchange(bytes);
  if (log_bytes_.load() < previous) return false;
  callbacks_.resume_writes();
  return true;
}

void CheckpointScheduler::Done(LogIndex index, const Status& status, int64_t duration_ns) {
  MutexLock lock(mu_);
  status_ = status;
  const int64_t backoff_ns =
      std::max(options_.checkpoint_retry_ms * 1'000'000, kBackoffFactor * duration_ns);
  ended_ns_ = clock_->MonotonicNs();
  retry_ns_ = IsFailure(status) ? ended_ns_ + backoff_ns : 0;
  if (status.ok()) {
    if (!run_.keeps_log) index_ = index;
    durable_ns_ = std::max(durable_ns_, run_.applied_ns);
    unix_ms_ = clock_->WallMs();
    ++succeeded_;
  }
  if (status.ok() && !options_.log_on_disk) {
    scratch_index_ = index;
    drop_ns_ = SystemClock().MonotonicNs() + kScratchKeptNs;
  }
  ++done_;
  changed_.NotifyAll();
}

}  // namespace kiwi::raft
