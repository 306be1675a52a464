#include "backup/restore.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "backup/archive_reader.h"
#include "backup/location.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/process.h"
#include "commands/keys/dump.h"
#include "engine/applier.h"
#include "engine/old_records.h"
#include "keyspace/checkpoint.h"
#include "keyspace/checkpoint_loader.h"
#include "keyspace/metadata.h"
#include "keyspace/modified_cells.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/slot_states.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/write_checksum.h"
#include "raft/core/confchange.h"
#include "raft/core/storage.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

Result<std::unique_ptr<storage::Files>> OpenBackupFiles(const std::string& folder,
                                                        const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(auto stored, OpenFolder(folder));
  return storage::WithEncryption(std::move(stored), keys, storage::kBackupBinding);
}

struct Commands {
  raft::Envelope envelope;
  std::string_view records;  // Points into the entry.
};

// Returns nullopt for a membership change or an empty entry.
Result<std::optional<Commands>> ReadCommands(const raft::Entry& entry) {
  if (entry.type != raft::EntryType::kNormal || entry.bytes().empty())
    return std::optional<Commands>();
  Commands commands{.envelope = {}, .records = entry.bytes()};
  KIWI_RETURN_IF_ERROR(raft::ReadEnvelope(&commands.records, &commands.envelope));
  return std::optional(std::move(commands));
}

// Returns true for an error that says nothing about the archive, because a download has failed.
bool DownloadFailed(const Status& status) {
  return IsStoreFailure(status) || status.code() == StatusCode::kNoSpace;
}

// Returns the skip decisions in the entries after `index`, up to `last`.
Result<std::vector<raft::PoisonSkip>> FindSkippedPoison(const Reader& archive, raft::LogIndex index,
                                                        raft::LogIndex last) {
  std::vector<raft::PoisonSkip> skipped;
  const Status read = archive.ForEachEntry(index + 1, last, [&skipped](const raft::Entry& entry) {
    if (const auto skip = raft::ReadPoisonSkip(entry)) skipped.push_back(*skip);
    return Status();
  });
  // Ignore other errors: Replayer reports a damaged entry if it gets that far.
  if (DownloadFailed(read)) return read;
  return skipped;
}

// Fails if the backup contains the effects of a poison record that an operator skipped after the
// backup was taken. `skipped` is the result of FindSkippedPoison for this backup.
Status CheckFreeOfPoison(const Reader& archive, const Backup& backup,
                         const std::vector<raft::PoisonSkip>& skipped) {
  for (const raft::PoisonSkip& skip : skipped) {
    if (skip.position.index > backup.index) continue;
    return {StatusCode::kCorruption,
            fmt::format("{} contains the poison record {}, which was skipped later",
                        archive.PathOf(backup), skip.position.ToString())};
  }
  return {};
}

// Replays archived entries with the server's applier, from the position in `host` up to the target,
// and advances `host` to the target. Run fails if the target cannot be reached, an entry requires a
// feature level above `feature_level`, or a write checksum does not match. kUnavailable means that
// the archive is intact, but ends before the target.
class Replayer {
 public:
  Replayer(const Reader& archive, const Target& target, uint64_t feature_level,
           keyspace::Keyspace* keyspace, datadir::CheckpointHost* host)
      : target_(target),
        feature_level_(feature_level),
        end_min_(archive.manifest().backups.back().index),
        keyspace_(*keyspace),
        host_(*host),
        cursor_(&archive, host->meta.index, host->meta.term),
        checkpointer_(keyspace, unused_files_.get()),
        applier_(keyspace, &checkpointer_, nullptr, host->clock) {}

  Status Run(const std::vector<raft::PoisonSkip>& skipped) {
    for (const raft::PoisonSkip& skip : skipped) applier_.SkipPoison(skip);
    applier_.watch().Start();
    while (!reached_) {
      const raft::RecordPosition next{.index = host_.meta.index + 1, .record = 0};
      const Result<raft::Entry> entry = cursor_.Next();
      if (entry.ok()) {
        KIWI_RETURN_IF_ERROR(Step(*entry));
        continue;
      }
      if (DownloadFailed(entry.status())) return entry.status();
      const bool at_end =
          entry.status().code() == StatusCode::kNotFound && host_.meta.index >= end_min_;
      if (target_.position == next || (at_end && target_.empty())) return {};
      return {at_end ? StatusCode::kUnavailable : entry.status().code(),
              fmt::format("{}; --until-index {} restores the data as of {}{}",
                          entry.status().message(), next.index, FormatUtc(UnixMs(host_.clock)),
                          at_end ? ". For all archived writes, leave out the target" : "")};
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
    if (last) KIWI_RETURN_IF_ERROR(SkipFromTarget(commands.value_or(Commands())));
    if (commands && target_.unix_ms && UnixMs(commands->envelope.time) >= *target_.unix_ms) {
      // The replicated clock starts with the cluster's first write. If it is still unset, the
      // backup predates all writes, and has no timestamp to compare with the target.
      if (host_.clock == raft::EntryTime())
        return {StatusCode::kNotFound, "the archive has no write from before that point"};
      reached_ = true;
      RunClockTo(*target_.unix_ms - commands->envelope.time.unix_offset_ms);
      return {};
    }
    if (commands) KIWI_RETURN_IF_ERROR(Apply(entry, commands->envelope));
    host_.meta.index = entry.index;
    host_.meta.term = entry.term;
    return {};
  }

  // Advances the restored clock to the target, because keys keep aging after the last write.
  void RunClockTo(int64_t now_ms) { host_.clock.now_ms = std::max(host_.clock.now_ms, now_ms); }

  Status SkipFromTarget(const Commands& commands) {
    std::string buffer;
    const uint64_t level = keyspace::LevelOfEntry(keyspace_, commands.envelope.feature_level);
    const uint64_t count =
        engine::CountRecords(engine::TranslateRecords(commands.records, level, &buffer));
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
    // The replay skips membership changes, but the image must name the level that its data need.
    for (raft::Member& member : host_.meta.membership.members)
      member.feature_level = std::max(member.feature_level, envelope.feature_level);
    if (!keyspace_.checksum().history().differs_from_log) return {};
    return {StatusCode::kCorruption,
            fmt::format("the replayed writes differ from the checksum in entry {}: restore with "
                        "the build that wrote the archive, or to an earlier point",
                        entry.index)};
  }

  const Target& target_;
  const uint64_t feature_level_;
  // The log index of the newest backup. A replay that starts from an older backup must get at least
  // this far, or the restore would silently lose writes.
  const raft::LogIndex end_min_;
  keyspace::Keyspace& keyspace_;
  datadir::CheckpointHost& host_;
  EntryCursor cursor_;
  const std::unique_ptr<storage::Files> unused_files_ = storage::OpenMemoryFiles();
  keyspace::Checkpointer checkpointer_;
  engine::Applier applier_;
  bool reached_ = false;
};

// Calls `take` with the newest backup before the target. If that backup is unreadable
// or `take` fails, logs a warning and tries the next older backup. If all of them fail, returns the
// first error.
Status ChooseBackup(const Reader& archive, const Target& target,
                    FunctionRef<Status(const Backup&)> take) {
  Status first_error;
  const std::vector<Backup>& backups = archive.manifest().backups;
  for (auto backup = backups.rbegin(); backup != backups.rend(); ++backup) {
    if (target.position && backup->index >= target.position->index) continue;
    const Result<datadir::CheckpointHost> host = archive.ReadHost(*backup);
    if (host.ok() && target.unix_ms && UnixMs(host->clock) >= *target.unix_ms) continue;
    Status status = host.ok() ? take(*backup) : host.status();
    if (status.ok() || DownloadFailed(status)) return status;
    KIWI_LOG(kWarn, "cannot use a backup of the archive error=\"{}\"", status.message());
    if (first_error.ok()) first_error = status;
  }
  KIWI_RETURN_IF_ERROR(first_error);
  std::string why = backups.empty() ? "the archive has no backup yet"
                                    : "the archive has no backup from before that point";
  KIWI_ASSIGN_OR_RETURN(const auto generations, ListEarlierArchives(archive.dir()));
  for (const std::string& earlier : generations) why += "; an earlier generation is in " + earlier;
  return {StatusCode::kNotFound, why};
}

Status CopyKey(const keyspace::Object& object, const keyspace::Db& source, keyspace::Db target) {
  rdb::DecodedValue value;
  if (!rdb::DecodeValue(rdb::EncodeValue(object, source.access()), &value))
    return {StatusCode::kCorruption, "a key cannot be copied"};
  const int64_t at_ms =
      object.has_expiry()
          ? target.access().FromUnixMs(source.access().ToUnixMs(object.expire_at_ms()))
          : keyspace::kNoExpiry;
  commands::RestoreValue(target, object.key(), value, at_ms, {});
  return {};
}

}  // namespace

Result<Image> Image::Load(const RestoreSource& source, const Keys& keys, uint64_t feature_level,
                          Clock* clock) {
  Image image;
  KIWI_ASSIGN_OR_RETURN(const Kind kind, KindOf(source.path));
  KIWI_RETURN_IF_ERROR(
      source.until.empty() && kind != Kind::kFolder
          ? image.LoadBackup(source.path, keys, feature_level).WithContext(source.path)
          : image.LoadArchive(source, keys, feature_level));
  image.unix_ms_ = UnixMs(image.host_.clock);
  if (source.keep_ttl) {
    image.KeepTtl(clock->WallMs());
    image.name_ += " keep-ttl";
  }
  return image;
}

void Image::KeepTtl(int64_t unix_ms) {
  // At startup, the replicated clock jumps to the wall clock minus this offset. Choose the offset
  // so that the clock does not move.
  host_.clock.unix_offset_ms = unix_ms - host_.clock.now_ms;
}

Status Image::Verify(const Reader& archive, const Backup& backup, raft::LogIndex last_index,
                     const Keys& keys, uint64_t feature_level) {
  // A poison record stalls the cluster until it is skipped, so the search can end with the
  // following period. Otherwise each period's drill would download all later ones.
  const std::vector<Backup>& backups = archive.manifest().backups;
  const auto later = std::ranges::upper_bound(backups, last_index, {}, &Backup::index);
  KIWI_ASSIGN_OR_RETURN(const std::vector<raft::PoisonSkip> skipped,
                        FindSkippedPoison(archive, backup.index,
                                          later == backups.end() ? raft::kNoLimit : later->index));
  KIWI_RETURN_IF_ERROR(CheckFreeOfPoison(archive, backup, skipped));
  KIWI_RETURN_IF_ERROR(archive.ReadHost(backup).status());
  Image image;
  const std::string path = archive.PathOf(backup);
  KIWI_RETURN_IF_ERROR(image.LoadBackup(path, keys, feature_level).WithContext(path));
  const Target end = {.position = raft::RecordPosition{.index = last_index + 1}, .unix_ms = {}};
  return Replayer(archive, end, feature_level, image.keyspace_.get(), &image.host_).Run(skipped);
}

Status Image::LoadBackup(const std::string& path, const Keys& keys, uint64_t feature_level,
                         const std::function<Status()>& visit_part) {
  // The loader's threads would not reuse the memory that an earlier image has left in other arenas.
  ReleaseFreeMemory();
  KIWI_ASSIGN_OR_RETURN(const Kind kind, KindOf(path));
  if (kind != Kind::kFile) return {StatusCode::kNotFound, "there is no such file"};
  KIWI_ASSIGN_OR_RETURN(const auto files, OpenBackupFiles(storage::ParentPath(path), keys));
  KIWI_ASSIGN_OR_RETURN(const auto file,
                        keyspace::CheckpointFile::Open(*files, storage::FileName(path)));
  const keyspace::StoredMeta& meta = file->meta();
  KIWI_ASSIGN_OR_RETURN(host_, datadir::DecodeCheckpointHost(meta.applied_index, meta.host));
  KIWI_RETURN_IF_ERROR(
      raft::CheckFeatureLevel(host_.meta.membership.FeatureLevel(), feature_level));
  name_ = std::to_string(meta.id);
  keyspace_ = std::make_unique<keyspace::Keyspace>(meta.options);
  keyspace::CheckpointLoader loader(keyspace_.get(), file.get());
  return visit_part ? loader.LoadInParts(visit_part) : loader.Load(keyspace::LoadThreads());
}

Status Image::LoadArchive(const RestoreSource& source, const Keys& keys, uint64_t feature_level) {
  KIWI_ASSIGN_OR_RETURN(const Kind first_shard, KindOf(source.path + "/shard-1"));
  if (first_shard == Kind::kFile) {
    return {StatusCode::kInvalidArgument,
            source.path + " is a backup of several shards: name one of its files, or restore all " +
                "with kiwi-ctl recover"};
  }
  KIWI_ASSIGN_OR_RETURN(const Reader reader, Reader::Open(source.path, keys));
  std::vector<raft::PoisonSkip> skipped;
  const auto load = [&](const Backup& backup) -> Status {
    KIWI_ASSIGN_OR_RETURN(skipped, FindSkippedPoison(reader, backup.index, raft::kNoLimit));
    KIWI_RETURN_IF_ERROR(CheckFreeOfPoison(reader, backup, skipped));
    const std::string path = reader.PathOf(backup);
    return LoadBackup(path, keys, feature_level).WithContext(path);
  };
  KIWI_RETURN_IF_ERROR(ChooseBackup(reader, source.until, load));
  KIWI_LOG(kInfo, "replaying the archive path={} backup_index={}", source.path, host_.meta.index);
  KIWI_RETURN_IF_ERROR(
      Replayer(reader, source.until, feature_level, keyspace_.get(), &host_).Run(skipped));
  // Name the image after the restored point, because two restores to that point may begin with
  // different backups.
  name_ =
      fmt::format("{} {}:{} {}", host_.meta.membership.generation, host_.meta.index,
                  source.until.position ? source.until.position->record : 0, host_.clock.now_ms);
  return {};
}

keyspace::Db Image::db(int index) const {
  return {*keyspace_,
          index,
          {.now_ms = host_.clock.now_ms,
           .unix_offset_ms = host_.clock.unix_offset_ms,
           .log_index = host_.meta.index}};
}

void Image::DropSlots(FunctionRef<bool(uint16_t slot)> drops, const KeyFilter& wanted) {
  for (int index = 0; index < keyspace_->databases(); ++index) {
    // Leave the clock at 0, so that expired keys are visited too.
    keyspace::Db db(*keyspace_, index, {.log_index = host_.meta.index});
    for (uint16_t slot = 0; slot < kSlotCount; ++slot) {
      const bool whole = drops(slot);
      if (!whole && !wanted) continue;
      std::vector<std::string> keys;
      db.ForEachInSlot(slot, [&](const keyspace::Object& object) {
        if (whole || !wanted(object.key())) keys.emplace_back(object.key());
        return true;
      });
      for (const std::string& key : keys) db.Delete(key);
    }
  }
  ReleaseFreeMemory();
}

Status Image::Merge(const Image& other, const shards::SlotSet& slots, const KeyFilter& wanted) {
  name_ += " + " + other.name_;
  return CopyKeys(other, slots, wanted);
}

Status Image::MergeBackup(const RestoreSource& source, const shards::SlotSet& slots,
                          const Keys& keys, uint64_t feature_level, Clock* clock) {
  Image part;
  const int64_t unix_ms = clock->WallMs();
  const Status status = part.LoadBackup(source.path, keys, feature_level, [&] {
    if (source.keep_ttl) part.KeepTtl(unix_ms);
    return CopyKeys(part, slots, nullptr);
  });
  name_ += " + " + part.name_;
  return status.WithContext(source.path);
}

Status Image::CopyKeys(const Image& other, const shards::SlotSet& slots,
                       const KeyFilter& wanted) const {
  Status status;
  for (int index = 0; index < other.keyspace_->databases(); ++index) {
    const keyspace::Db source = other.db(index);
    // The size leaves out hidden slots, which only database 0 can have.
    if (index != 0 && source.size() == 0) continue;
    const auto copy = [&](const keyspace::Object& object) {
      if (wanted && !wanted(object.key())) return true;
      status = index < keyspace_->databases()
                   ? CopyKey(object, source, db(index))
                   : Status(StatusCode::kInvalidArgument, "it has more databases than the others");
      if (status.ok()) status = keyspace_->spiller().Relieve();
      return status.ok();
    };
    slots.ForEach([&](uint16_t slot) {
      if (status.ok()) source.ForEachInSlot(slot, copy);
    });
  }
  return status;
}

void Image::ForgetShard() {
  for (const auto& [name, text] : keyspace_->metadata().Freeze()) {
    if (name.starts_with("shard:")) keyspace_->metadata().Remove(name);
  }
}

void Image::MakeClone() {
  DropSlots([this](uint16_t slot) { return keyspace_->slots().hides(slot); });
  ForgetShard();
  // Derive Membership::generation from the image's name, so that all nodes that restored the same
  // data get the same generation.
  host_.meta.membership.cluster_id = 0;
  host_.meta.membership.generation = Checksum64(name_);
}

Status Image::Save(const std::string& path, const Keys& keys) {
  const std::string folder = path + storage::kPartialSuffix;
  KIWI_ASSIGN_OR_RETURN(const auto files, OpenBackupFiles(folder, keys));
  keyspace::Checkpointer checkpointer(keyspace_.get(), files.get());
  {
    const keyspace::StripeLock lock(*keyspace_, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kExclusive);
    // Restart the write checksum, because the data may have been changed without a log entry.
    keyspace_->checksum().Restart(host_.meta.index);
    checkpointer.Begin(
        {.applied_index = host_.meta.index, .host = datadir::EncodeCheckpointHost(host_)});
  }
  Status status = checkpointer.Run();
  if (status.ok()) status = storage::Move(folder + "/" + keyspace::kCheckpointName, path);
  (void)storage::RemoveAll(folder);
  return status;
}

}  // namespace kiwi::backup
