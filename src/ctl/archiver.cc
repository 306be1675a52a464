#include "ctl/archiver.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <future>
#include <thread>
#include <utility>
#include <vector>

#include "archive/writer.h"
#include "base/numbers.h"
#include "ctl/archive_marker.h"
#include "ctl/archive_source.h"
#include "ctl/backup.h"

namespace kiwi::ctl {
namespace {

// Each attempt costs the leader a checkpoint, so the pause after a failed backup doubles.
constexpr int64_t kBackupPauseMinMs = 1000;
constexpr int64_t kBackupPauseMaxMs = 600'000;
constexpr int64_t kOncePollMs = 20;

void TellArchiverEvent(const std::string& line) {
  std::puts(line.c_str());
  std::fflush(stdout);
}

uint64_t UnsignedField(const Value& map, std::string_view name) {
  uint64_t number = 0;
  ParseUint64(map[name].text, &number);
  return number;
}

// Fills in the index and the term of `backup`.
Result<archive::Backup> FetchLeadersBackup(const ArchiverOptions& options, uint64_t cluster_id,
                                           const std::string& path, archive::Backup backup,
                                           Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<Client> leader,
                        ClusterClient(options.cluster, clock).ConnectToLeader());
  KIWI_ASSIGN_OR_RETURN(const Value status, leader->Command({"RAFT.STATUS"}));
  if (UnsignedField(status, "cluster_id") != cluster_id) {
    return Status(StatusCode::kUnavailable, "the leader belongs to another cluster");
  }
  KIWI_ASSIGN_OR_RETURN(const Value report, FetchBackup(leader.get(), path, options.keys));
  if (report.error) return Status(StatusCode::kUnavailable, report.text);
  backup.index = UnsignedField(report, "index");
  backup.term = UnsignedField(report, "term");
  return backup;
}

// Returns the time from which the archive must stay restorable. The clock may have jumped, so the span between two
// backups counts only up to a limit. A backup with a wrong time never makes an earlier one look expired.
int64_t RetainedSinceMs(const std::vector<archive::Backup>& backups, const ArchiverOptions& options,
                        int64_t now_ms) {
  int64_t left_ms = options.retain_s * 1000;
  const int64_t span_max_ms = std::max(options.backup_every_s * 1000, left_ms / 4);
  int64_t since_ms = now_ms - left_ms;
  int64_t later_ms = now_ms;
  for (auto backup = backups.rbegin(); backup != backups.rend(); ++backup) {
    left_ms -= std::clamp<int64_t>(later_ms - backup->unix_ms, 0, span_max_ms);
    if (left_ms <= 0) return std::min(since_ms, backup->unix_ms);
    since_ms = std::min(since_ms, backup->unix_ms - 1);
    later_ms = backup->unix_ms;
  }
  return since_ms;
}

// Entries keep flowing while a backup is fetched. Otherwise each long backup could cause a gap.
class Archiver {
 public:
  Archiver(const ArchiverOptions& options, archive::Writer* writer, Clock* clock)
      : options_(options),
        writer_(*writer),
        manifest_(writer->manifest()),
        clock_(clock),
        source_(options.cluster, clock),
        marker_(options.cluster.connect, clock) {}

  Status Run() {
    KIWI_RETURN_IF_ERROR(marker_.Start());
    for (;;) {
      KIWI_ASSIGN_OR_RETURN(const bool more, Poll());
      KIWI_RETURN_IF_ERROR(FinishBackup());
      if (source_.connected() && BackupDue()) BeginBackup();
      if (options_.once && source_.connected() && manifest_.last_index >= goal_ &&
          !backup_.valid()) {
        TellArchiverEvent(fmt::format("archived index={}", manifest_.last_index));
        return {};
      }
      const int64_t pause_ms = options_.once ? kOncePollMs : options_.poll_ms;
      if (!more) std::this_thread::sleep_for(std::chrono::milliseconds(pause_ms));
    }
  }

 private:
  // Stores the next frame. Returns true if more committed entries wait.
  Result<bool> Poll() {
    if (!source_.connected()) {
      const Result<Value> status = source_.Connect();
      if (!status.ok()) return Outlast(status.status());
      OnConnected(*status);
    }
    const Result<Value> reply = source_.Fetch(manifest_.cluster_id, manifest_.last_index);
    if (!reply.ok()) return Outlast(reply.status());
    last_error_.clear();
    if (!std::exchange(accepted_, true)) KIWI_RETURN_IF_ERROR(Expire());
    if ((*reply)["leads"].number() != 0) stamp_ = (*reply)["stamp"].text;

    const uint64_t before = manifest_.last_index;
    const uint64_t committed = UnsignedField(*reply, "commit_index");
    if ((*reply)["compacted"].number() != 0) {
      if (!manifest_.backups.empty() || backup_.valid()) {
        TellArchiverEvent(fmt::format(
            "warning: gap in the archive, the nodes have compacted these entries first={} last={}",
            before + 1, committed));
      }
      writer_.ContinueAt(manifest_.cluster_id, committed);
      return Poll();  // The leader must hold the next entries before a backup compacts its log.
    }
    if (const std::string& frame = (*reply)["frame"].text; !frame.empty())
      KIWI_RETURN_IF_ERROR(writer_.Append(frame));
    marker_.Set({.nodes = source_.cluster().nodes,
                 .cluster_id = manifest_.cluster_id,
                 .index = manifest_.last_index});
    return before < manifest_.last_index && manifest_.last_index < committed;
  }

  void OnConnected(const Value& status) {
    goal_ = UnsignedField(status, "last_index");
    if (manifest_.cluster_id == 0) {
      // The archive begins with one entry, by which it recognises its cluster later.
      writer_.ContinueAt(UnsignedField(status, "cluster_id"),
                         UnsignedField(status, "commit_index") - 1);
    }
    TellArchiverEvent(
        fmt::format("following node={} index={}", status["node_id"].text, manifest_.last_index));
  }

  // Returns false, or the error if another attempt is of no use. A refusal counts as that only at the start.
  Result<bool> Outlast(const Status& error) {
    const bool refused = error.code() == StatusCode::kInvalidArgument && !accepted_;
    if (options_.once || refused || error.code() == StatusCode::kConfig) return error;
    if (std::exchange(last_error_, error.message()) != error.message())
      TellArchiverEvent("warning: cannot fetch entries, trying again: " + last_error_);
    return false;
  }

  bool BackupDue() {
    if (backup_.valid() || stamp_.empty() || clock_->MonotonicNs() < retry_ns_) return false;
    if (!manifest_.Restorable()) return true;
    if (options_.once && took_backup_) return false;
    // After an upgrade or a rotation, a restore should need neither the old build nor the old key.
    const archive::Backup& last = manifest_.backups.back();
    return last.stamp != stamp_ ||
           std::abs(clock_->WallMs() - last.unix_ms) >= options_.backup_every_s * 1000;
  }

  void BeginBackup() {
    ArchiverOptions options = options_;
    options.cluster = source_.cluster();
    backup_ = std::async(std::launch::async, FetchLeadersBackup, std::move(options),
                         manifest_.cluster_id, writer_.NewBackupPath(),
                         archive::Backup{.unix_ms = clock_->WallMs(), .stamp = stamp_}, clock_);
  }

  Status FinishBackup() {
    if (!backup_.valid() || backup_.wait_for(std::chrono::seconds(0)) != std::future_status::ready)
      return {};
    const Result<archive::Backup> backup = backup_.get();
    if (!backup.ok()) {
      if (options_.once) return backup.status();
      backup_pause_ms_ = std::clamp(2 * backup_pause_ms_, kBackupPauseMinMs, kBackupPauseMaxMs);
      retry_ns_ = clock_->MonotonicNs() + backup_pause_ms_ * 1'000'000;
      TellArchiverEvent(fmt::format("warning: cannot take a backup, trying again in {} s: {}",
                                    backup_pause_ms_ / 1000, backup.status().message()));
      return {};
    }
    backup_pause_ms_ = 0;
    took_backup_ = true;
    KIWI_RETURN_IF_ERROR(writer_.AddBackup(*backup));
    KIWI_RETURN_IF_ERROR(Expire());
    TellArchiverEvent(fmt::format("stored a backup index={} {}", backup->index, backup->stamp));
    return {};
  }

  Status Expire() {
    return writer_.ExpireBefore(RetainedSinceMs(manifest_.backups, options_, clock_->WallMs()));
  }

  const ArchiverOptions& options_;
  archive::Writer& writer_;
  const archive::Manifest& manifest_;
  Clock* const clock_;
  ArchiveSource source_;
  ArchiveMarker marker_;

  bool accepted_ = false;  // The cluster has answered a fetch for this archive.
  uint64_t goal_ = 0;      // The leader's log ended here when the source connected.
  std::string stamp_;      // This is the leader's last one.
  std::string last_error_;

  std::future<Result<archive::Backup>> backup_;
  bool took_backup_ = false;
  int64_t backup_pause_ms_ = 0;
  int64_t retry_ns_ = 0;
};

}  // namespace

Status RunArchiver(const ArchiverOptions& options, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<archive::Writer> writer,
                        archive::Writer::Open(options.dir));
  return Archiver(options, writer.get(), clock).Run();
}

}  // namespace kiwi::ctl
