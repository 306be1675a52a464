#include "datadir/scrubber.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "datadir/data_label.h"
#include "datadir/identity.h"
#include "datadir/small_file.h"
#include "raft/node/node.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::datadir {
namespace {

using std::chrono::milliseconds;

constexpr milliseconds kLookInterval{250};
constexpr milliseconds kSummaryInterval{5000};
// Replaces kSummaryInterval while the log is idle.
constexpr milliseconds kIdleSummaryInterval{1000};
// After n failures of Heal, the scrubber waits min(n, kHealPausesMax) * kHealPause.
constexpr milliseconds kHealPause{500};
constexpr int kHealPausesMax = 120;
constexpr int kHealsBeforeRestart = 3;
constexpr uint64_t kPaceBytes = 256 << 10;

Status PassAborted() { return {StatusCode::kAborted, "the scrub was interrupted"}; }

}  // namespace

Status VerifyCheckpoint(const storage::Files& files, raft::DurableLog::Pace pace) {
  const auto file = keyspace::CheckpointFile::Open(files);
  if (file.status().code() == StatusCode::kNotFound) {
    return {StatusCode::kCorruption, "the checkpoint is missing"};
  }
  KIWI_RETURN_IF_ERROR(file.status());
  KIWI_ASSIGN_OR_RETURN(const auto runs, (*file)->Runs());
  std::string contents;
  for (const keyspace::CheckpointFile::Run& run : runs) {
    for (const uint64_t position : run.blocks) {
      KIWI_RETURN_IF_ERROR((*file)->ReadContents(position, &contents));
      KIWI_RETURN_IF_ERROR(pace(contents.size()));
    }
  }
  // Also check the file's empty final block, which Runs() does not list.
  return (*file)->ReadContents((*file)->bytes() - keyspace::BlockHeader::kBytes, &contents);
}

Status RenewLog(raft::Node& node, raft::DurableLog& log, const SnapshotKeeper& snapshots,
                raft::LogIndex drop_max) {
  KIWI_ASSIGN_OR_RETURN(const SnapshotKeeper::Checkpoint checkpoint, snapshots.OpenCheckpoint());
  KIWI_RETURN_IF_ERROR(
      node.persister().RepairLog([&] { return log.Renew(checkpoint.host.meta, drop_max); }));
  return log.ReleaseSpace();
}

Scrubber::Scrubber(const ScrubOptions& options, Parts parts, LogSummary summary)
    : options_(options), parts_(std::move(parts)), summary_(std::move(summary)) {}

Status Scrubber::Start(std::function<void()> restart) {
  restart_ = std::move(restart);
  summary_time_ = Time::now();
  return thread_.StartLoop([this] { Run(); });
}

void Scrubber::Run() {
  const milliseconds interval(options_.interval_ms);
  Time::time_point pass_due = Time::now() + interval;
  ScrubSmallFiles();
  while (Sleep(kLookInterval)) {
    if (LogReadFailed()) Report(parts_.node->driver().storage_status(), &log_damaged_);
    if (parts_.snapshots->TakeOffered()) ScrubCheckpoint(/*paced=*/false);
    if (log_damaged_ || checkpoint_damaged_) {
      if (const Status healed = Heal(); !healed.ok()) OnHealFailed(healed);
    } else if (options_.bytes_per_second != 0 && Time::now() >= pass_due) {
      Scrub();
      pass_due = Time::now() + interval;
    }
  }
  UpdateSummary(/*now=*/true);
}

bool Scrubber::Sleep(Time::duration duration) {
  const Time::time_point end = Time::now() + duration;
  do {
    UpdateSummary(/*now=*/false);
    if (!thread_.Sleep(std::min<Time::duration>(end - Time::now(), kLookInterval))) return false;
  } while (Time::now() < end);
  return true;
}

void Scrubber::UpdateSummary(bool now) {
  raft::Node& node = *parts_.node;
  MutexLock lock(summary_mu_);
  LogSummary next = summary_;
  next.membership = NewerMembership(node.membership(), summary_.membership);
  const raft::Term term = node.applied_term();
  const raft::LogIndex applied = node.applied_index();
  const raft::LogIndex durable = std::min(applied, node.driver().synced_index());
  const bool idle = std::exchange(seen_durable_, durable) == durable;
  const bool due = Time::now() - summary_time_ >= (idle ? kIdleSummaryInterval : kSummaryInterval);
  // Do not update the summary while the log may have lost entries, because the ACL users in memory
  // may then be older than those in the summary. `durable` and the users are always updated
  // together.
  if (durable > next.durable && (now || due) && !node.driver().log_maybe_truncated()) {
    Result<std::string> users = SealUsers(parts_.encode_users());
    if (!users.ok()) return;
    summary_time_ = Time::now();
    next.durable = durable;
    next.users = *std::move(users);
    next.users_index = applied;
    next.users_term = term;
  }
  if (next == summary_ || !parts_.check_folders().ok()) return;
  // Ignore a failed write. The summary merely falls further behind, and a failing disk will be
  // reported by the log.
  if (WriteLogSummary(parts_.dir, next).ok()) summary_ = std::move(next);
}

Result<std::string> Scrubber::SealUsers(const std::string& users) const {
  return users.empty() ? users : storage::SealText(parts_.keys, summary_.users_binding(), users);
}

Status Scrubber::ResealSummary() {
  MutexLock lock(summary_mu_);
  if (!summary_.users.empty()) {
    KIWI_ASSIGN_OR_RETURN(
        const std::string users,
        storage::UnsealText(parts_.keys, summary_.users_binding(), summary_.users));
    KIWI_ASSIGN_OR_RETURN(summary_.users, SealUsers(users));
  }
  return WriteLogSummary(parts_.dir, summary_);
}

bool Scrubber::LogReadFailed() const {
  return parts_.node->storage_failed() &&
         parts_.node->driver().storage_status().code() == StatusCode::kCorruption;
}

Status Scrubber::Pace(uint64_t bytes) {
  unpaced_bytes_ += bytes;
  if (unpaced_bytes_ < kPaceBytes) return {};
  const std::chrono::microseconds wait(std::exchange(unpaced_bytes_, 0) * 1'000'000 /
                                       options_.bytes_per_second);
  return Sleep(wait) && !LogReadFailed() ? Status() : PassAborted();
}

void Scrubber::Scrub() {
  // Skip scrubbing while the log is in a failed state, because DurableLog::Resume will reread it
  // anyway.
  if (parts_.node->storage_failed()) return;
  ScrubSmallFiles();
  Report(parts_.log->Verify([this](uint64_t bytes) { return Pace(bytes); }), &log_damaged_);
  if (!log_damaged_) ScrubCheckpoint(/*paced=*/true);
  ++parts_.node->damage().scrubs;
}

void Scrubber::ScrubSmallFiles() {
  for (const char* const name : {kDataLabelFileName, kIdentityFileName}) {
    const Result<bool> restored = RestoreMirrored(parts_.dir + "/" + name);
    if (!restored.ok()) {
      KIWI_LOG(kError, "cannot check or restore a file error=\"{}\"", restored.status().ToString());
    } else if (*restored) {
      ++parts_.node->damage().found;
      KIWI_LOG(kWarn, "restored a damaged file from its other copy file={}", name);
    }
  }
  MutexLock lock(summary_mu_);
  const Result<LogSummary> stored = ReadLogSummary(parts_.dir, summary_.disk_id);
  if (stored.ok() && *stored != summary_) (void)WriteLogSummary(parts_.dir, summary_);
}

void Scrubber::ScrubCheckpoint(bool paced) {
  const std::shared_ptr<StateStore> store = parts_.snapshots->store();
  const uint64_t written = parts_.node->checkpoints_done();
  const auto replaced = [&] {
    return store != parts_.snapshots->store() || written != parts_.node->checkpoints_done();
  };
  if (paced) store->files().DropCache(keyspace::kCheckpointName);
  const Status status = VerifyCheckpoint(store->files(), [&](uint64_t bytes) {
    // Stop reading a checkpoint that has been replaced, because the open file would keep its disk
    // space in use.
    if (thread_.stopping() || replaced()) return PassAborted();
    // Verify at full speed once this checkpoint is being sent to a peer or a backup.
    paced = paced && !parts_.snapshots->TakeOffered();
    return paced ? Pace(bytes) : Status();
  });
  if (replaced()) return;
  Report(status.WithContext(store->name()), &checkpoint_damaged_);
}

void Scrubber::Report(const Status& status, bool* damaged) {
  if (status.code() != StatusCode::kCorruption || !parts_.check_folders().ok()) return;
  if (std::exchange(*damaged, true)) return;
  ++parts_.node->damage().found;
  parts_.node->damage().unhealed = true;
  KIWI_LOG(kError, "found damage on the disk, writing the data anew from memory error=\"{}\"",
           status.message());
}

Status Scrubber::Heal() {
  raft::Node& node = *parts_.node;
  KIWI_RETURN_IF_ERROR(parts_.check_folders());
  KIWI_RETURN_IF_ERROR(parts_.snapshots->store()->RestoreFolder());
  KIWI_RETURN_IF_ERROR(node.applier().WaitCheckpoint(thread_.stop_flag()));
  checkpoint_damaged_ = false;
  if (log_damaged_) {
    KIWI_RETURN_IF_ERROR(RenewLog(node, *parts_.log, *parts_.snapshots));
    log_damaged_ = false;
  }
  failed_heals_ = 0;
  node.damage().unhealed = false;
  KIWI_LOG(kInfo, "the damaged files are replaced");
  return {};
}

void Scrubber::OnHealFailed(const Status& status) {
  raft::Node& node = *parts_.node;
  if (thread_.stopping() || node.driver().stopping()) return;
  KIWI_LOG(kError, "cannot replace the damaged files yet error=\"{}\"", status.ToString());
  ++failed_heals_;
  // A restart discards the data in memory, which may be the only good copy. So restart only if
  // another node is the leader.
  const bool follows = node.leader() != raft::kNoNode && !node.is_leader();
  if (failed_heals_ >= kHealsBeforeRestart && follows && status.code() != StatusCode::kNoSpace &&
      parts_.check_folders().ok() && restart_) {
    KIWI_LOG(kError, "restarting to repair this node from its leader node={}", node.id());
    std::exchange(restart_, nullptr)();
  }
  Sleep(kHealPause * std::min(failed_heals_, kHealPausesMax));
}

}  // namespace kiwi::datadir
