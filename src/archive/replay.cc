#include "archive/replay.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/log.h"
#include "keyspace/write_checksum.h"
#include "raft/core/confchange.h"
#include "raft/core/storage.h"
#include "request/apply/applier.h"

namespace kiwi::archive {
namespace {

struct Commands {
  raft::Envelope envelope;
  std::string_view records;  // They point into the entry.
};

// Returns nothing for a membership change or an empty entry.
Result<std::optional<Commands>> ReadCommands(const raft::Entry& entry) {
  if (entry.type != raft::EntryType::kNormal || entry.bytes().empty())
    return std::optional<Commands>();
  Commands commands{.envelope = {}, .records = entry.bytes()};
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&commands.records, &commands.envelope));
  return std::optional(std::move(commands));
}

// Returns the records that the entries after `index` void.
std::vector<raft::RecordPosition> FindVoided(const Reader& archive, raft::LogIndex index) {
  std::vector<raft::RecordPosition> voided;
  // The replay reports damage itself, if it comes that far.
  (void)archive.ForEachEntry(index + 1, raft::kNoLimit, [&voided](const raft::Entry& entry) {
    if (const auto position = raft::ReadVoid(entry)) voided.push_back(*position);
    return Status();
  });
  return voided;
}

// An operator may void a record that the node which served a backup had finished.
Status CheckNotSpoiled(const Reader& archive, const Backup& backup) {
  for (const raft::RecordPosition position : FindVoided(archive, backup.index)) {
    if (position.index > backup.index) continue;
    return {StatusCode::kCorruption,
            fmt::format("{} contains the record {}, which was voided later", archive.PathOf(backup),
                        position.ToString())};
  }
  return {};
}

class Replayer {
 public:
  Replayer(const Reader& archive, const Target& target, uint64_t feature_level,
           keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
           datadir::CheckpointHost* host)
      : target_(target),
        feature_level_(feature_level),
        end_min_(archive.manifest().backups.back().index),
        keyspace_(*keyspace),
        host_(*host),
        cursor_(&archive, host->meta.index, host->meta.term),
        applier_(keyspace, checkpointer, nullptr, host->clock) {
    for (const raft::RecordPosition position : FindVoided(archive, host->meta.index))
      applier_.Void(position);
  }

  Status Run() {
    applier_.watch().Start();
    while (!reached_) {
      const raft::RecordPosition next{.index = host_.meta.index + 1, .record = 0};
      const Result<raft::Entry> entry = cursor_.Next();
      if (entry.ok()) {
        KIWI_RETURN_IF_ERROR(Step(*entry));
        continue;
      }
      const bool at_end =
          entry.status().code() == StatusCode::kNotFound && host_.meta.index >= end_min_;
      if (target_.position == next || (at_end && target_.empty())) return {};
      return {entry.status().code(),
              fmt::format("{}; --until-index {} restores the data as of {}",
                          entry.status().message(), next.index, FormatUtc(UnixMs(host_.clock)))};
    }
    return {};
  }

 private:
  Status Step(const raft::Entry& entry) {
    KIWI_ASSIGN_OR_RETURN(const std::optional<Commands> commands, ReadCommands(entry));
    const bool last = target_.position && target_.position->index == entry.index;
    reached_ = last;
    if (last && target_.position->record == 0) {
      if (commands) RunClockTo(commands->envelope.time.now_ms);
      return {};
    }
    if (last) KIWI_RETURN_IF_ERROR(SkipFromTarget(commands ? commands->records : ""));
    if (commands && target_.unix_ms && UnixMs(commands->envelope.time) >= *target_.unix_ms) {
      reached_ = true;
      RunClockTo(*target_.unix_ms - commands->envelope.time.unix_offset_ms);
      return {};
    }
    if (commands) KIWI_RETURN_IF_ERROR(Apply(entry, commands->envelope));
    host_.meta.index = entry.index;
    host_.meta.term = entry.term;
    return {};
  }

  // Keys have aged between the last write and the target.
  void RunClockTo(int64_t now_ms) { host_.clock.now_ms = std::max(host_.clock.now_ms, now_ms); }

  Status SkipFromTarget(std::string_view records) {
    const uint64_t count = request::CountRecords(records);
    const raft::RecordPosition position = *target_.position;
    if (position.record >= count) {
      return {StatusCode::kInvalidArgument,
              fmt::format("the archive has no command {}:{}", position.index, position.record)};
    }
    applier_.StopAt(position);
    return {};
  }

  Status Apply(const raft::Entry& entry, const raft::Envelope& envelope) {
    if (const Status s = raft::CheckFeatureLevel(envelope.feature_level, feature_level_); !s.ok())
      return s.WithContext(fmt::format("entry {}", entry.index));
    KIWI_RETURN_IF_ERROR(applier_.Apply(entry, {}, MayBlock::kYes));
    host_.clock = applier_.clock();
    if (!keyspace_.checksum().history().differs_from_log) return {};
    return {StatusCode::kCorruption,
            fmt::format("the replayed writes differ from the checksum in entry {}: restore with "
                        "the build that wrote the archive, or to an earlier point",
                        entry.index)};
  }

  const Target& target_;
  const uint64_t feature_level_;
  // The newest backup may be ahead of the stored entries. They must not pass for it if it is unusable.
  const raft::LogIndex end_min_;
  keyspace::Keyspace& keyspace_;
  datadir::CheckpointHost& host_;
  EntryCursor cursor_;
  request::Applier applier_;
  bool reached_ = false;
};

}  // namespace

Status ChooseBackup(const Reader& archive, const Target& target,
                    FunctionRef<Status(const std::string& path)> take) {
  Status first_error;
  const std::vector<Backup>& backups = archive.manifest().backups;
  for (auto backup = backups.rbegin(); backup != backups.rend(); ++backup) {
    if (target.position && backup->index >= target.position->index) continue;
    const Result<datadir::CheckpointHost> host = archive.ReadHost(*backup);
    if (host.ok() && target.unix_ms && UnixMs(host->clock) >= *target.unix_ms) continue;
    Status status = host.ok() ? CheckNotSpoiled(archive, *backup) : host.status();
    if (status.ok()) status = take(archive.PathOf(*backup));
    if (status.ok()) return {};
    KIWI_LOG(kWarn, "cannot use a backup of the archive error=\"{}\"", status.message());
    if (first_error.ok()) first_error = status;
  }
  KIWI_RETURN_IF_ERROR(first_error);
  return {StatusCode::kNotFound, backups.empty()
                                     ? "the archive has no backup yet"
                                     : "the archive has no backup from before that point"};
}

Status Replay(const Reader& archive, const Target& target, uint64_t feature_level,
              keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
              datadir::CheckpointHost* host) {
  return Replayer(archive, target, feature_level, keyspace, checkpointer, host).Run();
}

}  // namespace kiwi::archive
