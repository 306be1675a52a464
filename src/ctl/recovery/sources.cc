#include "ctl/recovery/sources.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "commands/core/feature_level.h"
#include "commands/keys/dump.h"
#include "ctl/shards/backup_folder.h"
#include "rdb/values/encoder.h"
#include "script/interpreter.h"
#include "shard/log/shard_state.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

using backup::Image;
using shard::SlotSet;

// Saves what the node has applied as a backup.
Status Download(identity::Nodes& nodes, const Address& node, const std::string& path) {
  KIWI_RETURN_IF_ERROR(nodes.Call(node, identity::StageOwn{}).status());
  storage::NewFile file(path, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  for (uint64_t offset = 0;;) {
    KIWI_ASSIGN_OR_RETURN(const std::string piece, nodes.Call(node, identity::ReadStaged{offset}));
    if (piece.empty()) return file.Commit();
    KIWI_RETURN_IF_ERROR(file.Append(piece));
    offset += piece.size();
  }
}

// Returns the name of the staged file.
Result<std::string> Upload(identity::Nodes& nodes, const Address& node, const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(storage::ParentPath(path), nullptr));
  KIWI_ASSIGN_OR_RETURN(const auto file, files->Open(storage::FileName(path)));
  for (uint64_t offset = 0;;) {
    std::string piece(identity::kStagedPieceBytes, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t size, file->Read(offset, piece.size(), piece.data()));
    piece.resize(size);
    Result<std::string> name = nodes.Call(node, identity::WriteStaged{offset, std::move(piece)});
    if (size == 0 || !name.ok()) return name;
    offset += size;
  }
}

Status CopySlots(const keyspace::Db& source, const SlotSet& slots, keyspace::Db target) {
  bool decodes = true;
  slots.ForEach([&](uint16_t slot) {
    source.ForEachInSlot(slot, [&](const keyspace::Object& object) {
      rdb::DecodedValue value;
      decodes = decodes && rdb::DecodeValue(rdb::EncodeValue(object, source.access()), &value);
      const int64_t at_ms =
          object.has_expiry()
              ? target.access().FromUnixMs(source.access().ToUnixMs(object.expire_at_ms()))
              : keyspace::kNoExpiry;
      if (decodes) commands::RestoreValue(target, object.key(), value, at_ms, {});
      return decodes;
    });
  });
  return decodes ? Status() : Status(StatusCode::kCorruption, "a key cannot be copied");
}

}  // namespace

SlotSet SlotsHeld(const shard::ShardState& state) {
  return state.sharded() ? state.owned | state.Arriving() : SlotSet::All();
}

Result<Sources> Sources::Read(const RecoverOptions& options) {
  KIWI_ASSIGN_OR_RETURN(const backup::Target until,
                        backup::ParseTarget(options.until_index, options.until_time));
  if (until.position && options.from.size() > 1)
    return Status(StatusCode::kInvalidArgument,
                  "give --until-time, or restore one archive at a time");
  std::vector<std::string> origins;
  for (const std::string& from : options.from) {
    KIWI_RETURN_IF_ERROR(script::ReserveApplyInterpreter());
    if (!IsBackupFolder(from)) {
      origins.push_back(from);
      continue;
    }
    KIWI_RETURN_IF_ERROR(CheckBackupFolder(from, options.keys));
    for (const std::string& name : storage::NamesIn(from)) {
      if (name.starts_with("shard-")) origins.push_back(from + "/" + name);
    }
  }
  Sources sources(&options);
  if (options.empty || !origins.empty()) {
    KIWI_ASSIGN_OR_RETURN(sources.scratch_, ScratchDir::Create());
  }
  size_t early = 0;
  for (const std::string& origin : origins) {
    // The archive of an idle shard ends before the target. If all do, the target is wrong.
    Result<SourceFile> read = sources.ReadFile(origin, until);
    const bool ends_early =
        read.status().code() == StatusCode::kUnavailable && ++early < origins.size();
    KIWI_ASSIGN_OR_RETURN(SourceFile file,
                          ends_early ? sources.ReadFile(origin, {}) : std::move(read));
    file.ends_early = ends_early;
    for (const SourceFile& other : sources.files_) {
      if (other.meta.membership.cluster_id == file.meta.membership.cluster_id &&
          other.meta.membership.shard != file.meta.membership.shard) {
        continue;
      }
      return Status(StatusCode::kInvalidArgument,
                    other.origin + " and " + origin + " are not two shards of one cluster");
    }
    sources.files_.push_back(std::move(file));
  }
  return sources;
}

Result<SourceFile> Sources::ReadFile(const std::string& origin, const backup::Target& until) {
  KIWI_ASSIGN_OR_RETURN(Image image,
                        Image::Load({.path = origin, .until = until}, options_->keys,
                                    commands::SupportedFeatureLevel(), &SystemClock()));
  SourceFile file = {.origin = origin,
                     .path = origin,
                     .name = image.name(),
                     .unix_ms = image.unix_ms(),
                     .meta = image.host().meta,
                     .state = commands::LoadShardState(image.keyspace().records())};
  for (int db = 1; db < image.keyspace().databases(); ++db)
    file.has_other_databases |= image.db(db).size() != 0;
  if (!storage::IsDirectory(origin)) return file;
  file.path = fmt::format("{}/replayed-{}", scratch_->path(), ++saved_);
  KIWI_RETURN_IF_ERROR(image.Save(file.path, options_->keys));
  return file;
}

Result<Image> Sources::Load(const std::string& path, bool keep_ttl) const {
  return Image::Load({.path = path, .keep_ttl = keep_ttl}, options_->keys,
                     commands::SupportedFeatureLevel(), &SystemClock());
}

bool Sources::IsForeign(const raft::Membership& group) const {
  return !files_.empty() && files_.front().meta.membership.cluster_id != group.cluster_id;
}

Result<SlotSources> Sources::Assign(const raft::Membership& group, const SlotSet& owned,
                                    const Survivor& survivor) {
  // The owners in this map are positions in files_, from 1 on. A copy that has not been handed over counts least.
  shard::SlotMap copies;
  for (shard::ShardId at = 1; at <= files_.size(); ++at) {
    const shard::ShardState& state = files_[at - 1].state;
    copies.Assign(SlotsHeld(state), at, 1);
    for (const shard::SlotMap::Run& run : state.directory.slots.runs())
      copies.Assign(SlotSet(run.range) & state.owned, at, run.epoch + 2);
  }
  SlotSources slots = {.emptied = owned};
  const auto take = [&slots](const SlotSet& held) {
    SlotSet taken = slots.emptied & held;
    slots.emptied = slots.emptied - taken;
    return taken;
  };
  for (shard::ShardId at = 1; at <= files_.size(); ++at)
    slots.of_file.push_back(take(copies.SlotsOf(at)));
  if (!options_->empty) slots.kept = take(survivor.slots);
  for (const SourceFile& file : files_) {
    if (slots.emptied.empty() || file.path == file.origin ||
        !identity::SameShard(file.meta.membership, group)) {
      continue;
    }
    if (!ends_.contains(group.shard)) {
      KIWI_ASSIGN_OR_RETURN(ends_[group.shard], ReadFile(file.origin, {}));
    }
    slots.later = take(SlotsHeld(ends_[group.shard].state));
  }
  return slots;
}

Result<Image> Sources::Assemble(const raft::Membership& group, const SlotSources& slots,
                                const std::string& survivor_file) const {
  struct Part {
    std::string path;
    SlotSet slots;
    bool keep_ttl = false;
  };
  // The first part also brings the scripts and settings.
  std::vector<Part> parts;
  for (size_t i = 0; i < files_.size(); ++i) {
    parts.insert(files_[i].meta.membership.shard == group.shard ? parts.begin() : parts.end(),
                 {files_[i].path, slots.of_file[i], options_->keep_ttl});
  }
  parts.push_back({survivor_file, slots.kept});
  if (!slots.later.empty()) parts.push_back({ends_.at(group.shard).path, slots.later});

  const Part& first = parts.front();
  KIWI_ASSIGN_OR_RETURN(Image image, Load(first.path, first.keep_ttl));
  if (IsForeign(group)) image.ForgetShard();
  image.keyspace().records().Remove(commands::kShardRecord);  // The record's command sets it.
  image.DropSlots([&first](uint16_t slot) { return !first.slots.Contains(slot); });
  for (const Part& part : std::span(parts).subspan(1)) {
    if (part.slots.empty()) continue;
    KIWI_ASSIGN_OR_RETURN(Image other, Load(part.path, part.keep_ttl));
    for (int db = 0; db < other.keyspace().databases(); ++db) {
      // size() leaves out the slots that are arriving, which only database 0 can have.
      if (db > 0 && other.db(db).size() == 0) continue;
      if (db >= image.keyspace().databases())
        return Status(StatusCode::kInvalidArgument,
                      part.path + " has more databases than " + first.path);
      KIWI_RETURN_IF_ERROR(
          CopySlots(other.db(db), part.slots, image.db(db)).WithContext(part.path));
    }
  }
  return image;
}

Status Sources::Stage(identity::Nodes& nodes, const SlotSources& slots, const Survivor& survivor,
                      identity::RecoveryPlan* plan) {
  const raft::Membership& group = plan->record.membership;
  const std::string fetched = scratch_->path() + "/survivor";
  if (files_.empty() || !slots.kept.empty()) {
    const Address& node = survivor.node->address;
    KIWI_RETURN_IF_ERROR(
        Download(nodes, node, fetched).WithContext("cannot read the data of " + node.ToString()));
  }
  KIWI_ASSIGN_OR_RETURN(Image image, Assemble(group, slots, fetched));
  const std::string built = scratch_->path() + "/built";
  KIWI_RETURN_IF_ERROR(image.Save(built, options_->keys));
  const Address& donor = plan->founders.front().address;
  const Result<std::string> name = Upload(nodes, donor, built);
  if (name.ok()) plan->record.staged = *name;
  return name.status().WithContext(donor.ToString() + " does not take the data");
}

}  // namespace kiwi::ctl
