#include "backup/archive_service.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <tuple>
#include <utility>

#include "backup/frame.h"
#include "base/build.h"
#include "base/log.h"
#include "datadir/small_file.h"
#include "request/engine.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

constexpr datadir::SmallFileFormat kBackupMarkFormat = {.name = "backup mark", .magic = "KIWI-BAK"};
constexpr char kBackupMarkName[] = "/backup-mark";
// The size limit of a frame. A frame with a single entry may exceed it.
constexpr uint64_t kFrameBytes = 4 << 20;
// The archiver's position is saved only this often. If the saved position is stale after a restart,
// the node merely retains more entries.
constexpr int64_t kStoreIntervalNs = 10'000'000'000;

struct BackupMark {
  uint64_t generation = 0;
  int64_t backup_unix_s = 0;
  raft::LogIndex archived = 0;
  int64_t next_mark_ms = 0;

  static auto Fields(auto& m) {
    return std::tie(m.generation, m.backup_unix_s, m.archived, m.next_mark_ms);
  }
};

Result<uint64_t> ReadFingerprint(const raft::DurableLog& log, raft::LogIndex index) {
  const Result<std::vector<raft::Entry>> entries = log.Entries(index, index + 1, raft::kNoLimit);
  if (entries.ok()) return Fingerprint(entries->front());
  if (entries.status().code() == StatusCode::kCompacted) return kUnknownFingerprint;
  return entries.status();
}

}  // namespace

ArchiveService::ArchiveService(request::Engine* engine, Clock* clock)
    : engine_(*engine), node_(engine->node()), clock_(clock), marked_ns_(clock->MonotonicNs()) {
  if (engine_.disk().log_on_disk()) Load();
}

// Loads the `backup-mark` file. Ignores the file if it is damaged, or if it was written before a
// recovery changed Membership::generation.
void ArchiveService::Load() {
  const auto read = kBackupMarkFormat.Read<BackupMark>(engine_.disk().path() + kBackupMarkName);
  const std::optional<BackupMark> mark = read.ok() ? *read : std::nullopt;
  const Result<raft::InitialState> state = engine_.disk().log().GetInitialState();
  if (!mark || !state.ok() || mark->generation != state->membership.generation) return;
  last_backup_unix_s_ = mark->backup_unix_s;
  next_mark_ms_ = mark->next_mark_ms;
  node_.persister().SetArchived(mark->archived);
}

Status ArchiveService::Store() {
  if (!engine_.disk().log_on_disk()) return {};
  const raft::LogIndex archived = node_.persister().archived();
  const BackupMark mark = {node_.membership().generation, last_backup_unix_s_.load(), archived,
                           next_mark_ms_.load()};
  stored_ns_ = clock_->MonotonicNs();
  const Status status =
      storage::ReplaceFile(engine_.disk().path() + kBackupMarkName, kBackupMarkFormat.Pack(mark));
  if (status.ok()) {
    stored_index_ = archived;
  } else {
    KIWI_LOG(kWarn, "cannot record the state of backups error=\"{}\"", status.ToString());
  }
  return status;
}

void ArchiveService::SetArchived(raft::LogIndex index) {
  const bool first = node_.persister().archived() == 0;
  node_.persister().SetArchived(index);
  const bool due = first || !stored_ns_ || clock_->MonotonicNs() - *stored_ns_ >= kStoreIntervalNs;
  if (due && index != stored_index_) (void)Store();
}

Status ArchiveService::CheckArchiver(uint64_t generation) const {
  if (!engine_.disk().persistent()) {
    return {StatusCode::kFailedPrecondition,
            "storage.backend is memory, so this node keeps no log to archive; use kiwi-ctl backup"};
  }
  if (node_.membership().generation == generation) return {};
  return {StatusCode::kMismatch, "the archive belongs to another cluster or generation"};
}

Result<ArchivePiece> ArchiveService::Fetch(uint64_t generation, raft::LogIndex index) {
  KIWI_RETURN_IF_ERROR(CheckArchiver(generation));
  const raft::NodeStatus status = node_.GetStatus();
  if (status.diverged) return Status(StatusCode::kBusy, "the log of this node has diverged");
  ArchivePiece piece;
  piece.commit_index = status.commit_index;
  piece.leads = status.role == raft::Role::kLeader;
  piece.stamp = fmt::format("build={} level={} key={}", BuildId(), node_.feature_level(),
                            storage::KeyName(engine_.disk().keys().current()));
  if (index > status.last_index) {
    if (!piece.leads || !node_.ReadAllowed()) return piece;  // Another node may have the entry.
    return Status(StatusCode::kMismatch,
                  fmt::format("the log ends before entry {} of the archive, so the cluster has "
                              "lost committed writes. Archive into a new directory",
                              index));
  }
  {
    MutexLock lock(mu_);
    SetArchived(index);
  }
  const raft::LogIndex last = std::min(status.commit_index, engine_.disk().log().LastIndex());
  if (index >= last) return piece;
  Result<std::string> frame = ReadFrame(generation, index, last);
  piece.compacted = frame.status().code() == StatusCode::kCompacted;
  if (piece.compacted) return piece;
  KIWI_ASSIGN_OR_RETURN(piece.frame, std::move(frame));
  return piece;
}

Result<std::string> ArchiveService::ReadFrame(uint64_t generation, raft::LogIndex index,
                                              raft::LogIndex last) {
  KIWI_ASSIGN_OR_RETURN(const raft::Term previous_term, engine_.disk().log().TermAt(index));
  KIWI_ASSIGN_OR_RETURN(const uint64_t previous_fingerprint,
                        ReadFingerprint(engine_.disk().log(), index));
  KIWI_ASSIGN_OR_RETURN(const std::vector<raft::Entry> entries,
                        engine_.disk().log().Entries(index + 1, last + 1, kFrameBytes));
  // Check the entries against the Raft core's log. The disk may still hold an old leader's
  // uncommitted entries, which the core has already replaced.
  bool committed = false;
  node_.driver().Inspect([&](const raft::Core& core, const raft::Membership&) {
    committed = core.log().Matches(index, previous_term) &&
                core.log().Matches(entries.back().index, entries.back().term);
  });
  // With raft.fsync `everysec` or `no`, a power cut can undo committed entries, and the archive
  // would then contradict the log. Members sync within a second of being asked.
  const auto synced = [&] { return node_.replicas().MajoritySynced(entries.back().index); };
  if (!committed || !node_.runtime().After(2s).Poll(synced, {1ms, 50ms})) return std::string();
  return EncodeFrame(generation, previous_term, previous_fingerprint, entries,
                     engine_.disk().shared_keys());
}

Status ArchiveService::Mark(uint64_t generation, raft::LogIndex index, int64_t next_mark_ms) {
  KIWI_RETURN_IF_ERROR(CheckArchiver(generation));
  MutexLock lock(mu_);
  // Never move the position backwards: a Fetch may already have advanced it beyond `index`.
  SetArchived(std::max(index, node_.persister().archived()));
  if (next_mark_ms == 0) return {};  // It does not stand in for one that has promised a mark.
  marked_ns_ = clock_->MonotonicNs();
  if (next_mark_ms_.exchange(next_mark_ms) != next_mark_ms) (void)Store();
  return {};
}

Status ArchiveService::Forget() {
  MutexLock lock(mu_);
  if (node_.persister().archived() == 0 && stored_index_ == 0) return {};
  node_.persister().SetArchived(0);
  next_mark_ms_ = 0;
  return Store();
}

void ArchiveService::NoteBackup() {
  MutexLock lock(mu_);
  last_backup_unix_s_ = clock_->WallMs() / 1000;
  (void)Store();
}

std::string ArchiveService::DescribeSilence() const {
  const int64_t promised_ms = next_mark_ms_.load();
  const int64_t silent_ms = (clock_->MonotonicNs() - marked_ns_.load()) / 1'000'000;
  if (promised_ms == 0 || silent_ms <= promised_ms) return {};
  return fmt::format(
      "the archiver has stopped reporting; as far as is known, the archive ends at entry {}",
      node_.persister().archived());
}

uint64_t ArchiveService::lag_entries() const {
  const raft::LogIndex archived = node_.persister().archived();
  return archived == 0 ? 0 : std::max(node_.GetStatus().commit_index, archived) - archived;
}

}  // namespace kiwi::backup
