#include "raft/node/log_writer.h"

#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/log.h"

namespace kiwi::raft {

void LogWork::Clear() {
  entries.clear();
  has_hard_state = must_sync = false;
  membership.reset();
  snapshot.reset();
  stage.reset();
  ready_number = 0;
  messages.clear();
}

// --- LogWorkBuilder ---

void LogWorkBuilder::Add(Ready* ready, const std::shared_ptr<SnapshotStage>& stage) {
  if (ready->snapshot) {
    KIWI_CHECK(stage != nullptr, "the core accepted a snapshot that nobody staged");
    next_->entries.clear();
    next_->membership.reset();
    next_->snapshot = std::move(ready->snapshot);
    next_->stage = stage;
    next_->must_sync = true;
  }
  if (ready->hard_state) {
    unwritten_ = ready->hard_state;
    next_->must_sync |= unwritten_->term != written_.term || unwritten_->vote != written_.vote;
  }
  for (Entry& entry : ready->entries) {
    // The entry may replace entries that an earlier Ready has added to this write.
    while (!next_->entries.empty() && next_->entries.back().index >= entry.index)
      next_->entries.pop_back();
    // Sync membership changes in every mode: a node that lost one in a crash could think it is
    // alone and elect itself.
    next_->must_sync |= entry.type == EntryType::kConfChange;
    next_->entries.push_back(std::move(entry));
  }
  next_->ready_number = ready->number;
  std::ranges::move(ready->messages_after_persist, std::back_inserter(next_->messages));

  // Do not write the hard state if only the commit index has changed, because a restarted node
  // learns that index again.
  if (unwritten_ && (next_->must_sync || next_->persists())) {
    written_ = next_->hard_state = *unwritten_;
    next_->has_hard_state = true;
    unwritten_.reset();
  }
}

void LogWorkBuilder::AddMembership(const Membership& membership) {
  next_->membership = membership;
  next_->must_sync = true;
}

LogWork* LogWorkBuilder::Take() {
  KIWI_DCHECK(!writing_, "a write begins only after the previous one has succeeded");
  writing_ = !next_->empty();
  std::swap(next_, taken_);
  next_->Clear();
  return taken_;
}

// --- LogWriter ---

void LogWriter::Wake() {
  {
    MutexLock lock(mu_);
    if (wanted_) return;
    wanted_ = true;
  }
  wake_.NotifyOne();  // Notify after unlocking, or the woken thread would block on the mutex.
}

void LogWriter::Sleep(std::chrono::nanoseconds timeout) {
  MutexLock lock(mu_);
  if (!wanted_) wake_.WaitFor(mu_, timeout);
  wanted_ = false;
}

Status LogWriter::Write(const LogWork& work, bool sync) {
  KIWI_DCHECK(owned(), "only the log's owner writes");
  LogBatch batch;
  if (work.has_hard_state) batch.hard_state = &work.hard_state;
  if (!work.entries.empty()) batch.entries = &work.entries;
  if (work.membership) batch.membership = &*work.membership;
  if (work.snapshot) {
    batch.snapshot = &*work.snapshot;
    batch.state_dir = &work.stage->state_dir();
  }
  batch.sync = sync;
  LogIndex last = 0;
  if (work.snapshot) last = work.snapshot->index;
  if (work.snapshot || !work.entries.empty()) {
    mark_.Replacing(work.snapshot ? last + 1 : work.entries.front().index);
  }
  if (!work.entries.empty()) last = work.entries.back().index;
  const int64_t start_ns = clock_->MonotonicNs();
  write_since_ns_.store(start_ns, std::memory_order_relaxed);
  const Status written = log_->Write(batch);
  write_since_ns_.store(kNotRunning, std::memory_order_relaxed);
  const int64_t ns = clock_->MonotonicNs() - start_ns;
  slowest_ns_.Note(ns);
  KIWI_LOG(kTrace, "log written entries={} sync={} us={}", work.entries.size(), sync, ns / 1000);
  KIWI_RETURN_IF_ERROR(written);
  mark_.Written(last, sync);
  writes_.fetch_add(1, std::memory_order_relaxed);
  if (sync) {
    sync_times_.Record(static_cast<uint64_t>(std::max<int64_t>(0, ns)));
    constexpr int64_t kSmoothing = 8;
    average_sync_ns_ += (ns - average_sync_ns_) / (average_sync_ns_ == 0 ? 1 : kSmoothing);
    syncs_.fetch_add(1, std::memory_order_relaxed);
  } else {
    dirty_.store(true);
  }
  return {};
}

Status LogWriter::SyncWritten() {
  // Clear the request now. A caller whose entries this sync does not cover will call WantSync
  // again.
  sync_wanted_ = false;
  if (!dirty_.exchange(false)) return {};
  syncs_.fetch_add(1, std::memory_order_relaxed);
  const int64_t start_ns = clock_->MonotonicNs();
  mark_.SyncBegins();
  sync_since_ns_.store(start_ns, std::memory_order_relaxed);
  const Status synced = log_->Sync();
  sync_since_ns_.store(kNotRunning, std::memory_order_relaxed);
  if (synced.ok()) mark_.SyncDone();
  slowest_ns_.Note(clock_->MonotonicNs() - start_ns);
  return synced;
}

}  // namespace kiwi::raft
