#include "raft/node/log_persister.h"

#include <algorithm>
#include <chrono>
#include <limits>

#include "base/clock.h"
#include "base/log.h"
#include "base/process.h"
#include "base/runtime/runtime.h"
#include "base/thread.h"
#include "raft/node/entry_trace.h"

namespace kiwi::raft {
namespace {

// A net loop that writes the log returns to its sockets after this many writes, even if more
// proposals are queued.
constexpr int kWritesByProposer = 4;
// How often the log thread runs its periodic tasks, even under load.
constexpr int64_t kTurnNs = 100'000'000;
// Replaces kTurnNs for the sleep after a second without writes.
constexpr int64_t kIdleTurnNs = 500'000'000;
constexpr int64_t kSyncIntervalNs = 1'000'000'000;
// Maximum time by which group commit delays a sync to collect more writes.
constexpr int64_t kGroupCommitDelayNsMax = 5'000'000;
// A larger write takes time by its size rather than by its sync. A delay would then save little,
// and would keep the disk idle while the clients send.
constexpr uint64_t kGroupCommitBytesMax = 64 << 10;
constexpr auto kRepairWait = 3s;
// A compaction that takes this long logs a warning, because it blocks writes.
constexpr int64_t kLongCompactionNs = 1'000'000'000;
constexpr int64_t kHoldLogIntervalMs = 10'000;
constexpr uint64_t kSilentVoterHoldMs = 60'000;

// Returns the real time since `ticks`. Waits do not use the injected Clock, which may stand still
// in tests.
int64_t NsSince(uint64_t ticks) { return static_cast<int64_t>(Ticks::ToNs(ticks, Ticks::Now())); }

}  // namespace

Status LogPersister::Start(Peers* peers) {
  peers_ = peers;
  parts_.writer->NoteSynced(parts_.log->LastIndex());  // Opening the log has synced it.
  return thread_.StartLoop([this] { Run(); });
}

void LogPersister::Stop() {
  if (!thread_.started() || thread_.stopping()) return;
  parts_.writer->Wake();
  thread_.Stop();
  // Write the remaining work. The last Acquire is never released, so that no other thread can write
  // after Stop.
  while (failed_work_.load() == nullptr) {
    if (!parts_.writer->Acquire()) {
      runtime::Pause(1ms);
    } else if (!parts_.driver->storage_failed() && HasWork()) {
      Drive(Owner::kLifecycle);
    } else {
      return;
    }
  }
}

void LogPersister::Kick(MayBlock may_block) {
  RaftDriver& driver = *parts_.driver;
  if (!driver.has_steps() && !parts_.proposer->queue().Has(ProposalQueue::Bulk::kLeave)) return;
  const bool stops_links = peers_ != nullptr && options_.log_on_disk && may_block == MayBlock::kNo;
  const bool may_write = parts_.writer->mode() != FsyncMode::kAlways && !stops_links;
  // If another thread owns the log, it looks for work again after releasing it.
  const bool owns_log = may_write && parts_.writer->Acquire();
  if (owns_log) Drive(Owner::kProposer);
  if (peers_ != nullptr) {
    // Drive takes no turn if the log has failed or is being repaired.
    if (!owns_log || driver.has_steps()) driver.TurnWithoutLog();
    peers_->Flush();  // The peers work while this node applies.
  } else if (!owns_log) {
    if (!may_write) Wake();
    return;
  }
  if (driver.has_committed()) parts_.applier->ApplyCommitted(may_block);
}

void LogPersister::Wake() {
  if (!parts_.writer->owned() || group_commit_delay_.Complete(parts_.proposer->queue().size()))
    parts_.writer->Wake();
}

void LogPersister::Flush() {
  if (parts_.writer->Acquire()) Drive(Owner::kLifecycle);
}

void LogPersister::Run() {
  RaftDriver& driver = *parts_.driver;
  LogWriter& writer = *parts_.writer;
  int64_t next_sync_ns = parts_.clock->MonotonicNs();
  uint64_t turn_begin = Ticks::Now();
  for (uint64_t writes = 0;;) {
    if (writer.writes() != writes) thread_.NoteActivity();
    writes = writer.writes();
    if (!driver.storage_failed() && !driver.stopping())
      writer.Sleep(std::chrono::nanoseconds(thread_.Idle() ? kIdleTurnNs : kTurnNs));
    if (driver.storage_failed()) Recover();
    if (driver.storage_failed()) {
      if (driver.stopping()) return;
      continue;
    }
    if (writer.Acquire()) Drive(Owner::kLogThread);
    if (NsSince(turn_begin) >= kTurnNs) {
      turn_begin = Ticks::Now();
      parts_.applier->LookForDueWork();
      ReviewExcess();
      ReleaseThreadCache();
      // Without peers and archiver, nobody reads an entry again after it has been applied.
      if (peers_ == nullptr && archived() == 0) parts_.log->ReleaseCache(parts_.applied->index());
      if (const Status status = check_storage_(); !status.ok()) driver.SetStorageStatus(status);
    }
    const int64_t now_ns = parts_.clock->MonotonicNs();
    const bool wanted = writer.mode() == FsyncMode::kEverysec || writer.sync_wanted();
    if (writer.TakeUrgentSync() || (wanted && now_ns >= next_sync_ns)) {
      next_sync_ns = now_ns + kSyncIntervalNs;
      if (const Status status = writer.SyncWritten(); !status.ok()) driver.SetStorageStatus(status);
    }
    if (driver.stopping() && parts_.proposer->queue().empty() && !writer.owned()) return;
  }
}

// --- Writing ---

bool LogPersister::HasWork() const {
  return parts_.proposer->HasWork() || compaction_due_.load() || parts_.driver->HasLogWork();
}

void LogPersister::Drive(Owner owner) {
  LogWriter& writer = *parts_.writer;
  const bool by_proposer = owner == Owner::kProposer;
  const bool on_log_thread = owner == Owner::kLogThread;
  RaftDriver::WorkLimits limits{.inline_caller = !on_log_thread && owner != Owner::kLifecycle,
                                .caller_applies = by_proposer || owner == Owner::kLifecycle};
  int64_t writes_left = std::numeric_limits<int64_t>::max();
  if (limits.inline_caller) writes_left = by_proposer ? kWritesByProposer : 1;
  const int64_t turn_end_ns = on_log_thread ? parts_.clock->MonotonicNs() + kTurnNs : 0;

  for (;;) {
    if (!by_proposer || CompactsWithoutBlocking()) Compact();
    if (parts_.driver->storage_failed()) return writer.Release();
    if (repair_waits_.load(std::memory_order_relaxed)) return writer.Release();
    const bool turn_over = on_log_thread && parts_.clock->MonotonicNs() >= turn_end_ns;
    limits.any_work = !turn_over && !(by_proposer && compaction_due_.load());
    limits.writes = writes_left > 0;
    LogWork* const work = parts_.driver->TakeLogWork(limits);

    if (work == nullptr || work->empty()) {
      writer.Release();
      if (work != nullptr && !HasWork()) return;
      if (work == nullptr || writes_left <= 0) return writer.Wake();
      if (!writer.Acquire()) return;
      continue;
    }
    const bool sync = writer.mode() == FsyncMode::kAlways || work->must_sync;
    const uint64_t bytes = work->entry_bytes();
    if (!Write(*work, sync, limits.caller_applies)) return;
    --writes_left;
    if (sync && on_log_thread && peers_ == nullptr && bytes < kGroupCommitBytesMax)
      DelayForGroupCommit();
  }
}

bool LogPersister::Write(LogWork& work, bool sync, bool caller_applies) {
  if (work.snapshot) {  // The snapshot supersedes a checkpoint that awaits compaction.
    MutexLock lock(mu_);
    compact_to_.reset();
    compaction_due_ = false;
    excess_bytes_ = 0;
  }
  const Status status = work.persists() ? parts_.writer->Write(work, sync) : Status();
  if (status.ok()) {
    OnPersisted(work, caller_applies);
  } else {
    failed_work_.store(&work);
    parts_.driver->SetStorageStatus(status);
  }
  return status.ok();
}

void LogPersister::OnPersisted(LogWork& work, bool caller_applies) {
  for (const Entry& entry : work.entries) {
    if (IsTraced(entry)) [[unlikely]]
      LogTraced(entry, "entry written to the log");
  }
  appended_bytes_.store(appended_bytes() + work.entry_bytes(), std::memory_order_relaxed);
  parts_.driver->OnPersisted(work, caller_applies);
  NoteLogSize();
  if (options_.log_on_disk && parts_.checkpoints->log_full() && !parts_.checkpoints->failed())
    parts_.applier->RequestCheckpoint(MayBlock::kNo);
}

// Lets the applier answer the clients of the last sync, and waits briefly for their next writes.
void LogPersister::DelayForGroupCommit() {
  const ProposalQueue& queue = parts_.proposer->queue();
  const size_t answered = parts_.proposer->CountAppended();
  parts_.driver->Update([](Core&) {});
  if (!group_commit_delay_.Begin(answered, queue.size())) return;
  const int64_t delay_ns = std::min(parts_.writer->average_sync_ns() / 2, kGroupCommitDelayNsMax);
  const uint64_t begin = Ticks::Now();
  while (!parts_.driver->stopping() && !group_commit_delay_.Complete(queue.size())) {
    const int64_t left_ns = delay_ns - NsSince(begin);
    if (left_ns <= 0) break;
    parts_.writer->Sleep(std::chrono::nanoseconds(left_ns));
  }
  group_commit_delay_.End(queue.size());
}

// --- Compaction ---

Status LogPersister::AwaitSynced(LogIndex index) {
  // A frozen checkpoint keeps every value that changes, so it must not wait for long.
  Status stored;
  runtime::System().Never().Poll([&] {
    if (parts_.driver->stored_index() >= index) return true;
    if (parts_.checkpoints->stopping()) {
      stored = {StatusCode::kAborted, "the server is shutting down"};
    } else if (parts_.driver->storage_failed() || parts_.progress->disk_stalled()) {
      stored = {StatusCode::kUnavailable, "the Raft log cannot store the applied entries yet"};
    }
    return !stored.ok();
  });
  KIWI_RETURN_IF_ERROR(stored);
  const auto done = [&] {
    return parts_.writer->synced() >= index || parts_.driver->storage_failed() ||
           parts_.driver->stopping();
  };
  if (!done()) parts_.writer->SyncNow();
  runtime::System().Never().Poll(done);
  return {};
}

Status LogPersister::OnCheckpointWritten(const SnapshotMeta& meta, bool keeps_log) {
  // Fail if the data directory was deleted: the checkpoint would be lost with it.
  KIWI_RETURN_IF_ERROR(check_storage_());
  {
    MutexLock lock(mu_);
    keeps_log_ = keeps_log && (keeps_log_ || !compact_to_);
    compact_to_ = meta;
    compaction_due_ = true;
  }
  if (!parts_.driver->storage_failed() && parts_.writer->Acquire()) Drive(Owner::kCheckpointThread);
  if (keeps_log || parts_.driver->stopping()) return {};
  if (const Status status = parts_.flush_log(); !status.ok()) {
    KIWI_LOG(kWarn, "cannot flush the Raft log after a checkpoint error=\"{}\"", status.ToString());
  }
  return {};
}

void LogPersister::Release(const SnapshotMeta& applied) {
  {
    MutexLock lock(mu_);
    keeps_log_ = false;
    compact_to_ = applied;
    compaction_due_ = true;
  }
  // The next write usually compacts the log, but a crowded log may hold that write back.
  if (parts_.checkpoints->log_crowded()) parts_.writer->Wake();
}

LogIndex LogPersister::ArchiverHold() const {
  const LogIndex index = archived();
  return index == 0 || index < parts_.log->FirstIndex() - 1 ? kNoLimit : index;
}

void LogPersister::NoteLogSize() {
  const uint64_t bytes = parts_.log->SizeBytes();
  parts_.checkpoints->NoteLogSize(bytes - std::min(bytes, excess_bytes_.load()));
}

std::vector<LogPersister::Hold> LogPersister::FindHolds() const {
  const uint64_t limit = parts_.checkpoints->log_bytes_max();
  const LogIndex base = parts_.log->FirstIndex() - 1;
  const auto in_log = [base](LogIndex index) { return index != 0 && index >= base; };
  std::vector<Hold> holds = {{ArchiverHold(), limit / 2}};
  if (peers_ == nullptr) return holds;

  const uint64_t for_member = limit / 2 + (has_room_() ? std::min(limit, kNoLimit / 2) : 0);
  const auto hold = [&](LogIndex index) {
    if (in_log(index)) holds.push_back({index, for_member});
  };
  hold(peers_->WantedLogEnd());
  parts_.driver->Inspect([&](const Core& core, const Membership&) {
    // A log on disk reaches back to the last checkpoint anyway.
    const bool for_failover = !options_.log_on_disk;
    if (for_failover && core.role() != Role::kLeader) hold(core.leader_compacted());
    for (const Core::PeerProgress& peer : core.GetProgress()) {
      const bool may_return = for_failover && !peer.learner && peer.silent_ms < kSilentVoterHoldMs;
      if (!peer.recently_active && !may_return) continue;
      // A new leader does not know yet how far behind the peer is.
      if (for_failover && peer.match == 0) hold(core.leader_compacted());
      // `match` is outdated from the start of a snapshot until the peer has acknowledged it.
      hold(in_log(peer.match) ? peer.match : std::max(peer.pending_snapshot, peer.next - 1));
    }
  });
  std::ranges::sort(holds, {}, &Hold::index);
  return holds;
}

// A compaction waits for the readers of entries that are on a disk.
bool LogPersister::CompactsWithoutBlocking() const {
  return !options_.log_on_disk && compaction_due_.load() &&
         parts_.log->CachedBytes() == parts_.log->SizeBytes();
}

bool LogPersister::SpillLags() const {
  // Spilling begins at twice the tail.
  const uint64_t tail = options_.log_tail_bytes;
  const uint64_t affordable =
      std::min(std::max(16 * tail, parts_.checkpoints->log_bytes_max() / 8), memory_bytes_ / 16);
  return !options_.log_on_disk && parts_.log->CachedBytes() > std::max(4 * tail, affordable);
}

LogIndex LogPersister::IndexBeforeTail() const {
  if (options_.log_on_disk || peers_ == nullptr) return kNoLimit;
  LogIndex replicated = 0;
  parts_.driver->Inspect([&replicated](const Core& core, const Membership&) {
    if (!core.progress().empty())
      replicated = std::ranges::min_element(core.progress(), {}, &Progress::match)->match;
  });
  const Storage& log = *parts_.log;
  const LogIndex first = log.FirstIndex();
  const LogIndex end = log.LastIndex() + 1;
  const uint64_t memory = log.SizeBytes() + (end - first) * kEntryOverhead;
  // The tail must leave room for new entries.
  const uint64_t tail = std::min(options_.log_tail_bytes, parts_.checkpoints->log_bytes_max() / 4);
  if (memory <= tail) return replicated;
  // The surplus assumes entries of equal size, so drop only half of it in each compaction.
  const uint64_t surplus = end - first - tail * (end - first) / memory;
  return std::max(replicated, first - 1 + (surplus + 1) / 2);
}

Status LogPersister::RemoveUnheld(LogIndex checkpoint) {
  Storage& log = *parts_.log;
  const auto remove = [&log](LogIndex last) {
    return last >= log.FirstIndex() ? log.Compact(last) : Status();
  };
  excess_bytes_ = 0;
  for (const Hold& hold : FindHolds()) {
    if (hold.index >= checkpoint) break;
    KIWI_RETURN_IF_ERROR(remove(hold.index));
    const uint64_t bytes = log.SizeBytes();
    if (bytes <= hold.log_bytes_max && !SpillLags()) {
      excess_bytes_ = bytes - std::min(bytes, parts_.checkpoints->log_bytes_max() / 2);
      return {};
    }
    static LogLimiter limiter(kHoldLogIntervalMs);
    if (!limiter.Due()) continue;
    KIWI_LOG(kWarn,
             "dropping entries that a member or the archiver still needs, because it is too far "
             "behind; see raft.log-max-bytes index={} bytes={} bytes_max={}",
             hold.index, bytes, hold.log_bytes_max);
  }
  return remove(checkpoint);
}

void LogPersister::ReviewExcess() {
  if (excess_bytes_.load() == 0) return;
  const Result<SnapshotMeta> checkpoint = parts_.log->GetSnapshot();
  if (!checkpoint.ok()) return;
  bool needed = false;
  parts_.driver->Inspect([&](const Core& core, const Membership&) {
    needed = std::ranges::any_of(core.GetProgress(), [&](const Core::PeerProgress& peer) {
      return peer.recently_active && peer.match < checkpoint->index;
    });
  });
  if (needed && has_room_()) return;
  MutexLock lock(mu_);
  if (!compact_to_) compact_to_ = *checkpoint;
  keeps_log_ = false;
  compaction_due_ = true;
}

void LogPersister::Compact() {
  if (!compaction_due_.load()) return;
  SnapshotMeta meta;
  bool keeps_log = false;
  {
    MutexLock lock(mu_);
    keeps_log = keeps_log_;
    meta = std::exchange(compact_to_, std::nullopt).value_or(SnapshotMeta());
    compaction_due_ = false;
  }
  if (meta.index == 0) return;
  const uint64_t begin = Ticks::Now();
  Storage& log = *parts_.log;
  Status status = log.CreateSnapshot(meta);
  // A majority may have committed an entry that this node has applied but not yet appended. The
  // next Release makes up for this one.
  if (status.code() == StatusCode::kInvalidArgument && !options_.log_on_disk) return;
  LogIndex to = meta.index;
  if (status.code() == StatusCode::kSnapshotOutOfDate) {
    // The log has already recorded this checkpoint. Compact anyway, because entries that were kept
    // for peers may no longer be needed.
    const Result<SnapshotMeta> last = log.GetSnapshot();
    status = last.status();
    if (last.ok()) to = last->index;
  }
  if (status.ok() && !keeps_log) status = RemoveUnheld(std::min(to, IndexBeforeTail()));
  if (const int64_t ns = NsSince(begin); ns >= kLongCompactionNs)
    KIWI_LOG(kWarn, "writes waited for a slow compaction of the Raft log ms={}", ns / 1'000'000);
  if (!status.ok())
    KIWI_LOG(kWarn, "log compaction failed index={} error=\"{}\"", meta.index, status.ToString());
  if (status.code() == StatusCode::kIo || status.code() == StatusCode::kNoSpace) {
    parts_.driver->SetStorageStatus(status);
    MutexLock lock(mu_);
    if (!compact_to_) compact_to_ = meta;
    compaction_due_ = true;
  }
  NoteLogSize();
}

// --- Recovery ---

Status LogPersister::RepairLog(FunctionRef<Status()> repair) {
  const auto await = [this](FunctionRef<bool()> done) {
    bool reached = false;
    runtime::System().After(kRepairWait).Poll([&] {
      return (reached = done()) || parts_.driver->stopping();
    });
    return reached;
  };
  repair_waits_ = true;
  const bool owned = await([this] { return parts_.writer->Acquire(); });
  repair_waits_ = false;
  if (!owned) {
    parts_.writer->Wake();
    return {StatusCode::kBusy, "a write to the Raft log does not finish"};
  }
  const Status status = repair();
  NoteLogSize();
  parts_.writer->Release();
  parts_.writer->Wake();
  KIWI_RETURN_IF_ERROR(status);
  if (await([this] { return !parts_.driver->storage_failed(); })) return {};
  return {StatusCode::kBusy, "the Raft log has not resumed"};
}

// Tries to make a failed log writable, and repeats the failed write in new files. It never just
// retries the failed sync, which could succeed without having stored the data.
void LogPersister::Recover() {
  RaftDriver& driver = *parts_.driver;
  LogWriter& writer = *parts_.writer;
  // Pause between attempts, because each one reads the whole log. Only a shutdown ends the pause
  // early.
  const uint64_t begin = Ticks::Now();
  for (const int64_t pause_ns = options_.storage_retry_ms * 1'000'000;
       !driver.stopping() && NsSince(begin) < pause_ns;) {
    writer.Sleep(std::chrono::nanoseconds(pause_ns - NsSince(begin)));
  }
  // Report the same error again, in order to fail the proposals that were still being batched when
  // the disk failed.
  driver.SetStorageStatus(driver.storage_status());

  LogWork* const failed = failed_work_.load();
  const bool rewrites = failed != nullptr;
  if (!rewrites && !writer.Acquire()) return;
  Status status = parts_.resume_log();
  if (status.ok()) status = rewrites ? writer.Write(*failed, /*sync=*/true) : parts_.log->Sync();
  // kSnapshotOutOfDate means that the failed write had reached the disk after all.
  if (rewrites && status.code() == StatusCode::kSnapshotOutOfDate) status = {};
  if (status.ok()) {
    writer.NoteSynced(parts_.log->LastIndex());
    driver.Update([](Core& core) {
      if (!core.error().ok()) core.ReadAgain();
    });
    driver.Inspect([&status](const Core& core, const Membership&) { status = core.error(); });
  }
  driver.SetStorageStatus(status);
  if (!rewrites) return writer.Release();
  if (!status.ok()) return;
  failed_work_.store(nullptr);
  OnPersisted(*failed, /*caller_applies=*/false);
  Drive(Owner::kLogThread);
}

}  // namespace kiwi::raft
