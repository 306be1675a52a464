#include "backup/archive_service.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "backup/frame.h"
#include "backup/target.h"
#include "base/build.h"
#include "base/fields.h"
#include "engine/engine.h"
#include "engine/internal_write.h"

namespace kiwi::backup {
namespace {

// The size limit of a frame. A frame with a single entry may exceed it.
constexpr uint64_t kFrameBytes = 4 << 20;
// Each fetch reads the waiting reports again, so an idle cluster sends them every few hours.
constexpr size_t kWaitingReportsMax = 1024;

constexpr health::Kind kArchiveBehind = {
    "archive-behind", health::Severity::kDegraded, health::kNoEffect,
    "start kiwi-ctl archive, or remove the cause that it prints; if it is gone for good, run "
    "RAFT.ARCHIVE FORGET"};
constexpr health::Kind kArchiveFailed = {
    "archive-failed", health::Severity::kDegraded, health::kNoEffect,
    "remove the cause, and restart the archiver, which then checks again; or run RAFT.ARCHIVE "
    "FORGET, and archive into a new location"};

bool HoldsOnlyReports(const raft::Entry& entry) {
  std::string_view in = entry.bytes();
  raft::Envelope envelope;
  if (entry.type != raft::EntryType::kNormal || !raft::ReadEnvelope(&in, &envelope).ok())
    return false;
  for (raft::RecordReader reader; reader.Next(&in);) {
    if (reader.kind() == raft::RecordKind::kOrigin || reader.kind() == raft::RecordKind::kGuard)
      continue;
    if (reader.kind() != raft::RecordKind::kCommand || reader.command().args[0] != kStateCommand)
      return false;
  }
  return true;
}

Result<uint64_t> ReadFingerprint(const raft::DurableLog& log, raft::LogIndex index) {
  const Result<std::vector<raft::Entry>> entries = log.Entries(index, index + 1, raft::kNoLimit);
  if (entries.ok()) return Fingerprint(entries->front());
  if (entries.status().code() == StatusCode::kCompacted) return kUnknownFingerprint;
  return entries.status();
}

}  // namespace

ArchiveService::ArchiveService(engine::Engine* engine, Clock* clock)
    : engine_(*engine), node_(engine->node()), clock_(clock) {
  engine_.keyspace().metadata().AddListener(this);
  if (const Result<raft::InitialState> state = engine_.disk().log().GetInitialState(); state.ok())
    Load(state->membership.generation);
}

// --- the state ---

void ArchiveService::OnMetadataChanged(std::string_view name, const std::string* /*text*/) {
  if (name == kStateItem) OnMetadataReplaced();
}

void ArchiveService::OnMetadataReplaced() { Load(node_.membership().generation); }

void ArchiveService::Load(uint64_t generation) {
  const keyspace::Metadata::Text text = engine_.keyspace().metadata().Find(kStateItem);
  State state = Decode<State>(text != nullptr ? *text : "").value_or(State());
  if (state.generation != generation) state = {};
  node_.persister().SetArchived(state.archive.index);
  MutexLock lock(mu_);
  // A new archiver gets the time to catch up once.
  if (state.archive.complete_index != state_.archive.complete_index ||
      state_.archive.patience_ms == 0)
    complete_ns_ = clock_->MonotonicNs();
  state_ = std::move(state);
}

State ArchiveService::state() const {
  MutexLock lock(mu_);
  return state_;
}

Status ArchiveService::Change(const StateChange& change) {
  return engine::ExecuteInternalChange(node_, {std::string(kStateCommand), Encode(change)});
}

Status ArchiveService::Report(uint64_t generation, ArchiveState archive) {
  KIWI_RETURN_IF_ERROR(CheckArchiver(generation));
  // A single run must not hide that the archiver has died.
  if (archive.patience_ms == 0) archive.patience_ms = state().archive.patience_ms;
  return Change({.generation = generation, .archive = std::move(archive)});
}

Status ArchiveService::NoteBackup(std::string location) {
  return Change({.generation = node_.membership().generation,
                 .backup = StoredBackup{std::move(location), clock_->WallMs()}});
}

Status ArchiveService::Forget() {
  return Change({.generation = node_.membership().generation, .archive = ArchiveState()});
}

void ArchiveService::CheckConditions(health::ConditionList& out) const {
  // A node that cannot apply the log would blame the archiver for the missing reports.
  const bool current = out.found().ready();
  MutexLock lock(mu_);
  const ArchiveState& archive = state_.archive;
  const bool overdue = archive.patience_ms != 0 &&
                       (clock_->MonotonicNs() - complete_ns_) / 1'000'000 > archive.patience_ms;
  out.Check(kArchiveBehind,
            health::If(current && overdue,
                       fmt::format("the archiver has stopped or cannot keep up, so {} may lack "
                                   "the writes since {}",
                                   archive.location, FormatUtc(archive.complete_unix_ms))));
  // A failed drill starts a backup, which may fail too. Neither fault must hide the other.
  const bool both = !archive.drill_fault.empty() && !archive.fault.empty();
  out.Check(kArchiveFailed, archive.drill_fault + (both ? "; " : "") + archive.fault);
}

void ArchiveService::AddStats(metrics::Report& out) const {
  const State now = state();
  const StoredBackup newest = now.NewestBackup();
  const raft::LogIndex held = node_.persister().archived();
  const metrics::Rows fields(out, metrics::kInfoRaft);
  fields.Field("backup_location", newest.location);
  fields.Field("backup_unix_ms", newest.unix_ms);
  fields.Field("archive_location", now.archive.location);
  fields.Field("archive_restores_until_unix_ms", now.archive.restores_until_unix_ms());
  fields.Field("archive_verified_unix_ms", now.archive.verified_unix_ms);
  fields.Field("archived_index", held == 0 ? 0 : std::max(held, covered_.load()));
  const metrics::Rows rows(out, metrics::kPageStorage);
  if (!rows) return;
  rows.Gauge({"kiwi_last_backup_timestamp_seconds",
              "Unix time of the cluster's last stored backup; 0: none."},
             newest.unix_ms / 1000);
  rows.Gauge({"kiwi_archive_restores_until_timestamp_seconds",
              "Unix time until which the archive restores all writes; 0: it restores nothing."},
             now.archive.restores_until_unix_ms() / 1000);
  rows.Gauge({"kiwi_archive_verified_timestamp_seconds",
              "Unix time until which drills have replayed all archived writes; 0: none."},
             now.archive.verified_unix_ms / 1000);
}

// --- serving entries ---

Status ArchiveService::CheckArchiver(uint64_t generation) const {
  if (!engine_.disk().persistent()) {
    return {StatusCode::kFailedPrecondition,
            "storage.backend is memory, so this node keeps no log to archive; use kiwi-ctl backup"};
  }
  if (node_.membership().generation == generation) return {};
  return {StatusCode::kMismatch, "the archive belongs to another cluster or generation"};
}

Result<ArchivePiece> ArchiveService::Fetch(uint64_t generation, raft::LogIndex index,
                                           raft::LogIndex goal) {
  KIWI_RETURN_IF_ERROR(CheckArchiver(generation));
  ArchivePiece piece;
  piece.unix_ms = clock_->WallMs();
  // A deposed leader does not know what its successor has committed.
  const bool current =
      node_.ReadAllowed() || node_.ReadBarrier().Wait(node_.runtime().After(250ms)).ok();
  const raft::NodeStatus status = node_.GetStatus();
  if (status.diverged) return Status(StatusCode::kBusy, "the log of this node has diverged");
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
  // Once an archive is recorded, only its reports move the hold. This caller may be a second
  // archiver, which learns from the reply that it must stop.
  if (state().archive.location.empty()) node_.persister().SetArchived(index);
  const raft::LogIndex last = std::min(status.commit_index, engine_.disk().log().LastIndex());
  piece.complete = current && piece.leads && index >= status.commit_index;
  if (index >= last) return piece;

  const auto entries = engine_.disk().log().Entries(index + 1, last + 1, kFrameBytes);
  const bool reaches_commit =
      piece.leads && entries.ok() && entries->back().index == status.commit_index;
  if (reaches_commit && index >= goal && entries->size() <= kWaitingReportsMax &&
      std::ranges::all_of(*entries, HoldsOnlyReports)) {
    covered_ = status.commit_index;
    piece.complete = current;
    return piece;
  }
  Result<std::string> frame =
      entries.ok() ? MakeFrame(generation, index, *entries) : entries.status();
  piece.compacted = frame.status().code() == StatusCode::kCompacted;
  if (piece.compacted) return piece;
  KIWI_ASSIGN_OR_RETURN(piece.frame, std::move(frame));
  piece.complete = current && reaches_commit && !piece.frame.empty();
  return piece;
}

Result<std::string> ArchiveService::MakeFrame(uint64_t generation, raft::LogIndex index,
                                              const std::vector<raft::Entry>& entries) {
  KIWI_ASSIGN_OR_RETURN(const raft::Term previous_term, engine_.disk().log().TermAt(index));
  KIWI_ASSIGN_OR_RETURN(const uint64_t previous_fingerprint,
                        ReadFingerprint(engine_.disk().log(), index));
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

}  // namespace kiwi::backup
