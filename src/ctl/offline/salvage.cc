#include "ctl/offline/salvage.h"

#include <spdlog/fmt/fmt.h>

#include <memory>
#include <utility>

#include "commands/core/feature_level.h"
#include "ctl/offline/logged_command.h"
#include "ctl/offline/stored_checkpoint.h"
#include "keyspace/write_checksum.h"
#include "request/applier.h"
#include "script/interpreter.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

constexpr size_t kCopyBytes = 1 << 20;

// The applier would pass over a command of another build in silence.
Status CheckKnown(const LoggedCommand& command) {
  if (command.feature_level <= commands::SupportedFeatureLevel() &&
      commands::CommandTable::Get().Find(command.args) != nullptr) {
    return {};
  }
  return {StatusCode::kSerialization, "this kiwi-ctl cannot apply the command " +
                                          DescribeCommand(command) +
                                          ": use the one that was built with the server"};
}

// Holds a keyspace on its way from one checkpoint, through the log, to a new checkpoint.
class Rebuild {
 public:
  // The new checkpoint goes to `files`, which must outlive this object.
  Rebuild(StoredCheckpoint from, storage::Files* files)
      : from_(std::move(from)),
        meta_(from_.host.meta),
        keyspace_(from_.file->meta().options),
        checkpointer_(&keyspace_, files),
        applier_(&keyspace_, &checkpointer_, nullptr, from_.host.clock) {}

  Status Load(bool drop_unloadable_keys) {
    std::vector<keyspace::UnloadableKey> dropped;
    keyspace::CheckpointLoader loader(&keyspace_, from_.file.get());
    if (drop_unloadable_keys) loader.DropUnloadable(&dropped);
    KIWI_RETURN_IF_ERROR(loader.Load(/*threads=*/1));
    for (const keyspace::UnloadableKey& key : dropped)
      left_out_ += fmt::format("dropped {} index={}\n", key.ToString(), meta_.index);
    return {};
  }

  // Applies all entries behind the checkpoint. Those that were not committed count, too, because this
  // node cannot know whether another one has acknowledged them.
  Status Replay(const raft::LogReader& log) {
    KIWI_RETURN_IF_ERROR(CheckLogContinues(log, meta_.index));
    KIWI_RETURN_IF_ERROR(
        ForEachEntry(log, meta_.index + 1, raft::kNoLimit, [this](const raft::Entry& entry) {
          if (const auto position = raft::ReadVoid(entry)) Void(*position);
          return ForEachCommand(entry, [](const auto& command) { return CheckKnown(command); });
        }));
    KIWI_RETURN_IF_ERROR(script::ReserveApplyInterpreter());
    applier_.watch().Start();
    return ForEachEntry(log, meta_.index + 1, raft::kNoLimit, [this](const raft::Entry& entry) {
      meta_.index = entry.index;
      meta_.term = entry.term;
      if (entry.type != raft::EntryType::kNormal || entry.bytes().empty()) return Status();
      return applier_.Apply(entry, {}, MayBlock::kYes);
    });
  }

  // Writes the checkpoint, which records what was left out.
  Status Save() {
    if (!left_out_.empty()) RecordLeftOut();
    applier_.BeginCheckpoint(meta_, MayBlock::kYes);
    return applier_.RunCheckpoint({});
  }

  const std::string& left_out() const { return left_out_; }

 private:
  void Void(raft::RecordPosition position) {
    applier_.Void(position);
    if (position.index <= meta_.index)
      fmt::print("warning: the checkpoint contains the voided record {}\n", position.ToString());
  }

  void RecordLeftOut() {
    const keyspace::StripeLock lock(keyspace_, keyspace::StripeSet::All(),
                                    keyspace::LockMode::kExclusive);
    const auto earlier = keyspace_.records().Find(kSalvageRecord);
    keyspace_.records().Set(kSalvageRecord, (earlier ? *earlier : "") + left_out_);
    keyspace_.checksum().Restart(meta_.index);  // It no longer follows from the log.
  }

  const StoredCheckpoint from_;
  raft::SnapshotMeta meta_;  // Names the last entry that the keyspace contains.
  keyspace::Keyspace keyspace_;
  keyspace::Checkpointer checkpointer_;
  request::Applier applier_;
  std::string left_out_;  // It has a line for each dropped key.
};

// Writes a checkpoint of the source to `files`, and returns the lines about what it has left out.
Result<std::string> RebuildSource(const OfflineSource& source, bool drop_unloadable_keys,
                                  storage::Files* files) {
  std::unique_ptr<StoppedNode> node;
  const raft::LogReader* log = nullptr;
  if (source.IsDirectory()) {
    KIWI_ASSIGN_OR_RETURN(node, StoppedNode::Open(source));
    KIWI_RETURN_IF_ERROR(node->WarnOfLostWrites());
    KIWI_ASSIGN_OR_RETURN(log, node->OpenLog());
    if (const Status trusted = node->CheckTrusted(); !trusted.ok())
      fmt::print("warning: {}\n", trusted.message());
  }
  const std::string path = node ? node->checkpoint_path() : source.path;
  const storage::FileOwner owner = node ? node->owner() : storage::FileOwner();
  KIWI_ASSIGN_OR_RETURN(StoredCheckpoint checkpoint, OpenCheckpoint(path, source.keys, owner));
  if (node && checkpoint.host.meta.membership.voters.empty()) {
    return Status(StatusCode::kNotFound,
                  source.path + " holds no data: it waits for those of its cluster");
  }
  Rebuild rebuild(std::move(checkpoint), files);
  KIWI_RETURN_IF_ERROR(rebuild.Load(drop_unloadable_keys).WithContext(path));
  if (log != nullptr) KIWI_RETURN_IF_ERROR(rebuild.Replay(*log));
  KIWI_RETURN_IF_ERROR(rebuild.Save());
  return rebuild.left_out();
}

// Copies the bytes as they are stored, so that they stay encrypted.
Status CopyCheckpoint(const storage::Files& files, storage::NewFile* to) {
  KIWI_ASSIGN_OR_RETURN(const auto file, files.Open(keyspace::kCheckpointName));
  std::string bytes(kCopyBytes, '\0');
  for (uint64_t at = 0; at < file->stored().size(); at += bytes.size()) {
    KIWI_ASSIGN_OR_RETURN(const size_t size, file->stored().Read(at, bytes.size(), bytes.data()));
    KIWI_RETURN_IF_ERROR(to->Append({bytes.data(), size}));
  }
  return to->Commit();
}

}  // namespace

Status Salvage(const OfflineSource& source, bool drop_unloadable_keys, const std::string& backup) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<ScratchDir> scratch, ScratchDir::Create());
  KIWI_ASSIGN_OR_RETURN(auto stored, storage::OpenFiles(scratch->path(), nullptr));
  const auto files =
      storage::WithEncryption(std::move(stored), source.keys, storage::kBackupBinding);
  const std::string rebuilt = scratch->path() + "/" + keyspace::kCheckpointName;
  KIWI_RETURN_IF_ERROR(
      storage::NewFile(backup).Create());  // A wrong path fails before the long work.

  KIWI_ASSIGN_OR_RETURN(std::string left_out,
                        RebuildSource(source, drop_unloadable_keys, files.get()));
  KIWI_ASSIGN_OR_RETURN(CheckpointReport report, InspectCheckpoint(rebuilt, source.keys));
  if (!report.unloadable.empty() && drop_unloadable_keys) {
    // The commands in the log have made these keys unloadable.
    KIWI_ASSIGN_OR_RETURN(const std::string more,
                          RebuildSource({.path = rebuilt, .log_dir = {}, .keys = source.keys},
                                        /*drop_unloadable_keys=*/true, files.get()));
    left_out += more;
    KIWI_ASSIGN_OR_RETURN(report, InspectCheckpoint(rebuilt, source.keys));
  }
  KIWI_RETURN_IF_ERROR(report.Loads().WithContext("after the replay"));

  storage::NewFile file(backup);
  KIWI_RETURN_IF_ERROR(file.Create());
  KIWI_RETURN_IF_ERROR(CopyCheckpoint(*files, &file));
  fmt::print("{}wrote {} index={} keys={}\n", left_out, backup, report.meta.index, report.keys);
  if (!left_out.empty()) {
    fmt::print(
        "warning: later commands ran without these, and may have given other results than their "
        "clients saw\n");
  }
  return {};
}

}  // namespace kiwi::ctl
