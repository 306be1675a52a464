#include "raft/node/checkpoint_scheduler.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/check.h"
#include "base/log.h"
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

// A checkpoint aborted by a shutdown or an incoming snapshot does not indicate a disk failure.
bool IsFailure(const Status& status) {
  return !status.ok() && status.code() != StatusCode::kAborted;
}

}  // namespace

Status CheckpointScheduler::Start(Callbacks callbacks) {
  callbacks_ = std::move(callbacks);
  return StartThread("kiwi-checkpoint", &thread_, [this] { Thread(); });
}

void CheckpointScheduler::Stop() {
  if (stopping_.exchange(true) || !thread_.joinable()) return;
  // Cancelling loses nothing, because the log still holds every entry since the last checkpoint.
  machine_->CancelCheckpoint();
  {
    MutexLock lock(mu_);
    changed_.NotifyAll();
  }
  thread_.join();
}

void CheckpointScheduler::SetPolicy(const CheckpointPolicy& policy) {
  MutexLock lock(mu_);
  policy_ = policy;
  due_bytes_ = 0;
  UpdateThresholds();
  // If the new limit is lower, the log may now be nearly full of entries that were retained for a
  // lagging peer. Only a checkpoint removes them.
  if (log_crowded()) requested_ = true;
}

// Computes the log growth that makes a checkpoint due, and the log's size limit. A checkpoint
// writes the whole state, so the threshold grows with the state. It also varies with the node id,
// so that members checkpoint at different times.
void CheckpointScheduler::UpdateThresholds() {
  uint64_t due =
      std::max(policy_.growth_bytes, machine_->StateBytes() / 100 * policy_.growth_percent);
  due = std::min(due, kUnlimited / (2 * kLogPerCheckpoint));
  due += due / 16 * (options_.core.id % 4);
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

bool CheckpointScheduler::Due(const Growth& growth, LogIndex applied) {
  MutexLock lock(mu_);
  if (begun_ != done_) return false;
  const bool grown = LogHasGrown(growth);
  if (requested_) return true;
  // A nearly full log or disk needs a checkpoint regardless of growth, if entries were applied
  // since the last one.
  const bool crowded = (log_crowded() || disk_full()) && applied > index_;
  // If a large value is still arriving in chunks, postpone the checkpoint unless the log is more
  // than half full. Otherwise two checkpoints would both have to write the first chunks.
  const bool worth_it = log_bytes_.load() > log_bytes_max() / 2 || !machine_->Receiving();
  return (crowded || (grown && worth_it)) &&
         retry_ns_ == 0;  // After a failure, only RetryFailed triggers the next attempt.
}

bool CheckpointScheduler::Begin(const SnapshotMeta& meta, MayBlock may_block) {
  if (may_block == MayBlock::kNo) {
    // Hold mu_ across BeginCheckpoint, so that a concurrent Request returns the right sequence
    // number whether or not BeginCheckpoint declines.
    MutexLock lock(mu_);
    if (!machine_->BeginCheckpoint(meta, may_block)) return false;
    Count();
  } else {
    {
      MutexLock lock(mu_);
      Count();
    }
    machine_->BeginCheckpoint(meta, may_block);
  }
  MutexLock lock(mu_);
  frozen_ = meta;
  changed_.NotifyAll();
  return true;
}

void CheckpointScheduler::Count() {
  KIWI_DCHECK(begun_ == done_, "only one checkpoint runs at a time");
  requested_ = false;
  ++begun_;
}

uint64_t CheckpointScheduler::Request() {
  MutexLock lock(mu_);
  requested_ = true;
  return begun_ + 1;
}

void CheckpointScheduler::RetryFailed() {
  MutexLock lock(mu_);
  if (retry_ns_ == 0 || clock_->MonotonicNs() < retry_ns_) return;
  retry_ns_ = 0;
  requested_ = true;
}

std::optional<Status> CheckpointScheduler::Await(uint64_t number,
                                                 const std::atomic<bool>& given_up) {
  MutexLock lock(mu_);
  if (done_ >= number) return status_;
  if (stopping_ || given_up) return Status(StatusCode::kAborted, "the server is shutting down");
  changed_.WaitFor(mu_, kAwaitTimeout);
  return std::nullopt;
}

CheckpointScheduler::Stats CheckpointScheduler::stats() const {
  MutexLock lock(mu_);
  return {.done = done_,
          .succeeded = succeeded_,
          .running = begun_ != done_,
          .ok = !IsFailure(status_),
          .last_unix_ms = unix_ms_};
}

void CheckpointScheduler::Thread() {
  for (;;) {
    SnapshotMeta meta;
    {
      MutexLock lock(mu_);
      while (!frozen_ && !stopping_) changed_.Wait(mu_);
      if (!frozen_) return;
      meta = *std::exchange(frozen_, std::nullopt);
    }
    callbacks_.sync_log(meta.index);
    const int64_t start_ns = clock_->MonotonicNs();
    Status status = RunPaced(meta.index);
    if (status.ok()) status = callbacks_.written(meta);
    if (IsFailure(status) && !stopping_) {
      KIWI_LOG(kError,
               "cannot write a checkpoint, the Raft log keeps growing until one succeeds index={} "
               "error=\"{}\"",
               meta.index, status.ToString());
    }
    failed_.store(IsFailure(status));
    Done(meta.index, status, clock_->MonotonicNs() - start_ns);
    // If the log is still full, run the applier so that it calls Due again. Nothing else would,
    // because a full log accepts no writes.
    if (status.ok() && log_full()) callbacks_.schedule_apply();
  }
}

Status CheckpointScheduler::RunPaced(LogIndex index) {
  CheckpointPacer pacer(machine_->StateBytes(), log_bytes_.load(), log_bytes_max(),
                        clock_->MonotonicNs());
  bool slowed_writes = false;
  const Status status = machine_->RunCheckpoint([&](uint64_t saved_bytes) {
    pacer.Update(saved_bytes, log_bytes_.load());
    if (AllowLogBytes(pacer.LogBytesAllowed())) slowed_writes = true;
    MutexLock lock(mu_);
    // Never pause while the log is crowded, because bulk proposals are then waiting for this
    // checkpoint.
    return log_crowded() ? 0 : pacer.PauseNs(policy_.bytes_per_second, clock_->MonotonicNs());
  });
  AllowLogBytes(kUnlimited);
  if (slowed_writes) {
    KIWI_LOG(kWarn, "writes were slowed down because the checkpoint could not keep up index={}",
             index);
  }
  return status;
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
  retry_ns_ = IsFailure(status) ? clock_->MonotonicNs() + backoff_ns : 0;
  if (status.ok()) {
    index_ = index;
    unix_ms_ = clock_->WallMs();
    ++succeeded_;
  }
  ++done_;
  changed_.NotifyAll();
}

}  // namespace kiwi::raft
